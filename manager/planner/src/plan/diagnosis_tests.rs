//! Scenarios of services with problems, and of those that only look like it.

use super::diagnosis::{problem, refusals};
use crate::fixture::{World, node_id, spec};
use wsw_api::entry::Change;
use wsw_api::id::ServiceId;
use wsw_api::object::NodeState;
use wsw_api::problem::Kind;
use wsw_api::spec::{Availability, RestartCondition, ServiceMode};
use wsw_api::task::{TaskState, TaskStatus, UNHEALTHY};
use wsw_api::time::SECOND;

fn kind(world: &World, id: ServiceId) -> Option<Kind> {
    let service = world.store.service(&id).unwrap();
    problem(&world.store, service, world.now).map(|problem| problem.kind)
}

/// Ends the running task of a service a second later, and plans its successor.
fn end(world: &mut World, id: ServiceId, state: TaskState, error: &str) {
    world.now = world.now.after(SECOND);
    let mut tasks = world.store.tasks_of_service(&id);
    let task = tasks.find(|task| task.is_runnable()).unwrap().clone();
    drop(tasks);
    let node = task.node.unwrap();
    let status = TaskStatus {
        err: error.into(),
        ..TaskStatus::new(state, world.now, "")
    };
    let session = world.store.session(&node).unwrap();
    world.apply(vec![Change::Statuses {
        node,
        session,
        rows: vec![(task.id, status)],
    }]);
    world.plan();
}

fn restart(world: &mut World) {
    world.now = world.now.after(10 * SECOND);
    world.settle();
}

#[test]
fn crash_loop_stays_a_problem_while_an_attempt_runs() {
    let mut world = World::latest(1);
    let web = world.create(spec("web", 1));
    assert_eq!(kind(&world, web), Some(Kind::Starting));
    world.settle();
    end(
        &mut world,
        web,
        TaskState::Failed,
        "task: non-zero exit (1)",
    );
    assert_eq!(kind(&world, web), Some(Kind::Crashing));
    restart(&mut world);
    assert_eq!(kind(&world, web), None, "one failure is no loop");
    end(
        &mut world,
        web,
        TaskState::Failed,
        "task: non-zero exit (1)",
    );
    restart(&mut world);
    assert_eq!(world.store.running_tasks(&web), 1);
    assert_eq!(kind(&world, web), Some(Kind::Crashing));
    world.now = world.now.after(31 * SECOND);
    assert_eq!(kind(&world, web), None);
}

#[test]
fn errors_of_tasks_name_their_kind() {
    for (state, error, wanted) in [
        (
            TaskState::Failed,
            "task: non-zero exit (137): out of memory",
            Kind::OutOfMemory,
        ),
        (
            TaskState::Failed,
            "task: non-zero exit (137): unhealthy container",
            Kind::Unhealthy,
        ),
        (
            TaskState::Failed,
            "starting container failed: no such file",
            Kind::CannotStart,
        ),
        (TaskState::Rejected, "No such image: web", Kind::NoImage),
        (
            TaskState::Rejected,
            "bind source path does not exist",
            Kind::CannotStart,
        ),
        (TaskState::Complete, "", Kind::Crashing),
    ] {
        let mut world = World::latest(1);
        let web = world.create(spec("web", 1));
        world.settle();
        end(&mut world, web, state, error);
        assert_eq!(kind(&world, web), Some(wanted), "{error}");
        world.update(web, |spec| spec.task.force_update += 1);
        assert_eq!(
            kind(&world, web),
            Some(Kind::Starting),
            "a new version has not failed"
        );
    }
}

#[test]
fn a_running_task_that_is_unhealthy_or_cannot_be_stopped_is_a_problem() {
    let mut world = World::latest(1);
    let web = world.create(spec("web", 1));
    world.settle();
    end(&mut world, web, TaskState::Running, UNHEALTHY);
    assert_eq!(kind(&world, web), Some(Kind::Unhealthy));

    end(&mut world, web, TaskState::Running, "it cannot be stopped");
    world.update(web, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 0 }
    });
    world.plan();
    assert_eq!(kind(&world, web), Some(Kind::Degraded));
    world.settle();
    assert_eq!(kind(&world, web), None);
}

#[test]
fn finished_work_is_no_problem() {
    let mut world = World::latest(1);
    let mut once = spec("once", 1);
    once.task.restart.condition = RestartCondition::OnFailure;
    let once = world.create(once);
    world.settle();
    end(
        &mut world,
        once,
        TaskState::Failed,
        "task: non-zero exit (1)",
    );
    restart(&mut world);
    end(&mut world, once, TaskState::Complete, "");
    assert_eq!(kind(&world, once), None);
}

#[test]
fn each_node_has_its_reason() {
    let mut world = World::latest(4);
    world.node_status(1, NodeState::Down);
    world.set_node(2, |node| node.spec.availability = Availability::Drain);
    world.set_node(3, |node| {
        std::sync::Arc::make_mut(&mut node.description)
            .resources
            .memory_bytes = 64 << 20;
    });
    let mut web = spec("web", 1);
    web.task.resources.reservations.memory_bytes = 128 << 20;
    web.task.placement.constraints = vec!["node.labels.disk == ssd".into()];
    let mut agent = web.clone();
    (agent.annotations.name, agent.mode) = ("agent".into(), ServiceMode::Global);
    let [web, agent] = [web, agent].map(|spec| world.create(spec));
    world.settle();
    assert_eq!(
        [web, agent].map(|id| kind(&world, id)),
        [Some(Kind::NoNode); 2]
    );
    let found = refusals(&world.store, world.store.service(&web).unwrap());
    let reasons = [
        "is down",
        "is drained",
        "has 64 MiB of memory unreserved; a task reserves 128 MiB",
        "does not satisfy node.labels.disk==ssd",
    ];
    let found: Vec<_> = found
        .iter()
        .map(|(node, why)| (node.id, why.as_str()))
        .collect();
    assert_eq!(found, (1..).map(node_id).zip(reasons).collect::<Vec<_>>());
}
