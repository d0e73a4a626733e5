//! Writes to releases: stage, begin, cancel, prune. [`crate::release`] carries them out.
//!
//! Invariants: a stack has at most one release in progress, and one that is staged.

use super::Decision;
use super::sources::restore_variables;
use crate::Store;
use crate::refusal::invalid;
use crate::store::StoredRelease;
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::entry::{Change, MAX_ENTRY_BYTES, Outcome};
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::gateway::labels::versions;
use wsw_api::id::PayloadId;
use wsw_api::payload::Payload;
use wsw_api::release::{CANCELLED, Failure, MAX_RELEASE_SERVICES, Part, Release, State};
use wsw_api::time::Time;

/// Size of the parts in one write: the largest spec twice.
pub(crate) const STAGED_BYTES: usize = MAX_ENTRY_BYTES * 3 / 4;
/// Length of the name of a stack, of its user and of its commit.
const LONGEST_TEXT: usize = 255;

fn done(changes: Vec<Change>) -> Result<Decision> {
    Ok(Decision {
        guards: Vec::new(),
        changes,
        outcome: Outcome::Done,
    })
}

fn overtaken(stack: &str) -> Error {
    Error::conflict(format!(
        "stack {stack} was changed after the plan was made; deploy again"
    ))
}

/// Returns the number of a stack's next release, unless one is in progress.
pub(crate) fn next_number(view: &Store, stack: &str) -> Result<u64> {
    view.require(Feature::Releases)?;
    let Some(StoredRelease { head, .. }) = view.last_release(stack) else {
        return Ok(1);
    };
    if head.state.is_in_progress() {
        let way_out = match head.state {
            State::RollingBack => {
                "give up a service that cannot start with wsw service update -d --force SERVICE"
            }
            _ => "cancel it with wsw stack rollback",
        };
        return Err(Error::conflict(format!(
            "release {} of stack {stack} is still {}; wait for it, or {way_out}",
            head.number,
            head.state.as_str()
        )));
    }
    Ok(head.number.saturating_add(1))
}

pub(super) fn stage(
    view: &Store,
    release: &Release,
    parts: &[Arc<Part>],
    is_first: bool,
    now: Time,
) -> Result<Decision> {
    let stack = &release.stack;
    let own = view.release(stack, release.number);
    let own = own.filter(|it| it.head.id == release.id);
    if next_number(view, stack)? != release.number || (own.is_none() && !is_first) {
        return Err(overtaken(stack));
    }
    if own.map_or(0, |it| it.parts.len()) + parts.len() > MAX_RELEASE_SERVICES {
        return Err(invalid(format!(
            "Services: a release has at most {MAX_RELEASE_SERVICES}"
        )));
    }
    let texts = [stack, &release.user, &release.commit];
    if texts.iter().any(|text| text.len() > LONGEST_TEXT) {
        return Err(invalid(format!(
            "the stack's name, User and Commit have at most {LONGEST_TEXT} bytes"
        )));
    }
    if crate::encoding::size(parts) > STAGED_BYTES {
        return Err(invalid("Services: too large for one entry"));
    }
    let source = view
        .source(stack)
        .filter(|_| view.knows(Feature::SourceVariables));
    let attempt = source
        .and_then(|it| it.running())
        .filter(|it| it.user.name == release.user);
    let variables = match release.restores {
        Some(number) => view.release(stack, number).map(|it| &it.head.variables),
        None if attempt.is_some() => source.map(|it| &it.variables),
        // It has not deployed those that the source has by now.
        None => view.running_release(stack).map(|it| &it.head.variables),
    };
    let head = Release {
        created_at: now,
        variables: variables.cloned().unwrap_or_default(),
        log: attempt.map(|it| it.log_id()),
        ..changed(release, State::Staged, None, now)
    };
    done(vec![Change::PutRelease(Arc::new(head), parts.to_vec())])
}

pub(super) fn begin(
    view: &Store,
    stack: &str,
    id: u64,
    versions: &[(String, Option<u64>)],
    now: Time,
) -> Result<Decision> {
    let staged = view.release(stack, next_number(view, stack)?);
    let is_as_seen = |(name, seen): &(String, Option<u64>)| {
        view.service_by_name(name).map(|it| it.meta.version) == *seen
    };
    match staged {
        Some(it)
            if it.head.id == id && !it.head.is_preparing && versions.iter().all(is_as_seen) =>
        {
            let begun = put(changed(&it.head, State::Deploying, None, now));
            let left = view
                .running_release(stack)
                .filter(|_| it.head.restores.is_some());
            let variables = left.and_then(|left| restore_variables(view, &left.head, &it.head));
            done([begun].into_iter().chain(variables).collect())
        }
        _ => Err(overtaken(stack)),
    }
}

pub(super) fn cancel(view: &Store, stack: &str, now: Time) -> Result<Decision> {
    let last = view.last_release(stack);
    let Some(release) = last.filter(|it| it.head.state == State::Deploying) else {
        return Err(Error::conflict(format!(
            "no release of stack {stack} is being deployed"
        )));
    };
    let failure = Failure {
        message: CANCELLED.into(),
        ..Failure::default()
    };
    let head = changed(&release.head, State::RollingBack, Some(failure), now);
    let running = view.running_release(stack);
    let variables = running.and_then(|it| restore_variables(view, &head, &it.head));
    done([put(head)].into_iter().chain(variables).collect())
}

pub(super) fn prune(view: &Store, stack: &str) -> Result<Decision> {
    next_number(view, stack)?;
    let mut old: Vec<&StoredRelease> = view.releases_of(stack).collect();
    old.retain(|it| it.head.state != State::Staged);
    // The last one stays, too, so that its number is not given again.
    let running = old.iter().rposition(|it| it.head.state == State::Complete);
    let last = old.len().checked_sub(1);
    let gone = (0..)
        .zip(old)
        .filter(|(at, _)| ![running, last].contains(&Some(*at)));
    done(removal(view, &gone.map(|(_, it)| it).collect::<Vec<_>>()))
}

/// Returns a release in another state.
pub(crate) fn changed(
    head: &Release,
    state: State,
    failure: Option<Failure>,
    now: Time,
) -> Release {
    Release {
        state,
        since: now,
        failure,
        fetching: Default::default(),
        ..head.clone()
    }
}

pub(crate) fn put(head: Release) -> Change {
    Change::PutRelease(Arc::new(head), Vec::new())
}

/// Removes releases, and the replaced versions of secrets and configs that only they refer to.
pub(crate) fn removal(view: &Store, gone: &[&StoredRelease]) -> Vec<Change> {
    let specs = || gone.iter().flat_map(|release| release.specs());
    let of_routes = specs()
        .flat_map(|spec| versions(&spec.annotations.labels))
        .filter_map(|id| view.payload(&id))
        .filter(|it| it.name().starts_with(&format!("{}.v", it.family)))
        .filter(|it| gone.iter().any(|release| release.uses(it)));
    let replaced = specs()
        .flat_map(|spec| &spec.task.container.payloads)
        .filter(|it| {
            view.payload(&it.id)
                .is_some_and(|now| now.name() != it.name)
        });
    let is_needed = |payload: &Arc<Payload>| {
        let is_gone = |it: &StoredRelease| gone.iter().any(|gone| gone.head == it.head);
        view.payload_in_use(&payload.id).is_some()
            || super::gateway::check_unused(view, payload).is_err()
            || view.releases().any(|it| !is_gone(it) && it.uses(payload))
    };
    let unused: BTreeSet<PayloadId> = replaced
        .map(|it| it.id)
        .chain(of_routes.map(|it| it.id))
        .collect();
    let releases = gone.iter().map(|it| Change::RemoveRelease {
        stack: it.head.stack.clone(),
        number: it.head.number,
    });
    let payloads = unused
        .into_iter()
        .filter(|id| !view.payload(id).is_some_and(is_needed));
    releases
        .chain(payloads.map(Change::RemovePayload))
        .collect()
}

/// Forgets what is left of the history of a removed stack, which has its variables and logins. A failed release
/// stays for a while, and the users of a later stack with that name could roll back to those before it.
pub(super) fn forget_removed(view: &Store, stack: &str) -> Vec<Change> {
    let all = Vec::from_iter(view.releases_of(stack));
    match view.has_released_services(stack) || all.iter().any(|it| it.head.state.is_in_progress()) {
        true => Vec::new(),
        false => removal(view, &all),
    }
}

/// Refuses the removal of a secret or config that a rollback would need. `stack rm` removes the
/// services first, which ends this protection.
pub(super) fn check_unused(view: &Store, payload: &Payload) -> Result<()> {
    let is_target = |it: &StoredRelease| {
        matches!(it.head.state, State::Complete) || it.head.state.is_in_progress()
    };
    let mut users = view
        .releases()
        .filter(|it| is_target(it) && it.uses(payload));
    match users.find(|it| view.has_released_services(&it.head.stack)) {
        None => Ok(()),
        Some(StoredRelease { head, .. }) => Err(invalid(format!(
            "{} '{}' is kept for a rollback to release {} of stack {stack}; run wsw stack history --prune {stack} first",
            payload.kind.as_str(),
            payload.name(),
            head.number,
            stack = head.stack
        ))),
    }
}
