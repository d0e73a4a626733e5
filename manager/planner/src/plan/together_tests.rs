//! Tests of joined services, and of one-off tasks.

use crate::fixture::{World, spec};
use std::collections::BTreeMap;
use wsw_api::control::Write;
use wsw_api::labels::{ONE_OFF, PID};
use wsw_api::spec::{Availability, ServiceSpec};
use wsw_api::task::TaskState;
use wsw_api::time::SECOND;
use wsw_api::{NodeId, ServiceId};

fn labelled(name: &str, replicas: u64, label: &str, value: &str) -> ServiceSpec {
    let mut spec = spec(name, replicas);
    (spec.task.container.labels).insert(label.into(), value.into());
    spec
}

/// Nodes of the running tasks, by slot.
fn places(world: &World, service: ServiceId) -> BTreeMap<u32, NodeId> {
    let tasks = world.store.tasks_of_service(&service);
    let running = tasks.filter(|it| it.is_runnable() && it.status.state == TaskState::Running);
    running.filter_map(|it| Some((it.slot, it.node?))).collect()
}

fn pass(world: &mut World, seconds: i64) {
    for _ in 0..seconds {
        world.now = world.now.after(SECOND);
        world.settle();
    }
}

#[test]
fn follower_waits_for_its_partner_and_goes_with_it() {
    let mut world = World::latest(3);
    let follower = world.create(labelled("sidecar", 4, PID, "service:app"));
    world.settle();
    assert!(world.show(follower).contains("app, whose task it joins"));
    let partner = world.create(spec("app", 3));
    for drained in [None, Some(1), Some(2)] {
        if let Some(node) = drained {
            world.set_node(node, |it| it.spec.availability = Availability::Drain);
        }
        pass(&mut world, 30);
        let mut expected = places(&world, partner);
        assert_eq!(expected.len(), 3);
        // A further slot joins the first one.
        expected.insert(4, expected[&1]);
        assert_eq!(places(&world, follower), expected, "{drained:?}");
    }
}

#[test]
fn cycle_is_refused() {
    let mut world = World::latest(1);
    world.create(labelled("a", 1, PID, "service:b"));
    world.create(labelled("b", 1, PID, "service:c"));
    let spec = Box::new(labelled("c", 1, PID, "service:a"));
    let error = world.write(Write::CreateService { spec }).unwrap_err();
    assert!(error.message.contains("c -> a -> b -> c"), "{error}");
}

#[test]
fn one_off_service_is_removed_only_when_its_task_does_not_run() {
    let mut world = World::latest(1);
    let mut once = labelled("db-run", 1, ONE_OFF, "db");
    once.task.restart.condition = wsw_api::spec::RestartCondition::None;
    let id = world.create(once);
    pass(&mut world, 900);
    let task = world.store.tasks_of_service(&id).next().unwrap().clone();
    assert_eq!(task.status.state, TaskState::Running);
    world.say(&task, TaskState::Complete);
    pass(&mut world, 310);
    assert!(world.store.service_by_name("db-run").is_none());
}
