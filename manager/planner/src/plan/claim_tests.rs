//! Tests of claimed volumes: where tasks run, and what they wait for.

use crate::fixture::{World, node_id, spec};
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::entry::{Change, Outcome};
use wsw_api::feature::{Feature, announce};
use wsw_api::id::ServiceId;
use wsw_api::labels::{KEYVALUE, SCOPE};
use wsw_api::object::NodeState;
use wsw_api::spec::{
    Availability, Mount, MountKind, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder,
    VolumeDriver,
};
use wsw_api::task::TaskState;
use wsw_api::time::SECOND;
use wsw_api::volume::{ClaimState, CopyState};

pub(super) const PRESENT: CopyState = CopyState::Present { bytes: None };

pub(super) fn with_volume(name: &str, replicas: u64, volume: &str) -> ServiceSpec {
    let mut spec = spec(name, replicas);
    spec.task.container.mounts.push(Mount {
        kind: MountKind::Volume,
        source: volume.into(),
        target: "/data".into(),
        ..Mount::default()
    });
    spec
}

pub(super) fn report(world: &mut World, name: &str, found: CopyState) {
    let claim = world.store.volume_claim(name).unwrap();
    let is_move = matches!(found, CopyState::Moving(..));
    let node = if is_move { claim.mover() } else { claim.node };
    let rows = claim.report(found).into_iter().collect();
    world.apply(vec![Change::VolumeReports { node, rows }]);
}

/// Two nodes; the service `db` runs on the first one, which has confirmed the volume `data`.
pub(super) fn database() -> (World, ServiceId) {
    let mut world = World::latest(2);
    let id = world.create(with_volume("db", 1, "data"));
    assert_eq!(claims(&world), "data n1 Reserved");
    report(&mut world, "data", PRESENT);
    world.settle();
    (world, id)
}

pub(super) fn claims(world: &World) -> String {
    let lines = world.store.volume_claims().map(|claim| {
        let node = crate::volumes::node_name(&world.store, &claim.node);
        format!("{} {node} {:?}", claim.name, claim.state)
    });
    lines.collect::<Vec<_>>().join(", ")
}

/// The tasks that are to run.
pub(super) fn wanted(world: &World, service: ServiceId) -> String {
    let all = world.show(service);
    let wanted = |line: &&str| !matches!(line.split(' ').nth(2), Some("shutdown" | "remove"));
    all.lines().filter(wanted).collect::<Vec<_>>().join(", ")
}

pub(super) fn set_availability(world: &mut World, node: u64, availability: Availability) {
    world.set_node(node, |node| node.spec.availability = availability);
    world.settle();
}

fn change_cluster(world: &mut World, change: impl FnOnce(&mut wsw_api::Cluster)) {
    let mut cluster = Box::new((**world.store.cluster().unwrap()).clone());
    change(&mut cluster);
    world.apply(vec![Change::PutCluster(cluster)]);
}

fn claim_on(world: &mut World, node: u64) {
    let (name, node) = ("data".to_owned(), node_id(node));
    world.write(Write::ClaimVolume { name, node }).unwrap();
    world.settle();
}

#[test]
fn task_waits_for_its_drained_home() {
    let (mut world, id) = database();
    set_availability(&mut world, 1, Availability::Drain);
    let waits = "1 - running pending [volume data is on n1, which is drained]";
    assert_eq!(wanted(&world, id), waits);
    set_availability(&mut world, 1, Availability::Active);
    assert_eq!(wanted(&world, id), "1 n1 running running");
}

#[test]
fn task_on_a_silent_home_is_not_replaced() {
    let (mut world, id) = database();
    world.node_status(1, NodeState::Down);
    world.now = world.now.after(48 * 3_600 * SECOND);
    world.settle();
    assert_eq!(world.show(id), "1 n1 running running\n");
    assert_eq!(world.store.running_tasks(&id), 0);
}

#[test]
fn successor_waits_for_the_exit_on_a_home_that_returns() {
    let (mut world, id) = database();
    world.node_status(1, NodeState::Down);
    world.update(id, |spec| spec.task.force_update += 1);
    world.now = world.now.after(600 * SECOND);
    world.node_status(1, NodeState::Ready);
    world.plan();
    assert_eq!(
        world.show(id),
        "1 n1 shutdown running\n1 n1 ready assigned\n"
    );
    world.settle();
    assert_eq!(wanted(&world, id), "1 n1 running running");
}

#[test]
fn claim_outlives_its_service_and_binds_others() {
    let (mut world, id) = database();
    world.write(Write::RemoveService { id }).unwrap();
    world.settle();
    let spec = Box::new(with_volume("readers", 2, "data"));
    let Ok(Outcome::ServiceCreated { id, warnings }) = world.write(Write::CreateService { spec })
    else {
        panic!("the service is valid")
    };
    assert!(
        warnings[0].starts_with("all replicas run on n1"),
        "{warnings:?}"
    );
    world.settle();
    assert_eq!(
        wanted(&world, id),
        "1 n1 running running, 2 n1 running running"
    );
    let mut elsewhere = with_volume("other", 1, "data");
    elsewhere.task.placement.constraints = vec!["node.hostname==n2".into()];
    let id = world.create(elsewhere);
    assert_eq!(
        wanted(&world, id),
        "1 - running pending [volume data is on n1: scheduling constraints not satisfied on 1 node]"
    );
}

#[test]
fn services_of_one_plan_share_a_home() {
    let mut world = World::latest(2);
    for node in [1, 2] {
        set_availability(&mut world, node, Availability::Pause);
    }
    let ids = ["one", "two"].map(|name| world.create(with_volume(name, 1, "data")));
    for node in [1, 2] {
        world.set_node(node, |node| node.spec.availability = Availability::Active);
    }
    world.settle();
    assert_eq!(
        ids.map(|id| wanted(&world, id)),
        ["1 n1 running running"; 2]
    );
}

#[test]
fn claims_only_volumes_of_one_slot() {
    type Edit = fn(&mut ServiceSpec);
    fn mount(spec: &mut ServiceSpec) -> &mut Mount {
        &mut spec.task.container.mounts[0]
    }
    let cases: [(u64, &str, Edit, &str); 11] = [
        (2, "data", |_| {}, ""),
        (
            2,
            "d{{.Task.Slot}}",
            |_| {},
            "d1 n1 Reserved, d2 n2 Reserved",
        ),
        (1, "{{.Service.Name}}", |_| {}, "db n1 Reserved"),
        (1, "d{{.Node.Hostname}}", |_| {}, ""),
        (1, "{{.Task.Name}}", |_| {}, ""),
        (1, "data", |spec| spec.mode = ServiceMode::Global, ""),
        (1, "data", |spec| mount(spec).read_only = true, ""),
        (
            1,
            "data",
            |spec| drop(spec.annotations.labels.insert(SCOPE.into(), "node".into())),
            "",
        ),
        (
            1,
            "data",
            |spec| {
                mount(spec).volume.get_or_insert_default().labels =
                    [(SCOPE.into(), "node".into())].into()
            },
            "",
        ),
        (
            1,
            "data",
            |spec| {
                mount(spec).volume.get_or_insert_default().driver = Some(VolumeDriver {
                    name: String::new(),
                    options: [("type".into(), "nfs".into())].into(),
                });
            },
            "",
        ),
        (
            1,
            "",
            |spec| {
                drop(
                    spec.task
                        .container
                        .labels
                        .insert(KEYVALUE.into(), "store".into()),
                )
            },
            "store n1 Reserved",
        ),
    ];
    for (number, (replicas, volume, edit, expected)) in cases.into_iter().enumerate() {
        let (mut world, mut spec) = (World::latest(2), with_volume("db", replicas, volume));
        edit(&mut spec);
        world.create(spec);
        world.settle();
        assert_eq!(claims(&world), expected, "case {number}");
    }
}

#[test]
fn reservation_ends_with_a_rejected_task() {
    let mut world = World::latest(2);
    let id = world.create(with_volume("db", 1, "data"));
    let late = world.store.volume_claim("data").unwrap().report(PRESENT);
    let task = world.store.tasks().next().unwrap().clone();
    world.say(&task, TaskState::Rejected);
    set_availability(&mut world, 1, Availability::Pause);
    let (node, rows) = (node_id(1), late.into_iter().collect());
    world.apply(vec![Change::VolumeReports { node, rows }]);
    assert_eq!(claims(&world), "data n2 Reserved");
    assert_eq!(wanted(&world, id), "1 n2 ready ready");
}

#[test]
fn lost_volume_waits_for_a_person() {
    let (mut world, id) = database();
    report(&mut world, "data", CopyState::Missing);
    world.update(id, |spec| spec.task.force_update += 1);
    world.settle();
    assert!(wanted(&world, id).contains("pending [volume data is on n1, which has lost it"));
    claim_on(&mut world, 2);
    assert_eq!(wanted(&world, id), "1 n2 running running");
    assert_eq!(world.store.volume_claim("data").unwrap().copy.epoch, 2);
}

#[test]
fn claim_replaces_a_task_only_if_its_directory_is_lost() {
    let (mut world, id) = database();
    claim_on(&mut world, 1);
    report(&mut world, "data", PRESENT);
    report(&mut world, "data", CopyState::Missing);
    world.settle();
    assert_eq!(world.show(id), "1 n1 running running\n");
    claim_on(&mut world, 1);
    assert_eq!(
        world.show(id),
        "1 n1 shutdown shutdown\n1 n1 running running\n"
    );
}

#[test]
fn running_task_follows_a_new_claim() {
    let (mut world, id) = database();
    claim_on(&mut world, 2);
    assert_eq!(
        world.show(id),
        "1 n1 shutdown shutdown\n1 n2 running running\n"
    );
}

#[test]
fn removal_of_a_home_needs_force() {
    let (mut world, id) = database();
    world.node_status(1, NodeState::Down);
    let remove = |force| Write::RemoveNode {
        id: node_id(1),
        force,
    };
    let error = world.write(remove(false)).unwrap_err().message;
    assert!(error.contains("has the data of volume data"), "{error}");
    world.write(remove(true)).unwrap();
    world.settle();
    assert!(wanted(&world, id).contains("which was removed"));
    let release = || Write::ReleaseVolume {
        name: "data".into(),
    };
    let error = world.write(release()).unwrap_err().message;
    assert!(error.contains("in use by service db"), "{error}");
    world.write(Write::RemoveService { id }).unwrap();
    world.write(release()).unwrap();
    world.settle();
    assert_eq!(claims(&world), "");
}

#[test]
fn upgrade_claims_volumes_where_tasks_run() {
    let mut world = World::latest(2);
    let level = Feature::VolumeClaims.level();
    change_cluster(&mut world, |cluster| cluster.feature_level = level - 1);
    let on = |name: &str, volume: &str, node: &str| {
        let mut spec = with_volume(name, 1, volume);
        spec.task.placement.constraints = vec![format!("node.hostname=={node}")];
        spec
    };
    let ids = [
        on("db", "data", "n2"),
        on("a", "same", "n1"),
        on("b", "same", "n2"),
    ]
    .map(|spec| world.create(spec));
    world.settle();
    assert_eq!(claims(&world), "");
    let before = ids.map(|id| world.show(id));
    change_cluster(&mut world, |cluster| cluster.feature_level = level);
    world.settle();
    assert_eq!(claims(&world), "data n2 Unconfirmed, same n1 PerNode");
    assert_eq!(ids.map(|id| world.show(id)), before);
    world.update(ids[2], |spec| spec.task.force_update += 1);
    world.settle();
    assert_eq!(wanted(&world, ids[2]), "1 n2 running running");
}

#[test]
fn older_worker_keeps_its_volume_without_a_confirmation() {
    let mut world = World::latest(2);
    world.set_node(1, |node| announce(Arc::make_mut(&mut node.description), 4));
    let id = world.create(with_volume("db", 1, "data"));
    world.settle();
    set_availability(&mut world, 1, Availability::Drain);
    let claim = world.store.volume_claim("data").unwrap();
    assert_eq!(claim.state, ClaimState::Unconfirmed);
    assert!(wanted(&world, id).contains("which is drained"));
}

#[test]
fn setting_of_the_swarm_ends_all_claims() {
    let (mut world, id) = database();
    let scope = |world: &mut World, value: &str| {
        let labels = [(SCOPE.to_owned(), value.to_owned())].into();
        change_cluster(world, |cluster| cluster.spec.annotations.labels = labels);
        world.settle();
    };
    scope(&mut world, "node");
    set_availability(&mut world, 1, Availability::Drain);
    assert_eq!(wanted(&world, id), "1 n2 running running");
    scope(&mut world, "cluster");
    assert_eq!(claims(&world), "data n2 Unconfirmed");
}

#[test]
fn new_scope_replaces_no_task() {
    let (mut world, id) = database();
    world.update(id, |spec| {
        let options = spec.task.container.mounts[0].volume.get_or_insert_default();
        options.labels.insert(SCOPE.into(), "node".into());
    });
    world.settle();
    assert_eq!(world.show(id), "1 n1 running running\n");
    world.node_status(1, NodeState::Down);
    world.settle();
    assert_eq!(wanted(&world, id), "1 n2 running running");
}

#[test]
fn rebalancing_leaves_tasks_at_their_volumes() {
    let mut world = World::latest(2);
    set_availability(&mut world, 2, Availability::Pause);
    let mut spec = with_volume("db", 2, "d{{.Task.Slot}}");
    spec.annotations.labels = [("wsw.rebalance".into(), "true".into())].into();
    let id = world.create(spec);
    world.settle();
    set_availability(&mut world, 2, Availability::Active);
    assert_eq!(
        world.show(id),
        "1 n1 running running\n2 n1 running running\n"
    );
}

#[test]
fn start_first_stops_first_if_the_home_has_no_room() {
    let (mut world, id) = database();
    world.update(id, |spec| {
        spec.task.placement.max_replicas = 1;
        spec.task.force_update += 1;
        spec.update = Some(UpdateConfig {
            order: UpdateOrder::StartFirst,
            ..UpdateConfig::default()
        });
    });
    world.settle();
    assert_eq!(
        world.show(id),
        "1 n1 shutdown shutdown\n1 n1 running running\n"
    );
}

#[test]
fn scaling_down_keeps_the_volumes_of_the_lowest_slots() {
    let mut world = World::latest(2);
    let id = world.create(with_volume("db", 3, "d{{.Task.Slot}}"));
    world.settle();
    let first = world
        .store
        .tasks()
        .find(|task| task.slot == 1)
        .unwrap()
        .clone();
    world.say(&first, TaskState::Failed);
    world.update(id, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 1 }
    });
    world.settle();
    assert_eq!(wanted(&world, id), "1 n1 ready ready");
}

#[test]
fn replicas_that_split_a_volume_get_a_warning() {
    let (view, mut spec) = (World::latest(2).store, with_volume("db", 2, "data"));
    let check = crate::control::service_volumes::check_service;
    let warnings = check(&view, None, &spec).unwrap();
    assert!(
        warnings
            .concat()
            .contains("each node has its own volume data")
    );
    assert_eq!(check(&view, Some(&spec), &spec), Ok(Vec::new()));

    spec.annotations.labels.insert(SCOPE.into(), "node".into());
    assert_eq!(check(&view, None, &spec), Ok(Vec::new()));
}
