//! Scenarios of nodes that change while tasks run on them: less memory, other labels, drain.

use crate::fixture::{World, spec};
use expect_test::{Expect, expect};
use std::sync::Arc;
use wsw_api::entry::Change;
use wsw_api::id::ServiceId;
use wsw_api::object::{Node, NodeState};
use wsw_api::spec::{Availability, RestartCondition};
use wsw_api::task::TaskState;
use wsw_api::time::SECOND;

fn memory(node: &mut Node, gib: u64) {
    Arc::make_mut(&mut node.description).resources.memory_bytes = gib << 30;
}

fn zone(world: &mut World, number: u64, zone: &str) {
    world.set_node(number, |node| {
        _ = node
            .spec
            .annotations
            .labels
            .insert("zone".into(), zone.into())
    });
    world.plan();
}

fn shows(world: &World, service: ServiceId, want: Expect) {
    want.assert_eq(&world.show(service));
}

#[test]
fn shrinking_node_keeps_its_oldest_tasks() {
    let mut world = World::new(2);
    let mut wanted = spec("big", 3);
    wanted.task.resources.reservations.memory_bytes = 3 << 30;
    let big = world.create(wanted);
    world.settle();
    world.set_node(1, |node| memory(node, 4));
    world.plan();
    world.settle();
    shows(
        &world,
        big,
        expect![[r#"
            1 n1 running running
            2 n2 running running
            3 n1 shutdown rejected [assigned node no longer meets constraints]
            3 n2 running running
        "#]],
    );
    // A paused node is not changed.
    world.set_node(2, |node| {
        memory(node, 1);
        node.spec.availability = Availability::Pause;
    });
    assert!(world.plan().is_empty());
}

#[test]
fn paused_nodes_keep_unfit_tasks() {
    let mut world = World::new(1);
    zone(&mut world, 1, "east");
    let mut wanted = spec("web", 1);
    wanted.task.placement.constraints = vec!["node.labels.zone==east".into()];
    let web = world.create(wanted);
    world.settle();
    world.set_node(1, |node| {
        node.spec.availability = Availability::Pause;
        node.spec.annotations.labels.clear();
    });
    assert!(world.plan().is_empty());
    world.set_node(1, |node| node.spec.availability = Availability::Active);
    world.plan();
    shows(
        &world,
        web,
        expect![[r#"
            1 - running pending [no suitable node (scheduling constraints not satisfied on 1 node)]
            1 n1 shutdown rejected [assigned node no longer meets constraints]
        "#]],
    );
}

#[test]
fn satisfied_placement_change_replaces_no_task() {
    let mut world = World::new(2);
    zone(&mut world, 1, "east");
    zone(&mut world, 2, "west");
    let web = world.create(spec("web", 2));
    world.settle();
    world.update(web, |spec| {
        spec.task.placement.constraints = vec!["node.labels.zone!=north".into()]
    });
    world.settle();
    assert_eq!(world.store.task_count(), 2);
    let service = world.store.service(&web).unwrap().clone();
    assert!(service.update_status.is_none(), "nothing is rolled out");
    assert!(
        world
            .store
            .tasks()
            .all(|task| crate::plan::is_current(&world.store, &service, task))
    );
    // One node does not satisfy the next constraint: its task is replaced, the other one stays.
    world.update(web, |spec| {
        spec.task.placement.constraints = vec!["node.labels.zone==east".into()]
    });
    let service = world.store.service(&web).unwrap().clone();
    assert!(
        world
            .store
            .tasks()
            .any(|task| !crate::plan::is_current(&world.store, &service, task))
    );
    world.settle();
    shows(
        &world,
        web,
        expect![[r#"
            1 n1 running running
            2 n1 running running
            2 n2 shutdown shutdown
        "#]],
    );
    // A changed node is checked against the service's current constraints, whatever template the
    // task has.
    zone(&mut world, 1, "west");
    assert!(
        world
            .store
            .tasks()
            .all(|task| task.status.state != TaskState::Running),
        "{}",
        world.show(web)
    );
    // A change of content is an ordinary update.
    world.update(web, |spec| {
        spec.task.placement.constraints.clear();
        spec.task.container.image = "app:2".into();
    });
    world.settle();
    world.now = world.now.after(5 * SECOND);
    world.settle();
    let status = world
        .store
        .service(&web)
        .unwrap()
        .update_status
        .clone()
        .map(|status| status.message);
    assert_eq!(status.as_deref(), Some("update completed"));
    let template = world.store.service(&web).unwrap().template;
    assert!(
        world
            .store
            .tasks()
            .filter(|task| task.desired.wants_run())
            .all(|task| task.template == template)
    );
}

#[test]
fn drain_causes_no_delay_and_no_attempt() {
    let mut world = World::new(1);
    let mut wanted = spec("web", 1);
    wanted.task.restart.max_attempts = 1;
    wanted.task.restart.delay = 30 * SECOND;
    let web = world.create(wanted);
    for _ in 0..3 {
        world.settle();
        world.set_node(1, |node| node.spec.availability = Availability::Drain);
        world.settle();
        assert!(
            world.show(web).contains(
                "1 - running pending [no suitable node (1 node not available for new tasks)]"
            ),
            "{}",
            world.show(web)
        );
        world.set_node(1, |node| node.spec.availability = Availability::Active);
        world.settle();
        assert_eq!(
            world.store.running_tasks(&web),
            1,
            "at once: {}",
            world.show(web)
        );
    }
    // A task that exits by itself waits for the delay and counts.
    let fail = |world: &mut World| {
        let task = world
            .store
            .tasks_of_service(&web)
            .find(|task| task.is_runnable())
            .map(|task| (**task).clone())
            .unwrap();
        world.say(&task, TaskState::Failed);
        world.settle();
    };
    fail(&mut world);
    assert_eq!(world.store.running_tasks(&web), 0);
    world.now = world.agenda.next_wake().unwrap();
    world.settle();
    assert_eq!(world.store.running_tasks(&web), 1);
    fail(&mut world);
    assert!(
        world
            .store
            .tasks_of_service(&web)
            .all(|task| !task.desired.wants_run()),
        "one attempt: {}",
        world.show(web)
    );
}

#[test]
fn drain_ends_tasks_that_are_never_restarted() {
    let mut world = World::new(1);
    let mut wanted = spec("once", 1);
    wanted.task.restart.condition = RestartCondition::None;
    let once = world.create(wanted);
    world.settle();
    world.set_node(1, |node| node.spec.availability = Availability::Drain);
    world.settle();
    world.set_node(1, |node| node.spec.availability = Availability::Active);
    world.settle();
    shows(
        &world,
        once,
        expect![[r#"
            1 n1 shutdown shutdown
        "#]],
    );
}

#[test]
fn lost_node_concerns_its_slots_only() {
    let mut world = World::new(5);
    let web = world.create(spec("web", 10));
    world.settle();
    world.node_status(1, NodeState::Down);
    let plan = world.plan();
    assert!(plan.partial.contains(&web));
    let created = plan.changes().map(|change| match change {
        Change::CreateTasks(new) => new.rows.len(),
        _ => 0,
    });
    assert_eq!(created.sum::<usize>(), 2);
    world.settle();
    assert_eq!(world.store.running_tasks(&web), 10);
    world.agenda.mark_all();
    assert!(world.plan().is_empty(), "nothing was left out");
}
