//! Scenarios of dependencies between services.

use crate::fixture::{World, spec};
use expect_test::{Expect, expect};
use std::sync::Arc;
use wsw_api::automation::Scale;
use wsw_api::control::Write;
use wsw_api::entry::Change;
use wsw_api::health::HealthConfig;
use wsw_api::id::ServiceId;
use wsw_api::labels::{AFTER, SCALE_MAX, SCALE_MIN, SCALE_TARGET};
use wsw_api::object::NodeState;
use wsw_api::spec::{RestartCondition, ServiceMode, ServiceSpec};
use wsw_api::task::{Task, TaskState};
use wsw_api::time::SECOND;

/// Service with these dependencies.
fn after(name: &str, replicas: u64, dependencies: &str) -> ServiceSpec {
    let mut wanted = spec(name, replicas);
    let labels = &mut wanted.annotations.labels;
    labels.insert(AFTER.into(), dependencies.into());
    wanted.task.restart.delay = 0;
    wanted
}

fn job(name: &str) -> ServiceSpec {
    let mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 2,
    };
    ServiceSpec {
        mode,
        ..spec(name, 0)
    }
}

fn shows(world: &World, service: ServiceId, want: Expect) {
    want.assert_eq(&world.show(service));
}

fn tasks(world: &World, service: ServiceId) -> Vec<Task> {
    let tasks = world.store.tasks_of_service(&service);
    tasks.map(|task| (**task).clone()).collect()
}

/// Reports this state for all tasks of the service that run or are to run, and plans.
fn say_all(world: &mut World, service: ServiceId, state: TaskState) {
    world.now = world.now.after(SECOND);
    for task in tasks(world, service) {
        if task.is_runnable() {
            world.say(&task, state);
        }
    }
    while world.agenda.is_due(world.now) {
        world.plan();
    }
}

fn is_held(world: &World, service: ServiceId) -> bool {
    let tasks = tasks(world, service);
    tasks.iter().any(|task| !task.is_placed())
}

#[test]
fn tasks_wait_until_the_dependency_is_healthy() {
    let mut world = World::new(2);
    let web = world.create(after("web", 1, "db"));
    shows(
        &world,
        web,
        expect![[r#"
            1 - running pending [waits for service db to be healthy; it does not exist]
        "#]],
    );
    let db = world.create(spec("db", 1));
    world.plan();
    shows(
        &world,
        web,
        expect![[r#"
            1 - running pending [waits for service db to be healthy]
        "#]],
    );
    // With a health check a task is `starting` until it is healthy.
    say_all(&mut world, db, TaskState::Starting);
    assert!(is_held(&world, web));
    say_all(&mut world, db, TaskState::Running);
    assert!(!is_held(&world, web), "{}", world.show(web));
}

#[test]
fn global_tasks_wait_on_their_nodes() {
    let mut world = World::new(2);
    let db = world.create(spec("db", 1));
    let agent = world.create(ServiceSpec {
        mode: ServiceMode::Global,
        ..after("agent", 0, "db")
    });
    shows(
        &world,
        agent,
        expect![[r#"
            0 n1 running pending [waits for service db to be healthy]
            0 n2 running pending [waits for service db to be healthy]
        "#]],
    );
    say_all(&mut world, db, TaskState::Running);
    assert!(!is_held(&world, agent));
}

#[test]
fn names_refer_to_the_same_stack_first() {
    let mut world = World::new(1);
    let other = world.create(spec("db", 1));
    world.create(spec("shop_db", 1));
    let mut web = after("shop_web", 1, "db");
    let labels = &mut web.annotations.labels;
    labels.insert("com.docker.stack.namespace".into(), "shop".into());
    let web = world.create(web);
    say_all(&mut world, other, TaskState::Running);
    assert!(is_held(&world, web));
    world.settle();
    assert!(!is_held(&world, web));
}

#[test]
fn started_needs_no_successful_health_check() {
    let mut world = World::new(1);
    let mut cache = spec("cache", 1);
    cache.task.container.healthcheck = Some(HealthConfig::default());
    let cache = world.create(cache);
    let web = world.create(after("web", 1, "cache:started"));
    say_all(&mut world, cache, TaskState::Preparing);
    assert!(is_held(&world, web));
    say_all(&mut world, cache, TaskState::Starting);
    assert!(!is_held(&world, web));
}

#[test]
fn completed_waits_for_the_whole_job() {
    let mut world = World::new(1);
    let migrate = world.create(job("migrate"));
    let web = world.create(after("web", 1, "migrate:completed"));
    say_all(&mut world, migrate, TaskState::Running);
    say_all(&mut world, migrate, TaskState::Complete);
    assert!(is_held(&world, web), "one of two tasks has completed");
    say_all(&mut world, migrate, TaskState::Failed);
    assert!(is_held(&world, web));
    world.now = world.now.after(60 * SECOND);
    world.plan();
    say_all(&mut world, migrate, TaskState::Complete);
    assert!(!is_held(&world, web), "{}", world.show(migrate));
}

#[test]
fn service_that_ran_once_counts_as_completed() {
    let mut world = World::new(1);
    let mut once = spec("init", 1);
    once.task.restart.condition = RestartCondition::None;
    let init = world.create(once);
    let web = world.create(after("web", 1, "init:completed"));
    say_all(&mut world, init, TaskState::Running);
    assert!(is_held(&world, web));
    say_all(&mut world, init, TaskState::Complete);
    assert!(!is_held(&world, web));
}

#[test]
fn started_service_no_longer_needs_its_dependency() {
    let mut world = World::new(2);
    let db = world.create(spec("db", 1));
    let web = world.create(after("web", 2, "db"));
    world.settle();
    for task in tasks(&world, db) {
        world.say(&task, TaskState::Failed);
    }
    world.plan();
    assert_eq!(world.store.running_tasks(&web), 2, "it keeps running");
    world.write(Write::RemoveService { id: db }).unwrap();
    world.settle();
    assert_eq!(world.store.service(&db), None);
    // Successors and further replicas start, too.
    world.node_status(1, NodeState::Down);
    world.settle();
    world.update(web, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 3 }
    });
    world.settle();
    assert_eq!(world.store.running_tasks(&web), 3, "{}", world.show(web));
}

#[test]
fn new_constraints_need_no_dependency_again() {
    let mut world = World::new(1);
    let db = world.create(spec("db", 1));
    let web = world.create(after("web", 1, "db"));
    world.settle();
    world.update(web, |spec| {
        spec.task.placement.constraints = vec!["node.role==worker".into()];
    });
    world.settle();
    for service in [db, web] {
        for task in tasks(&world, service) {
            world.say(&task, TaskState::Failed);
        }
    }
    world.plan();
    assert_eq!(tasks(&world, web).len(), 2, "{}", world.show(web));
    assert!(!is_held(&world, web), "{}", world.show(web));
}

#[test]
fn update_stops_no_task_until_dependency_is_ready() {
    let mut world = World::latest(1);
    let migrate = world.create(job("migrate"));
    let web = world.create(after("web", 2, "migrate:completed"));
    for _ in 0..2 {
        say_all(&mut world, migrate, TaskState::Complete);
    }
    world.settle();
    world.update(migrate, |_| {});
    world.update(web, |spec| spec.task.container.image = "app:2".into());
    world.settle();
    assert_eq!(world.store.running_tasks(&web), 2);
    let message = |world: &World| {
        let status = world.store.service(&web).unwrap().update_status.clone();
        status.unwrap().message
    };
    assert_eq!(
        message(&world),
        "update in progress; it waits for service migrate to be completed"
    );
    for _ in 0..2 {
        say_all(&mut world, migrate, TaskState::Complete);
    }
    assert_eq!(message(&world), "update in progress");
    world.settle();
    world.now = world.now.after(5 * SECOND);
    world.settle();
    assert_eq!(message(&world), "update completed");
}

#[test]
fn dependency_without_replicas_holds_nothing_back() {
    let mut world = World::latest(1);
    let db = world.create(spec("db", 1));
    let web = world.create(after("web", 1, "db"));
    assert!(is_held(&world, web));
    world.update(db, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 0 }
    });
    world.settle();
    assert!(!is_held(&world, web));
}

#[test]
fn sleeping_dependency_holds_nothing_back() {
    let mut world = World::latest(1);
    let mut sleeper = spec("api", 1);
    for (name, value) in [
        (SCALE_MIN, "0"),
        (SCALE_MAX, "3"),
        (SCALE_TARGET, "inflight=20"),
    ] {
        let labels = &mut sleeper.annotations.labels;
        labels.insert(name.into(), value.into());
    }
    let sleeper = world.create(sleeper);
    let web = world.create(after("web", 1, "api"));
    assert!(is_held(&world, web));
    let scale = Scale {
        replicas: 0,
        since: world.now,
        reason: Arc::from("no requests"),
        is_manual: false,
    };
    world.apply(vec![Change::SetScale {
        service: sleeper,
        scale: Some(scale),
    }]);
    world.settle();
    assert!(!is_held(&world, web));
}

#[test]
fn each_job_run_waits_for_its_dependency() {
    let mut world = World::new(1);
    let db = world.create(spec("db", 1));
    let mut report = job("report");
    report.annotations = after("report", 0, "db").annotations;
    let report = world.create(report);
    world.settle();
    assert_eq!(world.store.running_tasks(&report), 1);
    for task in tasks(&world, db) {
        world.say(&task, TaskState::Failed);
    }
    world.update(report, |_| {});
    assert!(is_held(&world, report));
    world.now = world.now.after(60 * SECOND);
    world.settle();
    assert_eq!(world.store.running_tasks(&report), 1);
}
