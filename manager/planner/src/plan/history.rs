//! History of terminated tasks, and tasks whose node will never report their termination (SwarmKit's task
//! reaper).
//!
//! Owns: the retention limit per slot, and the time after which tasks of an unreachable node are
//! orphaned.

use super::nodes::Verdict;
use super::restart;
use super::work::{Create, Judgement, Op, Work};
use crate::volumes;
use std::sync::Arc;
use wsw_api::task::{DesiredState, Task, TaskState};
use wsw_api::time::{Nanos, SECOND};

/// SwarmKit's limit when there is no cluster object.
const DEFAULT_LIMIT: i64 = 5;
/// Maximum attempt records of a slot: a policy that allows more attempts within its window is not
/// enforced beyond this.
const MAX_RECORDS: u64 = 1_000;
/// Time after which tasks of a node that is down are orphaned (SwarmKit: one day). Any change of
/// the node's record restarts it.
const ORPHAN_TIMEOUT: Nanos = 24 * 3_600 * SECOND;

/// Deletes the oldest terminated tasks of a slot above the limit; a task that this plan adds counts.
pub(super) fn trim(work: &mut Work<'_>, tasks: &[&Arc<Task>]) {
    let limit = limit(work);
    if limit < 0 {
        return;
    }
    let limit = limit.max(1);
    let created = created(work);
    // Always keep the newest task of a slot: it marks the slot as occupied when the restart policy
    // allows no replacement. The complete task of a job does the same, even if it is older.
    let is_complete = |task: &Task| work.job.is_some() && task.status.state == TaskState::Complete;
    let last = tasks
        .iter()
        .filter(|task| task.desired != DesiredState::Remove)
        .max_by_key(|task| (is_complete(task), task.meta.created_at, task.id));
    let last = last.filter(|_| created.is_none());
    let total = i64::try_from(tasks.len())
        .unwrap_or(i64::MAX)
        .saturating_add(i64::from(created.is_some()));
    let Ok(mut excess) = usize::try_from(total - limit) else {
        return;
    };
    if excess == 0 {
        return;
    }
    let mut over: Vec<&Arc<Task>> = tasks
        .iter()
        .copied()
        .filter(|task| !task.status.state.is_live() && is_left(work, task))
        .collect();
    over.retain(|task| last.is_none_or(|last| last.id != task.id));
    // Only this task says which node has the data of the slot.
    let last_user =
        volumes::last_user(tasks).filter(|_| created.is_none_or(|it| it.node.is_none()));
    over.retain(|task| Some(task.id) != last_user || !work.is_tied(task));
    // Attempts within a window are counted from the kept tasks, so the number that the policy needs
    // stays, even above the limit.
    let is_record =
        |task: &Task| restart::is_record(work.service, last.map(|last| last.template), task);
    let new = created.is_some_and(|create| restart::will_be_record(work.service, create));
    let records = tasks.iter().filter(|task| is_record(task)).count() + usize::from(new);
    let needed = work.service.spec.task.restart.max_attempts.min(MAX_RECORDS);
    let mut spare = records.saturating_sub(usize::try_from(needed).unwrap_or(usize::MAX));
    over.sort_by_cached_key(|task| (is_record(task), task.meta.created_at, task.id));
    let ordered: Vec<(bool, &Arc<Task>)> = over
        .into_iter()
        .map(|task| (is_record(task), task))
        .collect();
    for (record, task) in ordered {
        if excess == 0 || (record && spare == 0) {
            return;
        }
        spare -= usize::from(record);
        work.reap(task);
        excess -= 1;
    }
}

/// Task that this plan adds to the slot.
fn created<'w>(work: &'w Work<'_>) -> Option<&'w Create> {
    let of_slot = work
        .ops
        .iter()
        .rev()
        .take_while(|(group, _)| *group == work.group);
    let index = of_slot
        .filter_map(|(_, op)| {
            if let Op::Create(index) = op {
                Some(*index)
            } else {
                None
            }
        })
        .next()?;
    work.creates.get(usize::try_from(index).ok()?)
}

/// Deletes terminated tasks of a job's earlier iterations. The limit includes the tasks of the current
/// iteration and those that are stopping.
pub(super) fn trim_past(work: &mut Work<'_>, past: &[&Arc<Task>], current: usize) {
    // A negative limit keeps all tasks.
    let Ok(limit) = usize::try_from(limit(work)) else {
        return;
    };
    let mut over: Vec<&Arc<Task>> = past
        .iter()
        .copied()
        .filter(|task| !task.status.state.is_live() && task.desired != DesiredState::Remove)
        .collect();
    over.sort_by_key(|task| (std::cmp::Reverse(task.meta.created_at), task.id));
    let beside = current
        + past
            .iter()
            .filter(|task| task.status.state.is_live())
            .count();
    for task in over.into_iter().skip(limit.saturating_sub(beside)) {
        work.reap(task);
    }
    for task in past
        .iter()
        .filter(|task| !task.status.state.is_live() && task.desired == DesiredState::Remove)
    {
        work.reap(task);
    }
}

/// True for a terminated task that is not wanted, considering this plan, and that this plan does not
/// delete already.
fn is_left(work: &Work<'_>, task: &Task) -> bool {
    let of_slot = || {
        work.ops
            .iter()
            .rev()
            .take_while(|(group, _)| *group == work.group)
    };
    let reaped = of_slot().any(|(_, op)| matches!(op, Op::Reap(id) if *id == task.id));
    let stopped = !task.desired.wants_run() || of_slot().any(|(_, op)| matches!(op, Op::Desired(id, desired) if *id == task.id && !desired.wants_run()));
    !reaped && stopped
}

/// History limit of a slot. If attempts are limited, it is that number plus one, as in Swarm: the
/// tasks are the record of the attempts.
fn limit(work: &Work<'_>) -> i64 {
    let attempts = work.service.spec.task.restart.max_attempts;
    if attempts > 0 {
        return i64::try_from(attempts.min(MAX_RECORDS))
            .unwrap_or(i64::MAX)
            .saturating_add(1);
    }
    work.view
        .cluster()
        .map_or(DEFAULT_LIMIT, |cluster| cluster.spec.task_history_limit)
}

/// Status of a live task whose worker will never report its termination: at once if the node was removed,
/// after a day if it is down.
pub(super) fn lost(work: &mut Work<'_>, task: &Task) -> Option<Judgement> {
    let node = task
        .node
        .filter(|_| task.is_placed() && task.status.state.is_live())?;
    match work.verdict(&node) {
        Verdict::Gone => Some(Judgement::Deleted),
        Verdict::Down => {
            let since = work
                .view
                .node(&node)
                .map_or(work.now, |node| node.meta.updated_at);
            let at = since.after(ORPHAN_TIMEOUT);
            if at <= work.now {
                return Some(Judgement::Lost);
            }
            work.wake_at(at);
            None
        }
        Verdict::Fine | Verdict::Drained | Verdict::Unfit => None,
    }
}
