//! Rollout of a new template: the slots that may be replaced now.
//!
//! Owns: the budget (parallelism, delay) and monitoring. The budget is worked
//! out before the slots are visited; a slot asks it before it replaces a task.
//! Invariants: everything is derived from the tasks and the update status, so a new leader continues
//! where the old one stopped; a newer spec starts a new update; at most `parallelism` slots are in
//! progress; a paused update replaces no task that runs.

mod images;
mod last_good;
mod late;
mod requests;
mod stages;
mod status;

pub(crate) use late::behind;
pub(super) use late::waits_for_its_node;
pub use requests::Reports;
pub(crate) use requests::judged;
pub(crate) use stages::STALLED;
pub(super) use stages::{earlier, early_stage};

use super::backlog::{Backlog, Turn};
use super::nodes::{Verdict, takes_tasks};
use super::overlap::Room;
use super::restart::Cause;
use super::work::Work;
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::id::{NodeId, TaskId};
use wsw_api::object::UpdateState;
use wsw_api::service_labels::is_compose;
use wsw_api::spec::{Availability, UpdateConfig, UpdateOrder};
use wsw_api::task::{DesiredState, Task, TaskState};
use wsw_api::time::{Nanos, Time};

/// Tasks of one slot; for a global service, of one node.
#[derive(Clone, Copy)]
pub(super) struct SlotTasks<'t, 'a> {
    pub(super) group: u32,
    pub(super) tasks: &'t [&'a Arc<Task>],
    /// Node of a global service's tasks.
    pub(super) home: Option<NodeId>,
}

/// Progress of one slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// It needs nothing from the update; its new task, if it has one, is monitored until then.
    Done { monitored_until: Option<Time> },
    /// Its task differs from the spec; `runs` is true while that serves.
    Outdated { runs: bool },
    /// Its task differs, and the update reaches it when its node returns.
    Offline,
    /// Its task differs, and its node has no connection at the moment.
    Held,
    /// Its new task does not run yet, or the delay after it is not over.
    Busy { until: Option<Time> },
}

/// Update of one service during planning.
#[derive(Debug)]
pub(super) struct Rollout {
    config: UpdateConfig,
    is_rollback: bool,
    /// Groups that this plan may replace.
    pub(super) allowed: BTreeSet<u32>,
    pub(super) backlog: Backlog,
    /// True if nothing of the update is left to do or to monitor.
    finished: bool,
    /// New tasks that exited by themselves, in this plan.
    failures: u64,
    failed: Option<TaskId>,
    /// Dependency that new tasks wait for: until then the update stops none.
    hold: Option<Arc<str>>,
    /// Room for new tasks beside the old ones, for `start-first`.
    pub(super) room: Room,
    /// Set before the last stage. The rest of the rollout then knows only the slots within it.
    staging: Option<Box<stages::Staging>>,
    /// After a late failure: the slots that keep the earlier version, and those of them that return to it.
    turned_back: (BTreeSet<u32>, BTreeSet<u32>),
    /// Slots that differ from the spec, on nodes that are offline.
    offline: u64,
    images: images::Images,
    /// The old task that has to stay, once that has been worked out.
    last_good: Option<Option<TaskId>>,
}

impl Rollout {
    /// Works out the budget from the slots that remain occupied.
    pub(super) fn begin(work: &mut Work<'_>, slots: &[SlotTasks<'_, '_>]) -> Self {
        Self::resume(work, slots, Backlog::default())
    }

    /// Works out the budget from some slots, and from the backlog for all others.
    pub(super) fn resume(
        work: &mut Work<'_>,
        slots: &[SlotTasks<'_, '_>],
        mut backlog: Backlog,
    ) -> Self {
        let state = work.service.update_status.as_ref();
        let state = state.map(|status| status.state);
        let is_rollback = matches!(
            state,
            Some(UpdateState::RollbackStarted | UpdateState::RollbackPaused)
        );
        let spec = &work.service.spec;
        let config = if is_rollback {
            spec.rollback
        } else {
            spec.update
        };
        let mut rollout = Self::idle(config.unwrap_or_default(), is_rollback);
        let is_paused = matches!(
            state,
            Some(UpdateState::Paused | UpdateState::RollbackPaused)
        );
        let mut monitored_until: Option<Time> = None;
        for slot in slots {
            rollout.room.add(work, slot.tasks);
            backlog.remove(slot.group);
            match rollout.progress(work, slot) {
                Progress::Done {
                    monitored_until: at,
                } => monitored_until = monitored_until.max(at),
                Progress::Outdated { runs } => {
                    let mut turn = if runs { Turn::Serving } else { Turn::Idle };
                    for old in slot.tasks.iter().filter(|_| runs && !is_paused) {
                        turn = turn.max(rollout.fetch_ahead(work, old));
                    }
                    backlog.outdated.insert((turn, slot.group));
                }
                Progress::Offline => rollout.offline += 1,
                Progress::Held => rollout.finished = false,
                Progress::Busy { until } => {
                    backlog.busy.insert(slot.group, until);
                }
            }
        }
        rollout.finished &= backlog.is_empty();
        let is_in_progress = state.is_some_and(UpdateState::is_in_progress);
        let room_at = backlog.busy.values().flatten().min().copied();
        backlog.wake = room_at.filter(|_| is_in_progress || !backlog.outdated.is_empty());
        if let Some(at) = monitored_until.filter(|_| rollout.finished && is_in_progress) {
            work.wake_at(at);
            rollout.finished = false;
        }
        rollout.hold = work.hold.as_ref().map(|hold| hold.text.clone());
        if !is_paused && rollout.hold.is_none() {
            rollout.allowed = backlog.next(rollout.config.parallelism);
        }
        if work.service.way_back().is_some() {
            rollout.turned_back = late::turned_back(work, slots);
        }
        rollout.backlog = backlog;
        rollout
    }

    /// Creates a rollout that replaces nothing: for slots beyond the stage, and for a job, whose update begins
    /// a new iteration.
    pub(super) fn without_budget() -> Self {
        Self::idle(UpdateConfig::default(), true)
    }

    /// Notes why the update leaves an old task running.
    pub(super) fn hold_for(&mut self, reason: String) {
        self.hold = Some(reason.into());
    }

    /// Creates a rollout without anything to do.
    fn idle(config: UpdateConfig, is_rollback: bool) -> Self {
        Self {
            config,
            is_rollback,
            allowed: BTreeSet::new(),
            backlog: Backlog::default(),
            finished: true,
            failures: 0,
            failed: None,
            hold: None,
            room: Room::default(),
            staging: None,
            turned_back: Default::default(),
            offline: 0,
            images: images::Images::default(),
            last_good: None,
        }
    }

    fn progress(&self, work: &mut Work<'_>, slot: &SlotTasks<'_, '_>) -> Progress {
        const DONE: Progress = Progress::Done {
            monitored_until: None,
        };
        let (mut new, mut old): (Option<&Arc<Task>>, Option<&Arc<Task>>) = (None, None);
        for task in slot.tasks.iter().filter(|task| task.desired.wants_run()) {
            let found = if work.is_stale(task) {
                &mut old
            } else {
                &mut new
            };
            if found.is_none_or(|found| task.status.state > found.status.state) {
                *found = Some(task);
            }
        }
        if [new, old]
            .into_iter()
            .flatten()
            .any(|task| waits_for_its_node(work.view, work.service, task))
        {
            return if old.is_some() {
                Progress::Offline
            } else {
                DONE
            };
        }
        if let Some(task) = new {
            return match work.verdict_of(task) {
                None | Some(Verdict::Fine) => self.progress_of_new(work, task),
                // This plan replaces the task because of its node.
                Some(_) => Progress::Busy { until: None },
            };
        }
        let newest = slot
            .tasks
            .iter()
            .filter(|task| task.desired != DesiredState::Remove)
            .max_by_key(|task| (task.meta.created_at, task.id));
        let Some(newest) = newest else {
            return DONE;
        };
        // A node that takes no tasks of a global service is no part of it.
        let is_left = |home: NodeId| !accepts(work, home) || work.verdict(&home) != Verdict::Fine;
        if old.is_none() && slot.home.is_some_and(is_left) {
            return DONE;
        }
        // With `start-first`, the old task may have outlasted a new one that was given up with its node.
        let was_abandoned = old.is_some() && Cause::of(newest) == Cause::Node;
        if !newest.desired.wants_run() && !work.is_stale(newest) && !was_abandoned {
            // The new task terminated for good: the update does not try the slot again.
            let until = newest.ended_at.map(|at| at.after(self.config.delay));
            return match until.filter(|at| is_replacement(newest) && *at > work.now) {
                Some(at) => Progress::Busy { until: Some(at) },
                None => DONE,
            };
        }
        let Some(old) = old else {
            return Progress::Outdated { runs: false };
        };
        match work.verdict_of(old) {
            None => {}
            Some(Verdict::Fine) if slot.home.is_some_and(|home| !accepts(work, home)) => {
                let is_paused = slot.home.is_some_and(|home| is_paused(work, home));
                return if is_paused { DONE } else { Progress::Held };
            }
            Some(Verdict::Fine) => {}
            // The slot gets a new task because of its node, whatever the budget says.
            Some(_) => return Progress::Busy { until: None },
        }
        Progress::Outdated {
            runs: old.status.state == TaskState::Running,
        }
    }

    fn progress_of_new(&self, work: &Work<'_>, task: &Task) -> Progress {
        let delay = self.config.delay;
        let busy_until = |since: Time| {
            let until = since.after(delay);
            (until > work.now).then_some(Progress::Busy { until: Some(until) })
        };
        let done = |monitored_until| Progress::Done { monitored_until };
        if !is_replacement(task) {
            // The successor of a new task that failed: the delay counts from the failure.
            let follows = task.attempts == 1 && self.is_since_start(work, task);
            let busy = busy_until(task.meta.created_at).filter(|_| follows);
            return busy.unwrap_or(done(None));
        }
        match task.status.state {
            TaskState::Running => {
                let since = running_since(task);
                let monitored = since.after(self.monitor());
                busy_until(since).unwrap_or(done(Some(monitored).filter(|at| *at > work.now)))
            }
            // An exit is handled in this plan; it may pause the update.
            _ => Progress::Busy { until: None },
        }
    }

    /// Time for which the end of a new task counts as a failure of the update: at least the delay,
    /// as in SwarmKit.
    fn monitor(&self) -> Nanos {
        let monitor = match self.config.monitor {
            0 => UpdateConfig::default().monitor,
            monitor => monitor,
        };
        monitor.max(self.config.delay)
    }

    /// True for a task that was created since the update began. Older ones in progress count in the
    /// budget all the same.
    fn is_since_start(&self, work: &Work<'_>, task: &Task) -> bool {
        let status = work.service.update_status.as_ref();
        status.is_some_and(|status| {
            status.completed_at.is_none() && task.meta.created_at >= status.started_at
        })
    }

    /// True if the tasks of the group may be replaced with new ones in this plan.
    pub(super) fn allows(&self, group: u32) -> bool {
        self.allowed.contains(&group)
    }

    /// True if a new task starts before the old one stops.
    pub(super) fn starts_first(&self) -> bool {
        self.config.order == UpdateOrder::StartFirst
    }

    /// Records that a task of the current template has exited by itself.
    pub(super) fn record_exit(&mut self, work: &Work<'_>, task: &Task) {
        let ended_at = task.ended_at.unwrap_or(task.meta.updated_at);
        let is_monitored = self.staging.is_some()
            || (task.running_at).is_none_or(|at| ended_at <= at.after(self.monitor()));
        let is_of_update = is_replacement(task) && self.is_since_start(work, task);
        let is_done = task.status.state == TaskState::Complete
            && super::standing::may_end(work.service)
            && is_compose(&work.service.spec.annotations.labels);
        if is_monitored && is_of_update && !is_done && Cause::of(task) == Cause::Task {
            self.failures += 1;
            self.failed.get_or_insert(task.id);
        }
    }

    /// Adds the change of the update status, if there is one, and leaves the backlog to the next plan.
    pub(super) fn conclude(mut self, work: &mut Work<'_>) {
        self.change_status(work);
        self.backlog.changed = work.ops.iter().map(|(group, _)| *group).collect();
        if work.is_updating() && !self.backlog.is_empty() {
            work.backlog = Some(self.backlog);
        } else if let Some(at) = self.backlog.wake {
            work.wake_at(at);
        }
    }
}

/// True for a task that replaced another one, neither of which exited by itself.
fn is_replacement(task: &Task) -> bool {
    task.replaces.is_some() && task.attempts == 0 && task.restart_at.is_none()
}

fn accepts(work: &Work<'_>, node: NodeId) -> bool {
    work.view.node(&node).is_some_and(|node| takes_tasks(node))
}

/// True if the node keeps its tasks as they are until a user activates it.
fn is_paused(work: &Work<'_>, node: NodeId) -> bool {
    let node = work.view.node(&node);
    node.is_some_and(|node| node.spec.availability == Availability::Pause)
}

/// Time since when the task runs. In a swarm with managers that do not know this time, the last
/// change of the task stands for it.
fn running_since(task: &Task) -> Time {
    task.running_at.unwrap_or(task.meta.updated_at)
}
