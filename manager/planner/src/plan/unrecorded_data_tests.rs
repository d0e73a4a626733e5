//! Tests of the local data that services have written under version 0.4.0.

use super::claim_tests::{set_availability, wanted};
use super::unnamed_data_tests::{PATH, describe, with_path};
use crate::feature_level::raise_to;
use crate::fixture::{World, node_id, spec};
use crate::unrecorded_data::{Question, give_up_others};
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::entry::Change;
use wsw_api::feature::{LATEST_LEVEL, announce};
use wsw_api::id::ServiceId;
use wsw_api::local_data::Content;
use wsw_api::object::{Cluster, NodeState};
use wsw_api::spec::{Availability, ServiceMode, ServiceSpec};
use wsw_api::volume::data::{Data, Found};

/// Feature level of version 0.4.0.
const RELEASED: u32 = 12;

fn set_version(world: &mut World, node: u64, level: u32) {
    world.set_node(node, |node| {
        announce(Arc::make_mut(&mut node.description), level);
    });
}

/// Three nodes with a service that was created under 0.4.0, after the upgrade of the managers.
fn upgraded(spec: ServiceSpec) -> (World, ServiceId) {
    let mut world = World::latest(3);
    let mut cluster = Box::new(Cluster::clone(world.store.cluster().unwrap()));
    cluster.feature_level = RELEASED;
    world.apply(vec![Change::PutCluster(cluster.clone())]);
    let id = world.create(spec);
    world.settle();

    raise_to(&world.store, &mut cluster, LATEST_LEVEL);
    world.apply(vec![Change::PutCluster(cluster)]);
    (world, id)
}

fn stopped() -> ServiceSpec {
    ServiceSpec {
        mode: ServiceMode::Replicated { replicas: 0 },
        ..with_path("db")
    }
}

fn scale(world: &mut World, id: ServiceId, replicas: u64) -> String {
    world.update(id, |spec| spec.mode = ServiceMode::Replicated { replicas });
    world.settle();
    wanted(world, id)
}

/// Lets the asked nodes answer, of which the `holders` have files in the path.
fn answer(world: &mut World, holders: &[u64], ties_no_task: bool) {
    let question = Question::due(&world.store).expect("a node is to be asked");
    let (data, nodes) = question.parts();
    assert_eq!(Vec::from_iter(data), [Data::Path(PATH.into())]);

    let answers = nodes.into_iter().map(|node| {
        let found = Found {
            has_files: holders.iter().any(|holder| node_id(*holder) == node),
            ties_no_task,
            ..Found::default()
        };
        (node, [(Data::Path(PATH.into()), found)].into())
    });
    let inventories = question.inventories(&answers.collect());
    world.write(Write::SetInventories(inventories)).unwrap();
    world.settle();
}

#[test]
fn a_stopped_service_starts_on_the_node_that_has_its_files() {
    let (mut world, id) = upgraded(stopped());
    assert!(scale(&mut world, id, 1).contains("n1 has not said yet"));

    answer(&mut world, &[3], false);
    assert_eq!(wanted(&world, id), "1 n3 running running");
    assert!(Question::due(&world.store).is_none());
}

#[test]
fn a_path_waits_for_a_node_that_is_away_but_a_new_path_does_not() {
    let (mut world, id) = upgraded(stopped());
    world.node_status(3, NodeState::Down);
    answer(&mut world, &[], false);
    assert!(scale(&mut world, id, 1).contains("n3 has not said yet"));

    let mut other = with_path("new");
    other.task.container.mounts[0].source = "/srv/new".into();
    let new = world.create(other);
    world.settle();
    assert_eq!(wanted(&world, new), "1 n1 running running");

    world.node_status(3, NodeState::Ready);
    answer(&mut world, &[3], false);
    assert_eq!(wanted(&world, id), "1 n3 running running");
}

#[test]
fn files_on_two_nodes_need_a_choice_unless_one_has_them_on_record() {
    let (mut world, id) = upgraded(stopped());
    answer(&mut world, &[2, 3], false);
    assert!(scale(&mut world, id, 1).contains("has files on n2 and on n3"));

    scale(&mut world, id, 0);
    describe(&mut world, 2, id, Content::Written);
    assert_eq!(scale(&mut world, id, 1), "1 n2 running running");
}

#[test]
fn replicas_return_to_the_nodes_with_their_files() {
    let (mut world, id) = upgraded(stopped());
    answer(&mut world, &[2, 3], false);
    let tasks = scale(&mut world, id, 2);
    assert!(tasks.contains("n2") && tasks.contains("n3"), "{tasks}");

    // The files on the third node are older than those on record.
    scale(&mut world, id, 0);
    describe(&mut world, 1, id, Content::Written);
    describe(&mut world, 2, id, Content::Written);
    let tasks = scale(&mut world, id, 2);
    assert!(tasks.contains("n1") && tasks.contains("n2"), "{tasks}");
}

#[test]
fn a_task_stays_with_an_old_node_until_that_says_that_the_path_ties_no_task() {
    let (mut world, id) = upgraded(with_path("db"));
    set_version(&mut world, 1, RELEASED);
    answer(&mut world, &[], false);
    set_availability(&mut world, 1, Availability::Drain);
    world.settle();
    assert!(wanted(&world, id).contains("path /srv/rows is on n1"));

    set_version(&mut world, 1, LATEST_LEVEL);
    world.settle();
    assert!(wanted(&world, id).contains("path /srv/rows is on n1"));
    answer(&mut world, &[1], true);
    assert_eq!(wanted(&world, id), "1 n2 running running");
}

#[test]
fn a_swarm_without_local_data_asks_no_node() {
    let (world, _) = upgraded(spec("web", 1));
    assert!(Question::due(&world.store).is_none());
}

#[test]
fn earlier_files_keep_a_task_that_has_not_written_yet() {
    let (mut world, id) = upgraded(stopped());
    answer(&mut world, &[3], false);
    scale(&mut world, id, 1);
    describe(&mut world, 3, id, Content::Unwritten);

    world.node_status(3, NodeState::Down);
    world.settle();
    assert!(wanted(&world, id).contains("path /srv/rows is on n3"));
}

#[test]
fn what_a_new_service_writes_on_an_old_node_outlasts_its_task_and_the_upgrade() {
    let mut world = World::latest(3);
    set_version(&mut world, 1, RELEASED);
    let id = world.create(with_path("db"));
    world.settle();
    assert_eq!(wanted(&world, id), "1 n1 running running");
    answer(&mut world, &[], false);
    assert!(Question::due(&world.store).is_none());

    scale(&mut world, id, 0);
    set_availability(&mut world, 1, Availability::Drain);
    set_version(&mut world, 1, LATEST_LEVEL);
    answer(&mut world, &[1], false);
    assert!(scale(&mut world, id, 1).contains("path /srv/rows is on n1"));
}

#[test]
fn a_service_that_is_created_again_waits_for_the_answers_too() {
    let (mut world, id) = upgraded(stopped());
    world.write(Write::RemoveService { id }).unwrap();
    world.settle();
    let again = world.create(with_path("db"));
    assert!(wanted(&world, again).contains("n1 has not said yet"));

    answer(&mut world, &[3], false);
    assert_eq!(wanted(&world, again), "1 n3 running running");
}

#[test]
fn the_record_of_another_service_chooses_no_node() {
    let (mut world, id) = upgraded(stopped());
    let other = world.create(spec("other", 0));
    answer(&mut world, &[2, 3], false);
    describe(&mut world, 2, other, Content::Written);
    assert!(scale(&mut world, id, 1).contains("has files on n2 and on n3"));
}

#[test]
fn a_replica_with_a_path_of_its_own_waits_for_a_node_that_is_away() {
    let mut spec = stopped();
    spec.task.container.mounts[0].source = "/srv/db{{.Task.Slot}}".into();
    let (mut world, id) = upgraded(spec);
    (1..=3).for_each(|node| world.node_status(node, NodeState::Down));

    let tasks = scale(&mut world, id, 2);
    assert!(tasks.contains("has files in path /srv/db2"), "{tasks}");
}

#[test]
fn a_node_that_a_restore_has_given_up_holds_no_task_and_is_asked_when_it_returns() {
    let (mut world, id) = upgraded(with_path("db"));
    set_version(&mut world, 1, RELEASED);
    let mut cluster = Box::new(Cluster::clone(world.store.cluster().unwrap()));
    give_up_others(&mut cluster.unrecorded_data, node_id(2));
    world.apply(vec![Change::PutCluster(cluster)]);
    world.node_status(1, NodeState::Down);
    world.node_status(3, NodeState::Down);
    answer(&mut world, &[], false);
    assert_eq!(wanted(&world, id), "1 n2 running running");

    world.node_status(3, NodeState::Ready);
    let (_, asked) = Question::due(&world.store).unwrap().parts();
    assert_eq!(Vec::from_iter(asked), [node_id(3)]);
}
