//! Length of a stack's history.

use super::{Action, Due};
use crate::Store;
use crate::control::release::removal;
use crate::store::StoredRelease;
use wsw_api::release::{KEPT_RELEASES, State};
use wsw_api::time::{Nanos, SECOND, Time};

/// Time for which a release stays that was staged and never begun, or that failed and left no service.
const ABANDONED: Nanos = 3_600 * SECOND;

/// Forgets the oldest releases of a stack, and all of one that was removed.
pub(super) fn trim(view: &Store, stack: &str, now: Time, due: &mut Due) {
    let (staged, mut begun): (Vec<&StoredRelease>, Vec<_>) = view
        .releases_of(stack)
        .partition(|it| it.head.state == State::Staged);
    let is_deploying = !staged.is_empty();
    let mut is_abandoned = |it: &StoredRelease| due.has_come(it.head.since.after(ABANDONED), now);
    let mut gone: Vec<_> = staged
        .into_iter()
        .filter(|it| !it.head.is_preparing && is_abandoned(it))
        .collect();
    let is_removed = begun.last().is_some_and(|last| {
        !is_deploying
            && !last.head.state.is_in_progress()
            && !view.has_released_services(stack)
            && (last.head.state == State::Complete || is_abandoned(last))
    });
    if !is_removed {
        // Failed releases do not displace the one that the stack runs.
        let running = begun
            .iter()
            .rposition(|it| it.head.state == State::Complete);
        begun.truncate(begun.len().saturating_sub(KEPT_RELEASES));
        if let Some(running) = running.filter(|at| *at < begun.len()) {
            begun.remove(running);
        }
    }
    gone.extend(begun);
    if !gone.is_empty() {
        due.actions.push(Action::Commit(removal(view, &gone)));
    }
}
