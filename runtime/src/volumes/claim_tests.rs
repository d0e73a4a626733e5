//! Tests of volumes whose home is this node.

use super::*;
use wsw_api::NodeId;
use wsw_api::TaskId;
use wsw_api::id::VolumeId;
use wsw_api::labels::SCOPE;
use wsw_api::volume::{ClaimState, CopyState, StrayCopy, VolumeClaim};

const PRESENT: CopyState = CopyState::Present { bytes: None };

fn claim(state: ClaimState) -> VolumeClaim {
    let id = VolumeId::from_bytes([7; 16]);
    VolumeClaim::new("data".into(), id, NodeId::default(), state)
}

fn opened(dir: &Path, claim: Option<VolumeClaim>) -> Volumes {
    let volumes = Volumes::open(dir.join("volumes"), 0o711).unwrap();
    if let Some(claim) = claim {
        volumes.set_claims(NodeId::default(), true, vec![Arc::new(claim)], &[]);
    }
    volumes
}

fn data() -> NewVolume {
    NewVolume {
        name: "data".into(),
        ..NewVolume::default()
    }
}

fn take(volumes: &Volumes) -> Result<Volume> {
    let taken = volumes.take(TaskId::default(), ("/data", false), data());
    taken.map(|(volume, _)| volume)
}

fn found(volumes: &Volumes) -> Vec<CopyState> {
    volumes
        .reports(survey::Extent::All)
        .into_iter()
        .map(|row| row.found)
        .collect()
}

/// A data root with the confirmed copy of `data`.
fn confirmed() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    take(&opened(dir.path(), Some(claim(ClaimState::Unconfirmed)))).unwrap();
    dir
}

#[test]
fn task_waits_for_the_confirmation() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = opened(dir.path(), Some(claim(ClaimState::Reserved)));
    assert_eq!(found(&volumes), []);
    assert!(matches!(take(&volumes), Err(Error::Waiting(why)) if why.contains("confirm")));
    assert_eq!(found(&volumes), [PRESENT]);
    volumes.set_claims(
        NodeId::default(),
        false,
        vec![Arc::new(claim(ClaimState::Confirmed))],
        &[],
    );
    assert!(take(&volumes).unwrap().is_claimed);
    assert_eq!(found(&volumes), []);
}

#[test]
fn short_survey_reads_only_volumes_that_differ_from_their_claims() {
    let dir = confirmed();
    let reported = |volumes: &Volumes| volumes.reports(survey::Extent::Unsettled).len();
    assert_eq!(
        reported(&opened(dir.path(), Some(claim(ClaimState::Reserved)))),
        1
    );
    let volumes = opened(dir.path(), Some(claim(ClaimState::Confirmed)));
    std::fs::remove_dir_all(dir.path().join("volumes/data")).unwrap();
    assert_eq!(reported(&volumes), 0);
    assert!(take(&volumes).is_err());
    assert_eq!(reported(&volumes), 1);
}

#[tokio::test]
async fn lost_volume_is_not_created_again() {
    let dir = confirmed();
    let volumes = opened(dir.path(), Some(claim(ClaimState::Confirmed)));
    let (home, away) = (dir.path().join("volumes/data"), dir.path().join("away"));
    std::fs::rename(&home, &away).unwrap();
    assert!(matches!(take(&volumes), Err(Error::Waiting(why)) if why.contains("has lost")));
    assert!(volumes.create(data()).await.is_err() && !home.exists());
    assert_eq!(found(&volumes), [CopyState::Missing]);
    volumes.set_claims(
        NodeId::default(),
        false,
        vec![Arc::new(claim(ClaimState::Lost))],
        &[],
    );
    std::fs::rename(&away, &home).unwrap();
    assert_eq!(found(&volumes), [PRESENT]);
    take(&volumes).unwrap();
}

#[test]
fn older_copy_is_used_only_on_request() {
    let dir = confirmed();
    let newer = |state| VolumeClaim {
        copy: claim(state).copy.next(),
        ..claim(state)
    };
    let volumes = opened(dir.path(), Some(newer(ClaimState::Confirmed)));
    assert!(take(&volumes).is_err());
    volumes.set_claims(
        NodeId::default(),
        false,
        vec![Arc::new(newer(ClaimState::Unconfirmed))],
        &[],
    );
    assert_eq!(found(&volumes), [PRESENT]);
    take(&opened(dir.path(), Some(newer(ClaimState::Confirmed)))).unwrap();
}

#[tokio::test]
async fn removal_without_a_manager_is_reported_later() {
    let dir = confirmed();
    let offline = opened(dir.path(), None);
    assert!(offline.get("data").unwrap().is_claimed);
    offline.remove("data", false).await.unwrap();
    let volumes = opened(dir.path(), Some(claim(ClaimState::Confirmed)));
    assert_eq!(found(&volumes), [CopyState::Removed]);
    volumes.set_claims(NodeId::default(), false, Vec::new(), &["data".into()]);
    assert_eq!(found(&volumes), []);
    let left = std::fs::read_dir(dir.path().join("volumes")).unwrap();
    assert_eq!(left.count(), 0);
}

#[tokio::test]
async fn volume_that_was_created_for_its_node_binds_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let volumes = opened(dir.path(), Some(claim(ClaimState::Reserved)));
    let labels = [(SCOPE.into(), "node".into())].into();
    volumes
        .create(NewVolume { labels, ..data() })
        .await
        .unwrap();
    take(&volumes).unwrap();
    assert_eq!(found(&volumes), [CopyState::PerNode]);
}

#[tokio::test]
async fn copy_that_the_swarm_does_not_know_is_reported_and_kept() {
    let dir = confirmed();
    std::fs::write(dir.path().join("volumes/data/_data/rows"), "1").unwrap();
    let volumes = opened(dir.path(), None);
    assert_eq!(volumes.strays(), None);
    volumes.set_claims(NodeId::default(), true, Vec::new(), &[]);
    let stray = StrayCopy {
        name: "data".into(),
        stamp: claim(ClaimState::Confirmed).copy,
        aside: None,
    };
    assert_eq!(volumes.strays(), Some(vec![stray]));
    assert!(!volumes.get("data").unwrap().is_prunable());
    volumes.remove("data", false).await.unwrap();
    let lists = [(); 3].map(|()| volumes.strays());
    assert_eq!(lists, [Some(Vec::new()), Some(Vec::new()), None]);
}

/// A data root whose copy of `data` was set aside long ago, and the directory of that.
fn moved_away() -> (tempfile::TempDir, PathBuf) {
    let dir = confirmed();
    let old = dir.path().join("volumes/.old-1-0-data");
    std::fs::rename(dir.path().join("volumes/data"), &old).unwrap();
    std::fs::write(old.join("_data/rows"), "1").unwrap();
    (dir, old)
}

#[test]
fn old_copy_expires_by_the_word_of_the_leader_only() {
    let (dir, old) = moved_away();
    let (volumes, stamp) = (opened(dir.path(), None), claim(ClaimState::Lost).copy);
    volumes.expire();
    volumes.set_superseded(vec![stamp.next()]);
    volumes.expire();
    assert!(old.exists());
    volumes.set_superseded(vec![stamp]);
    volumes.expire();
    assert!(!old.exists());
}

#[test]
fn old_copy_returns_for_a_later_claim_only() {
    let (dir, _) = moved_away();
    let mut claim = claim(ClaimState::Unconfirmed);
    let refused = take(&opened(dir.path(), Some(claim.clone())));
    assert!(matches!(refused, Err(Error::Waiting(why)) if why.contains("another copy")));
    claim.copy = claim.copy.next();
    let volume = take(&opened(dir.path(), Some(claim))).unwrap();
    assert!(volume.mountpoint.join("rows").exists());
}
