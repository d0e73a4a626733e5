//! Restart policy: decides whether a terminated task gets a successor, and when that may start.
//!
//! Owns: conditions, attempts, the delay, and the time that a successor waits for its predecessor
//! (SwarmKit's restart supervisor).
//! Invariants: delay and attempts apply to tasks that exited by themselves; if the node is the
//! cause, the successor starts at once. A task that terminates during its delay is not replaced before
//! the delay has passed, so retries are never more frequent than the policy allows. The number of
//! attempts is part of the tasks. It depends neither on earlier leaders nor on the history limit:
//! with a window, `history.rs` keeps the tasks that count as attempts beyond that limit.

use super::work::{Create, Judgement, Work};
use crate::joins;
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::object::Service;
use wsw_api::spec::RestartCondition;
use wsw_api::task::{DesiredState, Task, TaskState};
use wsw_api::time::{Nanos, SECOND, Time};

/// Maximum time that a successor waits for its predecessor (SwarmKit's `oldTaskTimeout`).
const OLD_TASK_TIMEOUT: Nanos = 60 * SECOND;
/// Margin on top of a task's grace period if that is longer.
const GRACE_MARGIN: Nanos = 10 * SECOND;

/// Cause of a replacement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// It exited by itself.
    Task,
    /// Its node went down, was drained or removed, or no longer fits.
    Node,
}

impl Cause {
    /// Derives the cause from the task's status.
    pub(super) fn of(task: &Task) -> Self {
        let own = matches!(
            task.status.state,
            TaskState::Complete | TaskState::Failed | TaskState::Rejected
        );
        if own && &*task.status.err != Judgement::UNFIT {
            Self::Task
        } else {
            Self::Node
        }
    }
}

/// Relation of a successor to its predecessor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum After {
    /// This plan stops the predecessor.
    Stop,
    /// The predecessor has terminated; the successor starts without a delay.
    End,
    /// The predecessor exited by itself: the delay applies; `counts` is true for an attempt of the
    /// policy.
    Delay { counts: bool },
}

/// True if the policy allows a successor.
pub(super) fn should_restart(
    work: &Work<'_>,
    slot: &[&Arc<Task>],
    task: &Task,
    cause: Cause,
) -> bool {
    let policy = &work.service.spec.task.restart;
    let allowed = match policy.condition {
        _ if has_followed(work, task) => true,
        RestartCondition::None => false,
        RestartCondition::Any if work.job.is_none() => true,
        // A completed job is not restarted: "any" means "on-failure" for it, as in Swarm.
        RestartCondition::OnFailure | RestartCondition::Any => {
            task.status.state != TaskState::Complete
        }
    };
    allowed
        && (cause == Cause::Node
            || policy.max_attempts == 0
            || attempts(slot, task, policy.window) < policy.max_attempts)
}

/// True for a task that has stopped with the one that it had joined.
pub(super) fn has_followed(work: &Work<'_>, task: &Task) -> bool {
    task.status.state == TaskState::Shutdown && joins::partner(&work.service.spec.task).is_some()
}

/// Number of attempts of the slot with this template: in total, or within the window before the
/// task terminated.
fn attempts(slot: &[&Arc<Task>], exited: &Task, window: Nanos) -> u64 {
    if window == 0 {
        return exited.attempts.into();
    }
    let since = Time(
        exited
            .ended_at
            .unwrap_or(exited.meta.updated_at)
            .0
            .saturating_sub(window),
    );
    let recent = slot.iter().filter(|task| {
        task.template == exited.template && is_attempt(task) && task.meta.created_at > since
    });
    // A replacement after a drain has the number of the attempt that it continues.
    let numbers: BTreeSet<u32> = recent.map(|task| task.attempts).collect();
    u64::try_from(numbers.len()).unwrap_or(u64::MAX)
}

/// True for a task that was created because its predecessor exited by itself.
fn is_attempt(task: &Task) -> bool {
    task.restart_at.is_some() && task.attempts > 0
}

/// True for a task that documents an attempt within the policy's window. It has the template of the
/// service or of the slot's newest task, which may remain although the service names another one
/// (`stale`). Without a window the attempts are counted in the tasks themselves.
pub(super) fn is_record(service: &Service, last: Option<u64>, task: &Task) -> bool {
    service.spec.task.restart.window > 0
        && (task.template == service.template || Some(task.template) == last)
        && is_attempt(task)
}

/// [`is_record`] for a task that this plan creates.
pub(super) fn will_be_record(service: &Service, create: &Create) -> bool {
    service.spec.task.restart.window > 0 && create.restart_at.is_some() && create.attempts > 0
}

/// End of the delay of a task that terminated during it (a missing image is detected long before the
/// task may start).
pub(super) fn rests_until(work: &Work<'_>, task: &Task) -> Option<Time> {
    let waited = task.desired == DesiredState::Ready && Cause::of(task) == Cause::Task;
    task.restart_at.filter(|at| waited && *at > work.now)
}

/// Time until which a prepared successor must wait for its delay and for the other tasks of its
/// slot.
pub(super) fn waits_until(work: &mut Work<'_>, slot: &[&Arc<Task>], task: &Task) -> Option<Time> {
    let delay = task.restart_at.filter(|at| *at > work.now);
    delay.max(others_until(work, slot, Some(task)))
}

/// Creates the successor of `current`. It waits for the delay, for `current` and for the other
/// tasks of the slot.
pub(super) fn successor(
    work: &mut Work<'_>,
    slot: &[&Arc<Task>],
    current: &Task,
    after: After,
) -> Create {
    let own = if after == After::Stop {
        blocks_until(work, current, work.now)
    } else {
        None
    };
    let restart_at = matches!(after, After::Delay { .. })
        .then(|| work.now.after(work.service.spec.task.restart.delay));
    let until = restart_at
        .filter(|at| *at > work.now)
        .max(own)
        .max(others_until(work, slot, Some(current)));
    let attempts = attempts_after(work, current)
        .saturating_add(u32::from(after == After::Delay { counts: true }));
    Create {
        restart_at,
        replaces: Some(current.id),
        attempts,
        ..begin(work, current.slot, until)
    }
}

/// Creates the successor of a running task, to start while that serves.
pub(super) fn beside(work: &Work<'_>, current: &Task) -> Create {
    Create {
        replaces: Some(current.id),
        ..Create::new(current.slot, work.goal())
    }
}

/// Creates a task for a slot that has only history; some of that may still be stopping.
pub(super) fn first(work: &mut Work<'_>, history: &[&Arc<Task>], slot: u32) -> Create {
    let until = others_until(work, history, None);
    let newest = history
        .iter()
        .max_by_key(|task| (task.meta.created_at, task.id))
        .filter(|task| task.desired != DesiredState::Remove);
    let attempts = newest.map_or(0, |task| attempts_after(work, task));
    // An update of the slot replaces its last task; after a scale-up there is none.
    let replaces = newest
        .filter(|task| task.template != work.service.template)
        .map(|task| task.id);
    Create {
        attempts,
        replaces,
        ..begin(work, slot, until)
    }
}

/// Number of attempts that a successor of the task starts with: a new template starts at zero.
fn attempts_after(work: &Work<'_>, task: &Task) -> u32 {
    if task.template == work.service.template {
        task.attempts
    } else {
        0
    }
}

fn begin(work: &mut Work<'_>, slot: u32, until: Option<Time>) -> Create {
    let Some(at) = until else {
        return Create::new(slot, work.goal());
    };
    work.wake_at(at);
    Create::new(slot, DesiredState::Ready)
}

fn others_until(work: &mut Work<'_>, slot: &[&Arc<Task>], task: Option<&Task>) -> Option<Time> {
    let others = slot
        .iter()
        .filter(|other| task.is_none_or(|task| task.id != other.id));
    others
        .filter_map(|old| blocks_until(work, old, old.meta.updated_at))
        .max()
}

/// Time until which a task that was stopped at `since` delays its successor; none if it has terminated,
/// is unreachable or overdue.
fn blocks_until(work: &mut Work<'_>, old: &Task, since: Time) -> Option<Time> {
    // Tasks to be removed are from before the slot was scaled away; a new task does not wait for
    // them.
    let node = old.node.filter(|_| {
        old.is_placed() && old.status.state.is_live() && old.desired != DesiredState::Remove
    })?;
    if work.is_anchored(old) {
        // Both would write to one volume, so no time limit applies.
        return Some(work.now.after(OLD_TASK_TIMEOUT));
    }
    if work.verdict(&node).is_out_of_reach() {
        return None;
    }
    let grace = work
        .view
        .template(&old.service, old.template)
        .map_or(0, |template| template.spec.container.stop_grace());
    let at = since.after(OLD_TASK_TIMEOUT.max(grace.saturating_add(GRACE_MARGIN)));
    (at > work.now).then_some(at)
}
