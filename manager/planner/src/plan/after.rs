//! Dependencies between services (label `wsw.after`): tasks wait until other services are healthy,
//! have started or have completed.
//!
//! Owns: the conditions, and the moment until which they hold tasks back.
//! Invariants: the conditions count until the first task of a template (for jobs: of an iteration)
//! has a node. A new template that differs in its placement alone has begun already: tasks of the
//! earlier one stay. From then on a dependency that fails, is removed or sleeps affects neither
//! running tasks nor their successors. An update waits before it stops a task; a rollback never
//! waits. A dependency that should have no replicas holds nothing back: otherwise a service that
//! sleeps until it is called would never be called.

use super::stale::is_current;
use super::work::Work;
use crate::Store;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::access::stack_of;
use wsw_api::automation::{Condition, Dependency};
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::object::{Service, UpdateState};
use wsw_api::spec::ServiceMode;
use wsw_api::task::{DesiredState, Task, TaskState};

/// Beginning of the text of a [`Hold`].
pub(crate) const WAITS: &str = "waits for service";

/// Reason why no task of a service starts yet.
#[derive(Debug, Clone)]
pub(super) struct Hold {
    pub(super) text: Arc<str>,
    /// The dependency; none if it does not exist.
    pub(super) on: Option<ServiceId>,
}

/// First dependency that holds the tasks of the service back.
pub(super) fn hold(work: &Work<'_>) -> Option<Hold> {
    let status = work.service.update_status.as_ref();
    let is_rollback = status.is_some_and(|status| status.state == UpdateState::RollbackStarted);
    if work.automation.after.is_empty() || is_rollback || has_begun(work) {
        return None;
    }
    let mut dependencies = work.automation.after.iter();
    dependencies.find_map(|dependency| unmet(work, dependency))
}

/// True if a task that the service keeps (for jobs: one of the current iteration) has had a node.
fn has_begun(work: &Work<'_>) -> bool {
    let (view, service) = (work.view, work.service);
    let mut placed = view
        .tasks_of_service(&service.id)
        .filter(|task| task.is_placed());
    placed.any(|task| match work.job {
        Some(iteration) => task.job_iteration == iteration,
        None => is_current(view, service, task),
    })
}

fn unmet(work: &Work<'_>, dependency: &Dependency) -> Option<Hold> {
    let Dependency { service, condition } = dependency;
    let stack = stack_of(&work.service.spec.annotations.labels);
    let found = work.view.service_of_label(stack, service);
    let text = format!("{WAITS} {service} to be {condition}");
    match found {
        None => Some(Hold {
            text: format!("{text}; it does not exist").into(),
            on: None,
        }),
        Some(found) if is_met(work.view, found, *condition) => None,
        Some(found) => Some(Hold {
            text: text.into(),
            on: Some(found.id),
        }),
    }
}

fn is_met(view: &Store, service: &Service, condition: Condition) -> bool {
    let is_replicated = matches!(service.spec.mode, ServiceMode::Replicated { .. });
    if is_replicated && view.replicas(service) == 0 {
        return true;
    }
    match condition {
        // A short job may have finished before anybody looks.
        Condition::Healthy => {
            view.running_tasks(&service.id) > 0
                || (service.spec.mode.is_job() && is_complete(view, service))
        }
        Condition::Started => {
            let mut tasks = view.tasks_of_service(&service.id);
            tasks.any(|task| has_started(view, task))
        }
        Condition::Completed => is_complete(view, service),
    }
}

/// True if the task's process has been started, even if its health check has not succeeded yet.
pub(super) fn has_started(view: &Store, task: &Task) -> bool {
    match task.status.state {
        TaskState::Running | TaskState::Complete => true,
        // Without a health check the task runs as soon as it has started.
        TaskState::Starting => view
            .template(&task.service, task.template)
            .is_some_and(|template| template.spec.container.healthcheck.is_some()),
        TaskState::Failed => task.status.exit_code.is_some(),
        _ => false,
    }
}

/// True if each slot (for global modes: each node) has a task that completed: of the current
/// iteration, or for a service of the current template.
pub(super) fn is_complete(view: &Store, service: &Service) -> bool {
    if super::job::is_skipped(service) {
        return true;
    }
    let mode = &service.spec.mode;
    let iteration = service.job.unwrap_or_default().iteration;
    let mut slots: BTreeMap<(u32, Option<NodeId>), bool> = BTreeMap::new();
    for task in view.tasks_of_service(&service.id) {
        let counts = if mode.is_job() {
            task.job_iteration == iteration
        } else {
            is_current(view, service, task)
        };
        if counts && task.desired != DesiredState::Remove {
            let slot = (task.slot, task.node.filter(|_| mode.is_global()));
            *slots.entry(slot).or_default() |= task.status.state == TaskState::Complete;
        }
    }
    let wanted = match mode {
        ServiceMode::Replicated { .. } => view.replicas(service),
        ServiceMode::ReplicatedJob {
            total_completions, ..
        } => *total_completions,
        ServiceMode::Global | ServiceMode::GlobalJob => 1,
    };
    let complete = slots.values().filter(|is_complete| **is_complete).count();
    let is_global_rest = mode.is_global() && complete < slots.len();
    !is_global_rest && u64::try_from(complete).unwrap_or(u64::MAX) >= wanted
}
