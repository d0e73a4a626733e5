//! Requests to a leader that is busy for longer than a request waits for a new leader.
//!
//! The manager runs on a clock that jumps, with a disk that takes seconds for each write.

use super::*;
use openraft_rt_tokio::TokioRuntime;
use std::any::Any;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use wsw_manager::identity::Identity;
use wsw_manager::raft::disk::{Directory, Disk, Handle, Machine, Sizes};
use wsw_manager::raft::link::Links;
use wsw_manager::raft::machine::View;
use wsw_manager::raft::node::{RaftConfig, read_id};
use wsw_manager::{OwnAddr, Parts, Start, SystemEnvironment, Timing};

/// Duration of each write: a second more than a write waits for a new leader.
const WRITE_DELAY: Duration = Duration::from_secs(6);

/// The machine's disk, slowed down.
#[derive(Debug)]
struct SlowDisk;

impl Disk for SlowDisk {
    fn create(&self, path: &Path) -> io::Result<Box<dyn Handle>> {
        Machine.create(path)
    }
    fn open(&self, path: &Path) -> io::Result<Box<dyn Handle>> {
        Machine.open(path)
    }
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        Machine.list(directory)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        Machine.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        Machine.remove(path)
    }
    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        Machine.sync_directory(directory)
    }
    fn free(&self, directory: &Path) -> io::Result<u64> {
        Machine.free(directory)
    }
    fn stamp(&self, path: &Path) -> io::Result<u64> {
        Machine.stamp(path)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send>> {
        Machine.lock(path)
    }
    fn pace(&self) -> Option<Duration> {
        Some(WRITE_DELAY)
    }
}

/// Starts the manager of a data root on the current runtime.
fn start_slowly(root: &Path) -> Manager<TokioRuntime> {
    let identity = Identity::load(root, None).unwrap().unwrap();
    let path = root.join("raft");
    let view = Arc::new(View::default());
    let raft_config = RaftConfig {
        id: read_id(&path).unwrap().unwrap(),
        directory: Directory {
            disk: Arc::new(SlowDisk),
            path,
            key: identity.data_key.clone(),
            sizes: Sizes::default(),
        },
        cluster: identity.cluster.to_string(),
        timing: Timing::Lan,
    };
    let parts = Parts {
        node: identity.node,
        cluster: identity.cluster,
        addr: OwnAddr::new(config(root).advertise_addr),
        raft_config,
        links: Arc::new(Links::new(view.clone(), None)),
        view,
        environment: Arc::new(SystemEnvironment),
        trusted: Vec::new(),
        feature_level: wsw_api::feature::LATEST_LEVEL,
    };
    let (manager, _started) = Manager::run_here(parts, Start::Existing, Vec::new()).unwrap();
    manager
}

#[tokio::test]
async fn writes_wait_for_a_busy_leader() {
    let root = tempfile::tempdir().unwrap();
    init(root.path()).await.shutdown().await;
    tokio::time::pause();
    let manager = start_slowly(root.path());
    let mut applied = manager.applied();
    while !manager.leads() || manager.store().cluster().is_none() {
        applied.changed().await.unwrap();
    }
    let create = |name: &str| {
        manager.write(Write::CreateService {
            spec: spec(name, 1),
        })
    };
    let (first, second) = tokio::join!(create("first"), create("second"));
    assert!(
        matches!(first, Ok(Outcome::ServiceCreated { .. })),
        "{first:?}"
    );
    assert!(
        matches!(second, Ok(Outcome::ServiceCreated { .. })),
        "{second:?}"
    );
    assert_eq!(manager.read().await.unwrap().services().count(), 2);
}
