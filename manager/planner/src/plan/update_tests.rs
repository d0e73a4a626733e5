//! Updates: budget, order, monitoring, failure actions, rollback.

use crate::fixture::{World, node, spec};
use std::sync::Arc;
use wsw_api::control::{Rollback, Write};
use wsw_api::entry::Change;
use wsw_api::id::ServiceId;
use wsw_api::object::{NodeState, UpdateState, UpdateStatus};
use wsw_api::spec::{
    Availability, FailureAction, PortConfig, PublishMode, RestartCondition, ServiceMode,
    ServiceSpec, UpdateConfig, UpdateOrder,
};
use wsw_api::task::{Task, TaskState};
use wsw_api::time::SECOND;

pub(super) fn service(replicas: u64, update: UpdateConfig) -> ServiceSpec {
    ServiceSpec {
        update: Some(update),
        ..spec("web", replicas)
    }
}

/// Two replicas with a host-mode port, updated with `start-first`.
pub(super) fn service_with_host_port() -> ServiceSpec {
    let update = UpdateConfig {
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    };
    let mut spec = service(2, update);
    spec.endpoint.ports = vec![PortConfig {
        target: 80,
        published: 8080,
        mode: PublishMode::Host,
        ..PortConfig::default()
    }];
    spec
}

pub(super) fn status(world: &World, id: ServiceId) -> UpdateStatus {
    let service = world.store.service(&id).unwrap();
    service.update_status.clone().unwrap()
}

/// Tasks that run and are wanted: those of the current template, and older ones.
pub(super) fn running(world: &World, id: ServiceId) -> (usize, usize) {
    let template = world.store.service(&id).unwrap().template;
    let tasks = world.store.tasks_of_service(&id);
    let running: Vec<&Arc<Task>> = tasks
        .filter(|task| task.desired.wants_run() && task.status.state == TaskState::Running)
        .collect();
    let new = running.iter().filter(|task| task.template == template);
    let new = new.count();
    (new, running.len() - new)
}

pub(super) fn new_tasks(world: &World, id: ServiceId) -> Vec<Arc<Task>> {
    let template = world.store.service(&id).unwrap().template;
    let tasks = world.store.tasks_of_service(&id);
    tasks
        .filter(|task| task.template == template && task.desired.wants_run())
        .cloned()
        .collect()
}

pub(super) fn set_image(world: &mut World, id: ServiceId, image: &str) {
    world.update(id, |spec| spec.task.container.image = image.into());
}

/// Lets every new task of the service fail at once, until nothing is left to do.
fn fail_new_tasks(world: &mut World, id: ServiceId, image: &str) {
    for _ in 0..40 {
        let failing: Vec<Arc<Task>> = world
            .store
            .tasks_of_service(&id)
            .filter(|task| {
                let template = world.store.template(&id, task.template).unwrap();
                let waits = task.status.state < TaskState::Running;
                template.spec.container.image == image && waits && task.desired.wants_run()
            })
            .cloned()
            .collect();
        for task in failing {
            world.say(&task, TaskState::Failed);
        }
        world.plan();
        let stopping: Vec<Arc<Task>> = world.store.tasks().cloned().collect();
        for task in stopping {
            let is_of_image = world
                .store
                .template(&id, task.template)
                .is_some_and(|template| template.spec.container.image == image);
            if task.status.state.is_live() && !(is_of_image && task.desired.wants_run()) {
                let next = if task.desired.wants_run() {
                    TaskState::Running
                } else {
                    TaskState::Shutdown
                };
                world.say(&task, next);
            }
        }
        world.plan();
    }
}

#[test]
fn delay_separates_batches_of_the_parallelism() {
    let mut world = World::latest(3);
    let web = world.create(service(
        5,
        UpdateConfig {
            parallelism: 2,
            delay: 4 * SECOND,
            ..UpdateConfig::default()
        },
    ));
    world.settle();
    set_image(&mut world, web, "app:2");
    let mut seen = Vec::new();
    for _ in 0..4 {
        world.settle();
        seen.push(running(&world, web));
        world.now = world.now.after(3 * SECOND);
        world.settle();
        assert_eq!(running(&world, web), *seen.last().unwrap(), "too early");
        world.now = world.now.after(SECOND);
    }
    assert_eq!(seen, [(2, 3), (4, 1), (5, 0), (5, 0)]);
    let done = status(&world, web);
    assert_eq!(done.message, "update completed");
    assert_eq!(done.progress.unwrap().slots, 5);
}

#[test]
fn update_completes_after_its_last_task_was_monitored() {
    let mut world = World::latest(1);
    let web = world.create(service(1, UpdateConfig::default()));
    world.settle();
    set_image(&mut world, web, "app:2");
    world.settle();
    assert_eq!(status(&world, web).message, "update in progress");
    let end = world.now.after(5 * SECOND);
    assert_eq!(world.agenda.next_wake(), Some(end));
    world.now = end;
    world.settle();
    let done = status(&world, web);
    assert_eq!(
        (done.state, done.completed_at),
        (UpdateState::Completed, Some(end))
    );
    assert_eq!(world.agenda.next_wake(), None);
}

#[test]
fn parallelism_zero_replaces_all_tasks_at_once() {
    let mut world = World::latest(2);
    let web = world.create(service(
        6,
        UpdateConfig {
            parallelism: 0,
            ..UpdateConfig::default()
        },
    ));
    world.settle();
    set_image(&mut world, web, "app:2");
    assert_eq!(running(&world, web), (0, 0));
}

#[test]
fn failed_update_pauses_and_keeps_the_old_tasks() {
    let mut world = World::latest(2);
    let web = world.create(service(4, UpdateConfig::default()));
    world.settle();
    set_image(&mut world, web, "app:broken");
    fail_new_tasks(&mut world, web, "app:broken");
    let paused = status(&world, web);
    assert_eq!(paused.state, UpdateState::Paused);
    assert!(
        paused
            .message
            .starts_with("update paused due to failure or early termination of task "),
        "{paused:?}"
    );
    assert_eq!(running(&world, web), (0, 3));
    // A new spec starts a new update.
    set_image(&mut world, web, "app:3");
    for _ in 0..3 {
        world.settle();
        world.now = world.now.after(10 * SECOND);
    }
    assert_eq!(running(&world, web), (4, 0));
    assert_eq!(status(&world, web).state, UpdateState::Completed);
}

#[test]
fn failed_update_rolls_back_once() {
    let mut world = World::latest(2);
    let web = world.create(service(
        4,
        UpdateConfig {
            failure_action: FailureAction::Rollback,
            ..UpdateConfig::default()
        },
    ));
    world.settle();
    let before = world.store.service(&web).unwrap().clone();
    set_image(&mut world, web, "app:broken");
    fail_new_tasks(&mut world, web, "app:broken");
    world.now = world.now.after(60 * SECOND);
    world.settle();
    let after = world.store.service(&web).unwrap().clone();
    assert_eq!(
        (&after.spec, after.template),
        (&before.spec, before.template)
    );
    assert_eq!(after.previous_spec, None, "there is one level");
    assert_eq!(
        after.update_status.as_ref().unwrap().state,
        UpdateState::RollbackCompleted
    );
    assert_eq!(running(&world, web), (4, 0));
}

#[test]
fn update_continues_within_its_failure_ratio() {
    let mut world = World::latest(2);
    let web = world.create(service(
        4,
        UpdateConfig {
            parallelism: 1,
            max_failure_ratio_ppm: 250_000,
            ..UpdateConfig::default()
        },
    ));
    world.settle();
    set_image(&mut world, web, "app:2");
    let first = new_tasks(&world, web)[0].clone();
    world.settle();
    let again = world.store.task(&first.id).unwrap().clone();
    world.say(&again, TaskState::Failed);
    world.plan();
    assert_eq!(status(&world, web).progress.unwrap().failures, 1);
    assert_eq!(status(&world, web).state, UpdateState::Updating);
    let second = new_tasks(&world, web)
        .into_iter()
        .find(|task| task.attempts == 0)
        .unwrap();
    world.say(&second, TaskState::Failed);
    world.plan();
    assert_eq!(status(&world, web).state, UpdateState::Paused);
}

#[test]
fn end_after_the_monitored_time_is_no_failure() {
    let mut world = World::latest(1);
    let web = world.create(service(
        2,
        UpdateConfig {
            delay: 60 * SECOND,
            ..UpdateConfig::default()
        },
    ));
    world.settle();
    set_image(&mut world, web, "app:2");
    world.settle();
    world.now = world.now.after(61 * SECOND);
    let new = new_tasks(&world, web)[0].clone();
    world.say(&new, TaskState::Failed);
    world.plan();
    assert_eq!(status(&world, web).state, UpdateState::Updating);
}

#[test]
fn end_within_the_delay_is_a_failure() {
    let mut world = World::latest(1);
    let config = UpdateConfig {
        delay: 20 * SECOND,
        monitor: 5 * SECOND,
        ..UpdateConfig::default()
    };
    let web = world.create(service(1, config));
    world.settle();
    set_image(&mut world, web, "app:2");
    world.settle();
    world.now = world.now.after(8 * SECOND);
    let task = new_tasks(&world, web).remove(0);
    world.say(&task, TaskState::Failed);
    world.plan();
    assert_eq!(status(&world, web).state, UpdateState::Paused);
}

#[test]
fn newer_update_supersedes_one_in_progress() {
    let mut world = World::latest(2);
    let web = world.create(service(4, UpdateConfig::default()));
    world.settle();
    set_image(&mut world, web, "app:2");
    set_image(&mut world, web, "app:3");
    let tasks = world.store.tasks_of_service(&web);
    let wanted = tasks.filter(|task| task.desired.wants_run()).count();
    assert_eq!(wanted, 4);
    assert_eq!(
        running(&world, web),
        (0, 3),
        "the slot in progress comes first"
    );
    world.settle();
    assert_eq!(running(&world, web), (4, 0));
}

#[test]
fn new_leader_continues_an_update() {
    let mut world = World::latest(2);
    let web = world.create(service(
        4,
        UpdateConfig {
            delay: 10 * SECOND,
            ..UpdateConfig::default()
        },
    ));
    world.settle();
    set_image(&mut world, web, "app:2");
    world.settle();
    world.agenda = crate::Agenda::new();
    world.settle();
    assert_eq!(running(&world, web), (1, 3), "the delay is not over");
    world.now = world.now.after(10 * SECOND);
    world.settle();
    assert_eq!(running(&world, web), (2, 2));
}

#[test]
fn global_service_updates_one_node_at_a_time() {
    let mut world = World::latest(3);
    let mut wanted = service(1, UpdateConfig::default());
    wanted.mode = ServiceMode::Global;
    let agent = world.create(wanted);
    world.settle();
    set_image(&mut world, agent, "app:2");
    assert_eq!(running(&world, agent), (0, 2));
    world.settle();
    assert_eq!(running(&world, agent), (3, 0));
    world.now = world.now.after(5 * SECOND);
    world.settle();
    assert_eq!(status(&world, agent).state, UpdateState::Completed);
}

#[test]
fn drained_node_takes_no_part_in_global_updates() {
    let mut world = World::latest(3);
    let mut wanted = service(1, UpdateConfig::default());
    wanted.mode = ServiceMode::Global;
    let agent = world.create(wanted);
    world.settle();
    world.set_node(1, |node| node.spec.availability = Availability::Drain);
    world.node_status(2, NodeState::Down);
    world.settle();
    set_image(&mut world, agent, "app:2");
    world.settle();
    world.now = world.now.after(5 * SECOND);
    world.settle();
    assert_eq!(running(&world, agent), (1, 0));
    assert_eq!(status(&world, agent).state, UpdateState::Completed);
}

#[test]
fn update_proceeds_while_half_the_nodes_are_gone() {
    let mut world = World::latest(4);
    let web = world.create(service(
        8,
        UpdateConfig {
            parallelism: 2,
            ..UpdateConfig::default()
        },
    ));
    world.settle();
    set_image(&mut world, web, "app:2");
    world.node_status(3, NodeState::Down);
    world.node_status(4, NodeState::Down);
    for _ in 0..10 {
        world.settle();
        world.now = world.now.after(5 * SECOND);
    }
    assert_eq!(running(&world, web), (8, 0));
    assert_eq!(status(&world, web).state, UpdateState::Completed);
}

#[test]
fn ended_tasks_are_updated_within_the_budget() {
    let mut world = World::latest(2);
    let mut wanted = service(3, UpdateConfig::default());
    wanted.task.restart.condition = RestartCondition::None;
    let once = world.create(wanted);
    world.settle();
    for task in world.store.tasks().cloned().collect::<Vec<_>>() {
        world.say(&task, TaskState::Complete);
    }
    world.settle();
    set_image(&mut world, once, "app:2");
    assert_eq!(new_tasks(&world, once).len(), 1);
    world.settle();
    assert_eq!(running(&world, once), (3, 0));
}

#[test]
fn manual_rollback_follows_the_rollback_config() {
    let mut world = World::latest(2);
    let mut wanted = service(
        4,
        UpdateConfig {
            parallelism: 0,
            ..UpdateConfig::default()
        },
    );
    wanted.rollback = Some(UpdateConfig {
        parallelism: 3,
        ..UpdateConfig::default()
    });
    let web = world.create(wanted);
    world.settle();
    set_image(&mut world, web, "app:2");
    world.settle();
    let service = world.store.service(&web).unwrap().clone();
    let rollback = Write::UpdateService {
        id: web,
        version: service.meta.version,
        spec: Box::new((*service.spec).clone()),
        rollback: Rollback::Previous,
        is_scaling: false,
    };
    world.write(rollback).unwrap();
    assert_eq!(running(&world, web), (0, 1));
    assert_eq!(status(&world, web).message, "manually requested rollback");
    world.settle();
    world.now = world.now.after(5 * SECOND);
    world.settle();
    assert_eq!(status(&world, web).state, UpdateState::RollbackCompleted);
}

#[test]
fn swarm_with_an_old_manager_stores_no_counters() {
    let mut world = World::new(2);
    let web = world.create(service(2, UpdateConfig::default()));
    world.settle();
    set_image(&mut world, web, "app:2");
    world.settle();
    assert_eq!(status(&world, web).progress, None);
    assert!(world.store.tasks().all(|task| task.running_at.is_none()));
    world.apply(vec![Change::PutNode(Box::new(node(3)))]);
    world.now = world.now.after(5 * SECOND);
    world.settle();
    assert_eq!(status(&world, web).state, UpdateState::Completed);
}
