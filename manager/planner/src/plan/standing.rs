//! Standing of a service after a write: whether its tasks have come up, are still to come, or fail.
//!
//! Owns: what a release waits for. Updates judge by their own settings (`update/`); a new service
//! has no update, so its failures are counted here.

use super::nodes::takes_tasks;
use super::restart::Cause;
use super::update::{early_stage, waits_for_its_node};
use super::{after, cron, is_current, job};
use crate::Store;
use crate::constraint::Constraint;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::feature::Feature;
use wsw_api::gateway::requests::failure_in;
use wsw_api::id::TaskId;
use wsw_api::labels::POST_START;
use wsw_api::object::{Service, UpdateState};
use wsw_api::service_labels::is_stopped;
use wsw_api::spec::{RestartCondition, UpdateConfig};
use wsw_api::task::{DesiredState, Task, TaskState};
use wsw_api::time::{Nanos, Time};

/// Restarts that a slot gets: programs often exit while their database is starting.
const RESTARTS: u64 = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Standing {
    Waits {
        why: String,
        /// Time of the last progress; none while a task is at work on its start, a job runs, or a stage is
        /// held.
        since: Option<Time>,
        has_started: bool,
    },
    /// All tasks run or have completed. They are monitored until then; none while the update has not
    /// ended.
    Up(Option<Time>),
    Failed(Option<TaskId>, String),
}

/// Judges a service by the tasks that it has got since a write.
pub(crate) fn standing(view: &Store, service: &Service, written: Time) -> Standing {
    let spec = &service.spec;
    if is_stopped(&spec.annotations.labels)
        || job::is_skipped(service)
        || cron::has_schedule(view, service)
    {
        return Standing::Up(Some(written));
    }
    let is_new = |task: &Task| match service.job {
        Some(job) => task.job_iteration == job.iteration,
        None => is_current(view, service, task),
    };
    let state = service.update_status.as_ref().map(|status| status.state);
    let is_paused = is_paused(service);
    // Only some slots have gone back, and the release shows that by its reach.
    let is_turned_back = is_paused && service.way_back().is_some();
    let mut failed = failures(view, service, written).filter(|task| is_new(task));
    if (is_paused && !is_turned_back) || failed.any(|task| is_final(service, task)) {
        let (task, why) = last_failure(view, service, written);
        return Standing::Failed(task, why);
    }
    if let Some(why) = view.wake_failure(service) {
        return Standing::Failed(None, why.to_owned());
    }
    let tasks = || view.tasks_of_service(&service.id).map(|task| &**task);
    let is_reached = |task: &&Task| task.node.is_none_or(|node| !view.is_down(&node));
    let wanted = || tasks().filter(|task| task.is_runnable()).filter(is_reached);
    let is_up = |task: &&Task| match task.status.state {
        _ if task.is_runnable() && waits_for_its_node(view, service, task) => true,
        TaskState::Running => {
            let is_wanted = is_new(task) || is_turned_back;
            !spec.mode.is_job() && task.is_runnable() && is_wanted && is_reached(task)
        }
        TaskState::Complete => {
            task.desired != DesiredState::Remove && is_new(task) && may_end(service)
        }
        _ => false,
    };
    let slot = |task: &Task| (task.slot, task.node.filter(|_| spec.mode.is_global()));
    let up: BTreeSet<_> = tasks().filter(is_up).map(slot).collect();
    let progress = tasks()
        .filter(is_up)
        .filter_map(|task| task.running_at)
        .max();
    let mut missing = wanted().filter(|task| !is_up(task));
    let is_up = if spec.mode.is_job() {
        after::is_complete(view, service)
    } else {
        let least = if spec.mode.is_global() {
            1
        } else {
            view.replicas(service)
        };
        u64::try_from(up.len()).unwrap_or(u64::MAX) >= least
            && missing.next().is_none()
            && !(spec.mode.is_global() && lacks_a_node(view, service))
    };
    let config = spec.update.unwrap_or_default();
    let stage = service.stage();
    if is_up && stage.and(early_stage(view, service, written)).is_none() {
        let running = wanted().filter_map(|task| task.running_at).max();
        let until = running.map_or(written, |at| at.after(monitor(service)));
        return Standing::Up(
            Some(until).filter(|_| !state.is_some_and(UpdateState::is_in_progress)),
        );
    }
    let is_at_work = |task: &Task| match task.status.state {
        TaskState::Preparing => task.status.err.is_empty(),
        // A health check gives up by itself, and a hook does not.
        TaskState::Starting => !spec.task.container.labels.contains_key(POST_START),
        TaskState::Running => spec.mode.is_job(),
        _ => false,
    };
    let new = || wanted().filter(|task| is_new(task));
    let why = match new().find(|task| task.status.state != TaskState::Running) {
        Some(task) if !task.status.err.is_empty() => task.status.err.to_string(),
        Some(task) => format!("{} up, 1 {}", up.len(), task.status.state.as_str()),
        None if spec.mode.is_job() => "running".to_owned(),
        None if spec.mode.is_global() && wanted().next().is_none() => "no suitable node".to_owned(),
        None => (service.update_status.as_ref())
            .filter(|status| status.state.is_in_progress())
            .map_or_else(
                || format!("{} up", up.len()),
                |status| status.message.clone(),
            ),
    };
    let begun = new().filter(|task| task.attempts == 0 && task.is_placed());
    let begun = begun.map(|task| task.meta.updated_at).max();
    let since = progress.max(begun).max(stage.map(|stage| stage.since));
    let since = since.unwrap_or(written).max(written).after(config.delay);
    let update = service.update_status.as_ref().and_then(|it| it.progress);
    let is_held = stage.is_some_and(|stage| stage.held_since.is_some())
        || update.is_some_and(|it| it.is_fetching);
    Standing::Waits {
        why,
        since: Some(since).filter(|_| !is_held && !new().any(is_at_work)),
        has_started: tasks().any(|task| is_new(task) && after::has_started(view, task)),
    }
}

/// True if a global service is still to get its task on some node. A release judges it before the next plan.
fn lacks_a_node(view: &Store, service: &Service) -> bool {
    let has_come = |task: &&Arc<Task>| {
        let is_over = Cause::of(task) == Cause::Task
            || service.spec.task.restart.condition == RestartCondition::None;
        task.desired.wants_run() || (is_over && is_current(view, service, task))
    };
    let tasks = view.tasks_of_service(&service.id).filter(has_come);
    let reached: BTreeSet<_> = tasks.filter_map(|task| task.node).collect();
    let constraints =
        Constraint::parse_all(&service.spec.task.placement.constraints).unwrap_or_default();
    let mut others = view.nodes().filter(|node| !reached.contains(&node.id));
    others.any(|node| takes_tasks(node) && constraints.iter().all(|it| it.matches(node)))
}

/// True if a slot's task has failed, or has exited after its monitoring, and the restart policy gives it no
/// successor.
pub(crate) fn has_stopped(view: &Store, service: &Service) -> bool {
    let spec = &service.spec;
    if spec.mode.is_job() || is_stopped(&spec.annotations.labels) || view.is_asleep(service) {
        return false;
    }
    let mut newest = BTreeMap::new();
    for task in view.tasks_of_service(&service.id) {
        let slot = (task.slot, task.node.filter(|_| spec.mode.is_global()));
        let rank = |task: &Task| (task.desired.wants_run(), task.meta.created_at, task.id);
        let known = newest.entry(slot).or_insert(task);
        if rank(task) > rank(known) {
            *known = task;
        }
    }

    let was_judged = |task: &Task| {
        (task.running_at).is_some_and(|at| task.ended_at >= Some(at.after(monitor(service))))
    };
    let can_return = |task: &Task| {
        let node = task.node.and_then(|id| view.node(&id));
        node.is_some_and(|node| takes_tasks(node))
    };
    newest.values().any(|task| {
        task.desired == DesiredState::Shutdown
            && Cause::of(task) == Cause::Task
            && is_current(view, service, task)
            && (task.status.state != TaskState::Complete || was_judged(task))
            && (!spec.mode.is_global() || can_return(task))
    })
}

/// True if a paused update or rollback has left tasks of another version than that of the service.
pub fn is_half_updated(view: &Store, service: &Service) -> bool {
    let is_left = |task: &Arc<Task>| {
        task.is_runnable()
            && !is_current(view, service, task)
            && !waits_for_its_node(view, service, task)
    };
    is_paused(service)
        && service.way_back().is_none()
        && !service.spec.mode.is_job()
        && view.tasks_of_service(&service.id).any(is_left)
}

fn is_paused(service: &Service) -> bool {
    let state = service.update_status.as_ref().map(|status| status.state);
    matches!(
        state,
        Some(UpdateState::Paused | UpdateState::RollbackPaused)
    )
}

/// Time for which a new task has to run.
fn monitor(service: &Service) -> Nanos {
    let own = service
        .spec
        .update
        .map(|it| it.monitor)
        .filter(|it| *it > 0);
    own.unwrap_or(UpdateConfig::default().monitor)
}

/// True if the service's spec is no version to return to: its update has failed, or its tasks fail before
/// they run.
pub(crate) fn has_failed(view: &Store, service: &Service) -> bool {
    let state = service.update_status.as_ref().map(|status| status.state);
    let own = || {
        view.tasks_of_service(&service.id)
            .filter(|task| is_current(view, service, task))
    };
    let has_run = |task: &Task| {
        task.running_at.is_some()
            || matches!(task.status.state, TaskState::Running | TaskState::Complete)
    };
    let is_paused = matches!(
        state,
        Some(UpdateState::Paused | UpdateState::RollbackPaused)
    );
    (is_paused && service.way_back().is_none())
        || (view.has_troubled_tasks(&service.id)
            && view.knows(Feature::UpdateProgress)
            && own().any(|task| Cause::of(task) == Cause::Task)
            && !own().any(|task| has_run(task)))
}

/// True if a task that exits with 0 is not replaced.
pub(super) fn may_end(service: &Service) -> bool {
    service.spec.mode.is_job() || service.spec.task.restart.condition != RestartCondition::Any
}

/// Tasks since a write that have exited by themselves, and should not have.
fn failures<'a>(
    view: &'a Store,
    service: &'a Service,
    written: Time,
) -> impl Iterator<Item = &'a Task> {
    let tasks = view.tasks_of_service(&service.id).map(|task| &**task);
    tasks.filter(move |task| {
        let is_done = task.status.state == TaskState::Complete && may_end(service);
        task.meta.created_at >= written && Cause::of(task) == Cause::Task && !is_done
    })
}

fn is_final(service: &Service, task: &Task) -> bool {
    let policy = &service.spec.task.restart;
    let restarts = match (policy.condition, policy.max_attempts) {
        (RestartCondition::None, _) => 0,
        (_, 0) => RESTARTS,
        (_, most) => most,
    };
    u64::from(task.attempts) >= restarts
}

/// Returns the task that has failed last since a write, and why.
pub(crate) fn last_failure(
    view: &Store,
    service: &Service,
    written: Time,
) -> (Option<TaskId>, String) {
    let message = (service.update_status.as_ref()).map_or("", |it| &it.message);
    if let Some(requests) = failure_in(message) {
        return (None, requests.to_owned());
    }
    let last = failures(view, service, written).max_by_key(|task| task.ended_at);
    let why = match last {
        Some(task) if task.status.state == TaskState::Complete => {
            "a task exited with 0; a service that runs once needs restart: \"no\"".to_owned()
        }
        Some(task) => task.status.err.to_string(),
        None => message.to_owned(),
    };
    (last.map(|task| task.id), why)
}
