//! Replicated jobs: a number of tasks run to completion, with a limit on concurrent ones.
//!
//! Owns: the choice of slots to start in the current iteration, and the removal of earlier
//! iterations. Slots count from 0; at the end each has one complete task. `slot.rs` handles the
//! tasks of a slot, `global.rs` global jobs.
//! Invariants: the job's limit of concurrent tasks holds; a complete slot is not started again; a
//! slot without attempts left stays as it is, while the others continue. An update begins a new
//! iteration: tasks of earlier ones stop and do not count. Those of a schedule may continue
//! (`cron.rs`).

use super::slot::{self, Kind, Occupant};
use super::update::Rollout;
use super::work::Work;
use super::{cron, history};
use crate::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::object::Service;
use wsw_api::task::{DesiredState, Task};
use wsw_api::time::Time;

struct Slot<'a> {
    number: u32,
    past: Vec<&'a Arc<Task>>,
    current: Vec<&'a Arc<Task>>,
}

/// Turns the iteration that a write has begun into one without tasks: a rollback repeats no job.
pub(crate) fn skip(view: &Store, service: &mut Service) {
    if !cron::has_schedule(view, service)
        && let Some(job) = &mut service.job
    {
        job.iteration = job.iteration.max(1);
        job.last_execution = Time::default();
    }
}

/// True for a job whose current iteration has no tasks, and counts as complete.
pub(super) fn is_skipped(service: &Service) -> bool {
    let job = service.job.unwrap_or_default();
    job.iteration > 0 && job.last_execution == Time::default()
}

/// Stops the tasks of a global service that is stopped, or of a job whose iteration is skipped. Those
/// of a job stay on record, for their logs.
pub(super) fn stop_all(work: &mut Work<'_>) {
    let is_job = work.job.is_some();
    for (group, task) in (0..).zip(work.view.tasks_of_service(&work.service.id)) {
        work.group = group;
        if !is_job || task.desired == DesiredState::Remove {
            work.desire(task, DesiredState::Remove);
        } else if task.status.state.is_live() {
            work.desire(task, DesiredState::Shutdown);
        }
    }
    Rollout::begin(work, &[]).conclude(work);
}

pub(super) fn reconcile(work: &mut Work<'_>, max_concurrent: u64, total: u64) {
    let view = work.view;
    let tasks: Vec<&Arc<Task>> = view.tasks_of_service(&work.service.id).collect();
    let total = u32::try_from(total).unwrap_or(u32::MAX);
    let mut rollout = Rollout::without_budget();
    let (mut taken, mut up) = (BTreeSet::new(), 0);
    let mut free = BTreeMap::new();
    for group in tasks.chunk_by(|a, b| a.slot == b.slot) {
        let number = group.first().map_or(0, |task| task.slot);
        let (past, current) = group.iter().copied().partition(|task| work.is_past(task));
        let slot = Slot {
            number,
            past,
            current,
        };
        work.group = number;
        if number >= total {
            slot::drop_all(work, &slot.current);
            retire(work, &slot, false);
        } else if slot::kind(work, &slot.current) == Kind::Empty {
            free.insert(number, slot);
        } else {
            taken.insert(number);
            let held = slot::step(work, &slot.current, None, &mut rollout);
            up += usize::from(held != Occupant::Nothing);
            retire(work, &slot, held == Occupant::Renewed);
        }
    }
    // Slots that run out of attempts in this plan make room for others in the same plan.
    let room = usize::try_from(max_concurrent)
        .unwrap_or(usize::MAX)
        .saturating_sub(up);
    for number in (0..total)
        .filter(|number| !taken.contains(number))
        .take(room)
    {
        work.group = number;
        let slot = free.remove(&number);
        slot::refill(
            work,
            slot.as_ref().map_or(&[], |slot| &slot.current),
            number,
            None,
        );
        slot.iter().for_each(|slot| retire(work, slot, true));
    }
    for slot in free.values() {
        work.group = slot.number;
        slot::clean(work, &slot.current);
        retire(work, slot, false);
    }
    rollout.conclude(work);
}

/// Retires tasks of earlier iterations. `begun` is true if the slot gets a task in this plan.
fn retire(work: &mut Work<'_>, slot: &Slot<'_>, begun: bool) {
    retire_past(work, &slot.past, slot.current.len() + usize::from(begun));
}

/// Stops tasks of earlier iterations; terminated ones become history. `current` is the number of tasks
/// that the current iteration has in the same slot.
pub(super) fn retire_past(work: &mut Work<'_>, past: &[&Arc<Task>], current: usize) {
    let live: Vec<&Arc<Task>> = past
        .iter()
        .copied()
        .filter(|task| task.status.state.is_live() && !cron::continues(work, task))
        .collect();
    slot::drop_all(work, &live);
    history::trim_past(work, past, current);
}
