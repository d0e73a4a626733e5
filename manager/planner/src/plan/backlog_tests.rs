//! Updates that are planned in parts: the same steps as planning the whole service, from few slots.

use super::update_tests::{running, service, set_image, status};
use crate::fixture::{World, counter};
use crate::{Dirty, plan};
use std::sync::Arc;
use wsw_api::object::{NodeState, UpdateState};
use wsw_api::spec::{FailureAction, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder};
use wsw_api::task::{DesiredState, Task, TaskState};
use wsw_api::time::SECOND;

const REPLICAS: u64 = 40;

/// Reports the next state of one task, chosen by `round`; every seventh start fails. False if no
/// task has anything to report.
fn report(world: &mut World, round: usize) -> bool {
    let next = |task: &Task| match task.desired {
        _ if !task.is_placed() || !task.status.state.is_live() => None,
        DesiredState::Running => {
            (task.status.state < TaskState::Running).then_some(if round.is_multiple_of(7) {
                TaskState::Failed
            } else {
                TaskState::Running
            })
        }
        DesiredState::Shutdown => Some(TaskState::Shutdown),
        _ => None,
    };
    let tasks = world.store.tasks();
    let reports: Vec<(Arc<Task>, TaskState)> = tasks
        .filter_map(|task| Some((task.clone(), next(task)?)))
        .collect();
    let Some(index) = round.checked_rem(reports.len()) else {
        return false;
    };
    world.say(&reports[index].0, reports[index].1);
    true
}

#[test]
fn parts_have_the_steps_of_the_whole() {
    compare_updates(4, ServiceMode::Replicated { replicas: REPLICAS });
}

#[test]
fn parts_of_a_global_service_have_the_steps_of_the_whole() {
    compare_updates(REPLICAS, ServiceMode::Global);
}

#[test]
fn a_changed_node_is_planned_alone_in_a_global_service() {
    let mut world = World::latest(4);
    let web = world.create(ServiceSpec {
        mode: ServiceMode::Global,
        ..service(1, UpdateConfig::default())
    });
    world.settle();
    for (state, tasks) in [(NodeState::Down, 3), (NodeState::Ready, 4)] {
        world.node_status(2, state);
        let dirty = world.agenda.clone().take(world.now);
        let part = plan(&world.store, &dirty, world.now, &mut counter(4));
        assert!(part.partial.contains(&web) && !part.is_empty());
        world.settle();
        assert_eq!(running(&world, web), (tasks, 0));
    }
}

fn compare_updates(nodes: u64, mode: ServiceMode) {
    for (order, parallelism, delay) in [
        (UpdateOrder::StopFirst, 1, 0),
        (UpdateOrder::StopFirst, 5, SECOND),
        (UpdateOrder::StartFirst, 5, SECOND),
        (UpdateOrder::StartFirst, 0, 0),
    ] {
        let update = UpdateConfig {
            order,
            parallelism,
            delay,
            failure_action: FailureAction::Continue,
            ..UpdateConfig::default()
        };
        let mut world = World::latest(nodes);
        let web = world.create(ServiceSpec {
            mode,
            ..service(1, update)
        });
        world.settle();
        set_image(&mut world, web, "app:next");
        let (mut parts, mut wholes) = (0, 0);
        for round in 0..2_000 {
            if status(&world, web).state == UpdateState::Completed {
                break;
            }
            match round {
                30 => world.node_status(2, NodeState::Down),
                40 => world.node_status(2, NodeState::Ready),
                _ if report(&mut world, round) => {}
                _ => world.now = world.now.max(world.agenda.next_wake().unwrap_or(world.now)),
            }
            let decide = |dirty: &Dirty| plan(&world.store, dirty, world.now, &mut counter(4));
            let part = decide(&world.agenda.clone().take(world.now));
            let whole = decide(&Dirty::everything());
            assert_eq!(part.pieces, whole.pieces, "round {round} of {update:?}");
            if part.partial.contains(&web) {
                parts += 1;
            } else if part.wakes.contains_key(&web) {
                wholes += 1;
            }
            world.plan();
        }
        assert_eq!(status(&world, web).state, UpdateState::Completed);
        // An old task runs until the restart of a new one that has failed.
        world.now = world.now.after(60 * SECOND);
        world.settle();
        assert_eq!(running(&world, web).1, 0, "{update:?}");
        assert!(parts > wholes, "{parts} parts, {wholes} wholes: {update:?}");
    }
}
