//! The tasks of a stack never have more memory than it is granted.

use super::tests::{grant, service, world};
use crate::fixture::{World, node_id};
use wsw_api::control::Write;
use wsw_api::id::ServiceId;
use wsw_api::labels::{CRON, CRON_OVERLAP};
use wsw_api::object::NodeState;
use wsw_api::spec::{ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder};
use wsw_api::time::MINUTE;

const WAITS: &str = "have the memory that it is granted";

fn limited(name: &str) -> ServiceSpec {
    let mut spec = service("shop", name);
    spec.task.resources.limits.memory_bytes = 64 << 20;
    spec
}

fn with_limit(mut world: World, limit: &str) -> World {
    grant(&mut world, "shop", &[("memory", limit)]);
    world
}

fn placed(world: &World) -> usize {
    let tasks = world.store.tasks();
    (tasks.filter(|it| it.is_placed() && it.status.state.is_live())).count()
}

/// Lets everything happen that is due. Returns the highest number of tasks on nodes.
fn peak(world: &mut World) -> usize {
    let step = |_| {
        world.plan();
        let count = placed(world);
        world.work();
        count
    };
    (0..20).map(step).max().unwrap()
}

fn runs(world: &World, id: ServiceId) -> bool {
    let mut tasks = world.store.tasks_of_service(&id);
    let template = world.store.service(&id).unwrap().template;
    tasks.any(|it| it.template == template && it.status.state == wsw_api::TaskState::Running)
}

#[test]
fn runs_of_a_job_overlap_as_far_as_they_fit() {
    let mut world = with_limit(world(), "128m");
    let mut spec = limited("job");
    spec.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    let labels = [(CRON, "* * * * *"), (CRON_OVERLAP, "true")];
    (spec.annotations.labels).extend(labels.map(|(name, it)| (name.into(), it.into())));
    let id = world.create(spec);
    let minute = |_| {
        world.now = world.now.after(MINUTE);
        peak(&mut world)
    };
    assert_eq!(Vec::from_iter((0..4).map(minute)), [1, 2, 2, 2]);
    assert!(world.show(id).contains(WAITS), "{}", world.show(id));
}

#[test]
fn a_successor_starts_first_only_if_it_fits() {
    for (limit, tasks) in [("64m", 1), ("128m", 2)] {
        let mut world = with_limit(world(), limit);
        let mut spec = limited("web");
        spec.update = Some(UpdateConfig {
            order: UpdateOrder::StartFirst,
            ..UpdateConfig::default()
        });
        let id = world.create(spec);
        world.settle();
        world.update(id, |spec| spec.task.container.image = "next".into());
        assert_eq!(peak(&mut world), tasks, "{limit}");
        assert!(runs(&world, id), "{}", world.show(id));
    }
}

#[test]
fn a_stopping_task_keeps_its_memory() {
    let mut world = with_limit(world(), "64m");
    let id = world.create(limited("old"));
    world.settle();
    world.write(Write::RemoveService { id }).unwrap();
    let id = world.create(limited("new"));
    assert!(world.show(id).contains(WAITS), "{}", world.show(id));
    assert_eq!(peak(&mut world), 1);
    assert!(runs(&world, id), "{}", world.show(id));
}

#[test]
fn a_global_service_does_not_grow_past_the_limit() {
    let mut world = World::latest(3);
    let mut spec = limited("agent");
    spec.mode = ServiceMode::Global;
    for node in [2, 3] {
        world.node_status(node, NodeState::Down);
    }
    world.create(spec);
    let mut world = with_limit(world, "128m");
    for node in [2, 3] {
        world.node_status(node, NodeState::Ready);
    }
    assert_eq!(peak(&mut world), 2);
}

#[test]
fn a_task_is_replaced_after_the_loss_of_its_node_and_under_a_lower_limit() {
    let mut world = with_limit(World::latest(2), "64m");
    let id = world.create(limited("web"));
    world.settle();
    let mut world = with_limit(world, "32m");
    world.node_status(1, NodeState::Down);
    world.settle();
    let mut wanted = world.store.tasks_of_service(&id);
    assert!(wanted.any(|it| it.is_runnable() && it.node == Some(node_id(2))));
}
