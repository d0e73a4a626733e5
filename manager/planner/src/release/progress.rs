//! What people are told of each service of a release.

use super::{fetch, reach};
use crate::Store;
use crate::handover::Handover;
use crate::plan::standing::{Standing, standing};
use crate::store::StoredRelease;
use std::collections::BTreeMap;
use wsw_api::automation::Automation;
use wsw_api::object::UpdateState;
use wsw_api::release::{Part, Release, State, Step};
use wsw_api::spec::ServiceSpec;

fn is_scheduled(job: &ServiceSpec) -> bool {
    let automation = Automation::of_stored(&job.annotations.labels);
    automation.schedule.is_some()
}

/// Says what the services of a release wait for that take over the data of others.
pub fn handovers(
    view: &Store,
    StoredRelease { head, parts }: &StoredRelease,
) -> BTreeMap<String, String> {
    let parts = parts.values().filter(|_| head.state.is_in_progress());
    let handover = Handover::new(view, parts, head.state == State::RollingBack);
    let waits = handover.waits();
    let text = |(taker, giver, data): (&str, &Part, _)| {
        (taker.to_owned(), format!("{} still has {data}", giver.name))
    };
    waits.map(text).collect()
}

/// Progress of one service of a release, for people: a state, and what it waits for.
pub fn progress(view: &Store, head: &Release, part: &Part) -> (&'static str, String) {
    let service = view.service_in(&head.stack, &part.name);
    let is_first_step = || {
        view.release(&head.stack, head.number)
            .is_some_and(fetch::is_untouched)
    };
    if let Some(fetching) = head.fetching.get(&part.name).filter(|_| is_first_step()) {
        return ("fetching", fetching.to_string());
    }
    let (at, done) = match part.step {
        Step::Unchanged => return ("unchanged", String::new()),
        Step::Waiting if head.state == State::Deploying => return ("waiting", String::new()),
        Step::Cleared if head.state.is_in_progress() => {
            return ("waiting", "it is replaced".to_owned());
        }
        Step::Cleared => return ("removed", String::new()),
        Step::Waiting if head.state == State::Staged => return ("ready", String::new()),
        Step::Waiting => return ("not changed", String::new()),
        Step::Applied(_) if part.spec.is_none() => return ("removed", String::new()),
        Step::Reverted(_) if part.before.is_none() => return ("removed", String::new()),
        Step::Applied(at) => match part.spec.as_deref().filter(|it| it.mode.is_job()) {
            None => (at, "up"),
            Some(job) if is_scheduled(job) => (at, "scheduled"),
            Some(_) if head.restores.is_some() => (at, "restored"),
            Some(_) => (at, "done"),
        },
        Step::Reverted(at) => (at, "restored"),
    };
    let is_last = (view.last_release(&head.stack)).is_some_and(|it| it.head.number == head.number);
    let status = service.and_then(|it| it.update_status.as_ref());
    let own =
        status.filter(|it| is_last && it.started_at >= at && it.state == UpdateState::Completed);
    let requests = own
        .and_then(|it| it.message.split_once("; "))
        .unwrap_or_default()
        .1;
    let pending = || reach::pending_on(view, service.filter(|_| is_last && done == "up")?);
    // A release that is paused has not seen all of its services come up.
    let is_open = head.state.is_in_progress() || (is_last && head.state == State::Paused);
    match service
        .filter(|_| is_open)
        .map(|service| standing(view, service, at))
    {
        Some(Standing::Waits { why, .. }) if done == "restored" => ("restoring", why),
        Some(Standing::Waits { why, .. }) => ("starting", why),
        Some(Standing::Failed(_, why)) => ("failed", why),
        Some(Standing::Up(_)) | None => match pending() {
            Some(nodes) => ("pending", nodes),
            None => (done, requests.to_owned()),
        },
    }
}

/// True if a service is a job that has run in the version of this release.
pub fn has_run_job(view: &Store, head: &Release, part: &Part) -> bool {
    let Some(spec) = part.spec.as_ref().filter(|spec| spec.mode.is_job()) else {
        return false;
    };
    let is_written = matches!(part.step, Step::Applied(_) | Step::Reverted(_));
    if !is_scheduled(spec) {
        return is_written && head.restores.is_none();
    }

    let service = view.service_in(&head.stack, &part.name);
    let mut runs = service.iter().flat_map(|it| view.tasks_of_service(&it.id));
    is_written && runs.any(|task| task.meta.created_at >= head.created_at)
}
