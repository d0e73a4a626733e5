//! Removed services: their tasks stop and are deleted as they end, and the service is deleted with
//! the last of them.
//!
//! Invariant: this module starts no task.

use super::history;
use super::work::{Op, Work};
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::entry::Change;
use wsw_api::task::{DesiredState, Task};

pub(super) fn reconcile(work: &mut Work<'_>) {
    let tasks: Vec<&Arc<Task>> = work.view.tasks_of_service(&work.service.id).collect();
    remove(work, &tasks);
}

/// Does the same for some slots while the tasks of all others are stopping already; false for a
/// global service, which has one slot for all.
pub(super) fn reconcile_slots(work: &mut Work<'_>, slots: &BTreeSet<u32>) -> bool {
    if work.service.spec.mode.is_global() {
        return false;
    }
    let (view, service) = (work.view, work.service.id);
    let tasks: Vec<&Arc<Task>> = slots
        .iter()
        .flat_map(|slot| view.tasks_of_slot(&service, *slot))
        .collect();
    remove(work, &tasks);
    true
}

fn remove(work: &mut Work<'_>, tasks: &[&Arc<Task>]) {
    for (group, task) in (0..).zip(tasks) {
        work.group = group;
        if history::lost(work, task).is_some() {
            work.reap(task);
        } else {
            work.desire(task, DesiredState::Remove);
        }
    }
    let reaped = work
        .ops
        .iter()
        .filter(|(_, op)| matches!(op, Op::Reap(_)))
        .count();
    if reaped == work.view.task_count_of_service(&work.service.id) {
        work.tail.push(Change::RemoveService(work.service.id));
    }
}
