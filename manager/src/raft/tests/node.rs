//! A single Raft node: applied entries survive snapshots, purges and restarts.

use super::key;
use super::log::segments;
use crate::raft::disk::{Directory, Sizes};
use crate::raft::machine::View;
use crate::raft::network::Network;
use crate::raft::node::{Node, RaftConfig, Timing, mint, read_id};
use crate::raft::types::Command;
use openraft_rt_tokio::TokioRuntime;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use wsw_api::Time;
use wsw_api::entry::{ApplyResult, Change, Entry, Guard, Outcome};
use wsw_api::id::{NodeId, RequestId};
use wsw_api::object::{Meta, Node as NodeRecord, NodeDescription, NodeState, NodeStatus};
use wsw_api::spec::{Annotations, Availability, NodeRole, NodeSpec};
use wsw_planner::Encoding;

/// Longest wait for an answer before a request is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Longest wait for a purge, so that a test without one fails instead of hanging.
const PURGE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) type TokioNode = Node<TokioRuntime>;

fn raft_config(directory: &Path) -> RaftConfig {
    RaftConfig {
        directory: Directory::of_machine(directory.to_owned(), key()),
        id: read_id(directory).unwrap().unwrap(),
        cluster: "test".into(),
        timing: Timing::Lan,
    }
}

pub(super) async fn open(directory: &Path) -> (TokioNode, Arc<View>) {
    open_with(raft_config(directory)).await
}

async fn open_with(raft_config: RaftConfig) -> (TokioNode, Arc<View>) {
    let view = Arc::new(View::default());
    let node = TokioNode::open(
        &raft_config,
        view.clone(),
        Network::alone(raft_config.directory.clone()),
    )
    .await
    .unwrap();
    node.initialize("127.0.0.1:2377").await.unwrap();
    assert!(node.stand_if_alone().await.unwrap());
    node.lead().await.unwrap();
    (node, view)
}

/// Creates an entry that puts one node with a large label, under a request id.
pub(super) fn put(n: u8, label: usize) -> Entry {
    let spec = NodeSpec {
        annotations: Annotations {
            name: "x".repeat(label),
            ..Annotations::default()
        },
        role: NodeRole::Worker,
        availability: Availability::Active,
    };
    let node = NodeRecord {
        id: NodeId::from_bytes([n; 16]),
        meta: Meta::default(),
        spec,
        description: Arc::new(NodeDescription::default()),
        status: NodeStatus {
            state: NodeState::Ready,
            message: String::new(),
            addr: String::new(),
            goodbye: None,
        },
        manager: None,
    };
    let request = RequestId::from_bytes([n; 16]);
    Entry {
        time: Time(u64::from(n)),
        requests: vec![(request, Outcome::Done)],
        guards: vec![Guard::RequestNew(request)],
        changes: vec![Change::PutNode(Box::new(node))],
    }
}

/// Writes a snapshot of everything so far. openraft ignores the request while the compactor's
/// snapshot is in progress, so it is repeated.
async fn snapshot(node: &TokioNode, last: u64) {
    let metrics = || node.raft.wait(Some(RETRY_INTERVAL));
    while metrics()
        .metrics(
            |metrics| metrics.snapshot.as_ref().is_some_and(|id| id.index >= last),
            "snapshot",
        )
        .await
        .is_err()
    {
        node.raft.trigger().snapshot().await.unwrap();
    }
    while metrics()
        .metrics(
            |metrics| metrics.purged.as_ref().is_some_and(|id| id.index >= last),
            "purge",
        )
        .await
        .is_err()
    {
        node.raft.trigger().purge_log(last).await.unwrap();
    }
}

pub(super) async fn write(node: &TokioNode, entry: Entry) -> ApplyResult {
    node.raft
        .client_write(Command::new(entry, Encoding::Numbered))
        .await
        .unwrap()
        .data
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_and_later_log_restore_the_state() {
    let directory = tempfile::tempdir().unwrap();
    mint(directory.path()).unwrap();
    let (node, view) = open(directory.path()).await;
    for n in 0..30 {
        assert_eq!(write(&node, put(n, 700_000)).await, ApplyResult::Done);
    }
    let last = *view.applied().borrow();
    let before = segments(directory.path()).len();
    snapshot(&node, last).await;
    for n in 30..35 {
        assert_eq!(write(&node, put(n, 10)).await, ApplyResult::Done);
    }
    let expected = view.store().to_snapshot();
    node.close().await.unwrap();
    assert!(segments(directory.path()).len() < before);

    for _ in 0..2 {
        let (node, view) = open(directory.path()).await;
        let mut found = view.store().to_snapshot();
        found.index = expected.index; // the new leader's blank entry
        assert!(found == expected);
        // A request from before the snapshot is still known.
        assert!(matches!(
            write(&node, put(3, 10)).await,
            ApplyResult::Refused(_)
        ));
        node.close().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn growing_log_is_compacted_automatically() {
    let directory = tempfile::tempdir().unwrap();
    mint(directory.path()).unwrap();
    let kept = 1024 * 1024;
    let mut raft_config = raft_config(directory.path());
    raft_config.directory.sizes = Sizes {
        kept,
        ..Sizes::default()
    };
    let (node, view) = open_with(raft_config).await;
    // 40 entries of 700 kB about three nodes: the log outgrows the state.
    for n in 0..40 {
        let mut entry = put(n % 3, 700_000);
        (entry.requests, entry.guards) = (Vec::new(), Vec::new());
        assert_eq!(write(&node, entry).await, ApplyResult::Done);
    }
    node.raft
        .wait(Some(PURGE_TIMEOUT))
        .metrics(|metrics| metrics.purged.is_some(), "a purge")
        .await
        .unwrap();
    let expected = view.store().to_snapshot();
    node.close().await.unwrap();
    let left: u64 = segments(directory.path())
        .iter()
        .map(|path| path.metadata().unwrap().len())
        .sum();
    assert!(left < 20 * 1024 * 1024, "{left} bytes");
    let (node, view) = open(directory.path()).await;
    assert!(view.store().to_snapshot().nodes == expected.nodes);
    node.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn purged_log_without_snapshot_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    mint(directory.path()).unwrap();
    let (node, view) = open(directory.path()).await;
    write(&node, put(1, 10)).await;
    let last = *view.applied().borrow();
    snapshot(&node, last).await;
    write(&node, put(2, 10)).await;
    node.close().await.unwrap();
    for entry in std::fs::read_dir(directory.path()).unwrap() {
        let path = entry.unwrap().path();
        if path
            .extension()
            .is_some_and(|extension| extension == "snapshot")
        {
            std::fs::remove_file(path).unwrap();
        }
    }
    let refused = TokioNode::open(
        &raft_config(directory.path()),
        Arc::new(View::default()),
        Network::alone(raft_config(directory.path()).directory),
    )
    .await
    .err()
    .unwrap();
    assert!(refused.to_string().contains("purged"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_id_is_created_once_per_directory() {
    let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    assert_eq!(read_id(one.path()).unwrap(), None);
    let id = mint(one.path()).unwrap();
    assert_eq!(read_id(one.path()).unwrap(), Some(id));
    assert_ne!(mint(other.path()).unwrap(), id);
    std::fs::write(one.path().join("id.json"), r#"{"format":9,"raft_id":1}"#).unwrap();
    assert!(
        read_id(one.path())
            .unwrap_err()
            .to_string()
            .contains("newer build")
    );
}
