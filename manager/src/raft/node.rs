//! One running Raft: its settings, and how it is opened, elected and closed.
//!
//! Invariants: a restarted leader needs a new election, because its state machine is in memory and
//! could be older than the log. A manager with a reverted log stands for no election (`reversion`).
//! The Raft id belongs to the directory.

use super::RaftOf;
use super::compact::Compactor;
use super::disk::Directory;
use super::divergence;
use super::log::{LogStore, WriterHandle};
use super::machine::{Machine, View};
use super::snapshot::SnapshotFile;
use super::space::Space;
use super::types::{RaftId, Types};
use crate::files;
use openraft::error::{InitializeError, RaftError};
use openraft::impls::BasicNode;
use openraft::network::NetSnapshot;
use openraft::type_config::TypeConfigExt;
use openraft::type_config::async_runtime::AsyncRuntime;
use openraft::{Config, Raft, RaftNetworkFactory, ReadPolicy, ServerState, SnapshotPolicy};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Heartbeat interval and election timeout on a LAN: three lost heartbeats start an election.
const HEARTBEAT_MS: u64 = 40;
const ELECTION_MS: std::ops::Range<u64> = 120..240;
/// Factor for slow links, disks and machines.
const SLOW: u64 = 5;
/// Most entries in one message. The log reader limits its size (4 MiB).
const MAX_MESSAGE_ENTRIES: u64 = 256;
/// Capacity of openraft's queues. The leader proposes one entry at a time; the rest are reads and
/// votes.
const MAX_CALLS: u64 = 1_024;
/// Longest transfer of a snapshot. `raft::link` aborts a stalled one earlier.
const SNAPSHOT_MS: u64 = 60_000;
/// Timeout for a sole voter to become leader. That takes two syncs, so the disk is not responding.
const LEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// File in `raft/` with the Raft id; written last when the directory is created.
const ID_FILE: &str = "id.json";
const ID_FORMAT: u32 = 1;

/// Shortest time scale of heartbeats and elections; `timing` stretches it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Timing {
    /// Replaces a leader within half a second: for a LAN and disks that sync within milliseconds.
    #[default]
    Lan,
    /// Five times as slow.
    Wan,
}

impl Timing {
    fn times(self) -> u64 {
        if self == Self::Wan { SLOW } else { 1 }
    }

    /// Interval of the leader's heartbeats.
    pub fn heartbeat(self) -> Duration {
        Duration::from_millis(self.times() * HEARTBEAT_MS)
    }
}

/// Directory and settings of a Raft node.
#[derive(Debug, Clone)]
pub struct RaftConfig {
    pub directory: Directory,
    pub id: RaftId,
    /// Name of the cluster in openraft's messages.
    pub cluster: String,
    pub timing: Timing,
}

#[derive(Serialize, Deserialize)]
struct IdFile {
    format: u32,
    raft_id: RaftId,
}

/// Creates a `raft/` directory with a new Raft id.
pub fn mint(directory: &Path) -> io::Result<RaftId> {
    files::create_directory(directory)?;
    // JSON readers only keep integers up to 2^53 exactly, and the id is part of the API.
    let id = (u64::from_le_bytes(super::crypto::random()?) >> 11).max(1);
    let json = serde_json::to_vec(&IdFile {
        format: ID_FORMAT,
        raft_id: id,
    })
    .map_err(io::Error::other)?;
    files::write_private(&directory.join(ID_FILE), &json)?;
    Ok(id)
}

/// Reads the Raft id of a directory. Returns `None` if the directory is missing or incomplete.
pub fn read_id(directory: &Path) -> io::Result<Option<RaftId>> {
    let path = directory.join(ID_FILE);
    let json = match std::fs::read(&path) {
        Ok(json) => json,
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(err) => return Err(err),
    };
    let file: IdFile = serde_json::from_slice(&json).map_err(|err| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{}: {err}", path.display()),
        )
    })?;
    match file.format {
        ID_FORMAT => Ok(Some(file.raft_id)),
        newer => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{} has format {newer}; use a newer build", path.display()),
        )),
    }
}

/// Refuses a directory without a Raft id that has a log: the id was lost, and the log must stay.
pub fn check_unused(directory: &Path) -> io::Result<()> {
    let mut entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    if entries.any(|entry| {
        entry
            .path()
            .extension()
            .is_some_and(|it| it == super::segment::EXTENSION)
    }) {
        return Err(io::Error::other(format!(
            "{} is missing",
            directory.join(ID_FILE).display()
        )));
    }
    Ok(())
}

/// A running Raft with its log.
pub struct Node<RT: AsyncRuntime> {
    pub raft: RaftOf<RT>,
    log: LogStore<RT>,
    pub space: Arc<Space>,
    writer: WriterHandle<RT>,
    stop: CancellationToken,
}

impl<RT: AsyncRuntime> Node<RT> {
    /// Opens the directory and starts Raft. Must be called on Raft's runtime.
    pub async fn open<N>(raft_config: &RaftConfig, view: Arc<View>, network: N) -> io::Result<Self>
    where
        N: RaftNetworkFactory<Types<RT>>,
        N::Network: NetSnapshot<Types<RT>, SnapshotData = SnapshotFile>,
    {
        if divergence::install(&raft_config.directory)? {
            view.rewind();
        }
        let space = Arc::new(Space::open(&raft_config.directory));
        let (log, writer) = LogStore::<RT>::open(&raft_config.directory, space.clone())?;
        let machine = Machine::open(raft_config.directory.clone(), view.clone())?;
        view.reversion.load(&raft_config.directory)?;
        let raft = Raft::new(
            raft_config.id,
            Arc::new(settings(&raft_config.cluster, raft_config.timing)?),
            network,
            log.clone(),
            machine,
        )
        .await
        .map_err(io::Error::other)?;
        raft.runtime_config().elect(view.may_lead());
        let stop = CancellationToken::new();
        let compactor = Compactor {
            raft: raft.clone(),
            log: log.clone(),
            view,
            space: space.clone(),
            sizes: raft_config.directory.sizes,
        };
        let _task = Types::<RT>::spawn(compactor.run(stop.clone()));
        Ok(Self {
            raft,
            log,
            space,
            writer,
            stop,
        })
    }

    /// Creates a cluster with this manager as its only member.
    pub async fn initialize(&self, addr: &str) -> io::Result<()> {
        let members = BTreeMap::from([(
            *self.raft.node_id(),
            BasicNode {
                addr: addr.to_owned(),
            },
        )]);
        match self.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(err) => Err(io::Error::other(err)),
        }
    }

    /// Starts an election at once if this manager is the only voter, which then needs no other
    /// vote. Returns whether it is.
    pub async fn stand_if_alone(&self) -> io::Result<bool> {
        let id = *self.raft.node_id();
        // Reads Raft's own state, since the metrics are updated a moment later.
        let alone = self.raft.with_raft_state(move |state| {
            state
                .membership_state
                .effective()
                .membership()
                .voter_ids()
                .eq([id])
        });
        let alone = alone.await.map_err(io::Error::other)?;
        if alone {
            self.raft
                .trigger()
                .elect(false)
                .await
                .map_err(io::Error::other)?;
        }
        Ok(alone)
    }

    /// Waits until this manager leads and has applied everything that was committed before.
    pub async fn lead(&self) -> io::Result<()> {
        self.raft
            .wait(Some(LEAD_TIMEOUT))
            .state(ServerState::Leader, "to lead")
            .await
            .map_err(io::Error::other)?;
        self.raft
            .ensure_linearizable(ReadPolicy::ReadIndex)
            .await
            .map_err(io::Error::other)?;
        Ok(())
    }

    /// Stops Raft, syncs the log and closes its files.
    pub async fn close(self) -> io::Result<()> {
        let Self {
            raft,
            log,
            writer,
            stop,
            ..
        } = self;
        stop.cancel();
        let stopped = raft
            .shutdown()
            .await
            .map_err(|err| io::Error::other(err.to_string()));
        drop(raft);
        let closed = log.close().await;
        drop(log);
        writer.end().await?;
        stopped.and(closed)
    }
}

fn settings(cluster: &str, timing: Timing) -> io::Result<Config> {
    let times = timing.times();
    let config = Config {
        cluster_name: cluster.to_owned(),
        heartbeat_interval: times * HEARTBEAT_MS,
        election_timeout_min: times * ELECTION_MS.start,
        election_timeout_max: times * ELECTION_MS.end,
        // A leader that has lost its quorum goes quiet after its lease for one longest election, so
        // that another manager can win.
        quorum_loss_probe_interval: Some(2 * times * ELECTION_MS.end),
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        // A restored manager receives everything again; `reversion` keeps it from voting until
        // then.
        allow_log_reversion: Some(true),
        max_payload_entries: MAX_MESSAGE_ENTRIES,
        install_snapshot_timeout: SNAPSHOT_MS,
        // `compact` decides by size.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        api_channel_size: Some(MAX_CALLS),
        notification_channel_size: Some(MAX_CALLS),
        state_machine_channel_size: Some(MAX_CALLS),
        ..Config::default()
    };
    config.validate().map_err(io::Error::other)
}
