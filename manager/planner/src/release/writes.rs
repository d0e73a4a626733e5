//! Steps of a release as writes to services. They pass the same checks as those of a user.
//!
//! Invariant: a step changes only a service of its stack, whoever has its name by now.

use crate::access::restorable;
use crate::control::release::{changed, put};
use crate::control::{self, Decision};
use crate::plan::{Piece, skip_job};
use crate::revision::rollback_status;
use crate::{Mint, Store};
use std::sync::Arc;
use wsw_api::control::{Rollback, Write};
use wsw_api::entry::Change;
use wsw_api::error::{Error, Result};
use wsw_api::registry::{AuthFrom, RegistryAuth};
use wsw_api::release::{Failure, NetworkSwap, Part, Release, State, Step};
use wsw_api::spec::ServiceSpec;
use wsw_api::stages::Stages;
use wsw_api::time::Time;

/// One step.
#[derive(Debug)]
pub(crate) enum Action {
    Apply(Arc<Release>, Arc<Part>),
    Revert(Arc<Release>, Arc<Part>),
    /// Removes a service that is replaced.
    Clear(Arc<Release>, Arc<Part>),
    Swap(Arc<Release>, Vec<NetworkSwap>),
    Put(Box<Release>),
    /// Changes that nothing can refuse.
    Commit(Vec<Change>),
}

/// Returns the changes of a step. One that is refused ends the release, or its rollback.
pub(crate) fn carry_out(view: &Store, action: Action, now: Time, mint: &mut Mint<'_>) -> Piece {
    let unguarded = |changes| Piece {
        guards: Vec::new(),
        changes,
    };
    let (head, part, step) = match action {
        Action::Put(head) => return unguarded(vec![put(*head)]),
        Action::Commit(changes) => return unguarded(changes),
        Action::Swap(head, swaps) => {
            let swapped = super::replace::swap(view, &swaps, now);
            return unguarded(swapped.unwrap_or_else(|error| {
                let why = Failure {
                    message: format!("a network cannot be replaced: {}", error.message),
                    ..Failure::default()
                };
                vec![refused(&head, why, now)]
            }));
        }
        Action::Clear(head, part) => (head, part, Step::Cleared),
        Action::Apply(head, part) => (head, part, Step::Applied(now)),
        Action::Revert(head, part) => (head, part, Step::Reverted(now)),
    };
    // An earlier step of the same round may have been refused.
    if (view.release(&head.stack, head.number)).is_none_or(|it| it.head != head) {
        return unguarded(Vec::new());
    }
    let mut piece = unguarded(vec![Change::ReleaseStep {
        stack: head.stack.clone(),
        number: head.number,
        service: part.name.clone(),
        step,
    }]);
    let is_foreign = view.service_by_name(&part.name).is_some()
        && view.service_in(&head.stack, &part.name).is_none();
    let written = match step {
        _ if is_foreign => Err(Error::conflict(
            "a service outside of the stack has this name now",
        )),
        Step::Applied(_) => apply(view, &head, &part, now, mint),
        Step::Cleared => write(view, &part.name, None, None, AuthFrom::Spec)
            .map(|removal| control::handle(view, &removal, now, mint))
            .transpose(),
        _ => revert(view, &head, &part, now, mint),
    };
    match written {
        Ok(None) => {}
        Ok(Some(decision)) => {
            piece.guards = decision.guards;
            piece.changes.extend(decision.changes);
        }
        Err(error) => {
            let why = super::failure(&part, None, error.message);
            piece.changes = vec![refused(&head, why, now)];
        }
    }
    piece
}

/// Ends a release, or its rollback, after a step that was refused.
fn refused(head: &Release, why: Failure, now: Time) -> Change {
    put(match head.failure.clone() {
        None => changed(head, State::RollingBack, Some(why), now),
        Some(cause) => changed(head, State::Paused, Some(stuck(cause, &why)), now),
    })
}

/// Adds to the cause of a rollback why it could not complete.
pub(super) fn stuck(cause: Failure, why: &Failure) -> Failure {
    let Failure {
        service, message, ..
    } = why;
    Failure {
        message: format!(
            "{}; the rollback failed at {service}: {message}",
            cause.message
        ),
        ..cause
    }
}

fn apply(
    view: &Store,
    head: &Release,
    part: &Part,
    now: Time,
    mint: &mut Mint<'_>,
) -> Result<Option<Decision>> {
    let Some(write) = write(
        view,
        &part.name,
        part.spec.as_deref(),
        part.auth.clone(),
        AuthFrom::Spec,
    ) else {
        return Ok(None);
    };
    let mut decision = control::handle(view, &write, now, mint)?;
    for change in decision
        .changes
        .iter_mut()
        .filter(|_| head.restores.is_some())
    {
        if let Change::PutService(service) = change {
            skip_job(view, service);
            // It has passed its stages before.
            let has_stages = Stages::of_stored(&service.spec.annotations.labels).is_some();
            if has_stages
                && service
                    .previous_template
                    .is_some_and(|it| it != service.template)
            {
                let message = format!("release {} restores an earlier one", head.number);
                service.update_status = Some(rollback_status(now, &message));
            }
        }
    }
    Ok(Some(decision))
}

fn revert(
    view: &Store,
    head: &Release,
    part: &Part,
    now: Time,
    mint: &mut Mint<'_>,
) -> Result<Option<Decision>> {
    // A service that a user has removed stays so, and one may have gone back by its own settings.
    let before = super::restored(part);
    let is_back = match view.service_by_name(&part.name) {
        None => part.spec.is_some() && !part.is_replaced,
        Some(service) => Some(&service.spec) == before.as_ref(),
    };
    let write = write(
        view,
        &part.name,
        before.as_deref(),
        None,
        AuthFrom::PreviousSpec,
    );
    let Some(write) = write.filter(|_| !is_back) else {
        return Ok(None);
    };
    // It ran so when the release began. To refuse it for a withdrawn grant would leave a replaced service removed.
    let confirmed = (before.as_deref()).map(|spec| restorable(view, &head.stack, spec));
    let unbound = view.without_grants(&head.stack, confirmed.unwrap_or_default());
    let mut decision = control::handle(&unbound, &write, now, mint)?;
    for change in &mut decision.changes {
        let Change::PutService(service) = change else {
            continue;
        };
        if service.spec.mode.is_job() {
            skip_job(view, service);
        } else if part.spec.is_some() && before.is_some() && !part.is_replaced {
            let message = format!("release {} is rolled back", head.number);
            service.update_status = Some(rollback_status(now, &message));
        }
        // No later rollback of the service leads to the version of this release.
        (service.previous_spec, service.previous_template) = (None, None);
    }
    Ok(Some(decision))
}

/// Returns the write that gives a service this spec, or removes it; none if it is gone already.
pub(super) fn write(
    view: &Store,
    name: &str,
    spec: Option<&ServiceSpec>,
    auth: Option<RegistryAuth>,
    from: AuthFrom,
) -> Option<Write> {
    let write = match (view.service_by_name(name), spec.cloned().map(Box::new)) {
        (current, None) => return current.map(|it| Write::RemoveService { id: it.id }),
        (None, Some(spec)) => Write::CreateService { spec },
        (Some(current), Some(spec)) => Write::UpdateService {
            id: current.id,
            version: current.meta.version,
            spec,
            rollback: Rollback::No,
            is_scaling: false,
        },
    };
    let write = Box::new(write);
    Some(Write::WithRegistryAuth { write, auth, from })
}
