//! Services of `wsw service run` whose client has gone without removing them, and the copies that failed
//! [calls](crate::job_call) of jobs have left.

use super::work::Work;
use wsw_api::entry::{Change, Guard};
use wsw_api::labels::ONE_OFF;
use wsw_api::object::Service;
use wsw_api::task::TaskState;
use wsw_api::time::{DAY, Nanos, SECOND};

/// Time for which such a service stays while its task neither pulls an image nor runs.
const IDLE_TIMEOUT: Nanos = 300 * SECOND;

/// Returns that time for a service that is removed after it. The log of a call is read much later.
pub(super) fn idle_timeout(service: &Service) -> Option<Nanos> {
    let spec = &service.spec;
    let is_call = spec.mode.is_job() && spec.annotations.labels.contains_key(ONE_OFF);
    (spec.task.container.is_one_off().then_some(IDLE_TIMEOUT)).or(is_call.then_some(DAY))
}

/// Removes an abandoned service. Returns false for any other.
pub(super) fn expire(work: &mut Work<'_>) -> bool {
    let service = work.service;
    let Some(timeout) = idle_timeout(service) else {
        return false;
    };
    let tasks = work.view.tasks_of_service(&service.id);
    let activity = tasks.map(|task| match task.status.state {
        TaskState::Preparing | TaskState::Running if task.is_runnable() => work.now,
        _ => task.meta.updated_at,
    });
    let due = activity
        .fold(service.meta.updated_at, Ord::max)
        .after(timeout);
    if due > work.now {
        work.wake_at(due);
        return false;
    }
    (work.guards).push(Guard::ServiceVersion(service.id, service.meta.version));
    work.tail.push(Change::PutService(Box::new(Service {
        pending_delete: true,
        previous_spec: None,
        previous_template: None,
        update_status: None,
        ..Service::clone(service)
    })));
    true
}
