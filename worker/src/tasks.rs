//! Tasks of this node: their assignments, drivers and file.
//!
//! Owns: the reaction to a changed assignment. `start` starts the drivers, `removal` cleans up after them.
//! Invariants: stops are passed to the drivers immediately, starts once the assignment is on disk.
//! A task is started once, even if it is assigned repeatedly, and an exited task is never started
//! again, not even after a restart of the daemon, except by `offline`. A removed task is forgotten (row, record and log)
//! once it has exited.
//! Never: communicates with the leader. [`crate::agent`] is the only owner and caller.

mod joins;
mod leave;
mod offline;
mod removal;
mod start;

pub use removal::Removal;

use crate::board::Board;
use crate::call_limits::CallLimits;
use crate::disk::{Disk, WriteResult};
use crate::session::SentStatuses;
use crate::set::{Set, TaskEntry};
use crate::step::Target;
use crate::store::{Record, StoredState, StoredTask};
use crate::writers::Writers;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinSet;
use wsw_api::session::chunks::HeldChunks;
use wsw_api::session::tables::TableRows;
use wsw_api::session::{AssignedTask, Assignments};
use wsw_api::volume::AnonymousVolume;
use wsw_api::{DesiredState, NodeId, TaskId, TaskState, TaskStatus};
use wsw_ingress::Networks;
use wsw_ingress::ports;
use wsw_ingress::relay::Relay;
use wsw_runtime::{AdoptedTask, Executor, ServiceDialer};

/// Fewer addresses of nodes cost less to receive again than to compare.
const MIN_HELD_PEERS: usize = 512;

/// Identity of this node and its shared services.
#[derive(Clone)]
pub struct NodeContext {
    pub node: NodeId,
    pub hostname: String,
    /// Directory of the log files.
    pub logs: PathBuf,
    /// Receives the routing tables of other nodes.
    pub relay: Arc<Relay>,
    /// Overlay networks of its tasks.
    pub networks: Arc<Networks>,
    pub gateway: Arc<wsw_ingress::gateway::Gateway>,
    /// Connects Wasm tasks with these networks.
    pub dialer: Arc<dyn ServiceDialer>,
}

/// Completed background operation.
#[derive(Debug)]
pub enum Completion {
    Write(WriteResult),
    Driver(TaskId),
    /// All readers have finished the log of a task that is about to be forgotten.
    LogReaders(TaskId),
}

/// See the module's documentation.
pub struct Tasks {
    pub set: Set,
    pub disk: Disk,
    context: NodeContext,
    board: Arc<Board>,
    executor: Arc<dyn Executor>,
    limits: Arc<CallLimits>,
    writers: Arc<Writers>,
    drivers: JoinSet<TaskId>,
    targets: BTreeMap<TaskId, watch::Sender<Target>>,
    /// New tasks without a driver, until a manager has sent what they need.
    waiting: BTreeSet<TaskId>,
    /// Tasks with a driver that have joined others; none while those of an adopted one are unknown.
    joiners: BTreeMap<TaskId, Option<joins::Joined>>,
    /// Running tasks that the file lacks because it is damaged, until a manager has sent the set.
    unlisted: Vec<AdoptedTask>,
    /// Removals of bundles without a driver.
    reapers: JoinSet<()>,
    /// Exited containers that a user removes, with the waiting callers.
    removals: BTreeMap<TaskId, Vec<Removal>>,
    /// Tasks that are forgotten once their logs have been read.
    read: JoinSet<TaskId>,
    /// The node leaves the swarm or powers off: no task starts any more.
    leaving: bool,
    /// Present while no manager answers.
    outage: Option<offline::Outage>,
    /// Kept tasks have what they need from the disk, although no leader has sent anything yet.
    has_stored_dependencies: bool,
}

impl Tasks {
    /// Restores the state that was read from disk. Nothing is started yet.
    pub fn new(
        context: NodeContext,
        board: Arc<Board>,
        executor: Arc<dyn Executor>,
        disk: Disk,
        loaded: StoredState,
    ) -> Self {
        for (id, row) in &loaded.tasks {
            let wanted = loaded
                .set
                .tasks
                .get(id)
                .is_some_and(|entry| entry.desired().wants_run());
            board.restore(
                row.record(TaskStatus::new(
                    TaskState::Assigned,
                    row.created,
                    "assigned",
                )),
                wanted,
            );
            if let Some(template) = loaded.set.template(&row.task) {
                board.set_template(*id, template);
            }
            board.set_note(*id, &row.restarts.note());
        }
        let routes = context.relay.routes();
        routes.restore(&loaded.set.endpoints, &loaded.set.peers);
        let (drivers, reapers, read, targets) = (
            JoinSet::new(),
            JoinSet::new(),
            JoinSet::new(),
            BTreeMap::new(),
        );
        Self {
            set: loaded.set,
            disk,
            context,
            board,
            writers: Writers::new(executor.volume_store()),
            executor,
            limits: Arc::default(),
            drivers,
            targets,
            waiting: BTreeSet::new(),
            joiners: BTreeMap::new(),
            unlisted: Vec::new(),
            reapers,
            removals: BTreeMap::new(),
            read,
            leaving: false,
            outage: None,
            has_stored_dependencies: false,
        }
    }

    /// Applies a set of assignments or an incremental change. Returns true when published ports
    /// changed.
    pub fn apply(&mut self, mut frame: Assignments) -> bool {
        self.go_online();
        let concerns_dependencies = self.concerns_dependencies(&frame);
        (self.context.gateway).apply(frame.complete, std::mem::take(&mut frame.gateway));
        // First, because a task may prepare its mounts and volumes as soon as it is admitted.
        if !frame.exposed_paths.is_empty() {
            self.executor.expose_paths(&frame.exposed_paths);
        }
        if let Some(volumes) = self.executor.volume_store() {
            volumes.set_secrets(std::mem::take(&mut frame.volume_secrets));
            volumes.set_images(std::mem::take(&mut frame.volume_images));
            if let Some(stamps) = frame.superseded.take() {
                volumes.set_superseded(stamps);
            }
            let changed = std::mem::take(&mut frame.volumes);
            volumes.set_claims(
                self.context.node,
                frame.complete,
                changed,
                &frame.removed_volumes,
            );
        }
        if let Some(rows) = (frame.fetches.take()).or_else(|| frame.complete.then(Vec::new)) {
            self.board.fetches.set(rows, &self.executor);
        }
        self.limits.admission.open();
        let mut networks = std::mem::take(&mut frame.networks);
        let table = self.context.networks.table();
        let serving = frame.serving.iter();
        (networks.tasks).extend(serving.filter_map(|change| table.changed_row(change)));
        drop(table);
        let is_complete = networks.complete;
        self.context.networks.apply(*networks);
        if is_complete {
            self.executor.set_dialer(Arc::clone(&self.context.dialer));
        }
        if frame.complete {
            // A swarm that was restored from a backup lacks statuses that it has confirmed before.
            let ahead = frame.tasks.iter().filter(|task| self.is_ahead_of(task));
            let ids: Vec<TaskId> = ahead.map(|task| task.id).collect();
            self.board.requeue(ids);
        }
        let keeping = frame
            .tasks
            .iter()
            .filter(|it| it.origin.is_some())
            .map(|it| it.id);
        let mut keeping = Vec::from_iter(keeping.filter(|id| self.set.tasks.contains_key(id)));
        let mut change = self.set.apply(frame);
        // Their service may have begun to keep its anonymous volumes, which are reported with a status.
        keeping.retain(|id| !self.unclaimed_of(*id).is_empty());
        if !keeping.is_empty() {
            self.board.requeue(keeping);
        }
        // Stops come first: a task that starts has to see those that it must wait for.
        let is_wanted = |id: &&TaskId| {
            self.set
                .tasks
                .get(id)
                .is_some_and(|it| it.desired().wants_run())
        };
        let (starts, stops): (Vec<&TaskId>, Vec<&TaskId>) =
            change.changed.iter().partition(is_wanted);
        for id in stops.into_iter().chain(starts) {
            self.note_grants(*id);
            self.update_target(*id);
        }
        // Before the return without changes: payloads and credentials do not count as such.
        self.start_waiting();
        self.follow_joined();
        if concerns_dependencies {
            self.store_dependencies();
        }
        if change.is_empty() {
            self.resolve_unlisted();
            self.start_write();
            return false;
        }
        for id in &change.added {
            if let Some(entry) = self.set.tasks.get(id) {
                self.board.add(&entry.task, entry.desired().wants_run());
            }
        }
        self.resolve_unlisted();
        let endpoints = change.routes.touches_endpoints();
        self.context.relay.routes().apply(&change.routes);
        self.board.waking.routes_changed(&change.routes);
        let rows: Vec<StoredTask> = change
            .added
            .iter()
            .chain(&change.changed)
            .filter_map(|id| self.stored(*id))
            .collect();
        let batch = self.disk.batch();
        if !batch.record.forgotten.is_empty() {
            let again: BTreeSet<TaskId> = change.added.iter().copied().collect();
            batch.record.forgotten.retain(|id| !again.contains(id));
        }
        batch.add_rows(&mut change.routes);
        batch.record.templates.extend(change.templates);
        batch.record.tasks.extend(rows);
        batch.start.extend(change.added);
        for id in change.changed {
            let exited = !self.targets.contains_key(&id)
                && self
                    .board
                    .get(id)
                    .is_none_or(|row| !row.status.state.is_live());
            if exited {
                self.forget_after_reading(id);
            }
        }
        self.start_write();
        endpoints
    }

    /// Returns the shared tables as this node has them.
    pub fn held_chunks(&self) -> HeldChunks {
        let has_many_peers = self.set.peers.len() >= MIN_HELD_PEERS;
        let peers = self.set.peers.values().filter(|_| has_many_peers);
        let mut tables = vec![TableRows {
            endpoints: self.set.endpoints.values().cloned().collect(),
            peers: peers.cloned().collect(),
            gateway: self.context.gateway.rows(),
            ..TableRows::default()
        }];
        let overlay = self.context.networks.table();
        for network in overlay.networks() {
            let mut rows = TableRows::default();
            rows.networks.services = overlay.services_of(&network.id).cloned().collect();
            rows.networks.tasks = overlay.tasks_of(&network.id).cloned().collect();
            tables.push(rows);
        }
        drop(overlay);
        HeldChunks::of(tables)
    }

    /// True if this node knows of a later stage of a task than the leader does.
    fn is_ahead_of(&self, assigned: &AssignedTask) -> bool {
        let (Some(entry), Some(row)) = (
            self.set.tasks.get(&assigned.id),
            self.board.get(assigned.id),
        ) else {
            return false;
        };
        let has_exited = !row.status.state.is_live();
        entry.task.desired > assigned.desired
            || (has_exited && assigned.desired == DesiredState::Running)
    }

    /// Returns the anonymous volumes that the leader has to claim before it acts on these statuses.
    pub fn unclaimed_volumes(&self, rows: &[(TaskId, TaskStatus)]) -> Vec<AnonymousVolume> {
        let may_have_written = |status: &TaskStatus| {
            use TaskState::{Failed, Running, Starting};
            status.exit_code.is_some() || matches!(status.state, Starting | Running | Failed)
        };
        let started = rows.iter().filter(|(_, status)| may_have_written(status));
        started.flat_map(|(id, _)| self.unclaimed_of(*id)).collect()
    }

    fn unclaimed_of(&self, id: TaskId) -> Vec<AnonymousVolume> {
        let origin = self.set.tasks.get(&id).and_then(|entry| entry.task.origin);
        let found =
            origin.and_then(|origin| Some(self.executor.volume_store()?.unclaimed_of(id, origin)));
        found.unwrap_or_default()
    }

    fn update_target(&self, id: TaskId) {
        let Some(entry) = self.set.tasks.get(&id) else {
            return;
        };
        self.board.set_wanted(id, entry.desired().wants_run());
        if let Some(target) = self.targets.get(&id) {
            target.send_modify(|target| {
                target.desired = entry.desired();
                target.may_release |= entry.removed;
            });
        }
    }

    /// Returns true when some published ports depend on the tasks that run on this node.
    pub fn has_host_ports(&self) -> bool {
        self.set
            .templates
            .values()
            .any(|template| ports::follows_tasks(template))
    }

    /// Returns the ports that this node should serve now.
    pub fn table(&self) -> ports::Table {
        let running = if self.has_host_ports() {
            self.board.running()
        } else {
            Vec::new()
        };
        let keys = running
            .iter()
            .filter_map(|id| self.set.tasks.get(id))
            .map(|entry| (entry.task.service, entry.task.template));
        let keys: BTreeSet<_> = keys.collect();
        let mut table = ports::table(
            &self.set.endpoints,
            keys.iter()
                .filter_map(|key| self.set.templates.get(key))
                .map(|template| &**template),
        );
        for entry in running.iter().filter_map(|id| self.set.tasks.get(id)) {
            let task = &entry.task;
            let template = self.set.templates.get(&(task.service, task.template));
            if template.is_some_and(|it| it.spec.host_network) {
                table.route(task.service, task.routed_ports.as_deref());
            }
        }
        table
    }

    /// Stores statuses that the leader has committed. Exited tasks release their bundles after that.
    pub fn committed(&mut self, sent: &SentStatuses) {
        for row in self.board.committed(sent) {
            if let Some(stored) = self.stored(row.id) {
                self.disk.batch().record.tasks.push(stored);
                if !row.status.state.is_live() {
                    self.disk.batch().release.push(row.id);
                }
            }
        }
        self.start_write();
    }

    /// Stores the state of a task that has no driver.
    fn store(&mut self, id: TaskId) {
        let stored = self.stored(id);
        self.disk.batch().record.tasks.extend(stored);
    }

    /// Waits for the next completed operation; pending for ever while there is none.
    pub async fn next_completion(&mut self) -> Completion {
        let Self {
            disk,
            drivers,
            read,
            ..
        } = self;
        tokio::select! {
            written = disk.write_done() => Completion::Write(written),
            id = next_finished(drivers) => Completion::Driver(id),
            id = next_finished(read) => Completion::LogReaders(id),
        }
    }

    /// Starts writing the collected changes, unless a write is in progress; its completion calls
    /// this again.
    pub fn start_write(&mut self) {
        let Self {
            disk, set, board, ..
        } = self;
        disk.start_write(|| Record {
            templates: set.templates.values().cloned().collect(),
            tasks: set
                .tasks
                .values()
                .filter_map(|entry| stored(board, entry))
                .collect(),
            endpoints: set.endpoints.values().cloned().collect(),
            peers: set.peers.values().cloned().collect(),
            ..Record::default()
        });
    }

    fn stored(&self, id: TaskId) -> Option<StoredTask> {
        self.set
            .tasks
            .get(&id)
            .and_then(|entry| stored(&self.board, entry))
    }
}

async fn next_finished(drivers: &mut JoinSet<TaskId>) -> TaskId {
    loop {
        match drivers.join_next().await {
            Some(Ok(id)) => return id,
            Some(Err(error)) => tracing::error!(%error, "task driver failed"),
            None => return std::future::pending().await,
        }
    }
}

fn stored(board: &Board, entry: &TaskEntry) -> Option<StoredTask> {
    let row = board.get(entry.task.id)?;
    let status = (row.status.state >= TaskState::Running).then_some(row.status);
    Some(StoredTask {
        task: entry.task.clone(),
        removed: entry.removed,
        status,
        created: row.created,
        started: row.started,
        finished: row.finished,
        container_removed: row.container_removed,
        restarts: entry.restarts.clone(),
    })
}
