//! Why a service does not run as it should: its problem, and the scheduler's reason for each node.
//!
//! Owns: what counts as a problem, and the advice for each kind.
//! Never: changes anything. It reads the state for people.

use super::filter::Pipeline;
use super::nodes::{Table, takes_tasks};
use super::restart::Cause;
use super::standing::may_end;
use super::{after, is_current, job};
use crate::Store;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::id::{NodeId, TaskId};
use wsw_api::object::{Node, Service, UpdateState};
use wsw_api::service_labels::is_stopped;
use wsw_api::task::{DesiredState, OUT_OF_MEMORY, Task, TaskState, UNHEALTHY};
use wsw_api::time::{Nanos, SECOND, Time};

/// A slot that has needed this many restarts is in a crash loop until its task has run for
/// [`STABLE_PERIOD`]. Otherwise the problem would come and go with each attempt.
const LOOP_RESTARTS: u32 = 2;
const STABLE_PERIOD: Nanos = 30 * SECOND;

/// Kinds of problems. Of several, the first is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    OutOfMemory,
    Unhealthy,
    Crashing,
    NoImage,
    CannotStart,
    NoNode,
    UpdatePaused,
    Degraded,
    Waiting,
}

impl Kind {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::OutOfMemory => "out of memory",
            Self::Unhealthy => "unhealthy",
            Self::Crashing => "crashing",
            Self::NoImage => "no image",
            Self::CannotStart => "cannot start",
            Self::NoNode => "no node",
            Self::UpdatePaused => "update paused",
            Self::Degraded => "degraded",
            Self::Waiting => "waiting",
        }
    }

    /// Says what to do about it.
    pub fn advice(self, service: &str) -> String {
        let update = "wsw service update";
        match self {
            Self::OutOfMemory => format!("Let it use less memory, or raise its limit: {update} --limit-memory SIZE {service}"),
            Self::Unhealthy => format!("Fix what the check reports. If the program only starts slowly: {update} --health-start-period TIME {service}"),
            Self::Crashing => format!("The program exits by itself. Look for the cause in its log: wsw service logs {service}"),
            Self::NoImage => format!("Check the name and tag. For a private registry run wsw login, then: {update} --with-registry-auth --force {service}"),
            Self::CannotStart => format!("Correct the setting that the error names: {update} {service}"),
            Self::NoNode => "Add or change a node so that it fits, or relax the service's constraints and reservations.".into(),
            Self::UpdatePaused => format!("Update it again, or go back: wsw service rollback {service}"),
            Self::Degraded => "Its tasks run. Remove the cause on their node.".into(),
            Self::Waiting => "It starts when the other service is ready. Ask why that one is not.".into(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub kind: Kind,
    pub reason: String,
    /// The task that shows it.
    pub task: Option<TaskId>,
}

impl Problem {
    fn new(kind: Kind, reason: &str, task: Option<&Task>) -> Self {
        Self {
            kind,
            reason: reason.to_owned(),
            task: task.map(|task| task.id),
        }
    }

    /// Classifies the error of a task that has exited, or could not start.
    fn of_failure(task: &Task) -> Self {
        let error = &*task.status.err;
        let kind = match task.status.state {
            // The second text is that of a Wasm task.
            TaskState::Failed
                if error.contains(OUT_OF_MEMORY) || error.contains("memory limit of") =>
            {
                Kind::OutOfMemory
            }
            TaskState::Failed if error.contains(UNHEALTHY) => Kind::Unhealthy,
            TaskState::Failed
                if task.status.message.as_ref() == "started" || error.starts_with("task: ") =>
            {
                Kind::Crashing
            }
            TaskState::Complete => {
                let reason = "it exits with 0; a service that runs once needs --restart-condition on-failure";
                return Self::new(Kind::Crashing, reason, Some(task));
            }
            _ if error.starts_with("No such image") => Kind::NoImage,
            _ => Kind::CannotStart,
        };
        Self::new(kind, error, Some(task))
    }
}

/// The newest tasks of a slot that run the service's current version.
#[derive(Default)]
struct Slot<'a> {
    wanted: Option<&'a Task>,
    ended: Option<&'a Task>,
}

/// True for a task that has exited by itself, and should not have.
pub fn has_failed(service: &Service, task: &Task) -> bool {
    Cause::of(task) == Cause::Task
        && !(task.status.state == TaskState::Complete && may_end(service))
}

/// Returns the most serious problem of a service. `now` is the wall clock's time.
pub fn problem(view: &Store, service: &Service, now: Time) -> Option<Problem> {
    let spec = &service.spec;
    if service.pending_delete || is_stopped(&spec.annotations.labels) || job::is_skipped(service) {
        return None;
    }
    let slots = slots(view, service).into_values();
    let of_tasks = slots.filter_map(|slot| slot.problem(view, service, now));
    let paused = (service.update_status.as_ref())
        .filter(|it| matches!(it.state, UpdateState::Paused | UpdateState::RollbackPaused))
        .map(|it| Problem::new(Kind::UpdatePaused, &it.message, None));
    let asleep = view
        .wake_failure(service)
        .map(|why| Problem::new(Kind::CannotStart, why, None));
    let is_nowhere = spec.mode.is_global()
        && !spec.mode.is_job()
        && !view.tasks_of_service(&service.id).any(|task| {
            task.desired.wants_run()
                || has_failed(service, task)
                || task.status.state == TaskState::Complete
        });
    let nowhere = is_nowhere.then(|| Problem::new(Kind::NoNode, "no suitable node", None));
    of_tasks
        .chain(paused)
        .chain(asleep)
        .chain(nowhere)
        .min_by_key(|problem| problem.kind)
}

/// Returns the slots of a service; none if no task shows a sign of a problem, as with most services.
fn slots<'a>(view: &'a Store, service: &Service) -> BTreeMap<(u32, Option<NodeId>), Slot<'a>> {
    let tasks = || view.tasks_of_service(&service.id).map(|task| &**task);
    let mut slots = BTreeMap::<_, Slot<'_>>::new();
    if !view.has_troubled_tasks(&service.id) {
        return slots;
    }
    let is_global = service.spec.mode.is_global();
    let counts = |task: &&Task| {
        let is_new = match service.job {
            Some(job) => task.job_iteration == job.iteration,
            None => is_current(view, service, task),
        };
        let has_node = || {
            task.node
                .and_then(|id| view.node(&id))
                .is_some_and(|node| takes_tasks(node))
        };
        is_new && task.desired != DesiredState::Remove && (!is_global || has_node())
    };
    for task in tasks().filter(counts) {
        let slot = slots
            .entry((task.slot, task.node.filter(|_| is_global)))
            .or_default();
        let newest = if task.is_runnable() {
            &mut slot.wanted
        } else {
            &mut slot.ended
        };
        if newest.is_none_or(|known| known.meta.created_at < task.meta.created_at) {
            *newest = Some(task);
        }
    }
    slots
}

impl Slot<'_> {
    fn problem(&self, view: &Store, service: &Service, now: Time) -> Option<Problem> {
        let failure = self.ended.filter(|task| has_failed(service, task));
        let Some(task) = self.wanted else {
            return failure.map(Problem::of_failure);
        };
        let (state, error) = (task.status.state, &*task.status.err);
        if !error.is_empty() {
            let kind = match state {
                _ if error.starts_with(after::WAITS) => Kind::Waiting,
                TaskState::New | TaskState::Pending => Kind::NoNode,
                TaskState::Running => Kind::Degraded,
                _ => Kind::CannotStart,
            };
            return Some(Problem::new(kind, error, Some(task)));
        }
        // Cluster time stands still without entries, and the node's clock may be ahead.
        let by_cluster = task.running_at.map_or(0, |at| view.time().since(at));
        let is_young = by_cluster.max(now.since(task.status.at)) < STABLE_PERIOD;
        if state == TaskState::Running && !(task.attempts >= LOOP_RESTARTS && is_young) {
            return None;
        }
        if self.ended.is_none() && task.attempts > 0 {
            let reason = "its tasks exit, and the history limit keeps none of them";
            return Some(Problem::new(Kind::Crashing, reason, None));
        }
        failure.map(Problem::of_failure)
    }
}

/// Returns the nodes that take no further task of a service, each with the reason.
pub fn refusals<'a>(view: &'a Store, service: &Service) -> Vec<(&'a Arc<Node>, String)> {
    let Some(template) = view.template(&service.id, service.template) else {
        return Vec::new();
    };
    let (pipeline, mut table) = (Pipeline::new(template), Table::new(view));
    table.count_generic(view);
    let copies: BTreeMap<_, _> = view.placed(&service.id).collect();
    let rows = table.rows.iter().filter_map(|row| {
        let copies = copies.get(&row.node.id).map_or(0, |placed| placed.active);
        let filter = pipeline.check(view, row, copies)?;
        Some((row.node, pipeline.describe(filter, row)))
    });
    rows.collect()
}
