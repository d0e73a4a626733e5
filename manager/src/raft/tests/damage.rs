//! A torn end of the log is cut off; damage and a wrong key are refused with the file's name.

use super::log::segments;
use super::*;
use openraft::RaftLogReader;

#[tokio::test]
async fn torn_end_is_cut_at_every_byte() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, writer) = open(directory.path());
    append(&mut log, (0..3).map(|n| entry(1, n, 1)))
        .await
        .unwrap();
    let path = segments(directory.path()).pop().unwrap();
    let acknowledged = std::fs::metadata(&path).unwrap().len() as usize;
    let mark = std::fs::read(directory.path().join("synced")).unwrap();
    append(&mut log, (3..5).map(|n| entry(1, n, 1)))
        .await
        .unwrap();
    drop_log(log, writer).await;
    let whole = std::fs::read(&path).unwrap();
    for length in acknowledged..=whole.len() {
        std::fs::write(&path, &whole[..length]).unwrap();
        std::fs::write(directory.path().join("synced"), &mark).unwrap();
        let (mut log, writer) = open(directory.path());
        let entries = log.try_get_log_entries(..).await.unwrap();
        assert!(entries.len() >= 3, "cut to {length}");
        assert_eq!(
            entries,
            (0..entries.len() as u64)
                .map(|n| entry(1, n, 1))
                .collect::<Vec<_>>()
        );
        if length % 8 != 0 {
            drop_log(log, writer).await;
            continue;
        }
        // The log continues after the cut.
        append(&mut log, [entry(2, entries.len() as u64, 1)])
            .await
            .unwrap();
        drop_log(log, writer).await;
        let (mut log, writer) = open(directory.path());
        assert_eq!(
            log.try_get_log_entries(..).await.unwrap().len(),
            entries.len() + 1
        );
        drop_log(log, writer).await;
    }
}

#[tokio::test]
async fn trailing_zeros_count_as_torn() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, writer) = open(directory.path());
    append(&mut log, (0..3).map(|n| entry(1, n, 2)))
        .await
        .unwrap();
    drop_log(log, writer).await;
    let path = segments(directory.path()).pop().unwrap();
    let mut bytes = std::fs::read(&path).unwrap();
    bytes.resize(bytes.len() + 4096, 0);
    std::fs::write(&path, bytes).unwrap();
    let (mut log, writer) = open(directory.path());
    assert_eq!(log.try_get_log_entries(..).await.unwrap().len(), 3);
    drop_log(log, writer).await;
}

#[tokio::test]
async fn write_of_several_records_may_be_torn_anywhere() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, writer) = open(directory.path());
    append(&mut log, [entry(1, 0, 2)]).await.unwrap();
    let path = segments(directory.path()).pop().unwrap();
    let synced = std::fs::metadata(&path).unwrap().len() as usize;
    let mark = std::fs::read(directory.path().join("synced")).unwrap();
    append(&mut log, (1..6).map(|n| entry(1, n, 200)))
        .await
        .unwrap();
    drop_log(log, writer).await;
    // One write that was never acknowledged: its first page did not reach the disk, later ones did.
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[synced..synced + 100].fill(0);
    std::fs::write(directory.path().join("synced"), mark).unwrap();
    std::fs::write(&path, bytes).unwrap();
    let (mut log, writer) = open(directory.path());
    assert_eq!(log.try_get_log_entries(..).await.unwrap(), [entry(1, 0, 2)]);
    drop_log(log, writer).await;
}

#[tokio::test]
async fn damage_before_the_synced_end_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, writer) = open(directory.path());
    append(&mut log, [entry(1, 0, 2)]).await.unwrap();
    let path = segments(directory.path()).pop().unwrap();
    let first = std::fs::metadata(&path).unwrap().len() as usize;
    append(&mut log, [entry(1, 1, 2)]).await.unwrap();
    append(&mut log, [entry(1, 2, 2)]).await.unwrap();
    drop_log(log, writer).await;
    let whole = std::fs::read(&path).unwrap();
    for offset in [first - 20, first + 4, first + 13, first + 60] {
        let mut bytes = whole.clone();
        bytes[offset] ^= 0x40;
        std::fs::write(&path, &bytes).unwrap();
        let refused = try_open(directory.path(), &key())
            .err()
            .map(|err| err.to_string())
            .unwrap_or_default();
        assert!(
            refused.contains("damaged at byte") && refused.contains(path.to_str().unwrap()),
            "byte {offset}: {refused:?}"
        );
        assert_eq!(
            std::fs::read(&path).unwrap(),
            bytes,
            "a damaged log is not changed"
        );
    }
}

#[tokio::test]
async fn damage_in_a_sealed_segment_fails_reads() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, writer) = open(directory.path());
    append(&mut log, (0..20).map(|n| entry(1, n, 36_000)))
        .await
        .unwrap();
    append(&mut log, (20..21).map(|n| entry(1, n, 36_000)))
        .await
        .unwrap();
    drop_log(log, writer).await;
    let sealed = segments(directory.path())[0].clone();
    let mut bytes = std::fs::read(&sealed).unwrap();
    bytes[5_000] ^= 1;
    std::fs::write(&sealed, bytes).unwrap();
    let (mut log, writer) = open(directory.path());
    let refused = log.try_get_log_entries(..).await.unwrap_err().to_string();
    assert!(
        refused.contains("damaged at byte") && refused.contains(sealed.to_str().unwrap()),
        "{refused}"
    );
    drop_log(log, writer).await;
}

#[tokio::test]
async fn missing_segment_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, writer) = open(directory.path());
    for first in (0..60).step_by(20) {
        append(&mut log, (first..first + 20).map(|n| entry(1, n, 36_000)))
            .await
            .unwrap();
    }
    drop_log(log, writer).await;
    std::fs::remove_file(&segments(directory.path())[1]).unwrap();
    let refused = try_open(directory.path(), &key())
        .err()
        .map(|err| err.to_string())
        .unwrap_or_default();
    assert!(refused.contains("lacks the entries"), "{refused}");
}

#[tokio::test]
async fn wrong_key_is_refused_and_truncates_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, writer) = open(directory.path());
    append(&mut log, (0..3).map(|n| entry(1, n, 2)))
        .await
        .unwrap();
    drop_log(log, writer).await;
    let refused = |key: &DataKey| {
        try_open(directory.path(), key)
            .err()
            .map(|err| err.to_string())
            .unwrap_or_default()
    };
    assert!(refused(&DataKey::new(1, [8; 32])).contains("data key does not open it"));
    assert!(refused(&DataKey::new(2, [9; 32])).contains("data key 1, this node has data key 2"));
    let (mut log, writer) = open(directory.path());
    assert_eq!(log.try_get_log_entries(..).await.unwrap().len(), 3);
    drop_log(log, writer).await;
}

#[tokio::test]
async fn lost_end_is_refused_and_kept() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, writer) = open(directory.path());
    append(&mut log, (0..3).map(|n| entry(1, n, 1)))
        .await
        .unwrap();
    drop_log(log, writer).await;
    let path = segments(directory.path()).pop().unwrap();
    let whole = std::fs::read(&path).unwrap();
    let assert_refused = || {
        let refused = try_open(directory.path(), &key())
            .err()
            .unwrap()
            .to_string();
        assert!(refused.contains(path.to_str().unwrap()), "{refused}");
    };
    std::fs::remove_file(&path).unwrap();
    assert_refused();
    let mut flipped = whole.clone();
    *flipped.last_mut().unwrap() ^= 1;
    for bytes in (0..whole.len())
        .map(|end| &whole[..end])
        .chain([&flipped[..]])
    {
        std::fs::write(&path, bytes).unwrap();
        assert_refused();
        assert_eq!(std::fs::read(&path).unwrap(), bytes);
    }
    std::fs::remove_file(directory.path().join("synced")).unwrap();
    let (mut log, writer) = open(directory.path());
    assert_eq!(log.try_get_log_entries(..).await.unwrap().len(), 2);
    drop_log(log, writer).await;
}

#[tokio::test]
async fn damaged_mark_is_ignored() {
    let directory = tempfile::tempdir().unwrap();
    let (mut log, writer) = open(directory.path());
    append(&mut log, [entry(1, 0, 1)]).await.unwrap();
    drop_log(log, writer).await;
    let path = directory.path().join("synced");
    let whole = std::fs::read(&path).unwrap();
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 0x80;
        for bytes in [&whole[..at], &flipped[..]] {
            std::fs::write(&path, bytes).unwrap();
            let (log, writer) = open(directory.path());
            drop_log(log, writer).await;
        }
    }
}
