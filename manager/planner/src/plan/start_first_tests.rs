//! Updates with the order `start-first`: when the old task stops.

use super::update_tests::{new_tasks, running, service, service_with_host_port, set_image, status};
use crate::fixture::World;
use wsw_api::spec::{Availability, UpdateConfig, UpdateOrder};
use wsw_api::task::TaskState;

#[test]
fn start_first_keeps_tasks_until_their_successors_run() {
    let mut world = World::latest(2);
    let web = world.create(service(
        2,
        UpdateConfig {
            order: UpdateOrder::StartFirst,
            ..UpdateConfig::default()
        },
    ));
    world.settle();
    set_image(&mut world, web, "app:2");
    assert_eq!(running(&world, web), (0, 2));
    let new = new_tasks(&world, web);
    assert_eq!(new.len(), 1);
    world.say(&new[0], TaskState::Starting);
    world.plan();
    assert_eq!(running(&world, web), (0, 2));
    world.say(&new[0], TaskState::Running);
    world.plan();
    assert_eq!(running(&world, web), (1, 1));
    world.settle();
    assert_eq!(running(&world, web), (2, 0));
}

#[test]
fn start_first_keeps_a_task_whose_successor_runs_on_a_drained_node() {
    let mut world = World::latest(2);
    let update = UpdateConfig {
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    };
    let web = world.create(service(1, update));
    world.settle();
    set_image(&mut world, web, "app:2");
    let new = new_tasks(&world, web).remove(0);
    let number = (1..=2).find(|it| new.node == Some(crate::fixture::node_id(*it)));
    // One plan sees both changes.
    world.say(&new, TaskState::Running);
    world.set_node(number.unwrap(), |node| {
        node.spec.availability = Availability::Drain;
    });
    world.plan();
    assert_eq!(running(&world, web), (0, 1), "{}", world.show(web));
    world.settle();
    assert_eq!(running(&world, web), (1, 0), "{}", world.show(web));
}

#[test]
fn start_first_with_occupied_host_port_stops_first() {
    let mut world = World::latest(2);
    let web = world.create(service_with_host_port());
    world.settle();
    set_image(&mut world, web, "app:2");
    assert_eq!(running(&world, web), (0, 1));
    assert!(
        status(&world, web)
            .message
            .contains("host-mode port 8080 is in use on all suitable nodes"),
        "{:?}",
        status(&world, web)
    );
    world.settle();
    assert_eq!(running(&world, web), (2, 0));
}

#[test]
fn start_first_keeps_a_task_on_a_paused_node_that_has_the_only_room() {
    let mut one_per_node = service_with_host_port();
    one_per_node.endpoint.ports.clear();
    one_per_node.task.placement.max_replicas = 1;
    for spec in [service_with_host_port(), one_per_node] {
        let mut world = World::latest(2);
        let web = world.create(spec);
        world.settle();
        world.set_node(2, |node| node.spec.availability = Availability::Pause);
        set_image(&mut world, web, "app:2");
        world.settle();
        let (new, old) = running(&world, web);
        assert!(old > 0 && new + old == 2, "{}", world.show(web));
        world.set_node(2, |node| node.spec.availability = Availability::Active);
        world.settle();
        assert_eq!(running(&world, web), (2, 0), "{}", world.show(web));
    }
}
