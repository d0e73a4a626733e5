//! Tasks of a model worker: they start, run, fail and stop, by chance and as the leader assigns
//! them.
//!
//! Owns: the tasks of one node, and the statuses that the leader has not confirmed. They survive
//! the daemon, as shims do.
//! Invariants: a state only moves forward, except by a restart without a leader; a task that was not assigned never runs; a status is
//! kept until it is committed.

use crate::bugs::Bug;
use crate::chance;
use crate::checks::Checks;
use crate::host;
use crate::volumes::Volumes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use wsw_api::automation::Load;
use wsw_api::id::{ServiceId, TaskId};
use wsw_api::session::{Assignments, ServiceEndpoint, WorkerFrame};
use wsw_api::task::{DesiredState, TaskState, TaskStatus};
use wsw_api::time::SECOND;

/// One task.
#[derive(Debug, Clone)]
pub struct Local {
    pub service: ServiceId,
    pub desired: DesiredState,
    pub state: TaskState,
    volume: Option<String>,
    is_kept: bool,
    next: Instant,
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
    /// Services whose tasks have a volume.
    stateful: BTreeSet<ServiceId>,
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
        let templates = assignments.templates.iter();
        let stateful = templates.filter(|template| !template.spec.container.mounts.is_empty());
        (self.stateful).extend(stateful.map(|template| template.service));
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
            let new = || Local {
                service: task.service,
                desired: task.desired,
                state: TaskState::Assigned,
                volume: (self.stateful.contains(&task.service))
                    .then(|| format!("{}-{}", task.service, task.slot)),
                is_kept: false,
                next: Instant::now(),
            };
            let here = self.here.entry(task.id).or_insert_with(new);
            here.desired = here.desired.max(task.desired);
            here.is_kept = !task.offline.is_replace();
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
        self.here.remove(task);
        self.pending.remove(task);
    }

    /// Advances the tasks to the current time.
    pub fn advance(&mut self, checks: &Checks) {
        let now = Instant::now();
        self.volumes.advance(checks, |name| {
            let mut live = self.here.values().filter(|task| task.state.is_live());
            live.any(|task| task.state >= TaskState::Ready && task.volume.as_deref() == Some(name))
        });
        let mut reported = Vec::new();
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
            match (&task.volume, next) {
                (Some(name), TaskState::Ready) if !self.volumes.prepare(name) => continue,
                (Some(name), TaskState::Running) => self.volumes.start(name, checks),
                _ => {}
            }
            task.state = next;
            task.next = now + pause(next);
            reported.push((*id, next));
        }
        for (id, state) in reported {
            self.report(id, state);
        }
    }

    fn report(&mut self, id: TaskId, state: TaskState) {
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
        TaskState::Running if failed => TaskState::Failed,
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
