//! Services of `wsw service run` whose client has gone without removing them.

use super::work::Work;
use wsw_api::entry::{Change, Guard};
use wsw_api::object::Service;
use wsw_api::task::TaskState;
use wsw_api::time::{Nanos, SECOND};

/// Time for which such a service stays while its task neither pulls an image nor runs.
const IDLE_TIMEOUT: Nanos = 300 * SECOND;

/// Removes an abandoned service. Returns false for any other.
pub(super) fn expire(work: &mut Work<'_>) -> bool {
    let service = work.service;
    if !service.spec.task.container.is_one_off() {
        return false;
    }
    let tasks = work.view.tasks_of_service(&service.id);
    let activity = tasks.map(|task| match task.status.state {
        TaskState::Preparing | TaskState::Running if task.is_runnable() => work.now,
        _ => task.meta.updated_at,
    });
    let due = activity
        .fold(service.meta.updated_at, Ord::max)
        .after(IDLE_TIMEOUT);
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
