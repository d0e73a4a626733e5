//! Properties of the planner over random histories.
//!
//! Owns: what is checked after each step and at the end of a history ([`history`]).

use crate::checks::{
    check_attempts, check_completed, check_forward, check_history, check_jobs, check_placements,
    check_slots, check_updates,
};
use crate::fixture::{self, World};
use crate::store::Store;
use crate::{Agenda, Dirty, plan};
use addresses::{check_addresses, create_networks};
use history::{Step, offer, steps, take};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::sync::Arc;
use wsw_api::entry::Change;
use wsw_api::object::NodeState;
use wsw_api::spec::{Availability, RestartCondition, ServiceMode};
use wsw_api::task::{DesiredState, TaskState};

mod addresses;
mod automation;
mod found;
mod history;

/// Plans everything that is due, with all checks.
fn plan_and_check(world: &mut World) {
    let before = world.store.clone();
    let dirty = world.agenda.clone().take(world.now);
    let first = plan(&before, &dirty, world.now, &mut fixture::counter(4));
    assert_eq!(
        first,
        plan(&before, &dirty, world.now, &mut fixture::counter(4)),
        "the same inputs give the same plan"
    );
    world.plan();
    check_all(&before, world);
    // Tasks that stop because of a plan (a lost node) may free resources, and an update may roll
    // back; that sets a mark, which the next pass handles.
    for _ in 0..4 {
        if world.agenda.is_due(world.now) {
            let before = world.store.clone();
            world.plan();
            check_all(&before, world);
        }
    }
    check_settled(world);
}

/// Checks that a full sweep finds nothing to do, except updating reasons: they include what other
/// services have used since.
fn check_settled(world: &mut World) {
    let sweep = |world: &World| {
        plan(
            &world.store,
            &Dirty::everything(),
            world.now,
            &mut fixture::counter(5),
        )
    };
    let again = sweep(world);
    let rest: Vec<&Change> = again
        .changes()
        .filter(|change| !matches!(change, Change::Explain { .. }))
        .collect();
    assert!(rest.is_empty(), "a plan leaves nothing to plan: {rest:?}");
    world.apply(again.changes().cloned().collect());
    assert!(sweep(world).is_empty(), "reasons do not settle");
    check_history(&world.store);
    check_attempts(&world.store);
    check_jobs(&world.store, |_| true);
}

fn check_all(before: &Store, world: &World) {
    check_slots(&world.store);
    check_placements(before, &world.store);
    check_updates(before, &world.store);
    check_forward(before, &world.store);
    check_addresses(&world.store);
    world.store.assert_consistent();
}

/// Checks that every service reaches its specification once all nodes are back and time has passed.
fn check_recovery(world: &mut World) {
    let nodes: Vec<Arc<wsw_api::object::Node>> = world.store.nodes().cloned().collect();
    for node in nodes {
        let mut node = (*node).clone();
        node.status.state = NodeState::Ready;
        Arc::make_mut(&mut node.description).resources.memory_bytes = 8 << 30;
        Arc::make_mut(&mut node.description).generic = offer(100);
        node.spec.availability = Availability::Active;
        world.apply(vec![Change::PutNode(Box::new(node))]);
    }
    for _ in 0..200 {
        world.settle();
        let runs = |task: &&Arc<wsw_api::Task>| {
            task.desired == DesiredState::Complete && task.status.state == TaskState::Running
        };
        let jobs: Vec<Arc<wsw_api::Task>> = world.store.tasks().filter(runs).cloned().collect();
        jobs.iter()
            .for_each(|task| world.say(task, TaskState::Complete));
        match world.agenda.next_wake() {
            _ if !jobs.is_empty() => {}
            Some(at) => world.now = world.now.max(at),
            None => break,
        }
    }
    for service in world.store.all_services() {
        assert!(
            !service.pending_delete,
            "a removed service is gone once its nodes are back"
        );
        if let ServiceMode::ReplicatedJob {
            max_concurrent: 1..,
            total_completions,
        } = service.spec.mode
        {
            check_completed(&world.store, service, total_completions);
        }
        if !matches!(service.spec.mode, ServiceMode::Replicated { .. }) {
            continue;
        }
        let replicas = world.store.replicas(service);
        let wanted = u64::try_from(
            world
                .store
                .tasks_of_service(&service.id)
                .filter(|task| task.is_runnable())
                .count(),
        )
        .unwrap();
        let policy = &service.spec.task.restart;
        if policy.condition == RestartCondition::Any && policy.max_attempts == 0 {
            assert_eq!(wanted, replicas, "{}", service.name());
        }
        for task in world
            .store
            .tasks_of_service(&service.id)
            .filter(|task| task.is_runnable())
        {
            let explained = !task.is_placed() && !task.status.err.is_empty();
            assert!(
                explained
                    || (task.status.state == TaskState::Running
                        && task.desired == DesiredState::Running),
                "{task:?}"
            );
        }
    }
}

/// Runs the same histories each time, so that the result of a commit is reproducible.
/// `WSW_PLANNER_CASES=25000 WSW_PLANNER_SEED=7` (at build time) runs others.
fn seed() -> RngSeed {
    RngSeed::Fixed(
        option_env!("WSW_PLANNER_SEED")
            .and_then(|text| text.parse().ok())
            .unwrap_or(1),
    )
}

/// Default number of cases, for a few seconds.
fn cases() -> u32 {
    option_env!("WSW_PLANNER_CASES")
        .and_then(|text| text.parse().ok())
        .unwrap_or(96)
}

/// Runs a history with checks after each step and at the end.
fn plays(steps: &[Step]) {
    // Half of the histories run in a swarm with a manager that does not know this version's fields.
    let mut world = if steps.len().is_multiple_of(2) {
        World::latest(3)
    } else {
        World::new(3)
    };
    let mut names = 0;
    create_networks(&mut world);
    plan_and_check(&mut world);
    for step in steps {
        let before = world.store.clone();
        take(&mut world, step, &mut names);
        check_all(&before, &world);
        plan_and_check(&mut world);
    }
    check_recovery(&mut world);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases(), rng_seed: seed(), ..ProptestConfig::default() })]

    #[test]
    fn histories_keep_every_property(steps in steps()) {
        plays(&steps);
    }

    #[test]
    fn new_leader_plans_as_the_old_one_would(steps in steps()) {
        let mut world = World::latest(3);
        let mut names = 0;
        create_networks(&mut world);
        for step in &steps {
            take(&mut world, step, &mut names);
            world.plan();
        }
        // The old leader may have a timer for a moment that has moved since (a predecessor that
        // reported may take longer), but never a late one; once awake it agrees.
        loop {
            while world.agenda.is_due(world.now) {
                world.plan();
            }
            let full = plan(&world.store, &Agenda::new().take(world.now), world.now, &mut fixture::counter(4)).wake_at();
            match world.agenda.next_wake() {
                Some(early) if full.is_none_or(|full| early < full) => world.now = world.now.max(early),
                wake => {
                    prop_assert_eq!(full, wake);
                    break;
                }
            }
        }
        check_settled(&mut world);
    }
}
