//! The copies of services that `wsw service run` and [calls](crate::job_call) of jobs make: the node of a command,
//! and the removal of a copy that its client or a failed call has left.

use super::work::Work;
use crate::constraint::Constraint;
use crate::local_data::Homes;
use crate::volumes::{self, Mounted};
use crate::{Store, kept};
use std::collections::BTreeSet;
use wsw_api::entry::{Change, Guard};
use wsw_api::id::NodeId;
use wsw_api::labels::ONE_OFF;
use wsw_api::object::Service;
use wsw_api::task::TaskState;
use wsw_api::time::{DAY, Nanos, SECOND};
use wsw_api::volume::data::Data;

/// Time for which such a service stays while its task neither pulls an image nor runs.
const IDLE_TIMEOUT: Nanos = 300 * SECOND;

/// Returns the node on which a command finds the data of its original, and that data; none for another service, or
/// if any node will do. An error is the reason why the command waits.
pub(super) fn home(view: &Store, copy: &Service) -> Result<Option<(NodeId, Data)>, String> {
    let task = &copy.spec.task;
    let original = (task.container.labels.get(ONE_OFF)).and_then(|it| view.service_by_name(it));
    // The client chooses the node of a running task by a constraint.
    let is_placed = || {
        let constraints = Constraint::parse_all(&task.placement.constraints).unwrap_or_default();
        constraints.iter().any(Constraint::names_one_node)
    };
    let Some(original) = original.filter(|_| !is_placed()) else {
        return Ok(None);
    };

    // Any client can name any original, so only the data that the copy mounts counts.
    let name_of = |data: &Data| volumes::slot_name(copy.id, &copy.spec.annotations, data.name(), 1);
    let uses = kept::uses(&copy.spec);
    let mounted = BTreeSet::from_iter(uses.iter().filter_map(|it| name_of(&it.data)));

    let claims = Mounted::of_service(view, original).map(|it| it.claims(1));
    let mut claims = claims.into_iter().flatten();
    if let Some(claim) = claims.find(|claim| mounted.contains(&claim.name)) {
        let home = (claim.node, Data::Volume(claim.name.clone()));
        return volumes::obstacle(view, claim).map_or(Ok(Some(home)), Err);
    }
    let written = volumes::written_locally(view, original, 1);
    let has_all = written
        .iter()
        .all(|(_, data)| mounted.contains(data.name()));
    let homes = Homes::of(view, original).filter(|_| has_all);
    let home = homes.map_or(Ok(None), |mut homes| homes.of_command());
    home.map_err(|why| format!("service {}: {why}", original.name()))
}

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
