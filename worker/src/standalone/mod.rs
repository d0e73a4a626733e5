//! Standalone containers of this node: those that a user runs without a service (`docker run`).
//!
//! ```text
//! Standalones ─┬─ create, settings      names, records, changed settings
//!   (handle)   ├─ driver ×running ────► runtime (Executor, Controller)
//!              ├─ references             other containers and networks, by their ids
//!              ├─ stop                   signals, removal
//!              ├─ attach                 clients that come before the start
//!              ├─ adoption               what a previous daemon process left running
//!              └─ store                  <data root>/standalone/<task id>/container.json
//! ```
//! Invariants:
//! - Independent of a swarm: the containers stay when the node joins or leaves one.
//! - A container has at most one driver; it is the only one that starts and releases runs.
//! - Containers outlive the daemon, and are adopted by the next process.
//! - The runtime searches for what an earlier process left once per daemon process, for services'
//!   tasks and standalone containers together ([`Standalones::executor`]).
//!
//! Never: communicates with a manager ([`SwarmNetworks`] does, for addresses in networks of the swarm),
//! or runs a task of a service.

mod adoption;
mod attach;
mod container;
mod create;
mod driver;
mod networks;
mod operations;
mod references;
mod settings;
mod stop;
pub mod store;

use crate::board::Board;
use crate::call_limits::CallLimits;
use crate::logs::Readers;
use container::{Container, service_of};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use wsw_api::standalone::Standalone;
use wsw_api::standalone::names::container_id;
use wsw_api::{Error, NodeId, Result, TaskId};
use wsw_ingress::ports::ContainerPorts;
use wsw_runtime::{Executor, TaskRequest};

pub use networks::SwarmNetworks;
pub use stop::Request as StopRequest;

/// Subdirectory of the data root with the logs of all tasks.
const LOGS: &str = "logs";

/// Containers of this node and their names.
#[derive(Debug, Default)]
struct Registry {
    containers: BTreeMap<TaskId, Arc<Container>>,
    /// Also names of containers that are being created.
    names: BTreeMap<String, TaskId>,
}

impl Registry {
    fn insert(&mut self, container: Arc<Container>) {
        let name = container.record().name.clone();
        self.names.insert(name, container.id);
        self.containers.insert(container.id, container);
    }

    fn remove(&mut self, id: TaskId) {
        self.containers.remove(&id);
        self.names.retain(|_, owner| *owner != id);
    }

    /// Frees a name of a container, unless another one has it by now.
    fn free(&mut self, name: &str, id: TaskId) {
        if self.names.get(name) == Some(&id) {
            self.names.remove(name);
        }
    }
}

/// State that all containers share.
struct Shared {
    executor: Arc<dyn Executor>,
    board: Arc<Board>,
    readers: Arc<Readers>,
    limits: CallLimits,
    /// Directory of the records.
    directory: PathBuf,
    logs: PathBuf,
    hostname: String,
    registry: Mutex<Registry>,
    /// Held while a container gets another name.
    renaming: tokio::sync::Mutex<()>,
    /// Containers whose record cannot be read, with the images that they may use; they are left alone.
    unreadable: BTreeMap<TaskId, BTreeSet<String>>,
    /// Containers whose removal a previous daemon process did not complete, and whether it includes
    /// their own volumes.
    removed: BTreeMap<TaskId, bool>,
    /// True once the containers of a previous daemon process are adopted.
    adopted: watch::Sender<bool>,
    adopting: tokio::sync::Mutex<()>,
    /// Cancelled when the daemon stops: drivers stop, containers go on.
    closing: CancellationToken,
    /// Published ports; none before [`Standalones::publish`].
    ports: OnceLock<ContainerPorts>,
    /// Networks of the swarm; none before [`Standalones::connect_swarm`].
    swarm: OnceLock<Arc<dyn SwarmNetworks>>,
}

/// Standalone containers of this node. Clones refer to the same ones.
#[derive(Clone)]
pub struct Standalones(Arc<Shared>);

impl std::fmt::Debug for Standalones {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set()
            .entries(self.0.registry().containers.keys())
            .finish()
    }
}

impl Standalones {
    /// Reads the records. Nothing is adopted or started yet: a [worker](Self::executor) or
    /// [`Self::adopt`] does that.
    pub async fn open(
        data_root: &Path,
        hostname: String,
        executor: Arc<dyn Executor>,
    ) -> io::Result<Self> {
        let directory = data_root.join(store::DIRECTORY);
        let records = directory.clone();
        let loaded = tokio::task::spawn_blocking(move || store::load(&records)).await??;
        let board = Arc::new(Board::default());
        let logs = data_root.join(LOGS);
        let readers = Readers::new(NodeId::default(), logs.clone(), Arc::clone(&board));
        let mut registry = Registry::default();
        for record in loaded.containers {
            registry.insert(Container::new(record, &board));
        }
        let shared = Arc::new(Shared {
            executor,
            readers: Arc::new(readers.with_round(crate::memory::budget().log_round)),
            board,
            limits: CallLimits::default(),
            directory,
            logs,
            hostname,
            registry: Mutex::new(registry),
            renaming: tokio::sync::Mutex::default(),
            unreadable: loaded.unreadable,
            removed: loaded.removed,
            adopted: watch::Sender::new(false),
            adopting: tokio::sync::Mutex::default(),
            closing: CancellationToken::new(),
            ports: OnceLock::new(),
            swarm: OnceLock::new(),
        });
        let stored = Arc::clone(&shared);
        tokio::task::spawn_blocking(move || stored.bind_stored()).await?;
        Ok(Self(shared))
    }

    /// Stops these containers together, because the machine powers off.
    pub async fn shut_down(&self, is_chosen: impl Fn(&TaskId) -> bool) {
        self.adopted_in_time().await;
        let mut all: Vec<_> = self.0.registry().containers.values().cloned().collect();
        all.retain(|container| is_chosen(&container.id));
        let stops = all.iter().map(|container| {
            let ending = match container.state.borrow().ending {
                container::Ending::Stopped => container::Ending::Stopped,
                _ => container::Ending::Shutdown,
            };
            self.0.end(container, ending, stop::Request::default())
        });
        futures_util::future::join_all(stops).await;
    }

    /// Stops driving the containers, which keep running. Called before the runtime is closed.
    pub fn close(&self) {
        self.0.closing.cancel();
    }
}

impl Shared {
    fn registry(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock()
    }

    fn container(&self, id: TaskId) -> Result<Arc<Container>> {
        let found = self.registry().containers.get(&id).cloned();
        found.ok_or_else(|| stop::no_such(&container_id(id)))
    }

    /// Waits until the runtime knows the containers of a previous daemon process. Before that, no run
    /// may start.
    async fn ready(&self) {
        // Cannot fail: `self` holds the sender.
        let _ = self.adopted.subscribe().wait_for(|adopted| *adopted).await;
    }

    /// Runs a driver until the daemon stops. One that is interrupted leaves what a killed daemon
    /// would leave, and the next process adopts it.
    fn spawn(&self, driver: impl Future<Output = ()> + Send + 'static) {
        let closing = self.closing.clone();
        tokio::spawn(async move {
            tokio::select! {
                // In this order: errors of the closing runtime are no exits of containers.
                biased;
                () = closing.cancelled() => {}
                () = driver => {}
            }
        });
    }

    /// Runs an operation to its end, even if the client that asked for it goes away.
    async fn complete<T: Send + 'static>(
        operation: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let broken = |error| Error::internal(format!("the operation ended with a fault: {error}"));
        tokio::spawn(operation).await.map_err(broken)?
    }

    /// Creates the request for a container's next run.
    fn request(&self, record: &Arc<Standalone>) -> TaskRequest {
        TaskRequest {
            task: record.id,
            service: service_of(record.id),
            service_name: record.name.clone(),
            service_labels: BTreeMap::new(),
            slot: 0,
            node: NodeId::default(),
            hostname: self.hostname.clone(),
            template: 0,
            spec: Arc::new(record.settings.spec.clone()),
            ports: Vec::new(),
            generic: Vec::new(),
            auth: None,
            payloads: Vec::new(),
            secret_env: Vec::new(),
            labelled: None,
            joined: Default::default(),
            blocks_metadata: false,
            has_grants: false,
            builds_for_stack: false,
            origin: None,
            networks: Vec::new(),
            standalone: Some(Arc::clone(record)),
        }
    }
}
