//! Start of a manager: of a new cluster, as a further manager of one, or after a restart.
//!
//! Owns: the order in which identity, `raft/` directory and first entry are written, and their removal.
//! Invariant: a failed `swarm init` leaves nothing that a later start could take for a cluster.
//! Never: runs Raft (`supervisor`).

use crate::config::Config;
use crate::errors::internal;
use crate::identity::{self, Identity};
use crate::leader::Settings;
use crate::leader::clock::{Environment, SystemEnvironment};
use crate::leader::inbox::channels;
use crate::manager::{Inner, Manager};
use crate::own_addr::OwnAddr;
use crate::raft::disk::Directory;
use crate::raft::link::Links;
use crate::raft::machine::View;
use crate::raft::network::Network;
use crate::raft::node::{self, RaftConfig};
use crate::raft::transport::Transport;
use crate::raft::types::{RaftId, Types};
use crate::supervisor::{CurrentRaft, RaftRuntime, Start, StartOutcome, Supervisor, raft_threads};
use crate::{comparison, enroll, files, health, init, restored};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::async_runtime::AsyncRuntime;
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use wsw_api::control::InitSpec;
use wsw_api::entry::Entry;
use wsw_api::feature::announced;
use wsw_api::id::{ClusterId, NodeId};
use wsw_api::{Error, Result};
use wsw_planner::feature_level::check_manager;

/// Name of Raft's directory in the data root.
pub const RAFT: &str = "raft";

/// Components that a manager is assembled from. A simulation replaces `links`, `environment` and the
/// disk in `raft_config`.
pub struct Parts {
    pub node: NodeId,
    pub cluster: ClusterId,
    pub addr: OwnAddr,
    pub raft_config: RaftConfig,
    pub view: Arc<View>,
    pub links: Arc<dyn Transport>,
    pub environment: Arc<dyn Environment>,
    /// Managers whose connections are accepted before this one has received a state.
    pub trusted: Vec<NodeId>,
    /// Highest feature level that this binary knows.
    pub feature_level: u32,
}

/// The runtime that carries workers' frames, and the thread it runs on if it has one of its own.
type Running = (tokio::runtime::Handle, Option<std::thread::JoinHandle<()>>);

impl Parts {
    fn assemble<RT: AsyncRuntime>(
        self,
        run: impl FnOnce(Supervisor<RT>) -> io::Result<Running>,
    ) -> io::Result<Manager<RT>> {
        let (outbox, inbox) = channels();
        let current = CurrentRaft::default();
        let stop = CancellationToken::new();
        let supervisor = Supervisor {
            raft_config: self.raft_config.clone(),
            settings: Settings {
                node: self.node,
                addr: self.addr.clone(),
                environment: self.environment.clone(),
                feature_level: self.feature_level,
            },
            view: self.view.clone(),
            current: current.clone(),
            network: Network::new(self.links.clone(), self.raft_config.directory.clone()),
            inbox,
            stop: stop.clone(),
        };
        let (runtime, thread) = run(supervisor)?;
        Ok(Manager(Arc::new(Inner {
            node: self.node,
            cluster: self.cluster,
            addr: self.addr,
            raft_config: self.raft_config,
            view: self.view,
            current,
            links: self.links,
            environment: self.environment,
            outbox,
            trusted: self.trusted,
            silent: Mutex::default(),
            unlisted_among: Mutex::default(),
            guests: Default::default(),
            clock_warning: Mutex::default(),
            runtime,
            connections: AtomicU64::new(0),
            stop,
            thread: Mutex::new(thread),
        })))
    }
}

impl Manager {
    /// Creates a cluster (`swarm init`): writes the identity, the Raft directory and the first entry.
    /// Returns when that entry is committed.
    pub async fn bootstrap(config: Config, init: InitSpec) -> Result<Self> {
        wsw_planner::control::check_cluster(&init.spec)?;
        let root = config.data_root.clone();
        files::remove_leftovers(&root).map_err(internal)?;
        if node::read_id(&root.join(RAFT)).map_err(internal)?.is_some() {
            return Err(Error::unavailable("this node is already part of a swarm"));
        }
        wipe(&root).map_err(internal)?;
        let started = Self::create_cluster(&config, init).await;
        if started.is_err()
            && let Err(err) = wipe(&root)
        {
            tracing::warn!(%err, "cleanup after failed init incomplete; the next start finishes it");
        }
        started.map_err(|err| {
            Error::unavailable(format!(
                "no swarm could be made in {}: {err}",
                root.display()
            ))
        })
    }

    async fn create_cluster(config: &Config, init: InitSpec) -> io::Result<Self> {
        let (identity, root) = init::identity(&init)?;
        files::create_directory(&config.data_root)?;
        identity.save(&config.data_root)?;
        let raft_id = node::mint(&config.data_root.join(RAFT))?;
        let entry: Entry = init::entry(
            config,
            init,
            &identity,
            &root,
            raft_id,
            SystemEnvironment.wall(),
        )?;
        let start = Start::New {
            addr: config.advertise_addr.to_string(),
            entry: Box::new(entry),
        };
        Self::start(config, &identity, raft_id, start, Vec::new())
            .await
            .map(|(manager, _)| manager)
    }

    /// Starts a further manager of an existing cluster, with a new Raft id. The identity must be on
    /// disk. Until a state arrives that lists the managers, only the `trusted` ones are accepted.
    pub async fn join(config: Config, trusted: Vec<NodeId>) -> Result<Self> {
        let root = &config.data_root;
        files::remove_leftovers(root)
            .and_then(|()| files::remove_directory(&root.join(RAFT)))
            .map_err(internal)?;
        let identity = Identity::load(root, config.unlock.as_ref())
            .map_err(internal)?
            .ok_or_else(|| Error::internal("this node has no identity"))?;
        let raft_id = node::mint(&root.join(RAFT)).map_err(internal)?;
        let (manager, _) = Self::start(&config, &identity, raft_id, Start::Existing, trusted)
            .await
            .map_err(internal)?;
        Ok(manager)
    }

    /// Starts the manager whose files are in the data root. Returns `None` without a `raft/` directory,
    /// and when the directory only holds an `init` that never completed.
    pub async fn restart(config: Config) -> Result<Option<Self>> {
        let root = &config.data_root;
        files::remove_leftovers(root).map_err(internal)?;
        let directory = root.join(RAFT);
        let unusable = |err| with_recovery_hint(&directory, err);
        let Some(raft_id) = node::read_id(&directory).map_err(unusable)? else {
            node::check_unused(&directory).map_err(unusable)?;
            return Ok(None);
        };
        let Some(identity) = Identity::load(root, config.unlock.as_ref()).map_err(internal)? else {
            return Err(Error::internal(format!(
                "{} holds the state of a manager but no identity that opens it; restore the directory {}",
                root.display(),
                identity::DIRECTORY
            )));
        };
        let is_copy = restored::note_copy(&directory, &identity);
        let (manager, started) =
            Self::start(&config, &identity, raft_id, Start::Existing, Vec::new())
                .await
                .map_err(unusable)?;
        if started == StartOutcome::Alone && manager.store().cluster().is_none() {
            manager.shutdown().await;
            wipe(root).map_err(internal)?;
            return Ok(None);
        }
        let known = announced(&config.description);
        if let Err(reason) = check_manager(&manager.store(), known) {
            manager.shutdown().await;
            return Err(Error::unavailable(reason));
        }
        if !is_copy && manager.store().managers().count() > 1 {
            restored::forget_copy(&directory);
        }
        Ok(Some(manager))
    }

    async fn start(
        config: &Config,
        identity: &Identity,
        raft_id: RaftId,
        start: Start,
        trusted: Vec<NodeId>,
    ) -> io::Result<(Self, StartOutcome)> {
        let view = Arc::new(View::default());
        let raft = raft_threads()?;
        let on_raft = raft.handle().clone();
        let links = Links::new(view.clone(), Some(on_raft.clone()));
        let parts = Parts {
            node: identity.node,
            cluster: identity.cluster,
            addr: OwnAddr::new(config.advertise_addr),
            raft_config: RaftConfig {
                directory: Directory::of_machine(
                    config.data_root.join(RAFT),
                    identity.data_key.clone(),
                ),
                id: raft_id,
                cluster: identity.cluster.to_string(),
                timing: config.timing,
            },
            links: Arc::new(links.clone()),
            view,
            environment: Arc::new(SystemEnvironment),
            trusted,
            feature_level: announced(&config.description),
        };
        let (ready, started) = oneshot::channel();
        let manager = parts.assemble(|supervisor| {
            supervisor
                .spawn(raft, start, ready)
                .map(|(runtime, thread)| (runtime, Some(thread)))
        })?;
        let started = started
            .await
            .unwrap_or_else(|_| Err(io::Error::other("the manager's thread ended")));
        match started {
            Ok(outcome) => {
                let enrolment = enroll::keep(Arc::downgrade(&manager.0), config.managers.clone());
                manager.0.runtime.spawn(enrolment);
                on_raft.spawn(comparison::keep(Arc::downgrade(&manager.0)));
                on_raft.spawn(health::adapt(Arc::downgrade(&manager.0), links));
                on_raft.spawn(health::watch_clock(Arc::downgrade(&manager.0)));
                Ok((manager, outcome))
            }
            Err(err) => {
                manager.shutdown().await;
                Err(err)
            }
        }
    }
}

impl<RT: AsyncRuntime> Manager<RT> {
    /// Runs a manager on the caller's runtime, for simulations and tests. The receiver completes
    /// when the manager has started, or could not.
    pub fn run_here(
        parts: Parts,
        start: Start,
        managers: Vec<SocketAddr>,
    ) -> io::Result<(Self, oneshot::Receiver<io::Result<StartOutcome>>)> {
        let (ready, started) = oneshot::channel();
        let manager = parts.assemble(|supervisor| {
            let _task = Types::<RT>::spawn(async move {
                supervisor.run(&RaftRuntime::Caller, start, ready).await
            });
            Ok((tokio::runtime::Handle::current(), None))
        })?;
        let _task = Types::<RT>::spawn(enroll::keep(Arc::downgrade(&manager.0), managers));
        let _task = Types::<RT>::spawn(comparison::keep(Arc::downgrade(&manager.0)));
        Ok((manager, started))
    }
}

/// Adds to an error of the `raft/` directory what an operator can do about it.
fn with_recovery_hint(directory: &Path, err: io::Error) -> Error {
    let mut error = internal(err);
    error.message = format!(
        "{}. If a majority of the managers runs without this one, move {} away and restart the daemon, which then gets the state from them; otherwise restore a backup (wsw help backup)",
        error.message,
        directory.display()
    );
    error
}

/// Removes everything that a manager keeps in the data root (`swarm leave --force`).
pub fn wipe(data_root: &Path) -> io::Result<()> {
    // Raft's directory first: a crash in between leaves an identity alone, which is harmless. The
    // other order would leave a log that nothing can decrypt.
    files::remove_directory(&data_root.join(RAFT))?;
    files::remove_directory(&data_root.join(identity::DIRECTORY))?;
    files::remove_leftovers(data_root)
}

/// Removes the cluster's state after a demotion; the identity stays.
pub fn forget(data_root: &Path) -> io::Result<()> {
    files::remove_directory(&data_root.join(RAFT))?;
    files::remove_leftovers(data_root)
}
