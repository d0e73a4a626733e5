//! Replicated services: keep exactly `replicas` slots occupied.
//!
//! Owns: the choice of slots to add and to remove (SwarmKit's order). `slot.rs` handles the tasks
//! of a slot, the scheduler their nodes.

use super::backlog::Backlog;
use super::rebalance;
use super::slot::{self, Kind};
use super::update::{Rollout, SlotTasks};
use super::work::Work;
use crate::volumes::Mounted;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::id::NodeId;
use wsw_api::task::{DesiredState, Task, TaskState};

struct Slot<'t, 'a> {
    number: u32,
    tasks: &'t [&'a Arc<Task>],
    kind: Kind,
}

impl<'t, 'a> Slot<'t, 'a> {
    fn slot_tasks(&self) -> SlotTasks<'t, 'a> {
        SlotTasks {
            group: self.number,
            tasks: self.tasks,
            home: None,
        }
    }
}

pub(super) fn reconcile(work: &mut Work<'_>, replicas: u64) {
    let view = work.view;
    let tasks: Vec<&Arc<Task>> = view.tasks_of_service(&work.service.id).collect();
    let groups = tasks.chunk_by(|a, b| a.slot == b.slot);
    let slots: Vec<Slot<'_, '_>> = groups
        .map(|tasks| Slot {
            number: tasks.first().map_or(0, |task| task.slot),
            tasks,
            kind: slot::kind(work, tasks),
        })
        .collect();
    let taken = slots.iter().filter(|slot| slot.kind != Kind::Empty).count();
    let replicas = usize::try_from(replicas).unwrap_or(usize::MAX);
    let surplus: BTreeSet<u32> = if taken <= replicas {
        BTreeSet::new()
    } else if work.is_joined || work.mounted.is_some_and(Mounted::has_slot_volumes) {
        // Unlike in Swarm the highest slots go, so that those that stay have the oldest data, and have the
        // numbers of their partners.
        let occupied = slots.iter().filter(|slot| slot.kind != Kind::Empty);
        occupied.skip(replicas).map(|slot| slot.number).collect()
    } else {
        surplus(&slots, replicas)
    };
    let mut missing: BTreeSet<u32> = missing(&slots, replicas.saturating_sub(taken));
    let kept = slots
        .iter()
        .filter(|slot| slot.kind != Kind::Empty && !surplus.contains(&slot.number));
    let occupied: Vec<SlotTasks<'_, '_>> = kept.map(Slot::slot_tasks).collect();
    let free = missing.iter().map(|number| SlotTasks {
        group: *number,
        tasks: &[],
        home: None,
    });
    let mut rollout = Rollout::begin_in_stage(work, &occupied, free);
    for slot in &slots {
        rollout.visit(work, slot.number, |work, rollout| {
            if missing.remove(&slot.number) {
                slot::refill(work, slot.tasks, slot.number, None);
            } else if surplus.contains(&slot.number) {
                slot::drop_all(work, slot.tasks);
            } else {
                step(work, slot, rollout);
            }
        });
    }
    for number in missing {
        rollout.visit(work, number, |work, _| {
            slot::refill(work, &[], number, None)
        });
    }
    rollout.conclude(work);
    rebalance::prepare(work, &occupied);
}

/// Plans some slots, assuming that all others are as the last plan left them. Returns false if the
/// whole service must be planned instead: the number of occupied slots may change, an update begins
/// or ends, or it is rebalanced.
pub(super) fn reconcile_slots(
    work: &mut Work<'_>,
    numbers: &BTreeSet<u32>,
    backlog: Option<&Backlog>,
) -> bool {
    if work.automation.rebalance {
        return false;
    }
    if work.is_updating() {
        return backlog.is_some_and(|backlog| continue_update(work, numbers, backlog));
    }
    let tasks = tasks_of(work, numbers);
    let mut wanted = tasks
        .iter()
        .flat_map(|(_, tasks)| tasks)
        .filter(|task| task.desired.wants_run());
    if wanted.any(|task| work.is_stale(task)) {
        return false;
    }
    let Some(slots) = unchanged_slots(work, &tasks) else {
        return false;
    };
    let mut rollout = Rollout::begin(work, &[]);
    step_all(work, &slots, &mut rollout);
    true
}

/// Plans these slots, those that are due in the backlog, and the next ones that the budget allows.
fn continue_update(work: &mut Work<'_>, numbers: &BTreeSet<u32>, backlog: &Backlog) -> bool {
    let mut numbers = numbers.clone();
    numbers.extend(backlog.due(work.now));
    // An old task that this plan stops may make room for them.
    let waiting = work.view.waiting_tasks(work.service.id);
    numbers.extend(waiting.map(|task| task.slot));
    let tasks = tasks_of(work, &numbers);
    let Some(mut slots) = unchanged_slots(work, &tasks) else {
        return false;
    };
    let occupied = slots.iter().filter(|slot| slot.kind != Kind::Empty);
    let occupied: Vec<SlotTasks<'_, '_>> = occupied.map(Slot::slot_tasks).collect();
    let mut rollout = Rollout::resume(work, &occupied, backlog.clone());
    if rollout.backlog.is_empty() || work.hold.is_some() {
        return false;
    }
    let further = tasks_of(work, &(&rollout.allowed - &numbers));
    let Some(further) = unchanged_slots(work, &further) else {
        return false;
    };
    slots.extend(further);
    slots.sort_by_key(|slot| slot.number);
    step_all(work, &slots, &mut rollout);
    // Any other slot may be about to make room.
    if rollout.room.obstacle.is_some() {
        return false;
    }
    rollout.conclude(work);
    true
}

fn tasks_of<'a>(work: &Work<'a>, numbers: &BTreeSet<u32>) -> Vec<(u32, Vec<&'a Arc<Task>>)> {
    let (view, service) = (work.view, work.service);
    let tasks = |number: &u32| (*number, view.tasks_of_slot(&service.id, *number).collect());
    numbers.iter().map(tasks).collect()
}

/// Returns the slots of these tasks; none if one of them has become empty.
fn unchanged_slots<'t, 'a>(
    work: &mut Work<'_>,
    tasks: &'t [(u32, Vec<&'a Arc<Task>>)],
) -> Option<Vec<Slot<'t, 'a>>> {
    let slots = tasks.iter().map(|(number, tasks)| {
        let kind = slot::kind(work, tasks);
        // A slot that was scaled away was not occupied before either.
        let is_gone = || (tasks.iter()).all(|task| task.desired == DesiredState::Remove);
        (kind != Kind::Empty || is_gone()).then_some(Slot {
            number: *number,
            tasks,
            kind,
        })
    });
    slots.collect()
}

fn step_all<'a>(work: &mut Work<'a>, slots: &[Slot<'_, 'a>], rollout: &mut Rollout) {
    for slot in slots {
        step(work, slot, rollout);
    }
}

/// Plans a slot that is neither missing nor surplus.
fn step<'a>(work: &mut Work<'a>, slot: &Slot<'_, 'a>, rollout: &mut Rollout) {
    work.group = slot.number;
    match slot.kind {
        Kind::Empty => slot::drop_all(work, slot.tasks),
        Kind::Settled if rollout.allows(slot.number) => {
            slot::refill(work, slot.tasks, slot.number, None);
        }
        Kind::Settled | Kind::Wanted => {
            slot::step(work, slot.tasks, None, rollout);
        }
    }
}

/// Lowest free slot numbers.
fn missing(slots: &[Slot<'_, '_>], count: usize) -> BTreeSet<u32> {
    let mut taken = slots
        .iter()
        .filter(|slot| slot.kind != Kind::Empty)
        .map(|slot| slot.number)
        .peekable();
    let free = (1..=u32::MAX).filter(|number| {
        while taken.next_if(|next| next < number).is_some() {}
        taken.next_if_eq(number).is_none()
    });
    free.take(count).collect()
}

/// Occupied slots to remove: first those without a node, then from the nodes with most copies;
/// among equals those that do not run, then the highest number.
fn surplus(slots: &[Slot<'_, '_>], replicas: usize) -> BTreeSet<u32> {
    let mut order: Vec<(bool, u32, Option<NodeId>)> = slots
        .iter()
        .filter(|slot| slot.kind != Kind::Empty)
        .map(rank)
        .collect();
    order.sort_unstable();
    let mut copies: BTreeMap<NodeId, u32> = BTreeMap::new();
    let mut ranked: Vec<(u32, bool, u32)> = Vec::with_capacity(order.len());
    for (idle, number, node) in order {
        let nth = node.map_or(u32::MAX, |node| {
            let nth = copies.entry(node).or_default();
            *nth += 1;
            *nth
        });
        ranked.push((nth, idle, number));
    }
    ranked.sort_unstable();
    ranked
        .into_iter()
        .skip(replicas)
        .map(|(_, _, number)| number)
        .collect()
}

/// Sort key of a slot: true if it does not run, its number, and its node if it has exactly one
/// wanted task with a node.
fn rank(slot: &Slot<'_, '_>) -> (bool, u32, Option<NodeId>) {
    let mut wanted = slot.tasks.iter().filter(|task| task.desired.wants_run());
    let first = wanted.next();
    let node = first
        .and_then(|task| task.node)
        .filter(|_| wanted.next().is_none());
    let runs = slot
        .tasks
        .iter()
        .any(|task| task.desired.wants_run() && task.status.state == TaskState::Running);
    (!runs, slot.number, node)
}
