//! Releases in progress: which service is written next, and when a release ends.
//!
//! Owns: the order of services, the decision to roll back, and the length of a stack's history.
//! Invariants: everything follows from the stored release and its services, so a new leader continues
//! where the old one stopped. Each action moves a step or a state forward. A service is written after
//! those that it depends on are up, and goes back before them. Services are removed only after all
//! others have been monitored, except one whose data another service takes over: it has exited before
//! that one is written. Services that are replaced are removed before any other step.

mod agenda;
mod compose;
pub mod data;
mod departures;
mod difference;
mod fetch;
#[cfg(test)]
mod fetch_tests;
mod files;
mod history;
mod logins;
mod preview;
mod progress;
mod reach;
mod replace;
#[cfg(test)]
mod replace_tests;
#[cfg(test)]
mod tests;
mod writes;

pub use crate::plan::standing::is_half_updated;
pub(crate) use agenda::Stacks;
pub use compose::{add_defaults, choose_versions, inherit_volumes, stopped_servers};
pub use departures::{Departure, departures, is_repeated};
pub use difference::{difference, pauses};
pub use files::gains_files;
pub use logins::{latest_login, renewed_login};
pub use preview::{begin, next_number, review, successions, try_out};
pub use progress::{handovers, has_run_job, progress};
pub use reach::{Reach, reach};
pub use replace::{is_another, mark_replaced, swaps, swaps_back, try_swaps};
pub(crate) use writes::{Action, carry_out};

use crate::control::release::changed;
use crate::fetches::{Asked, Fetched};
use crate::handover::Handover;
use crate::plan::has_schedule;
use crate::plan::standing::{Standing, last_failure, standing};
use crate::store::StoredRelease;
use crate::{Store, kept};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::automation::{Automation, Condition};
use wsw_api::object::UpdateState;
use wsw_api::release::{Failure, Part, Release, State, Step};
use wsw_api::spec::{ServiceSpec, TaskSpec};
use wsw_api::time::{Nanos, SECOND, Time};

/// Time for which a new service stays after its failure: its logs go with it, and the client shows them.
const LOG_GRACE_PERIOD: Nanos = 3 * SECOND;
/// Length of the reason that a release stores.
const LONGEST_REASON: usize = 1_000;

/// Decisions about the releases of a stack.
#[derive(Debug, Default)]
pub(crate) struct Due {
    pub actions: Vec<Action>,
    pub wake: Option<Time>,
    /// One of them waits for more than that time.
    pub is_busy: bool,
    /// Images that nodes are to fetch, and whether those of the last decision stay.
    pub fetches: Asked,
    pub keeps_fetches: bool,
}

impl Due {
    /// True if the time has come; otherwise it is waited for.
    fn has_come(&mut self, at: Time, now: Time) -> bool {
        if at > now {
            self.wake = Some(self.wake.map_or(at, |wake| wake.min(at)));
        }
        at <= now
    }

    fn end(&mut self, head: &Release, state: State, failure: Option<Failure>, now: Time) {
        self.actions
            .push(Action::Put(Box::new(changed(head, state, failure, now))));
    }
}

/// Returns what has to be done now.
pub(crate) fn due(view: &Store, stack: &str, fetched: Option<&Fetched>, now: Time) -> Due {
    let mut due = Due::default();
    for release in view.releases_of(stack) {
        due.is_busy |= release.head.state.is_in_progress();
        if release.head.state == State::Deploying && fetch::is_untouched(release) {
            let earlier = reach::with_last_reach(view, stack);
            due.actions.extend(earlier.map(Box::new).map(Action::Put));
        }
        match (release.head.state, fetched) {
            (State::Staged, Some(fetched)) if release.head.is_preparing => {
                fetch::prepare(view, release, fetched, now, &mut due);
            }
            (State::Deploying, Some(fetched))
                if fetch::holds(view, release, fetched, now, &mut due) => {}
            (State::Deploying, _) => deploy(view, release, now, &mut due),
            (State::RollingBack, _) => roll_back(view, release, now, &mut due),
            _ => {}
        }
    }
    history::trim(view, stack, now, &mut due);
    due
}

/// State of one service that the release has written.
enum Verdict {
    /// With true if one of its new tasks has started.
    Coming(bool),
    Monitored,
    Done,
    Failed(Failure),
    /// Somebody else has changed it.
    Taken(Failure),
}

fn failure(part: &Part, task: Option<wsw_api::TaskId>, mut message: String) -> Failure {
    message.truncate(message.floor_char_boundary(LONGEST_REASON));
    Failure {
        service: part.name.clone(),
        task,
        message,
    }
}

/// Returns the spec that a rollback gives a service; none if it removes the service.
fn restored(part: &Part) -> Option<Arc<ServiceSpec>> {
    let before = part.before.as_ref()?;
    let mut spec =
        (part.spec.as_ref()).map_or_else(|| before.clone(), |new| kept::for_rollback(before, new));
    files::restart(part, &mut spec);
    Some(spec)
}

/// Judges a service; none before the release has written it.
fn verdict(view: &Store, head: &Release, part: &Part, now: Time, due: &mut Due) -> Option<Verdict> {
    let (wanted, at) = match part.step {
        Step::Applied(at) => (part.spec.clone(), at),
        Step::Reverted(at) => (restored(part), at),
        Step::Unchanged | Step::Waiting | Step::Cleared => return None,
    };
    let taken =
        |how: &str| Verdict::Taken(failure(part, None, format!("{how} during the release")));
    let (service, wanted) = match (view.service_in(&head.stack, &part.name), wanted) {
        (_, None) => return Some(Verdict::Done),
        (None, Some(_)) => return Some(taken("removed")),
        (Some(service), Some(wanted)) => (service, wanted),
    };
    // A user may run a scheduled job at any time.
    let is_run_by_hand = || {
        let task = TaskSpec {
            force_update: service.spec.task.force_update,
            ..wanted.task.clone()
        };
        has_schedule(view, service) && task == service.spec.task
    };
    if service.spec.task != wanted.task && !is_run_by_hand() {
        let state = service.update_status.as_ref().map(|status| status.state);
        let (task, why) = last_failure(view, service, at);
        let has_gone_back = matches!(
            state,
            Some(
                UpdateState::RollbackStarted
                    | UpdateState::RollbackCompleted
                    | UpdateState::RollbackPaused
            )
        );
        return Some(match has_gone_back {
            true => Verdict::Failed(failure(part, task, why)),
            false => taken("changed"),
        });
    }
    Some(match standing(view, service, at) {
        Standing::Up(Some(until)) if due.has_come(until, now) => Verdict::Done,
        Standing::Up(_) => Verdict::Monitored,
        Standing::Failed(task, why) => Verdict::Failed(failure(part, task, why)),
        Standing::Waits {
            why,
            since: Some(since),
            ..
        } if due.has_come(since.after(head.timeout), now) => {
            let seconds = head.timeout / SECOND;
            Verdict::Failed(failure(
                part,
                None,
                format!("no progress for {seconds} s: {why}"),
            ))
        }
        Standing::Waits { has_started, .. } => Verdict::Coming(has_started),
    })
}

/// The services of a release that a spec depends on.
fn named_by<'a>(
    spec: Option<&ServiceSpec>,
    find: impl Fn(&str) -> Option<&'a Part>,
) -> Vec<(&'a Part, Condition)> {
    let Some(labels) = spec.map(|spec| &spec.annotations.labels) else {
        return Vec::new();
    };
    let after = Automation::of_stored(labels).after;
    let found = after.iter().filter_map(|dependency| {
        let other = dependency
            .names(labels)
            .iter()
            .find_map(|name| find(name))?;
        Some((other, dependency.condition))
    });
    found.collect()
}

/// The services that one depends on in its new version.
fn dependencies<'a>(
    part: &Part,
    find: impl Fn(&str) -> Option<&'a Part>,
) -> Vec<(&'a Part, Condition)> {
    let mut all = named_by(part.spec.as_deref(), find);
    all.retain(|(other, _)| other.spec.is_some());
    all
}

fn deploy(view: &Store, release: &StoredRelease, now: Time, due: &mut Due) {
    let StoredRelease { head, parts } = release;
    logins::renew(view, release, due);
    if let Some(steps) = replace::make_way(view, release) {
        return due.actions.extend(steps);
    }
    let mut verdicts = BTreeMap::new();
    for part in parts.values() {
        match verdict(view, head, part, now, due) {
            Some(Verdict::Failed(why)) => return due.end(head, State::RollingBack, Some(why), now),
            Some(Verdict::Taken(why)) => return due.end(head, State::Paused, Some(why), now),
            Some(verdict) => drop(verdicts.insert(&part.name, verdict)),
            None => {}
        }
    }
    let is_met = |(other, condition): &(&Part, Condition)| match verdicts.get(&other.name) {
        Some(Verdict::Coming(has_started)) => *has_started && *condition == Condition::Started,
        Some(_) => true,
        None => other.step == Step::Unchanged,
    };
    let waiting = || {
        parts
            .values()
            .filter(|part| matches!(part.step, Step::Waiting | Step::Cleared))
    };
    let is_coming = verdicts.values().any(|it| matches!(it, Verdict::Coming(_)));
    due.is_busy = is_coming || due.wake.is_none() || waiting().next().is_some();
    let is_settled = verdicts.values().all(|it| matches!(it, Verdict::Done));
    let find = |name: &str| parts.get(name).map(|part| &**part);
    let mut next: Vec<_> = waiting().filter(|part| part.spec.is_some()).collect();
    if is_settled && next.is_empty() {
        next = waiting().collect();
    }
    if is_settled && next.is_empty() {
        return conclude(view, release, now, due);
    }
    next.retain(|part| dependencies(part, find).iter().all(is_met));
    let mut names: BTreeSet<&str> = next.iter().map(|part| part.name.as_str()).collect();
    if !names.is_empty() {
        let handover = Handover::new(view, parts.values(), false);
        let waits: Vec<_> = handover
            .waits()
            .filter(|(taker, ..)| names.contains(taker))
            .collect();
        for (taker, giver, data) in waits {
            // It has no verdict, which would end the wait.
            if giver.step == Step::Unchanged && due.has_come(head.since.after(head.timeout), now) {
                let why = format!("an earlier update has not ended its tasks with {data}");
                return due.end(
                    head,
                    State::RollingBack,
                    Some(failure(giver, None, why)),
                    now,
                );
            }
            names.remove(taker);
            names.extend(giver.spec.is_none().then_some(giver.name.as_str()));
        }
    }
    let next = waiting().filter(|part| names.contains(part.name.as_str()));
    let actions = next.map(|part| Action::Apply(head.clone(), part.clone()));
    due.actions.extend(actions);
}

/// Ends a release whose services have all been monitored. It is complete only if they are still as it says.
fn conclude(view: &Store, release: &StoredRelease, now: Time, due: &mut Due) {
    let mut all = departures(view, release).into_iter();
    let failure = all.find_map(|(service, departure)| {
        let how = match departure {
            Departure::Added | Departure::Scaled => return None,
            Departure::Removed => "removed",
            Departure::Changed => "changed",
        };
        Some(Failure {
            service,
            task: None,
            message: format!("{how} during the release"),
        })
    });
    let state = failure.as_ref().map_or(State::Complete, |_| State::Paused);
    due.end(&release.head, state, failure, now);
}

fn roll_back(view: &Store, release: &StoredRelease, now: Time, due: &mut Due) {
    let StoredRelease { head, parts } = release;
    let cause = head.failure.clone().unwrap_or_default();
    let find = |name: &str| parts.get(name).map(|part| &**part);
    if let Some(steps) = replace::make_way(view, release) {
        let has_logs =
            cause.task.is_some() && find(&cause.service).is_some_and(|it| it.is_replaced);
        if !has_logs || due.has_come(head.since.after(LOG_GRACE_PERIOD), now) {
            due.actions.extend(steps);
        }
        return;
    }
    logins::renew(view, release, due);
    let bystanders = files::bystanders(view, release);
    let is_written = |part: &&Arc<Part>| matches!(part.step, Step::Applied(_) | Step::Cleared);
    let mut pending = BTreeMap::new();
    let (mut is_settled, mut stuck) = (bystanders.is_empty(), None);
    for part in parts.values() {
        let is_back = match part.step {
            Step::Applied(_) | Step::Cleared => false,
            _ => match verdict(view, head, part, now, due) {
                Some(Verdict::Coming(_)) => false,
                Some(Verdict::Failed(why) | Verdict::Taken(why)) => {
                    stuck = Some(why);
                    true
                }
                other => {
                    is_settled &= !matches!(other, Some(Verdict::Monitored));
                    true
                }
            },
        };
        if !is_back {
            is_settled = false;
            pending.insert(part.name.as_str(), &**part);
        }
    }
    // A removed service is up again before the old versions that depend on it.
    let awaits_return = |part: &Part| {
        let earlier = named_by(part.before.as_deref(), |name| pending.get(name).copied());
        (earlier.iter()).any(|(other, _)| other.spec.is_none() || other.is_replaced)
    };
    // Services that others still need in their new version.
    let needed: BTreeSet<&str> = (pending
        .values()
        .filter(|part| !part.is_replaced && !awaits_return(part)))
    .flat_map(|part| dependencies(part, find))
    .filter(|(other, _)| !other.is_replaced)
    .map(|(other, _)| other.name.as_str())
    .collect();
    let handover = Handover::new(view, parts.values(), true);
    let (takers, givers): (BTreeSet<&str>, BTreeSet<&str>) = (handover
        .waits()
        .map(|(taker, giver, _)| (taker, giver.name.as_str())))
    .unzip();
    // They start last, when no task of the release can bring its files any more.
    let last = bystanders.iter().filter(|_| pending.is_empty());
    for part in parts.values().filter(is_written).chain(last) {
        let name = part.name.as_str();
        let has_logs = name == cause.service && cause.task.is_some() && part.before.is_none();
        let keeps_logs = has_logs && !due.has_come(head.since.after(LOG_GRACE_PERIOD), now);
        let waits = needed.contains(name) || takers.contains(name) || awaits_return(part);
        // A service that has to give data back waits for nothing, so no two wait for each other.
        if !keeps_logs && (givers.contains(name) || !waits) {
            due.actions.push(Action::Revert(head.clone(), part.clone()));
        }
    }
    match stuck {
        _ if !is_settled => {}
        None => due.end(head, State::RolledBack, Some(cause), now),
        Some(why) => due.end(head, State::Paused, Some(writes::stuck(cause, &why)), now),
    }
}
