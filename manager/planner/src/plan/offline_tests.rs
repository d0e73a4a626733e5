//! Tests of services that keep their tasks on offline nodes.

use super::claim_tests::{set_availability, wanted};
use crate::fixture::{World, spec};
use wsw_api::id::ServiceId;
use wsw_api::labels::OFFLINE;
use wsw_api::object::{NodeState, UpdateState};
use wsw_api::spec::{Availability, ServiceMode};
use wsw_api::time::SECOND;

/// A task on each of two nodes, the first of which has been down for two days.
fn fleet(mode: ServiceMode) -> (World, ServiceId) {
    let (mut world, mut spec) = (World::latest(2), spec("web", 2));
    spec.mode = mode;
    spec.annotations
        .labels
        .insert(OFFLINE.into(), "keep".into());
    let id = world.create(spec);
    world.settle();
    let before = world.show(id);
    world.node_status(1, NodeState::Down);
    pass(&mut world, 48 * 3_600);
    assert_eq!(world.show(id), before);
    (world, id)
}

fn pass(world: &mut World, seconds: u64) {
    world.settle();
    world.now = world.now.after(seconds * SECOND);
    world.settle();
}

const TWO: ServiceMode = ServiceMode::Replicated { replicas: 2 };

#[test]
fn update_skips_an_offline_node_and_reaches_it_later() {
    for mode in [ServiceMode::Global, TWO] {
        let (mut world, id) = fleet(mode);
        let outdated = |world: &World| {
            let service = world.store.service(&id).unwrap();
            assert_eq!(
                service.update_status.as_ref().unwrap().state,
                UpdateState::Completed
            );
            let all = world
                .store
                .tasks_of_service(&id)
                .filter(|task| task.desired.wants_run());
            all.filter(|task| task.template != service.template).count()
        };
        world.update(id, |spec| spec.task.force_update += 1);
        pass(&mut world, 60);
        assert_eq!(outdated(&world), 1);
        world.node_status(1, NodeState::Ready);
        pass(&mut world, 60);
        assert_eq!((outdated(&world), world.store.running_tasks(&id)), (0, 2));
    }
}

#[test]
fn drain_leave_or_label_releases_the_task() {
    let releases: [fn(&mut World, ServiceId); 3] = [
        |world, _| set_availability(world, 1, Availability::Drain),
        |world, _| {
            world.set_node(1, |node| {
                node.status.goodbye = Some(wsw_api::presence::Goodbye::Leaving)
            })
        },
        |world, id| world.update(id, |spec| spec.annotations.labels.clear()),
    ];
    for release in releases {
        let (mut world, id) = fleet(TWO);
        release(&mut world, id);
        world.settle();
        assert_eq!(
            wanted(&world, id),
            "1 n2 running running, 2 n2 running running"
        );
    }
}
