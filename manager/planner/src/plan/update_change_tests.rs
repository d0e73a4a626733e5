//! Updates while something else changes: constraints, replicas, nodes.

use super::update_tests::{new_tasks, running, service, service_with_host_port, set_image, status};
use crate::fixture::World;
use wsw_api::object::{NodeState, UpdateState};
use wsw_api::spec::{Availability, FailureAction, RestartCondition, ServiceMode, UpdateConfig};
use wsw_api::task::TaskState;
use wsw_api::time::SECOND;

fn set_zone(world: &mut World, node: u64, zone: &str) {
    world.set_node(node, |node| {
        let labels = &mut node.spec.annotations.labels;
        labels.insert("zone".into(), zone.into());
    });
    world.settle();
}

#[test]
fn new_constraints_move_tasks_within_the_budget() {
    let mut world = World::latest(2);
    set_zone(&mut world, 2, "east");
    let web = world.create(service(4, UpdateConfig::default()));
    world.settle();
    let constrain = |world: &mut World, zone: &str| {
        let constraint = format!("node.labels.zone=={zone}");
        world.update(web, |spec| {
            spec.task.placement.constraints = vec![constraint]
        });
    };
    constrain(&mut world, "nowhere");
    world.settle();
    assert_eq!(running(&world, web), (0, 3), "{}", world.show(web));
    constrain(&mut world, "east");
    assert_eq!(running(&world, web), (0, 3));
    world.settle();
    let away = world.store.tasks_of_service(&web).filter(|task| {
        let node = task.node.and_then(|id| world.store.node(&id));
        task.desired.wants_run() && node.is_none_or(|node| node.description.hostname != "n2")
    });
    assert_eq!(away.count(), 0, "{}", world.show(web));
    assert_eq!(world.store.running_tasks(&web), 4);
}

#[test]
fn unreachable_task_does_not_block_start_first() {
    let mut world = World::latest(3);
    let web = world.create(service_with_host_port());
    world.settle();
    world.node_status(2, NodeState::Down);
    world.settle();
    assert_eq!(running(&world, web), (2, 0), "{}", world.show(web));
    set_image(&mut world, web, "app:2");
    world.settle();
    assert_eq!(running(&world, web), (2, 0), "{}", world.show(web));
}

#[test]
fn unfit_node_does_not_block_a_global_update() {
    let mut world = World::latest(2);
    set_zone(&mut world, 1, "east");
    set_zone(&mut world, 2, "east");
    let mut wanted = service(1, UpdateConfig::default());
    wanted.mode = ServiceMode::Global;
    wanted.task.restart.condition = RestartCondition::None;
    wanted.task.placement.constraints = vec!["node.labels.zone==east".into()];
    let agent = world.create(wanted);
    world.settle();
    let on_first =
        |task: &&std::sync::Arc<wsw_api::Task>| task.node == Some(crate::fixture::node_id(1));
    let exited = world.store.tasks().find(on_first).unwrap().clone();
    world.say(&exited, TaskState::Complete);
    set_zone(&mut world, 1, "west");
    set_image(&mut world, agent, "app:2");
    world.settle();
    assert_eq!(running(&world, agent), (1, 0), "{}", world.show(agent));
}

#[test]
fn global_update_completes_without_a_paused_node() {
    let mut world = World::latest(2);
    let mut wanted = service(1, UpdateConfig::default());
    wanted.mode = ServiceMode::Global;
    let agent = world.create(wanted);
    world.settle();
    let set = |world: &mut World, availability| {
        world.set_node(1, |node| node.spec.availability = availability);
        world.settle();
    };
    set(&mut world, Availability::Pause);
    set_image(&mut world, agent, "app:2");
    world.settle();
    world.now = world.now.after(5 * SECOND);
    world.settle();
    assert_eq!(running(&world, agent), (1, 1));
    assert_eq!(status(&world, agent).state, UpdateState::Completed);
    set(&mut world, Availability::Active);
    assert_eq!(running(&world, agent), (2, 0));
    assert_eq!(status(&world, agent).state, UpdateState::Updating);
}

#[test]
fn change_of_the_replicas_continues_an_update() {
    let mut world = World::latest(2);
    let web = world.create(service(
        1,
        UpdateConfig {
            failure_action: FailureAction::Rollback,
            ..UpdateConfig::default()
        },
    ));
    world.settle();
    set_image(&mut world, web, "app:broken");
    let before = status(&world, web);
    world.now = world.now.after(SECOND);
    world.update(web, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 2 };
    });
    assert_eq!(status(&world, web), before);
    let mut tasks = new_tasks(&world, web).into_iter();
    let failing = tasks.find(|task| task.replaces.is_some()).unwrap();
    world.say(&failing, TaskState::Failed);
    world.plan();
    let paused = status(&world, web);
    assert_eq!(
        paused.state,
        UpdateState::Paused,
        "the previous spec has the same tasks"
    );
}

#[test]
fn updated_task_of_a_lost_node_counts_in_the_budget() {
    let mut world = World::latest(2);
    let config = UpdateConfig {
        delay: 10 * SECOND,
        ..UpdateConfig::default()
    };
    let web = world.create(service(2, config));
    world.settle();
    set_image(&mut world, web, "app:2");
    world.settle();
    assert_eq!(running(&world, web), (1, 1), "{}", world.show(web));
    let updated = new_tasks(&world, web).remove(0);
    let is_its_node = |number: &u64| updated.node == Some(crate::fixture::node_id(*number));
    // The delay expires in the same plan as the node goes down.
    world.now = world.now.after(10 * SECOND);
    world.node_status((1..=2).find(is_its_node).unwrap(), NodeState::Down);
    world.plan();
    assert_eq!(running(&world, web), (0, 1), "{}", world.show(web));
    world.settle();
    world.now = world.now.after(10 * SECOND);
    world.settle();
    assert_eq!(running(&world, web), (2, 0), "{}", world.show(web));
}
