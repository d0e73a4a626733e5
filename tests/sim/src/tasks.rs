//! Tasks of a model worker: they start, run, fail and stop, by chance and as the leader assigns
//! them.
//!
//! Owns: the tasks of one node, and the statuses that the leader has not confirmed. They survive
//! the daemon, as shims do.
//! Invariants: a state only moves forward, except by a restart without a leader; a task that was not assigned never runs; a status is
//! kept until it is committed. A task with a grace period of its own takes a part of it to exit.

use crate::bugs::Bug;
use crate::chance;
use crate::checks::Checks;
use crate::host;
use crate::volumes::Volumes;
use crate::writers::Writer;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use wsw_api::automation::Load;
use wsw_api::fetch::{FetchKey, FetchProgress};
use wsw_api::id::{ServiceId, TaskId};
use wsw_api::object::Template;
use wsw_api::placeholders::Fields;
use wsw_api::session::{AssignedTask, Assignments, ServiceEndpoint, WorkerFrame};
use wsw_api::task::{DesiredState, TaskState, TaskStatus};
use wsw_api::time::{MILLISECOND, SECOND};
use wsw_api::volume::data::{self, Use};
use wsw_api::volume::settings::has_one_home;

/// Image whose tasks exit with an error soon after their start.
pub const FAILING: &str = "failing";

/// One task.
#[derive(Debug, Clone)]
pub struct Local {
    pub service: ServiceId,
    pub desired: DesiredState,
    pub state: TaskState,
    template: Arc<Template>,
    uses: Vec<Use>,
    writer: Writer,
    is_kept: bool,
    /// It is forgotten when it has exited.
    is_removed: bool,
    next: Instant,
}

impl Local {
    fn new(task: &AssignedTask, template: Arc<Template>) -> Self {
        let fields = Fields {
            service: task.service,
            service_name: &template.annotations.name,
            service_labels: &template.annotations.labels,
            node: Default::default(),
            hostname: "",
            architecture: "",
            task: task.id,
            slot: task.slot,
        };
        let container = template.spec.container.expanded(&fields).unwrap();
        let uses = data::uses(&container, &template.annotations.labels);
        let volumes = uses.iter().map(|it| it.data.name().to_owned());
        Self {
            service: task.service,
            desired: DesiredState::Ready,
            state: TaskState::Assigned,
            writer: Writer::new(&template, task.slot, volumes.collect()),
            template,
            uses,
            is_kept: false,
            is_removed: false,
            next: Instant::now(),
        }
    }

    fn desire(&mut self, desired: DesiredState) {
        let (old, now) = (self.desired, Instant::now());
        self.desired = old.max(desired);
        if old.wants_run() && !desired.wants_run() {
            self.writer.told_to_stop = Some(now);
            let grace = self.template.spec.container.stop_grace_period;
            if let Some(grace) = grace.filter(|_| self.state == TaskState::Running) {
                self.next = now + chance::millis(0, grace / MILLISECOND);
            }
        } else if old < self.desired && old == DesiredState::Ready {
            self.writer.told_to_run = now;
        }
    }

    pub fn mounts(&self, volume: &str) -> bool {
        self.state.is_live() && self.state >= TaskState::Ready && self.writer.names(volume)
    }
}

/// All tasks of a node.
#[derive(Debug, Default)]
pub struct Tasks {
    pub here: BTreeMap<TaskId, Local>,
    pending: BTreeMap<TaskId, TaskStatus>,
    sent: BTreeMap<u64, Vec<(TaskId, TaskStatus)>>,
    /// Tasks of the complete set that is being received.
    set: Option<BTreeMap<TaskId, ()>>,
    /// Services that the leader has announced.
    endpoints: BTreeMap<ServiceId, ServiceEndpoint>,
    templates: BTreeMap<(ServiceId, u64), Arc<Template>>,
    /// Images that the leader has asked for, and that are not reported yet.
    fetches: Vec<FetchKey>,
    pub volumes: Volumes,
    /// Number of sessions so far.
    pub sessions: usize,
    pub has_session: bool,
    /// Steps in a thousand that fail.
    pub flaky: u64,
    pub bug: Option<Bug>,
}

impl Tasks {
    /// Begins a session: unconfirmed statuses are sent again, and a complete set follows.
    pub fn begin(&mut self) {
        self.sessions += 1;
        if self.bug == Some(Bug::LosesStatuses) {
            self.pending.clear();
        }
        self.sent.clear();
        self.set = None;
    }

    /// Takes over the leader's assignments.
    pub fn assign(&mut self, mut assignments: Assignments) {
        assignments.unpack().unwrap();
        self.has_session = true;
        let is_first = assignments.complete && self.set.is_none();
        self.volumes.assign(&assignments, is_first);
        if let Some(rows) = &assignments.fetches {
            self.fetches = rows.iter().map(|it| it.key.clone()).collect();
        }
        let templates = assignments.templates.into_iter();
        (self.templates).extend(templates.map(|it| ((it.service, it.version), it)));
        if assignments.complete {
            if self.set.is_none() {
                self.endpoints.clear();
            }
            self.set.get_or_insert_default();
        }
        for task in assignments.tasks {
            if let Some(set) = &mut self.set {
                set.insert(task.id, ());
            }
            let new = || {
                Local::new(
                    &task,
                    self.templates[&(task.service, task.template)].clone(),
                )
            };
            let is_forgotten = task.has_run && !self.here.contains_key(&task.id);
            let here = self.here.entry(task.id).or_insert_with(new);
            here.desire(task.desired);
            here.is_removed = false;
            here.is_kept = !task.offline.is_replace();
            if is_forgotten {
                self.fail(task.id);
            }
        }
        for task in assignments.removed {
            self.forget(&task);
        }
        let rows = assignments.endpoints.into_iter();
        self.endpoints.extend(rows.map(|row| (row.service, row)));
        for change in assignments.endpoint_changes {
            let row = self.endpoints.get_mut(&change.service);
            change.apply(&mut row.expect("a change follows its row").nodes);
        }
        for service in assignments.removed_endpoints {
            self.endpoints.remove(&service);
        }
        if !assignments.more
            && let Some(set) = self.set.take()
        {
            let gone: Vec<TaskId> = self
                .here
                .keys()
                .filter(|task| !set.contains_key(task))
                .copied()
                .collect();
            gone.iter().for_each(|task| self.forget(task));
        }
    }

    fn forget(&mut self, task: &TaskId) {
        if self.bug == Some(Bug::StartsRemoved)
            && let Some(task) = self.here.get_mut(task).filter(|_| chance::below(4) == 0)
        {
            (task.state, task.desired) = (TaskState::Running, DesiredState::Running);
            return;
        }
        let is_slow = |task: &&mut Local| {
            let grace = task.template.spec.container.stop_grace_period;
            task.state == TaskState::Running && grace.is_some()
        };
        if let Some(task) = self.here.get_mut(task).filter(is_slow) {
            task.desire(DesiredState::Remove);
            task.is_removed = true;
            return;
        }
        self.here.remove(task);
        self.pending.remove(task);
    }

    /// True if a task may write to the volume.
    pub fn is_mounted(&self, volume: &str) -> bool {
        self.here.values().any(|task| task.mounts(volume))
    }

    /// Tasks that wait for the exit of another one, as in `worker/src/writers.rs`.
    fn held(&self) -> Vec<TaskId> {
        let is_held = |task: &Local, by: &Local| {
            let has_scope = |it: &Local| has_one_home([&it.template.annotations.labels]);
            by.state == TaskState::Running
                && !by.desired.wants_run()
                && data::contested(&task.uses, &by.uses).any(|data| {
                    has_scope(task) || has_scope(by) || self.volumes.is_claimed(data.name())
                })
        };
        let starting = (self.here.iter()).filter(|(_, task)| {
            task.state == TaskState::Starting && self.bug != Some(Bug::StartsBeforeExit)
        });
        let held = starting.filter(|(_, task)| self.here.values().any(|by| is_held(task, by)));
        held.map(|(id, _)| *id).collect()
    }

    /// True if no task is on its way to another state.
    pub fn is_quiet(&self) -> bool {
        let mut live = self.here.values().filter(|task| task.state.is_live());
        live.all(|task| next(task, false).is_none()) && self.pending.is_empty()
    }

    /// Advances the tasks to the current time.
    pub fn advance(&mut self, checks: &Checks) {
        let now = Instant::now();
        self.volumes.advance(checks, |name| {
            self.here.values().any(|task| task.mounts(name))
        });
        let is_running = |task: &&Local| task.state == TaskState::Running;
        for task in self.here.values().filter(is_running) {
            self.volumes.write(&task.writer, checks);
        }
        let (mut reported, held) = (Vec::new(), self.held());
        for (id, task) in self.here.iter_mut().filter(|_| !self.has_session) {
            if task.is_kept && task.desired.wants_run() && !task.state.is_live() && task.next <= now
            {
                task.state = TaskState::Assigned;
                self.pending.remove(id);
            }
        }
        for (id, task) in self
            .here
            .iter_mut()
            .filter(|(_, task)| task.state.is_live() && task.next <= now)
        {
            let failed = chance::per_mille(self.flaky);
            let Some(next) = next(task, failed) else {
                continue;
            };
            match next {
                TaskState::Ready if !self.volumes.prepare(&task.writer) => continue,
                TaskState::Running if held.contains(id) => continue,
                TaskState::Running => self.volumes.start(&task.writer, checks),
                _ => {}
            }
            task.state = next;
            task.next = now + pause(next);
            reported.push((*id, next));
        }
        for (id, state) in reported {
            if state == TaskState::Running {
                let others = self.here.iter().filter(|(other, _)| **other != id);
                for other in others.map(|(_, other)| other).filter(is_running) {
                    (checks.writers).check(&self.here[&id].writer, &other.writer, checks);
                }
            }
            self.report(id, state);
        }
    }

    /// Reports the state of each task again.
    pub fn report_all(&mut self) {
        let all: Vec<_> = (self.here.iter().map(|(id, task)| (*id, task.state))).collect();
        (all.into_iter()).for_each(|(id, state)| self.report(id, state));
    }

    fn report(&mut self, id: TaskId, state: TaskState) {
        if !state.is_live() && self.here[&id].is_removed {
            self.here.remove(&id);
            self.pending.remove(&id);
            return;
        }
        let mut status = TaskStatus::new(state, host::now(), state.as_str());
        status.exit_code = (!state.is_live()).then_some(u32::from(state == TaskState::Failed));
        self.pending.insert(id, status);
    }

    /// Ends a task with a failure.
    pub fn fail(&mut self, id: TaskId) {
        if let Some(task) = self.here.get_mut(&id).filter(|task| task.state.is_live()) {
            task.state = TaskState::Failed;
            self.report(id, TaskState::Failed);
        }
    }

    /// Statuses that are due; each is sent once in a session.
    pub fn statuses(&mut self, seq: u64) -> Option<Vec<(TaskId, TaskStatus)>> {
        let is_sent = |id: &TaskId, status: &TaskStatus| {
            self.sent
                .values()
                .flatten()
                .any(|(other, sent)| other == id && sent == status)
        };
        let rows: Vec<_> = self
            .pending
            .iter()
            .filter(|(id, status)| !is_sent(id, status))
            .map(|(id, status)| (*id, status.clone()))
            .collect();
        (!rows.is_empty()).then(|| {
            self.sent.insert(seq, rows.clone());
            rows
        })
    }

    /// Reports one of the images that the leader has asked for.
    pub fn fetched(&mut self) -> Option<WorkerFrame> {
        Some(WorkerFrame::Fetches(vec![(
            self.fetches.pop()?,
            FetchProgress::Ready,
        )]))
    }

    /// Removes the statuses that are committed, up to this number.
    pub fn committed(&mut self, seq: u64) {
        let later = self.sent.split_off(&(seq + 1));
        for (id, status) in std::mem::replace(&mut self.sent, later)
            .into_values()
            .flatten()
        {
            if self.pending.get(&id) == Some(&status) {
                self.pending.remove(&id);
            }
        }
    }

    /// Frame that clients of the node's services cause: some call one that sleeps, the others are the
    /// load of the tasks.
    pub fn demand(&self) -> Option<WorkerFrame> {
        let mut rows = self.endpoints.values();
        if let Some(asleep) = rows.find(|row| row.is_asleep)
            && chance::below(4) == 0
        {
            return Some(WorkerFrame::Wake(asleep.service));
        }
        let running = self.running().into_keys();
        let is_measured = |service: &ServiceId| {
            let row = self.endpoints.get(service);
            row.is_some_and(|row| row.is_measured)
        };
        let loads: Vec<(ServiceId, Load)> = running
            .filter(is_measured)
            .map(|service| (service, load()))
            .collect();
        (!loads.is_empty()).then_some(WorkerFrame::Load(loads))
    }

    /// Number of running tasks of each service.
    pub fn running(&self) -> BTreeMap<ServiceId, u64> {
        let mut running = BTreeMap::new();
        for task in self
            .here
            .values()
            .filter(|task| task.state == TaskState::Running)
        {
            *running.entry(task.service).or_default() += 1;
        }
        running
    }
}

/// Load of a service's tasks on one node.
fn load() -> Load {
    let requests = chance::below(30) as u32;
    Load {
        in_flight: requests,
        begun: requests.into(),
        cpu: 0,
        elapsed: SECOND,
    }
}

fn next(task: &Local, failed: bool) -> Option<TaskState> {
    if !task.desired.wants_run() {
        return Some(TaskState::Shutdown);
    }
    let next = match task.state {
        TaskState::Assigned => TaskState::Accepted,
        TaskState::Accepted => TaskState::Preparing,
        TaskState::Preparing if failed => TaskState::Rejected,
        TaskState::Preparing => TaskState::Ready,
        TaskState::Ready if task.desired == DesiredState::Ready => return None,
        TaskState::Ready => TaskState::Starting,
        TaskState::Starting if failed => TaskState::Failed,
        TaskState::Starting => TaskState::Running,
        TaskState::Running if task.desired == DesiredState::Complete => TaskState::Complete,
        TaskState::Running if failed || task.template.spec.container.image == FAILING => {
            TaskState::Failed
        }
        _ => return None,
    };
    Some(next)
}

/// Time that a task spends in a state.
fn pause(state: TaskState) -> Duration {
    match state {
        TaskState::Preparing => chance::millis(5, 400),
        TaskState::Running => chance::millis(200, 1_500),
        _ => chance::millis(1, 60),
    }
}

/// Tasks of a node, shared by its daemons.
pub type Shared = Arc<parking_lot::Mutex<Tasks>>;
