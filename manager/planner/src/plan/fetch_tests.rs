//! Tests of what an old task outlasts: the download of its successor, the judgement of the first new task, a drain,
//! and a version that fails on a node which was offline.

use super::claim_tests::{wanted, with_volume};
use super::update_tests::{new_tasks, running, service, status};
use crate::fixture::{World, node_id};
use crate::{Agenda, plan::behind};
use wsw_api::fetch::{FetchKey, FetchProgress};
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::labels::{COMPOSE, OFFLINE, UPDATE_FETCH};
use wsw_api::object::{NodeState, UpdateState};
use wsw_api::spec::{Availability, FailureAction, ServiceMode, UpdateConfig, UpdateOrder};
use wsw_api::task::TaskState;
use wsw_api::time::SECOND;

const ORDERS: [UpdateOrder; 2] = [UpdateOrder::StopFirst, UpdateOrder::StartFirst];

fn started(replicas: u64, order: UpdateOrder, labels: &[(&str, &str)]) -> (World, ServiceId) {
    let mut world = World::latest(2);
    world.agenda = Agenda::with_fetches();
    let config = UpdateConfig {
        order,
        failure_action: FailureAction::Rollback,
        ..UpdateConfig::default()
    };
    let mut spec = service(replicas, config);
    if replicas == 0 {
        spec.mode = ServiceMode::Global;
    }
    (spec.annotations.labels).extend(labels.iter().map(|it| (it.0.into(), it.1.into())));
    let id = world.create(spec);
    world.settle();
    (world, id)
}

fn pass(world: &mut World, seconds: u64) {
    world.settle();
    world.now = world.now.after(seconds * SECOND);
    world.settle();
}

fn update_image(world: &mut World, id: ServiceId) {
    world.update(id, |spec| spec.task.container.image = "next".into());
    world.settle();
}

/// Returns the nodes whose rows have changed, each with their number.
fn asked(world: &mut World) -> Vec<(NodeId, usize)> {
    let changed = world.agenda.take_fetches().into_iter();
    changed.map(|(node, rows)| (node, rows.len())).collect()
}

fn answer(world: &mut World, node: u64, progress: FetchProgress) {
    let key = FetchKey {
        service: "web".into(),
        images: vec!["next".into()],
    };
    (world.agenda).report_fetches(node_id(node), vec![(key, progress)]);
    world.settle();
}

#[test]
fn task_stops_only_when_its_node_has_the_next_image() {
    for replicas in [2, 0] {
        let (mut world, id) = started(replicas, UpdateOrder::StopFirst, &[]);
        update_image(&mut world, id);
        assert_eq!(asked(&mut world), [(node_id(1), 1), (node_id(2), 1)]);
        answer(
            &mut world,
            1,
            FetchProgress::Fetching {
                bytes: 12_000,
                total: 41_000,
            },
        );
        pass(&mut world, 3_600);
        assert_eq!(running(&world, id), (0, 2));
        let shown = status(&world, id);
        assert!(
            shown.message.ends_with("12kB of 41kB)"),
            "{}",
            shown.message
        );
        assert!(shown.progress.unwrap().is_fetching);

        world.agenda = Agenda::with_fetches();
        world.settle();
        assert_eq!((asked(&mut world).len(), running(&world, id)), (2, (0, 2)));
        answer(&mut world, 1, FetchProgress::Ready);
        assert_eq!(running(&world, id), (1, 1));
        answer(&mut world, 2, FetchProgress::Ready);
        pass(&mut world, 60);
        assert_eq!(status(&world, id).state, UpdateState::Completed);
        assert_eq!(asked(&mut world), [(node_id(1), 0), (node_id(2), 0)]);
    }
}

#[test]
fn image_that_cannot_be_fetched_fails_the_update_and_stops_nothing() {
    let (mut world, id) = started(1, UpdateOrder::StopFirst, &[]);
    let before = world.show(id);
    update_image(&mut world, id);
    answer(&mut world, 1, FetchProgress::Failed("no such layer".into()));
    pass(&mut world, 60);
    assert_eq!(status(&world, id).state, UpdateState::RollbackCompleted);
    assert_eq!(world.show(id), before);
}

#[test]
fn successor_goes_to_the_node_that_has_fetched() {
    let (mut world, id) = started(1, UpdateOrder::StopFirst, &[]);
    let mut other = crate::fixture::spec("other", 3);
    other.task.placement.constraints = vec!["node.hostname==n1".into()];
    world.create(other);
    update_image(&mut world, id);
    answer(&mut world, 1, FetchProgress::Ready);
    assert_eq!(wanted(&world, id), "1 n1 running running");
}

#[test]
fn a_label_or_an_old_node_keeps_the_order_of_swarm() {
    let (mut world, id) = started(2, UpdateOrder::StopFirst, &[(UPDATE_FETCH, "late")]);
    update_image(&mut world, id);
    assert_eq!(running(&world, id), (2, 0));

    let (mut world, id) = started(1, UpdateOrder::StopFirst, &[]);
    world.set_node(1, |it| {
        wsw_api::feature::announce(std::sync::Arc::make_mut(&mut it.description), 12)
    });
    update_image(&mut world, id);
    assert_eq!(running(&world, id), (1, 0));
}

#[test]
fn last_old_task_stays_until_the_first_new_one_has_been_judged() {
    for (replicas, order) in [
        (2, ORDERS[0]),
        (3, ORDERS[0]),
        (1, ORDERS[1]),
        (3, ORDERS[1]),
    ] {
        for fails in [false, true] {
            let (mut world, id) = started(replicas, order, &[(COMPOSE, "true")]);
            world.update(id, |spec| spec.task.force_update += 1);
            pass(&mut world, 4);
            assert_eq!(running(&world, id).1, 1, "{replicas} {order:?}");
            if fails {
                let first = new_tasks(&world, id).remove(0);
                world.say(&first, TaskState::Failed);
                world.plan();
                assert_eq!(running(&world, id).0, 1, "the good task is current again");
            } else {
                pass(&mut world, 1);
                assert_eq!(running(&world, id).1, 0);
            }
        }
    }
}

#[test]
fn drain_follows_the_order_of_updates_and_always_ends() {
    let drain = |world: &mut World, node| {
        world.set_node(node, |it| it.spec.availability = Availability::Drain);
        world.plan();
        world.plan();
    };
    let (mut world, id) = started(1, UpdateOrder::StartFirst, &[]);
    drain(&mut world, 1);
    assert_eq!(
        wanted(&world, id),
        "1 n1 running running, 1 n2 running assigned"
    );
    world.settle();
    assert_eq!(wanted(&world, id), "1 n2 running running");

    drain(&mut world, 2);
    world.settle();
    assert!(wanted(&world, id).starts_with("1 - running pending"));
    assert_eq!(running(&world, id), (0, 0));
}

#[test]
fn version_that_fails_on_a_returning_node_is_rolled_back_there() {
    for (replicas, order) in [(0, ORDERS[0]), (0, ORDERS[1]), (2, ORDERS[0])] {
        let (mut world, id) = started(replicas, order, &[(OFFLINE, "keep")]);
        let old = world.store.service(&id).unwrap().template;
        let lag = |world: &World| behind(&world.store, world.store.service(&id).unwrap());
        world.node_status(1, NodeState::Down);
        for _ in 0..2 {
            world.update(id, |spec| spec.task.force_update += 1);
            pass(&mut world, 60);
        }
        assert_eq!(lag(&world).pending, [node_id(1)].into());

        world.node_status(1, NodeState::Ready);
        world.settle();
        let late = new_tasks(&world, id)
            .into_iter()
            .max_by_key(|it| it.meta.created_at);
        world.say(&late.unwrap(), TaskState::Failed);
        for _ in 0..3 {
            pass(&mut world, 60);
        }
        assert_eq!(running(&world, id), (1, 1), "{order:?}\n{}", world.show(id));
        let tasks = world.store.tasks_of_service(&id);
        assert_eq!(
            tasks
                .filter(|it| it.is_runnable() && it.template == old)
                .count(),
            1
        );
        assert!(
            lag(&world)
                .failure
                .unwrap()
                .ends_with("keeps its earlier version")
        );

        world.update(id, |spec| spec.task.force_update += 1);
        pass(&mut world, 60);
        pass(&mut world, 60);
        assert_eq!(running(&world, id), (2, 0));
        assert!(lag(&world).pending.is_empty());
    }
}

#[test]
fn nodes_that_return_together_keep_their_old_tasks_until_the_new_ones_have_been_judged() {
    let (mut world, id) = started(0, UpdateOrder::StartFirst, &[(OFFLINE, "keep")]);
    let set_all = |world: &mut World, state| [1, 2].map(|node| world.node_status(node, state));
    set_all(&mut world, NodeState::Down);
    world.update(id, |spec| spec.task.force_update += 1);
    pass(&mut world, 60);

    set_all(&mut world, NodeState::Ready);
    pass(&mut world, 4);
    assert_eq!(running(&world, id), (2, 2));
    pass(&mut world, 1);
    assert_eq!(running(&world, id), (2, 0));
}

#[test]
fn late_node_that_cannot_fetch_holds_up_no_other() {
    let (mut world, id) = started(2, UpdateOrder::StopFirst, &[(OFFLINE, "keep")]);
    let set_all = |world: &mut World, state| {
        world.node_status(1, state);
        world.node_status(2, state);
        pass(world, 60);
    };
    set_all(&mut world, NodeState::Down);
    update_image(&mut world, id);
    pass(&mut world, 60);
    set_all(&mut world, NodeState::Ready);

    answer(&mut world, 1, FetchProgress::Failed("disk full".into()));
    answer(&mut world, 2, FetchProgress::Ready);
    pass(&mut world, 60);
    assert_eq!(running(&world, id), (1, 1));

    answer(&mut world, 1, FetchProgress::Ready);
    pass(&mut world, 60);
    assert_eq!(running(&world, id), (2, 0));
}

#[test]
fn database_of_a_project_on_a_silent_home_is_pending() {
    let mut world = World::latest(2);
    let mut spec = with_volume("db", 1, "data");
    (spec.annotations.labels).insert(COMPOSE.into(), "true".into());
    let id = world.create(spec);
    world.settle();
    let lag = |world: &World| behind(&world.store, world.store.service(&id).unwrap());

    world.node_status(1, NodeState::Down);
    update_image(&mut world, id);
    pass(&mut world, 60);
    assert_eq!(status(&world, id).state, UpdateState::Completed);
    assert_eq!(lag(&world).pending, [node_id(1)].into());

    world.node_status(1, NodeState::Ready);
    pass(&mut world, 60);
    assert_eq!(running(&world, id), (1, 0));
    assert!(lag(&world).pending.is_empty());
}
