//! Random histories of services with schedules, dependencies and rebalancing.
//!
//! Owns: the labels that the services of a history get, and the checks that differ from those of
//! other services: a slot may have a second task on its way to another node.

use super::history::{Step, steps, take};
use super::{cases, check_addresses, create_networks, seed};
use crate::checks::{check_forward, check_placements};
use crate::fixture::World;
use crate::plan::is_current;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::entry::Change;
use wsw_api::labels::{AFTER, CRON, CRON_OVERLAP, REBALANCE};
use wsw_api::object::NodeState;
use wsw_api::spec::{Availability, RestartCondition, ServiceMode};
use wsw_api::task::Task;

/// Plans until even a sweep finds nothing but newer reasons. Moves, runs and updates each begin a
/// bounded number of tasks before a worker reports, so this ends. A sweep may find a move for which
/// another task has made room.
fn plan_all(world: &mut World) {
    for _ in 0..50 {
        let before = world.store.clone();
        let is_sweep = !world.agenda.is_due(world.now);
        if is_sweep {
            world.agenda.mark_all();
        }
        let planned = world.plan();
        check_slots(world);
        check_placements(&before, &world.store);
        check_forward(&before, &world.store);
        check_addresses(&world.store);
        world.store.assert_consistent();
        let is_reason = |change: &Change| matches!(change, Change::Explain { .. });
        if is_sweep && planned.changes().all(is_reason) {
            return;
        }
    }
    panic!("the plan does not end");
}

/// Checks that a slot has one runnable task, or two of which one replaces the other.
fn check_slots(world: &World) {
    for service in world.store.services() {
        let mut slots: BTreeMap<_, Vec<&Arc<Task>>> = BTreeMap::new();
        for task in world.store.tasks_of_service(&service.id) {
            let home = task.node.filter(|_| service.spec.mode.is_global());
            let key = (task.slot, home, task.job_iteration);
            let tasks = slots.entry(key).or_default();
            // An update may start a task before it stops the old one.
            let is_wanted = task.is_runnable() && is_current(&world.store, service, task);
            tasks.extend(is_wanted.then_some(task));
        }
        for tasks in slots.values() {
            let is_pair = matches!(tasks.as_slice(), [a, b]
                if a.replaces == Some(b.id) || b.replaces == Some(a.id));
            assert!(tasks.len() < 2 || is_pair, "{}", world.show(service.id));
        }
    }
}

/// Sets labels on a new service: it waits for the one before it.
fn automate(world: &mut World, number: u32) {
    let name = format!("s{number}");
    let Some(service) = world.store.service_by_name(&name).cloned() else {
        return;
    };
    world.update(service.id, |spec| {
        let labels = &mut spec.annotations.labels;
        if number.is_multiple_of(2) {
            labels.insert(AFTER.into(), format!("s{}", number - 1));
        }
        match spec.mode {
            ServiceMode::Replicated { .. } => {
                labels.insert(REBALANCE.into(), "true".into());
            }
            ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => {
                let overlap = number.is_multiple_of(3).to_string();
                labels.insert(CRON.into(), "* * * * *".into());
                labels.insert(CRON_OVERLAP.into(), overlap);
            }
            ServiceMode::Global => {}
        }
    });
}

/// Activates all nodes, and checks that services without limits reach their specification and then
/// stay as they are.
fn check_recovery(world: &mut World) {
    let nodes: Vec<_> = world.store.nodes().cloned().collect();
    for node in nodes {
        let mut node = (*node).clone();
        node.status.state = NodeState::Ready;
        node.spec.availability = Availability::Active;
        world.apply(vec![Change::PutNode(Box::new(node))]);
    }
    let mut is_quiet = false;
    for _ in 0..300 {
        world.work();
        let index = world.store.index();
        plan_all(world);
        let next = world.agenda.next_wake();
        is_quiet = world.store.index() == index && !world.agenda.is_due(world.now);
        // Jobs with a schedule always have a next run.
        let mut services = world.store.services();
        let has_jobs = services.any(|service| service.spec.mode.is_job());
        // A task that has failed during its restart delay is replaced when that is over.
        let rests = (world.store.tasks())
            .any(|task| !task.status.state.is_live() && task.restart_at > Some(world.now));
        match next {
            Some(at) if is_quiet && (!has_jobs || rests) => world.now = world.now.max(at),
            _ if is_quiet => break,
            _ => {}
        }
    }
    assert!(is_quiet, "tasks move for ever");
    for service in world.store.services() {
        let policy = &service.spec.task.restart;
        let restarts = policy.condition == RestartCondition::Any && policy.max_attempts == 0;
        if matches!(service.spec.mode, ServiceMode::Replicated { .. }) && restarts {
            let runnable = world.store.tasks_of_service(&service.id);
            let runnable = runnable.filter(|task| task.is_runnable()).count();
            let wanted = usize::try_from(world.store.replicas(service)).unwrap();
            assert!(
                runnable >= wanted,
                "{} of {wanted}: {}",
                service.name(),
                world.show(service.id)
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases(), rng_seed: seed(), ..ProptestConfig::default() })]

    #[test]
    fn histories_with_automation_settle(steps in steps()) {
        let mut world = World::latest(3);
        let mut names = 0;
        create_networks(&mut world);
        for step in &steps {
            take(&mut world, step, &mut names);
            if matches!(step, Step::Create(_)) {
                automate(&mut world, names);
            }
            plan_all(&mut world);
        }
        check_recovery(&mut world);
    }
}
