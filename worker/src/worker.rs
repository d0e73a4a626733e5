//! Handle of the worker: starts it, connects it to a leader, lists its tasks, stops it.
//!
//! Owns: the ends of channels to the agent, nothing else.
//! Invariant: ports are served and running tasks adopted from the records on disk before a leader
//! is connected; new tasks wait for the leader.
//! Never: waits for a leader.

use crate::agent::{Agent, Command};
use crate::board::Board;
use crate::call_limits::ADOPTION_TIMEOUT;
use crate::description::describe_node;
use crate::disk::Disk;
use crate::events::Ring;
use crate::load::Meter;
use crate::logs::paths::LOGS;
use crate::logs::{Logs, Readers};
use crate::pending_session::PendingSession;
use crate::row::TaskRecord;
use crate::store::{self, Store};
use crate::tasks::{NodeContext, Removal, Tasks};
use crate::usage::Recorder;
use futures_util::FutureExt;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::event::TaskEvent;
use wsw_api::log::Query;
use wsw_api::log_stream::LogSelector;
use wsw_api::metrics::Histogram;
use wsw_api::object::NodeDescription;
use wsw_api::session::{ManagerFrame, WorkerFrame};
use wsw_api::trust::Issuer;
use wsw_api::{LocalTask, NodeId, SessionId, TaskId, TaskState};
use wsw_ingress::floating::Rest;
use wsw_ingress::gateway::{self, Gateway};
use wsw_ingress::ports::{self, Counters, Ingress};
use wsw_ingress::relay::Relay;
use wsw_ingress::{Dialer, Handover, Networks};
use wsw_runtime::{Executor, ServiceDialer};

/// Maximum number of queued commands for the agent; further callers wait.
const MAX_COMMANDS: usize = 16;
/// Subdirectory of the data root.
const TASKS: &str = "tasks";

/// Parameters of a worker.
#[derive(Debug, Clone)]
pub struct Config {
    pub node: NodeId,
    pub hostname: String,
    pub data_root: PathBuf,
    /// File with the key of the secrets that are stored for starts without a manager.
    pub offline_key: PathBuf,
    /// Address on which published ports listen; none for all addresses.
    pub publish_addr: Option<IpAddr>,
    /// Base description of the node. The executor's platforms and plugins and the worker's problems
    /// are added.
    pub description: NodeDescription,
    /// Connections to other nodes.
    pub relay: Arc<Relay>,
}

/// Reason why a worker cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error("the assignments could not be read: {0}")]
    Join(#[from] tokio::task::JoinError),
}

/// Running worker. Clones refer to the same worker. Dropping the last one stops the agent like
/// [`Self::stop`], without waiting: tasks keep running.
#[derive(Clone)]
pub struct Worker {
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) readers: Arc<Readers>,
    pub(crate) board: Arc<Board>,
    counters: Arc<Counters>,
    relay: Arc<Relay>,
    networks: Arc<Networks>,
    gateway: Arc<Gateway>,
    usage: Arc<Recorder>,
    description: watch::Receiver<Arc<NodeDescription>>,
    connected: watch::Receiver<bool>,
    adopted: watch::Receiver<bool>,
    next_session: Arc<PendingSession>,
    commands: mpsc::Sender<Command>,
}

impl std::fmt::Debug for Worker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Worker")
            .field("node", &self.readers.node)
            .finish_non_exhaustive()
    }
}

impl Worker {
    /// Reads the assignments, serves their ports, and adopts and drives their tasks in the
    /// background.
    pub async fn start(
        config: Config,
        executor: Arc<dyn Executor>,
        handover: Arc<dyn Handover>,
    ) -> Result<Self, Error> {
        let (directory, key) = (config.data_root.join(TASKS), config.offline_key);
        let (disk, loaded) = tokio::task::spawn_blocking(move || {
            let (store, loaded) = Store::open(&directory)?;
            Ok::<_, store::Error>((Disk::new(&directory, store).with_kept(key), loaded))
        })
        .await??;
        let board = Arc::new(Board::of(config.node));
        let logs = config.data_root.join(LOGS);
        let networks = Arc::new(Networks::new(config.node, executor.overlay()));
        let dialer: Arc<dyn ServiceDialer> = Arc::new(Dialer::new(
            config.node,
            Arc::clone(&networks),
            Arc::clone(&config.relay),
            Arc::clone(&handover),
            Arc::clone(&board.waking),
        ));
        if let Some(overlay) = executor.overlay() {
            overlay.set_dialer(Arc::clone(&dialer));
        }
        let gateway = Gateway::start(gateway::Context {
            address: config.publish_addr,
            handover: Arc::clone(&handover),
            relay: Arc::clone(&config.relay),
            waking: Arc::clone(&board.waking),
        });
        let context = NodeContext {
            gateway: Arc::clone(&gateway),
            node: config.node,
            hostname: config.hostname.clone(),
            logs: logs.clone(),
            relay: config.relay.clone(),
            networks: Arc::clone(&networks),
            dialer,
        };
        let tasks = Tasks::new(
            context,
            Arc::clone(&board),
            Arc::clone(&executor),
            disk,
            loaded,
        );
        if let Some(overlay) = executor.overlay() {
            // Before the first table: otherwise it would close the ways to tasks of plain networks.
            overlay.set_nodes(config.relay.routes().addresses());
        }
        let meter = Meter {
            gateway: Arc::clone(&gateway),
            board: Arc::clone(&board),
            relay: Arc::clone(&config.relay),
            handover: Arc::clone(&handover),
        };
        let usage = Arc::new(Recorder::new(meter.clone(), config.data_root.clone()));
        let measuring = futures_util::future::join(meter.run(), Arc::clone(&usage).run()).map(drop);
        let budget = crate::memory::budget();
        let relay = Arc::clone(&config.relay);
        let shared = Arc::new(ports::Shared::new(
            handover,
            board.clone(),
            Some(config.relay),
            &budget,
        ));
        let counters = Arc::clone(&shared.counters);
        let ingress = Ingress::start(config.publish_addr, tasks.table(), shared);
        let (description, descriptions) = watch::channel(Arc::new(describe_node(
            &config.description,
            &*executor,
            Vec::new(),
        )));
        let (connected, is_connected) = watch::channel(false);
        let (adopted, is_adopted) = watch::channel(false);
        let next_session = Arc::<PendingSession>::default();
        let (commands, received) = mpsc::channel(MAX_COMMANDS);
        let (reports, volume_reports) = watch::channel(Default::default());
        let survey = (executor.volume_store()).map(|volumes| tokio::spawn(volumes.survey(reports)));
        let agent = Agent {
            node: config.node,
            boot: SessionId::from_bytes(rand::random()),
            tasks,
            board: Arc::clone(&board),
            executor: Arc::clone(&executor),
            ingress,
            gateway: Arc::clone(&gateway),
            base: config.description,
            description,
            connected,
            adopted,
            next_session: Arc::clone(&next_session),
            commands: received,
            _meter: AbortOnDropHandle::new(tokio::spawn(measuring)),
            volume_reports,
            _survey: survey.map(AbortOnDropHandle::new),
        };
        tokio::spawn(agent.run());
        let readers = Readers::new(config.node, logs, Arc::clone(&board));
        let readers = Arc::new(readers.with_round(budget.log_round));
        Ok(Self {
            executor,
            readers,
            board,
            counters,
            relay,
            networks,
            gateway,
            usage,
            description: descriptions,
            connected: is_connected,
            adopted: is_adopted,
            next_session,
            commands,
        })
    }

    /// Starts a session with a leader at the other ends of these channels and closes an older one.
    /// When the session is over, the agent drops both ends and waits for the next call.
    pub fn connect(&self, tx: mpsc::Sender<WorkerFrame>, rx: mpsc::Receiver<ManagerFrame>) {
        self.next_session.put((tx, rx));
    }

    /// Subscribes to the state of the connection: true once a leader has accepted this worker.
    pub fn connected(&self) -> watch::Receiver<bool> {
        self.connected.clone()
    }

    /// Waits until the tasks that a previous daemon process left running are adopted. Before that,
    /// they run, but nothing controls them.
    pub(crate) async fn ready(&self) -> wsw_api::Result<()> {
        let mut adopted = self.adopted.clone();
        let adoption = adopted.wait_for(|adopted| *adopted);
        if timeout(ADOPTION_TIMEOUT, adoption).await.is_err() {
            return Err(wsw_api::Error::unavailable(
                "the daemon was restarted and has not found all of its tasks again; try again",
            ));
        }
        Ok(())
    }

    /// Measures what this node uses, with the tasks and the last hour of one service.
    pub async fn usage(&self, service: Option<&str>) -> wsw_api::usage::NodeUsage {
        self.usage.report(service).await
    }

    /// Returns the tasks of this node, ordered by id, except removed containers.
    pub fn tasks(&self) -> Vec<LocalTask> {
        let records = self.board.tasks();
        records
            .into_iter()
            .filter(|record| !record.container_removed)
            .map(|record| self.local_task(record))
            .collect()
    }

    /// Returns one task, unless its container was removed.
    pub fn task(&self, id: TaskId) -> Option<LocalTask> {
        let record = self
            .board
            .get(id)
            .filter(|record| !record.container_removed)?;
        Some(self.local_task(record))
    }

    /// Adds the current health and pause state to a record.
    pub(crate) fn local_task(&self, record: TaskRecord) -> LocalTask {
        LocalTask {
            health: self.board.health_results.of(record.id),
            paused: self.board.controllers.is_paused(record.id),
            id: record.id,
            service: record.service,
            slot: record.slot,
            template: record.template,
            status: record.status,
            created: record.created,
            started: record.started,
            finished: record.finished,
            standalone: None,
        }
    }

    /// Removes an exited container, with `volumes` also the volumes created for it alone. The task
    /// remains in its service's history.
    pub(crate) async fn remove_container(&self, task: TaskId, volumes: bool) {
        let (done, over) = oneshot::channel();
        if self
            .commands
            .send(Command::RemoveContainer(task, Removal { volumes, done }))
            .await
            .is_ok()
        {
            // An error means that the agent has stopped; the container stays.
            let _ = over.await;
        }
    }

    /// Reports a new certificate or root to the leader.
    pub async fn trust(&self, root: String, issuer: Issuer) {
        // An error means that the agent has stopped.
        let _ = self.commands.send(Command::Trust(root, issuer)).await;
    }

    /// Returns the node's description as reported to the leader.
    pub fn description(&self) -> NodeDescription {
        NodeDescription::clone(&self.description.borrow())
    }

    /// Returns the images of this node's tasks as named by their services, each with one task that
    /// uses it.
    pub fn images_in_use(&self) -> Vec<(String, TaskId)> {
        self.board
            .images()
            .into_iter()
            .map(|(image, task)| (image.to_string(), task))
            .collect()
    }

    /// Returns the images that this node fetches ahead for the next tasks of its services.
    pub fn awaited_images(&self) -> Vec<String> {
        self.board.fetches.images()
    }

    /// Returns the recent and future events of this node's tasks.
    pub fn events(&self) -> &Ring<TaskEvent> {
        &self.board.events
    }

    /// Reports a new address of this node to the leader.
    pub async fn announce(&self, addr: String) {
        // An error means that the agent has stopped.
        let _ = self.commands.send(Command::Announce(addr)).await;
    }

    /// Reports an engine label of this node to the leader, or that it is gone.
    pub async fn set_label(&self, key: &'static str, value: Option<&'static str>) {
        // An error means that the agent has stopped.
        let _ = self.commands.send(Command::Label(key, value)).await;
    }

    /// Reports the problems that the node's checks have found to the leader.
    pub async fn set_problems(&self, problems: Vec<String>) {
        // An error means that the agent has stopped.
        let _ = self.commands.send(Command::Problems(problems)).await;
    }

    /// Reports changes of the executor's capabilities to the leader.
    pub async fn describe(&self) {
        // An error means that the agent has stopped.
        let _ = self.commands.send(Command::Describe).await;
    }

    /// Stops and forgets all tasks, because the node was removed from the swarm.
    pub async fn removed(&self) {
        // An error means that the agent has stopped.
        let _ = self.commands.send(Command::Removed).await;
    }

    /// Returns the counters of connections to published ports.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    pub fn gateway(&self) -> &Gateway {
        &self.gateway
    }

    /// Returns the relay of connections to other nodes.
    pub fn relay(&self) -> &Relay {
        &self.relay
    }

    /// Returns the numbers of tasks by state.
    pub fn task_states(&self) -> BTreeMap<TaskState, u64> {
        self.board.states()
    }

    /// Returns the number of running tasks that have to stop, and the times that earlier ones took.
    pub fn task_stops(&self) -> (u64, &Histogram) {
        (self.board.ending(), &self.board.stops)
    }

    /// Returns the overlay networks of this node.
    pub fn networks(&self) -> &Arc<Networks> {
        &self.networks
    }

    /// Reads log lines of one task, or of a service's tasks on this node.
    pub fn logs(&self, selector: LogSelector, query: Query) -> Logs {
        self.readers.read(selector, query)
    }

    /// Closes the session and stops the agent; tasks keep running.
    pub async fn stop(self) {
        self.end(Command::Stop).await;
    }

    /// Stops all tasks within their grace periods, and then the agent.
    pub async fn shut_down(self) {
        self.gateway.floating.hand_over(Rest::Goes).await;
        self.end(Command::ShutDown).await;
    }

    /// Stops all tasks, deletes assignments and logs, and stops the agent.
    pub async fn leave(self) {
        self.end(Command::Leave).await;
    }

    async fn end(self, command: impl FnOnce(oneshot::Sender<()>) -> Command) {
        let (done, stopped) = oneshot::channel();
        if self.commands.send(command(done)).await.is_ok() {
            // An error means that the agent has already stopped.
            let _ = stopped.await;
        }
    }
}
