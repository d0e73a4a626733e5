//! Scenarios of rebalancing when nodes return or join.

use crate::fixture::{World, node, node_id, session, spec};
use std::sync::Arc;
use wsw_api::entry::Change;
use wsw_api::id::ServiceId;
use wsw_api::labels::REBALANCE;
use wsw_api::object::NodeState;
use wsw_api::spec::{ServiceSpec, UpdateConfig};
use wsw_api::task::{Task, TaskState};
use wsw_api::time::SECOND;

/// Service whose tasks move, `parallelism` at a time.
fn balanced(replicas: u64, parallelism: u64) -> ServiceSpec {
    let mut wanted = spec("web", replicas);
    let labels = &mut wanted.annotations.labels;
    labels.insert(REBALANCE.into(), "true".into());
    wanted.task.restart.delay = 0;
    wanted.update = Some(UpdateConfig {
        parallelism,
        ..UpdateConfig::default()
    });
    wanted
}

fn join(world: &mut World, number: u64) {
    join_with(world, number, "");
}

fn join_with(world: &mut World, number: u64, zone: &str) {
    let mut new = node(number);
    let labels = &mut new.spec.annotations.labels;
    labels.insert("zone".into(), zone.into());
    world.apply(vec![
        Change::PutNode(Box::new(new)),
        Change::NodeSession {
            id: node_id(number),
            session: session(number),
        },
    ]);
}

/// Active tasks of the service on the nodes from 1 on.
fn spread(world: &World, service: ServiceId) -> Vec<u32> {
    let nodes = world.store.nodes();
    let copies = |id| {
        let mut placed = world.store.placed(&service);
        placed.find(|(node, _)| *node == id)
    };
    nodes
        .map(|node| copies(node.id).map_or(0, |(_, placed)| placed.active))
        .collect()
}

fn starting(world: &World, service: ServiceId) -> Vec<Task> {
    let tasks = world.store.tasks_of_service(&service);
    tasks
        .filter(|task| task.is_runnable() && task.status.state < TaskState::Running)
        .map(|task| (**task).clone())
        .collect()
}

/// Alternates between planner and workers until nothing changes, and checks that enough replicas
/// are ready at any time.
fn settle_with(world: &mut World, service: ServiceId, ready: u64) {
    for _ in 0..100 {
        let is_settled = world.plan().is_empty() && !world.agenda.is_due(world.now);
        assert!(world.store.running_tasks(&service) >= ready);
        let before = world.store.index();
        world.work();
        if is_settled && world.store.index() == before {
            return;
        }
    }
    panic!("does not settle: {}", world.show(service));
}

#[test]
fn tasks_move_to_a_joined_node() {
    let mut world = World::new(2);
    let web = world.create(balanced(6, 1));
    let other = world.create(spec("other", 6));
    world.settle();
    join(&mut world, 3);
    settle_with(&mut world, web, 6);
    assert_eq!(spread(&world, web), [2, 2, 2]);
    assert_eq!(spread(&world, other), [3, 3, 0], "only on request");
}

#[test]
fn tasks_move_back_to_a_returned_node() {
    let mut world = World::new(2);
    let web = world.create(balanced(5, 0));
    world.settle();
    world.node_status(2, NodeState::Down);
    world.settle();
    assert_eq!(spread(&world, web), [5, 0]);
    world.node_status(2, NodeState::Ready);
    settle_with(&mut world, web, 5);
    assert_eq!(spread(&world, web), [3, 2]);
}

#[test]
fn moves_keep_parallelism_and_delay_of_updates() {
    let mut world = World::new(1);
    let mut wanted = balanced(8, 2);
    wanted.update = Some(UpdateConfig {
        parallelism: 2,
        delay: 10 * SECOND,
        ..UpdateConfig::default()
    });
    let web = world.create(wanted);
    world.settle();
    join(&mut world, 2);
    for moved in [2, 4] {
        world.plan();
        assert_eq!(starting(&world, web).len(), 2);
        settle_with(&mut world, web, 8);
        assert_eq!(spread(&world, web), [8 - moved, moved]);
        let next = world.now.after(10 * SECOND);
        assert_eq!(world.agenda.next_wake(), Some(next));
        world.now = next;
    }
    settle_with(&mut world, web, 8);
    assert_eq!(spread(&world, web), [4, 4]);
    assert_eq!(world.agenda.next_wake(), None);
}

#[test]
fn moves_respect_constraints_and_resources() {
    let mut world = World::new(1);
    let mut wanted = balanced(4, 0);
    wanted.task.placement.constraints = vec!["node.labels.zone!=b".into()];
    wanted.task.resources.reservations.memory_bytes = 2 << 30;
    let web = world.create(wanted);
    world.settle();
    join_with(&mut world, 2, "b");
    settle_with(&mut world, web, 4);
    assert_eq!(spread(&world, web), [4, 0]);
    let mut small = node(3);
    Arc::make_mut(&mut small.description).resources.memory_bytes = 3 << 30;
    world.apply(vec![Change::PutNode(Box::new(small))]);
    world.apply(vec![Change::NodeSession {
        id: node_id(3),
        session: session(3),
    }]);
    settle_with(&mut world, web, 4);
    assert_eq!(spread(&world, web), [3, 0, 1]);
}

#[test]
fn moves_even_out_placement_preferences_first() {
    let mut world = World::new(0);
    for number in 1..=3 {
        join_with(&mut world, number, "a");
    }
    let mut wanted = balanced(6, 1);
    wanted.task.placement.spread = vec!["node.labels.zone".into()];
    let web = world.create(wanted);
    world.settle();
    assert_eq!(spread(&world, web), [2, 2, 2]);
    join_with(&mut world, 4, "b");
    settle_with(&mut world, web, 6);
    assert_eq!(spread(&world, web), [1, 1, 1, 3]);
}

#[test]
fn failed_move_is_not_repeated_at_once() {
    let mut world = World::new(1);
    let web = world.create(balanced(4, 1));
    world.settle();
    join(&mut world, 2);
    world.plan();
    let moving = starting(&world, web);
    assert_eq!((moving.len(), moving[0].node), (1, Some(node_id(2))));
    world.say(&moving[0], TaskState::Failed);
    settle_with(&mut world, web, 4);
    assert_eq!(spread(&world, web), [4, 0]);
    // Failures are forgotten after a while.
    world.now = world.now.after(600 * SECOND);
    world.agenda.mark_all();
    settle_with(&mut world, web, 4);
    assert_eq!(spread(&world, web), [2, 2]);
}

#[test]
fn successor_takes_over_when_the_old_node_fails() {
    let mut world = World::new(1);
    let web = world.create(balanced(2, 1));
    world.settle();
    join(&mut world, 2);
    world.plan();
    let moving = starting(&world, web).remove(0);
    world.node_status(1, NodeState::Down);
    world.settle();
    assert!(world.store.task(&moving.id).unwrap().is_runnable());
    assert_eq!(spread(&world, web), [0, 2]);
}

#[test]
fn update_replaces_tasks_that_are_moving() {
    let mut world = World::new(1);
    let web = world.create(balanced(4, 0));
    world.settle();
    join(&mut world, 2);
    world.plan();
    assert_eq!(starting(&world, web).len(), 2);
    world.update(web, |spec| spec.task.container.image = "app:2".into());
    world.settle();
    world.now = world.now.after(5 * SECOND);
    world.settle();
    let template = world.store.service(&web).unwrap().template;
    let runnable = world.store.tasks_of_service(&web);
    let runnable: Vec<_> = runnable.filter(|task| task.is_runnable()).collect();
    assert!(runnable.iter().all(|task| task.template == template));
    assert_eq!((runnable.len(), spread(&world, web)), (4, vec![2, 2]));
}

#[test]
fn moves_end_for_any_distribution() {
    for seed in 0..40_u64 {
        let mut world = World::new(0);
        let zone = |number: u64| ["a", "b", "c"][((seed + number * number) % 3) as usize];
        for number in 1..=1 + seed % 3 {
            join_with(&mut world, number, zone(number));
        }
        let replicas = 3 + seed % 7;
        let mut wanted = balanced(replicas, seed % 3);
        if seed % 2 == 0 {
            wanted.task.placement.spread = vec!["node.labels.zone".into()];
        }
        wanted.task.placement.max_replicas = if seed % 5 == 0 { replicas } else { 0 };
        let web = world.create(wanted);
        world.settle();
        for number in 4..=4 + seed % 4 {
            join_with(&mut world, number, zone(number));
        }
        settle_with(&mut world, web, replicas);
        let copies = spread(&world, web);
        assert_eq!(u64::from(copies.iter().sum::<u32>()), replicas);
        if seed % 2 == 1 {
            let range = copies.iter().max().unwrap() - copies.iter().min().unwrap();
            assert!(range <= 1, "{copies:?}");
        }
    }
}
