//! Tests of the data that no spec names as a volume: anonymous volumes, and paths that tasks have written to.

use super::claim_tests::{PRESENT, database, report, set_availability, wanted};
use crate::anonymous;
use crate::fixture::{World, node_id, spec};
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::id::{ServiceId, TaskId};
use wsw_api::labels::{ONE_OFF, SCOPE, WRITERS};
use wsw_api::local_data::{Content, LocalData, NameDigest};
use wsw_api::object::NodeState;
use wsw_api::spec::{
    Availability, Mount, MountKind, RestartCondition, ServiceMode, ServiceSpec, UpdateConfig,
    UpdateOrder,
};
use wsw_api::task::{Task, TaskState};
use wsw_api::time::SECOND;
use wsw_api::volume::AnonymousVolume;

pub(super) const PATH: &str = "/srv/rows";

fn name(digit: char) -> String {
    digit.to_string().repeat(64)
}

fn runnable(world: &World, service: ServiceId) -> Vec<Arc<Task>> {
    let all = world.store.tasks_of_service(&service);
    all.filter(|it| it.is_runnable()).cloned().collect()
}

/// Lets the node of a task report a volume. Returns true if that is claimed then.
fn announce(world: &mut World, task: &Task, origin: TaskId, digit: char) -> bool {
    let row = AnonymousVolume {
        name: name(digit),
        task: task.id,
        origin,
    };
    let changes = anonymous::claim(&world.store, task.node.unwrap(), row);
    changes.map(|changes| world.apply(changes)).is_some()
}

/// Two nodes. The first task of the service runs on the first one, on the anonymous volume `aaa…`.
fn with_anonymous_volume(spec: ServiceSpec) -> (World, ServiceId, TaskId) {
    let mut world = World::latest(2);
    let id = world.create(spec);
    world.settle();
    let first = runnable(&world, id).remove(0);
    assert!(announce(&mut world, &first, first.id, 'a'));
    report(&mut world, &name('a'), PRESENT);
    (world, id, first.id)
}

fn replace_tasks(world: &mut World, service: ServiceId) {
    world.update(service, |spec| spec.task.container.image.push('2'));
}

fn is_orphan(world: &World) -> Option<bool> {
    let claim = world.store.volume_claim(&name('a')).unwrap();
    claim.anonymous.as_ref().map(|it| it.is_orphan)
}

fn set_label(world: &mut World, service: ServiceId, label: &str, value: &str) {
    world.update(service, |spec| {
        spec.annotations.labels.insert(label.into(), value.into());
    });
}

#[test]
fn the_next_task_gets_the_anonymous_volume_or_waits_for_its_node() {
    let (mut world, id, first) = with_anonymous_volume(spec("db", 1));
    replace_tasks(&mut world, id);
    world.settle();
    let second = runnable(&world, id).remove(0);
    assert_ne!(second.id, first);
    assert_eq!(wanted(&world, id), "1 n1 running running");
    assert_eq!(anonymous::origin(&world.store, &second), Some(first));

    set_availability(&mut world, 1, Availability::Drain);
    assert!(wanted(&world, id).contains("is on n1, which is drained"));
    set_label(&mut world, id, SCOPE, "node");
    world.settle();
    assert_eq!(wanted(&world, id), "1 n2 running running");
    assert_eq!(
        anonymous::origin(&world.store, &runnable(&world, id)[0]),
        None
    );

    // The slot does not return to the older data.
    set_availability(&mut world, 1, Availability::Active);
    set_label(&mut world, id, SCOPE, "cluster");
    world.settle();
    assert_eq!(wanted(&world, id), "1 n2 running running");
    assert_eq!(is_orphan(&world), None);
}

#[test]
fn two_tasks_never_write_to_one_anonymous_volume() {
    for mode in [ServiceMode::Replicated { replicas: 1 }, ServiceMode::Global] {
        let update = Some(UpdateConfig {
            order: UpdateOrder::StartFirst,
            ..UpdateConfig::default()
        });
        let (mut world, id, first) = with_anonymous_volume(ServiceSpec {
            mode,
            update,
            ..spec("db", 1)
        });
        replace_tasks(&mut world, id);
        let on_home = || {
            runnable(&world, id)
                .into_iter()
                .filter(|it| it.node == Some(node_id(1)))
        };
        assert_eq!(on_home().count(), 1, "{}", world.show(id));

        world.settle();
        for task in runnable(&world, id) {
            let origin = if task.node == Some(node_id(1)) {
                first
            } else {
                task.id
            };
            assert_eq!(anonymous::origin(&world.store, &task), Some(origin));
        }
    }
}

#[test]
fn two_tasks_overlap_on_their_data_if_the_service_says_so() {
    let update = Some(UpdateConfig {
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    });
    for (writers, running) in [("one", 1), ("many", 2)] {
        let (anonymous, id, _) = with_anonymous_volume(spec("db", 1));
        for (mut world, id) in [(anonymous, id), on_path(Content::Written), database()] {
            set_label(&mut world, id, WRITERS, writers);
            world.update(id, |spec| spec.update.clone_from(&update));
            replace_tasks(&mut world, id);
            world.plan();
            assert_eq!(runnable(&world, id).len(), running, "{}", world.show(id));
        }
    }
}

#[test]
fn each_replica_has_its_own_anonymous_volume() {
    let (mut world, id, first) = with_anonymous_volume(spec("web", 2));
    let second = runnable(&world, id).remove(1);
    assert!(!announce(&mut world, &second, first, 'b'));
    assert!(announce(&mut world, &second, second.id, 'b'));

    replace_tasks(&mut world, id);
    world.settle();
    let tasks = runnable(&world, id).into_iter();
    let origins = Vec::from_iter(tasks.filter_map(|it| anonymous::origin(&world.store, &it)));
    assert_eq!(origins, [first, second.id]);
}

#[test]
fn only_the_newest_task_of_a_slot_claims_and_only_its_own_volumes() {
    let (mut world, id, first) = with_anonymous_volume(spec("db", 1));
    let old = runnable(&world, id).remove(0);
    assert!(!announce(&mut world, &old, first, 'z'));

    world.now = world.now.after(1);
    replace_tasks(&mut world, id);
    world.settle();

    // It has started without the earlier volume, as on a node of the last release.
    let new = runnable(&world, id).remove(0);
    assert!(announce(&mut world, &new, new.id, 'b'));
    assert_eq!(is_orphan(&world), None);

    // What the old task's node reports now is kept, but not for the slot.
    assert!(announce(&mut world, &old, first, 'c'));
    let late = world.store.volume_claim(&name('c')).unwrap();
    assert!(late.anonymous.as_ref().unwrap().is_orphan);
    assert_eq!(anonymous::origin(&world.store, &new), Some(new.id));
}

#[test]
fn the_claim_of_an_anonymous_volume_outlives_its_service() {
    let (mut world, id, _) = with_anonymous_volume(spec("db", 1));
    assert_eq!(is_orphan(&world), Some(false));
    world.write(Write::RemoveService { id }).unwrap();
    world.settle();
    assert_eq!(is_orphan(&world), Some(true));
}

pub(super) fn with_path(name: &str) -> ServiceSpec {
    let mut spec = spec(name, 1);
    spec.task.container.mounts.push(Mount {
        source: PATH.into(),
        target: "/data".into(),
        ..Mount::default()
    });
    spec
}

pub(super) fn describe(world: &mut World, node: u64, service: ServiceId, content: Content) {
    world.set_node(node, |node| {
        Arc::make_mut(&mut node.description).local_data = vec![LocalData {
            name: NameDigest::of(PATH),
            service,
            stack: None,
            content,
        }];
    });
}

/// Two nodes. The service runs on the second one, which says this of its path.
fn on_path(content: Content) -> (World, ServiceId) {
    let mut world = World::latest(2);
    set_availability(&mut world, 1, Availability::Pause);
    let id = world.create(with_path("db"));
    world.settle();
    set_availability(&mut world, 1, Availability::Active);
    describe(&mut world, 2, id, content);
    (world, id)
}

#[test]
fn a_task_waits_for_the_node_of_its_path_once_that_has_had_data() {
    for (content, waits) in [
        (Content::Unwritten, false),
        (Content::Written, true),
        (Content::Missing, true),
    ] {
        let (mut world, id) = on_path(content);
        replace_tasks(&mut world, id);
        world.settle();
        assert_eq!(wanted(&world, id), "1 n2 running running");

        world.node_status(2, NodeState::Down);
        world.settle();
        let tasks = wanted(&world, id);
        assert_eq!(tasks.contains("path /srv/rows is on n2"), waits, "{tasks}");
        assert_eq!(tasks == "1 n1 running running", !waits, "{tasks}");
    }
}

#[test]
fn a_constraint_or_the_scope_lets_a_service_leave_its_path() {
    let changes: [fn(&mut ServiceSpec); 2] = [
        |spec| spec.task.placement.constraints = vec!["node.hostname!=n2".into()],
        |spec| drop(spec.annotations.labels.insert(SCOPE.into(), "node".into())),
    ];
    for change in changes {
        let (mut world, id) = on_path(Content::Written);
        set_availability(&mut world, 2, Availability::Drain);
        world.update(id, change);
        world.settle();
        assert_eq!(wanted(&world, id), "1 n1 running running");
    }
}

#[test]
fn a_service_that_is_created_again_finds_the_data_in_its_path() {
    for (content, node) in [(Content::Written, "n2"), (Content::Missing, "n1")] {
        let (mut world, id) = on_path(content);
        world.write(Write::RemoveService { id }).unwrap();
        world.settle();
        let again = world.create(with_path("db"));
        world.settle();
        assert_eq!(wanted(&world, again), format!("1 {node} running running"));
    }
}

#[test]
fn a_replica_stays_with_its_data_and_further_ones_go_elsewhere() {
    let (mut world, id) = on_path(Content::Written);
    world.update(id, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 2 }
    });
    world.settle();
    assert_eq!(
        wanted(&world, id),
        "1 n2 running running, 2 n1 running running"
    );

    set_availability(&mut world, 2, Availability::Drain);
    let tasks = wanted(&world, id);
    assert!(
        tasks.starts_with("1 - ") && tasks.contains("is on n2"),
        "{tasks}"
    );
}

#[test]
fn a_node_with_the_data_of_a_path_is_removed_only_by_force() {
    let (mut world, _) = on_path(Content::Written);
    world.node_status(2, NodeState::Down);
    world.settle();
    let mut remove = |force| {
        world.write(Write::RemoveNode {
            id: node_id(2),
            force,
        })
    };
    let refusal = remove(false).unwrap_err().message;
    assert!(
        refusal.contains("service db in path /srv/rows"),
        "{refusal}"
    );
    remove(true).unwrap();
}

#[test]
fn a_drain_waits_for_what_a_task_writes_as_it_stops() {
    let ends: [fn(&mut World); 2] = [
        |world| {
            world.set_node(2, |node| {
                Arc::make_mut(&mut node.description).local_data.clear()
            })
        },
        // Another container still has the path.
        |world| world.now = world.now.after(31 * SECOND),
    ];
    for end in ends {
        let (mut world, id) = on_path(Content::Unwritten);
        set_availability(&mut world, 2, Availability::Drain);
        assert!(wanted(&world, id).contains("waiting for n2"));

        end(&mut world);
        world.settle();
        assert_eq!(wanted(&world, id), "1 n1 running running");
    }
}

#[test]
fn only_a_path_with_data_keeps_a_volume_from_moving() {
    for (content, moves) in [(Content::Unwritten, true), (Content::Written, false)] {
        let (mut world, id) = database();
        let mut mount = with_path("db").task.container.mounts.remove(0);
        mount.target = "/logs".into();
        world.update(id, |spec| spec.task.container.mounts.push(mount));
        world.settle();
        describe(&mut world, 1, id, content);
        set_availability(&mut world, 1, Availability::Drain);

        let (name, node, force) = ("data".into(), node_id(2), false);
        let answer = world.write(Write::MoveVolume { name, node, force });
        assert_eq!(answer.is_ok(), moves, "{answer:?}");
    }
}

#[test]
fn the_runs_of_a_large_job_go_anywhere() {
    let mut world = World::latest(2);
    let mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 3,
    };
    let id = world.create(ServiceSpec {
        mode,
        ..with_path("convert")
    });
    world.settle();
    (1..=2).for_each(|node| describe(&mut world, node, id, Content::Written));

    let first = runnable(&world, id).remove(0);
    world.say(&first, TaskState::Complete);
    world.settle();
    assert!(runnable(&world, id)[0].is_placed(), "{}", world.show(id));
}

#[test]
fn a_restored_swarm_waits_for_the_nodes_that_may_have_the_data_of_a_path() {
    let mut world = World::latest(2);
    world.apply(crate::restore::first_changes(&world.store, node_id(1)));
    world.node_status(1, NodeState::Ready);
    let id = world.create(with_path("db"));
    world.settle();
    assert!(wanted(&world, id).contains("n2 has not said yet"));

    describe(&mut world, 2, id, Content::Written);
    world.node_status(2, NodeState::Ready);
    world.settle();
    assert_eq!(wanted(&world, id), "1 n2 running running");
}

#[test]
fn a_job_runs_beside_the_data_of_its_path_but_does_not_wait_for_that_of_others() {
    let job = |name| ServiceSpec {
        mode: ServiceMode::ReplicatedJob {
            max_concurrent: 1,
            total_completions: 1,
        },
        ..with_path(name)
    };
    let (mut world, id) = on_path(Content::Written);
    let first = world.create(job("migrate"));
    assert_eq!(runnable(&world, first)[0].node, Some(node_id(2)));

    world.write(Write::RemoveService { id }).unwrap();
    world.settle();
    world.node_status(2, NodeState::Down);
    let second = world.create(job("call"));
    assert_eq!(runnable(&world, second)[0].node, Some(node_id(1)));
}

#[test]
fn a_command_waits_for_the_node_with_the_data_of_its_service() {
    let (mut world, _) = on_path(Content::Written);
    set_availability(&mut world, 2, Availability::Drain);
    let mut copy = with_path("db-run");
    copy.task
        .container
        .labels
        .insert(ONE_OFF.into(), "db".into());
    let id = world.create(copy);
    assert!(wanted(&world, id).contains("path /srv/rows is on n2"));

    set_availability(&mut world, 2, Availability::Active);
    assert_eq!(runnable(&world, id)[0].node, Some(node_id(2)));
}

#[test]
fn a_command_leaves_no_claimed_volume_behind() {
    let (mut world, mut copy) = (World::latest(1), spec("db-run", 1));
    copy.task
        .container
        .labels
        .insert(ONE_OFF.into(), "db".into());
    let id = world.create(copy);
    let task = runnable(&world, id).remove(0);

    assert_eq!(anonymous::origin(&world.store, &task), None);
    assert!(!announce(&mut world, &task, task.id, 'a'));
}

#[test]
fn each_slot_returns_to_the_node_of_its_own_path() {
    let (mut world, mut spec) = (World::latest(3), with_path("db"));
    spec.task.container.mounts[0].source = "/srv/db{{.Task.Slot}}".into();
    spec.mode = ServiceMode::Replicated { replicas: 0 };
    let service = world.create(spec);
    world.set_node(3, |node| {
        let row = |path| LocalData {
            name: NameDigest::of(path),
            service,
            stack: None,
            content: Content::Written,
        };
        Arc::make_mut(&mut node.description).local_data = ["/srv/db1", "/srv/db2"].map(row).into();
    });

    world.update(service, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 2 };
    });
    let nodes = Vec::from_iter(runnable(&world, service).iter().map(|task| task.node));
    assert_eq!(nodes, [Some(node_id(3)); 2]);
}

#[test]
fn a_late_report_replaces_the_successor_that_has_not_started() {
    for mode in [ServiceMode::Replicated { replicas: 1 }, ServiceMode::Global] {
        let (mut world, mut spec) = (
            World::latest(1),
            ServiceSpec {
                mode,
                ..spec("db", 1)
            },
        );
        spec.task.restart.condition = RestartCondition::None;
        let id = world.create(spec);
        world.settle();
        let first = runnable(&world, id).remove(0);
        world.now = world.now.after(1);
        replace_tasks(&mut world, id);
        let early = runnable(&world, id).remove(0);

        world.now = world.now.after(1);
        assert!(announce(&mut world, &first, first.id, 'a'));
        report(&mut world, &name('a'), PRESENT);
        world.settle();
        let next = runnable(&world, id).remove(0);
        assert_ne!(next.id, early.id);
        assert_eq!(next.status.state, TaskState::Running);
        assert_eq!(anonymous::origin(&world.store, &next), Some(first.id));
    }
}

#[test]
fn a_command_runs_where_its_service_has_the_data_even_if_it_claims_nothing() {
    let (mut world, id) = on_path(Content::Written);
    world.update(id, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 0 };
    });
    world.settle();

    let mut copy = with_path("db-run");
    (copy.task.container.labels).insert(ONE_OFF.into(), "db".into());
    copy.annotations.labels.insert(SCOPE.into(), "node".into());
    let command = world.create(copy);
    assert_eq!(runnable(&world, command)[0].node, Some(node_id(2)));
}

#[test]
fn replicas_that_return_wait_for_the_nodes_with_their_files() {
    let (mut world, mut spec) = (World::latest(3), with_path("db"));
    spec.mode = ServiceMode::Replicated { replicas: 0 };
    let id = world.create(spec);
    describe(&mut world, 2, id, Content::Written);
    describe(&mut world, 3, id, Content::Written);
    world.node_status(3, NodeState::Unknown);

    world.update(id, |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 2 };
    });
    world.settle();
    let tasks = wanted(&world, id);
    assert!(tasks.contains("1 n2 running"), "{tasks}");
    assert!(tasks.contains("path /srv/rows is on n3"), "{tasks}");
}

#[test]
fn a_restored_slot_that_is_scaled_away_and_back_waits_for_the_report_of_its_node() {
    let mut world = World::latest(2);
    let id = world.create(spec("db", 1));
    world.settle();
    world.apply(crate::restore::first_changes(&world.store, node_id(2)));
    world.node_status(2, NodeState::Ready);

    for replicas in [0, 1] {
        world.update(id, |spec| spec.mode = ServiceMode::Replicated { replicas });
    }
    assert!(wanted(&world, id).contains("n1 has not said yet which volumes"));
    world.node_status(1, NodeState::Down);
    world.settle();
    assert_eq!(wanted(&world, id), "1 n2 running running");
}

#[test]
fn each_replica_of_a_service_that_is_created_again_waits_for_its_files() {
    let (mut world, mut spec) = (World::latest(3), with_path("db"));
    let removed = ServiceId::default();
    describe(&mut world, 2, removed, Content::Written);
    describe(&mut world, 3, removed, Content::Written);
    set_availability(&mut world, 3, Availability::Drain);

    spec.mode = ServiceMode::Replicated { replicas: 2 };
    let id = world.create(spec);
    world.settle();
    describe(&mut world, 2, id, Content::Written);
    world.settle();
    let tasks = wanted(&world, id);
    assert!(tasks.contains("path /srv/rows is on n3"), "{tasks}");
}

#[test]
fn scaling_to_zero_claims_no_volume_of_which_a_waiting_replica_has_its_own() {
    let (mut world, mut spec) = (World::latest(2), with_path("db"));
    let mount = &mut spec.task.container.mounts[0];
    (mount.kind, mount.source) = (MountKind::Volume, "data".into());
    spec.mode = ServiceMode::Replicated { replicas: 2 };
    for node in [1, 2] {
        world.set_node(node, |node| {
            Arc::make_mut(&mut node.description).local_data = vec![LocalData {
                name: NameDigest::of("data"),
                service: ServiceId::default(),
                stack: None,
                content: Content::Written,
            }];
        });
    }
    set_availability(&mut world, 2, Availability::Drain);
    let id = world.create(spec);
    world.settle();

    for replicas in [0, 2] {
        world.update(id, |spec| spec.mode = ServiceMode::Replicated { replicas });
        world.settle();
    }
    let tasks = wanted(&world, id);
    assert!(tasks.contains("volume data is on n2"), "{tasks}");
}
