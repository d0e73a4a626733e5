//! Why a service does not run as it should: its problem, and the scheduler's reason for each node.
//!
//! Invariant: a service has no problem only if the tasks that it asks for are seen to run on nodes that
//! answer, or have done their work. `crate::problems` adds the advice.
//! Never: changes anything. It reads the state for people.

use super::filter::{Filter, Pipeline};
use super::nodes::{Table, takes_tasks};
use super::restart::Cause;
use super::standing::may_end;
use super::{after, cron, demands, is_current, job};
use crate::Store;
use crate::volumes::{self, Mounted, node_name};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::ability::Ability;
use wsw_api::id::{NodeId, TaskId};
use wsw_api::object::{Node, Service, UpdateState};
use wsw_api::offline::RESTARTED;
use wsw_api::problem::Kind;
use wsw_api::service_labels::is_stopped;
use wsw_api::spec::ServiceMode;
use wsw_api::task::{DesiredState, OUT_OF_MEMORY, Task, TaskState, UNHEALTHY};
use wsw_api::time::{Nanos, SECOND, Time};
use wsw_api::volume::VolumeClaim;

/// A slot that has needed this many restarts is in a crash loop until its task has run for
/// [`STABLE_PERIOD`]. Otherwise the problem would come and go with each attempt.
const LOOP_RESTARTS: u32 = 2;
const STABLE_PERIOD: Nanos = 30 * SECOND;

/// The problem of a service's tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub kind: Kind,
    pub reason: String,
    /// The task that shows it.
    pub task: Option<TaskId>,
}

impl Finding {
    fn new(kind: Kind, reason: &str, task: Option<&Task>) -> Self {
        Self {
            kind,
            reason: reason.to_owned(),
            task: task.map(|task| task.id),
        }
    }

    fn of_volume(view: &Store, task: &Task) -> Option<Self> {
        let (claim, reason) =
            blocking_volume(view, task).filter(|_| !view.is_kept_offline(task))?;
        let kind = match claim.moving {
            Some(_) => Kind::Starting,
            None => Kind::NoVolume,
        };
        Some(Self::new(kind, &reason, Some(task)))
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
pub fn problem(view: &Store, service: &Service, now: Time) -> Option<Finding> {
    let spec = &service.spec;
    if service.pending_delete {
        return None;
    }
    if is_stopped(&spec.annotations.labels) || job::is_skipped(service) {
        return unstopped(view, service);
    }
    let slots = slots(view, service).into_values();
    let of_tasks = slots.filter_map(|slot| slot.problem(view, service, now));
    let paused = (service.update_status.as_ref())
        .filter(|it| matches!(it.state, UpdateState::Paused | UpdateState::RollbackPaused))
        .map(|it| Finding::new(Kind::UpdatePaused, &it.message, None));
    let asleep = view
        .wake_failure(service)
        .map(|why| Finding::new(Kind::CannotStart, why, None));
    let is_nowhere = spec.mode.is_global()
        && !spec.mode.is_job()
        && !view.tasks_of_service(&service.id).any(|task| {
            task.desired.wants_run()
                || has_failed(service, task)
                || task.status.state == TaskState::Complete
        });
    let nowhere = is_nowhere.then(|| Finding::new(Kind::NoNode, "no suitable node", None));
    let all = of_tasks.chain(paused).chain(asleep).chain(nowhere);
    let known = all
        .chain(unstopped(view, service))
        .chain(last_run(view, service))
        .chain(last_start(view, service));
    let mut found = match (known.min_by_key(|it| it.kind), shortfall(view, service)) {
        (Some(known), Some(lack)) if matches!(lack.kind, Kind::NoVolume | Kind::CutOff) => {
            std::cmp::min_by_key(known, lack, |it| it.kind)
        }
        (known, lack) => known.or(lack)?,
    };
    if found.kind == Kind::Crashing && spec.mode.is_job() {
        found.kind = Kind::JobFailed;
    }
    Some(found)
}

/// Returns a task that is to stop, and that its node reports as running with an error.
fn unstopped(view: &Store, service: &Service) -> Option<Finding> {
    if !view.has_troubled_tasks(&service.id) {
        return None;
    }
    let task = view.tasks_of_service(&service.id).find(|task| {
        !task.desired.wants_run()
            && task.status.state == TaskState::Running
            && has_error(task)
            && task.node.is_some_and(|node| view.answers(&node))
    })?;
    Some(Finding::new(Kind::Degraded, &task.status.err, Some(task)))
}

/// A note about restarts without a manager is no error.
fn has_error(task: &Task) -> bool {
    !task.status.err.is_empty() && !task.status.err.starts_with(RESTARTED)
}

/// Returns the ability whose lack on a node explains a finding. No setting of the service is to blame then.
pub fn lack_behind(view: &Store, service: &Service, found: &Finding) -> Option<Ability> {
    let template = view.template(&service.id, service.template)?;
    let mut vital = demands::vital(view, template);
    match found.kind {
        Kind::CannotStart | Kind::Degraded | Kind::NoNode => {}
        // The runtime runs the health checks.
        Kind::Starting | Kind::Unhealthy => vital.retain(|it| *it == Ability::Runtime),
        _ => return None,
    }

    let lack_of = |node: &Node| Some(demands::first_lack(node, &vital)?.0);
    if let Some(node) = found.task.and_then(|id| view.task(&id)?.node) {
        return lack_of(view.node(&node)?);
    }
    if found.kind != Kind::NoNode {
        return None;
    }
    let pipeline = Pipeline::new(view, template);
    pipeline.common_lack(view.nodes())?;
    let table = Table::new(view);
    let mut rows = table.rows.iter();
    let row = rows.find(|row| matches!(pipeline.check(view, row, 0), Some(Filter::Abilities)))?;
    lack_of(row.node)
}

/// Returns the failure of a scheduled job's previous run, until the current one has completed.
fn last_run(view: &Store, service: &Service) -> Option<Finding> {
    let current = service.job?.iteration;
    let tasks = view.tasks_of_service(&service.id);
    let earlier = tasks.filter(|task| task.job_iteration < current);
    let last = earlier.max_by_key(|task| (task.job_iteration, task.meta.created_at))?;
    (has_failed(service, last) && cron::has_schedule(view, service))
        .then(|| Finding::of_failure(last))
        .filter(|_| !after::is_complete(view, service))
}

/// Returns a running task whose successor could not start on its node, because that lacks something.
fn last_start(view: &Store, service: &Service) -> Option<Finding> {
    let needs = demands::needs(view, view.template(&service.id, service.template)?);
    if needs.is_empty() {
        return None;
    }

    let mut placed = view
        .placed(&service.id)
        .filter(|(_, tasks)| tasks.running > 0);
    let (node, (ability, why)) =
        placed.find_map(|(id, _)| Some((id, demands::first_lack(view.node(&id)?, &needs)?)))?;
    let mut tasks = view.tasks_on_node(&node);
    let task =
        tasks.find(|it| it.service == service.id && it.status.state == TaskState::Running)?;

    let (node, ability) = (node_name(view, &node), ability.name());
    let reason = format!(
        "if a task had to start again on {node}, it could not, because that node lacks {ability}: {why}"
    );
    Some(Finding::new(Kind::Degraded, &reason, Some(task)))
}

/// Number of the service's tasks that run on nodes that answer.
pub fn running(view: &Store, service: &Service) -> u64 {
    let placed = view.placed(&service.id);
    let seen = placed.filter(|(node, _)| view.answers(node));
    seen.map(|(_, tasks)| u64::from(tasks.running)).sum()
}

/// Returns what is missing for the proof that a service runs.
fn shortfall(view: &Store, service: &Service) -> Option<Finding> {
    let (id, mode, running) = (&service.id, &service.spec.mode, running(view, service));
    let is_proved = match mode {
        ServiceMode::Replicated { .. } => running >= view.replicas(service),
        ServiceMode::Global => {
            let active = view.placed(id).map(|(_, tasks)| u64::from(tasks.active));
            running > 0
                && running == active.sum::<u64>()
                && view.waiting_tasks(*id).next().is_none()
        }
        ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => false,
    };
    if is_proved {
        return None;
    }
    let wanted = || view.tasks_of_service(id).filter(|task| task.is_runnable());
    let away = |task: &Task| task.node.filter(|node| !view.answers(node));
    if let Some((task, node)) = wanted().find_map(|task| Some((task, away(task)?))) {
        return Some(Finding::of_volume(view, task).unwrap_or_else(|| {
            let reason = format!("{} does not answer", node_name(view, &node));
            Finding::new(Kind::CutOff, &reason, Some(task))
        }));
    }
    let unstarted = wanted().filter(|task| task.status.state != TaskState::Running);
    if let Some(task) = unstarted.min_by_key(|task| task.meta.created_at) {
        let reason = format!("a task is {}", task.status.state.as_str());
        return Some(Finding::new(Kind::Starting, &reason, Some(task)));
    }
    let finished = view.tasks_of_service(id).filter(|task| {
        task.status.state == TaskState::Complete
            && task.desired != DesiredState::Remove
            && may_end(service)
            && is_current(view, service, task)
    });
    let finished: BTreeSet<u32> = finished.map(|task| task.slot).collect();
    let is_well = match (mode, service.job) {
        (ServiceMode::Replicated { .. }, _) => {
            running + finished.len() as u64 >= view.replicas(service)
        }
        (_, Some(job)) => {
            running > 0
                || job.last_execution == Time::default()
                || after::is_complete(view, service)
        }
        _ => running > 0 || !finished.is_empty(),
    };
    let reason = "a task has ended, and the restart policy starts no other";
    (!is_well).then(|| Finding::new(Kind::NotRunning, reason, None))
}

/// Returns the claim that keeps a task from running, with the reason.
pub fn blocking_volume<'a>(view: &'a Store, task: &Task) -> Option<(&'a VolumeClaim, String)> {
    let mut claims = Mounted::of_task(view, task)?.claims(task.slot);
    claims.find_map(|claim| Some((&**claim, volumes::obstacle(view, claim)?)))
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
    fn problem(&self, view: &Store, service: &Service, now: Time) -> Option<Finding> {
        let failure = self.ended.filter(|task| has_failed(service, task));
        let Some(task) = self.wanted else {
            return failure.map(Finding::of_failure);
        };
        let (state, error) = (task.status.state, &*task.status.err);
        if has_error(task) {
            let kind = match state {
                _ if error.starts_with(after::WAITS) => Kind::Waiting,
                TaskState::New | TaskState::Pending
                    if let Some(found) = Finding::of_volume(view, task) =>
                {
                    return Some(found);
                }
                TaskState::New | TaskState::Pending => Kind::NoNode,
                TaskState::Running if error.starts_with(UNHEALTHY) => Kind::Unhealthy,
                TaskState::Running => Kind::Degraded,
                _ => Kind::CannotStart,
            };
            return Some(Finding::new(kind, error, Some(task)));
        }
        // Cluster time stands still without entries, and the node's clock may be ahead.
        let by_cluster = task.running_at.map_or(0, |at| view.time().since(at));
        let is_young = by_cluster.max(now.since(task.status.at)) < STABLE_PERIOD;
        if state == TaskState::Running && !(task.attempts >= LOOP_RESTARTS && is_young) {
            return None;
        }
        if self.ended.is_none() && task.attempts > 0 {
            let reason = "its tasks exit, and the history limit keeps none of them";
            return Some(Finding::new(Kind::Crashing, reason, None));
        }
        failure.map(Finding::of_failure)
    }
}

/// Returns the nodes that take no further task of a service, each with the reason.
pub fn refusals<'a>(view: &'a Store, service: &Service) -> Vec<(&'a Arc<Node>, String)> {
    let Some(template) = view.template(&service.id, service.template) else {
        return Vec::new();
    };
    let (pipeline, mut table) = (Pipeline::new(view, template), Table::new(view));
    table.count_generic(view);
    let copies: BTreeMap<_, _> = view.placed(&service.id).collect();
    let rows = table.rows.iter().filter_map(|row| {
        let copies = copies.get(&row.node.id).map_or(0, |placed| placed.active);
        let filter = pipeline.check(view, row, copies)?;
        Some((row.node, pipeline.describe(filter, row)))
    });
    rows.collect()
}
