//! Length of a stack's history.

use super::{Action, Due, is_repeated};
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
        // Two releases stay at any age: the running one, and the last different one, which a rollback needs.
        let older = begun.len().saturating_sub(KEPT_RELEASES);
        let newest_first = begun.iter().copied().rev().filter(|_| older > 0);
        let mut complete = newest_first.filter(|it| it.head.state == State::Complete);
        let running = complete.next();
        let before = running.and_then(|running| complete.find(|it| !is_repeated(it, running)));
        let needed = [running, before].map(|it| it.map(|it| it.head.number));
        begun.truncate(older);
        begun.retain(|it| !needed.contains(&Some(it.head.number)));
    }
    gone.extend(begun);
    if !gone.is_empty() {
        due.actions.push(Action::Commit(removal(view, &gone)));
    }
}
