//! Tests of `--force-new-cluster` on real files.

use super::node::{open, put, write};
use super::{append, drop_log, id, key};
use crate::raft::force_new_cluster::make;
use crate::raft::node::{mint, read_id};
use crate::raft::types::{Command, Payload, RaftEntry};
use wsw_api::entry::ApplyResult;
use wsw_planner::Encoding;

#[tokio::test(flavor = "multi_thread")]
async fn uncommitted_entries_are_kept_by_force_new_cluster() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("raft");
    mint(&directory).unwrap();
    let (node, view) = open(&directory).await;
    for n in 0..10 {
        assert_eq!(write(&node, put(n, 10)).await, ApplyResult::Done);
    }
    let last = *view.applied().borrow();
    node.close().await.unwrap();
    // Entries of another leader that died before it could confirm a majority.
    let (mut log, writer) = super::open(&directory);
    let sent = (0..3_u8).map(|n| RaftEntry {
        log_id: id(40, last + 1 + u64::from(n)),
        payload: Payload::Normal(Command::new(put(20 + n, 10), Encoding::Numbered)),
    });
    append(&mut log, sent).await.unwrap();
    drop_log(log, writer).await;

    let old = read_id(&directory).unwrap().unwrap();
    let (at, data_key) = (directory.clone(), key());
    let failed = tokio::task::spawn_blocking(move || {
        make(&at, &data_key, "127.0.0.1:9", |_, _| {
            Err(std::io::Error::other("no"))
        })
    })
    .await
    .unwrap();
    assert_eq!(
        (
            failed.unwrap_err().to_string().as_str(),
            read_id(&directory).unwrap()
        ),
        ("no", Some(old))
    );
    let (at, data_key) = (directory.clone(), key());
    let first = move |store: &wsw_planner::Store, _| {
        assert_eq!(store.nodes().count(), 13);
        Ok(put(50, 10))
    };
    let new = tokio::task::spawn_blocking(move || make(&at, &data_key, "127.0.0.1:9", first))
        .await
        .unwrap()
        .unwrap();
    assert!(new != old && read_id(&directory).unwrap() == Some(new));
    assert_eq!(
        std::fs::read_dir(root.path()).unwrap().count(),
        1,
        "nothing of the old one is left"
    );
    for n in [60, 61] {
        let (node, view) = open(&directory).await;
        assert_eq!(write(&node, put(n, 10)).await, ApplyResult::Done);
        assert_eq!(view.store().nodes().count(), usize::from(n) - 45);
        let voters = node
            .raft
            .with_raft_state(|state| {
                state
                    .membership_state
                    .effective()
                    .membership()
                    .voter_ids()
                    .collect::<Vec<_>>()
            })
            .await
            .unwrap();
        assert_eq!(voters, [new]);
        node.close().await.unwrap();
    }
}
