//! Drains in the order of updates: with `start-first`, a task leaves its node once its successor runs on another one.
//!
//! Invariant: a drain ends. If the successor finds no node, or fails, the old task stops all the same.

use super::nodes::Verdict;
use super::work::Work;
use std::sync::Arc;
use wsw_api::id::TaskId;
use wsw_api::spec::{ServiceMode, UpdateOrder};
use wsw_api::task::{Task, TaskState};

/// True for a task on a drained node that may run beside its successor.
pub(super) fn starts_first(work: &mut Work<'_>, task: &Task) -> bool {
    let spec = &work.service.spec;
    matches!(spec.mode, ServiceMode::Replicated { .. })
        && spec
            .update
            .is_some_and(|it| it.order == UpdateOrder::StartFirst)
        && task.status.state == TaskState::Running
        && !(work.is_joined
            || work.is_anchored(task)
            || work.is_tied(task)
            || work.is_displaced(task))
        && !work.is_stale(task)
        && (task.replaces.and_then(|id| work.view.task(&id)))
            .is_none_or(|it| !it.desired.wants_run())
        && work.verdict_of(task) == Some(Verdict::Drained)
}

/// Returns the successor that is starting while its predecessor, the first of `wanted`, serves on a drained node. Once
/// that is over, the successor gets the first rank instead.
pub(super) fn successor(work: &mut Work<'_>, wanted: &mut [&Arc<Task>]) -> Option<TaskId> {
    let old = *wanted.first()?;
    let at = wanted.iter().position(|it| it.replaces == Some(old.id))?;
    let new = *wanted.get(at)?;
    if work.verdict_of(old) != Some(Verdict::Drained) {
        return None;
    }
    let is_starting =
        new.status.state < TaskState::Running && work.verdict_of(new) == Some(Verdict::Fine);
    if is_starting && starts_first(work, old) {
        return Some(new.id);
    }
    wanted.swap(0, at);
    None
}
