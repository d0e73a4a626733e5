//! Tests of the store: statuses, guards, references, requests, snapshots.

use super::*;

impl Store {
    /// Checks that the indexes match the tables: the store equals the one rebuilt from its
    /// snapshot.
    pub(crate) fn assert_consistent(&self) {
        let rebuilt = Self::from_snapshot(self.to_snapshot()).unwrap();
        assert_eq!(self.names, rebuilt.names);
        assert_eq!(self.managers, rebuilt.managers);
        assert_eq!(self.awaited, rebuilt.awaited);
        assert_eq!(self.ports, rebuilt.ports);
        assert_eq!(self.by_service, rebuilt.by_service);
        assert_eq!(self.by_node, rebuilt.by_node);
        assert_eq!(self.placed, rebuilt.placed);
        assert_eq!(self.loads, rebuilt.loads);
        assert_eq!(self.host_ports, rebuilt.host_ports);
        assert_eq!(self.unplaced, rebuilt.unplaced);
        assert_eq!(self.globals, rebuilt.globals);
        assert_eq!(self.strays_by_name, rebuilt.strays_by_name);
        assert_eq!(
            (&self.network_names, &self.network_users),
            (&rebuilt.network_names, &rebuilt.network_users)
        );
        assert_eq!(
            (&self.addresses, &self.address_owners),
            (&rebuilt.addresses, &rebuilt.address_owners)
        );
        assert_eq!(
            (&self.address_seekers, &self.unallocated),
            (&rebuilt.address_seekers, &rebuilt.unallocated)
        );
        assert_eq!(self.network_numbers, rebuilt.network_numbers);
        assert_eq!(self.stacks, rebuilt.stacks);
        assert_eq!(self.subnets, rebuilt.subnets);
        assert_eq!(self.replicated_volumes, rebuilt.replicated_volumes);
        assert_eq!(self.retired_networks, rebuilt.retired_networks);
        assert_eq!(self.containers_by_node, rebuilt.containers_by_node);
        assert_eq!(self.payload_names, rebuilt.payload_names);
        assert_eq!(self.payload_templates, rebuilt.payload_templates);
        assert_eq!(self.payload_rollovers, rebuilt.payload_rollovers);
        assert_eq!(self.volume_users, rebuilt.volume_users);
        self.routes.assert_equals(&rebuilt.routes);
        let references = |store: &Self| {
            store
                .templates
                .iter()
                .map(|(key, row)| (*key, row.tasks))
                .collect::<Vec<_>>()
        };
        assert_eq!(references(self), references(&rebuilt));
    }
}

use crate::fixture::{self, World, cluster, node_id, put, service_id, session, spec, task_id};
use wsw_api::control::Write;
use wsw_api::entry::{ApplyResult, Change, Entry, Guard, NewTask, NewTasks, REMEMBERED_REQUESTS};
use wsw_api::task::{DesiredState, TaskState, TaskStatus};

fn status(state: TaskState, at: u64) -> TaskStatus {
    TaskStatus::new(state, Time(at), state.as_str())
}

/// One node with a session, one service with a task on it.
fn one_task() -> (World, ServiceId, TaskId) {
    let mut world = World::new(1);
    let web = world.create(spec("web", 1));
    let task = world.store.tasks().next().unwrap().id;
    (world, web, task)
}

#[test]
fn accepts_statuses_of_the_current_session_only() {
    let (mut world, _, task) = one_task();
    world.apply(vec![
        Change::PutNode(Box::new(fixture::node(2))),
        Change::NodeSession {
            id: node_id(2),
            session: session(2),
        },
    ]);
    let rows = |state, at| vec![(task, status(state, at))];
    let state = |world: &World| world.store.task(&task).unwrap().status.state;
    for (node, session, row) in [
        (node_id(1), session(9), rows(TaskState::Running, 5)),
        (node_id(2), session(2), rows(TaskState::Running, 5)),
        (
            node_id(1),
            session(1),
            vec![(task_id(77), status(TaskState::Running, 5))],
        ),
        (node_id(1), session(1), rows(TaskState::Orphaned, 5)),
        (node_id(1), session(1), rows(TaskState::Pending, 5)),
    ] {
        world.apply(vec![Change::Statuses {
            node,
            session,
            rows: row,
        }]);
        assert_eq!(state(&world), TaskState::Assigned);
    }
    world.apply(vec![Change::Statuses {
        node: node_id(1),
        session: session(1),
        rows: rows(TaskState::Running, 5),
    }]);
    assert_eq!(state(&world), TaskState::Running);
    // A newer session fences the older one.
    world.apply(vec![Change::NodeSession {
        id: node_id(1),
        session: session(3),
    }]);
    world.apply(vec![Change::Statuses {
        node: node_id(1),
        session: session(1),
        rows: rows(TaskState::Failed, 6),
    }]);
    assert_eq!(state(&world), TaskState::Running);
}

#[test]
fn failed_guard_refuses_the_whole_entry() {
    let (mut world, web, task) = one_task();
    let before = world.store.to_snapshot();
    let version = world.store.service(&web).unwrap().meta.version;
    for (guard, expected) in [
        (
            Guard::ServiceVersion(web, version + 1),
            "changed in the meantime",
        ),
        (
            Guard::ServiceExists(service_id(99)),
            "was removed in the meantime",
        ),
        (
            Guard::ServiceNameAbsent("web".into()),
            "service web already exists",
        ),
        (Guard::TemplateExists(web, 999), "template 999"),
        (
            Guard::NodeExists(node_id(99)),
            "was removed in the meantime",
        ),
        (
            Guard::NodeVersion(node_id(1), 99),
            "changed in the meantime",
        ),
        (Guard::TaskExists(task_id(99)), "is gone"),
        (Guard::ClusterVersion(0), "the cluster changed"),
    ] {
        let changes = vec![Change::SetDesired {
            desired: DesiredState::Shutdown,
            tasks: vec![task],
        }];
        let entry = Entry {
            guards: vec![Guard::NodeExists(node_id(1)), guard],
            changes,
            time: Time(u64::MAX),
            ..Entry::default()
        };
        let ApplyResult::Refused(error) = world.commit(&entry) else {
            panic!("{entry:?}")
        };
        assert!(error.message.contains(expected), "{error}");
    }
    let after = world.store.to_snapshot();
    assert_eq!((after.tasks, after.time), (before.tasks, before.time));
    assert!(
        after.index > before.index,
        "a refused entry still has its place in the log"
    );
}

#[test]
fn the_last_requests_are_remembered_in_order() {
    let mut store = Store::default();
    let id = |number| RequestId::from_bytes(fixture::bytes(8, number));
    let count = u64::try_from(REMEMBERED_REQUESTS).unwrap() + 10;
    for number in 0..count {
        let entry = Entry {
            requests: vec![(id(number), Outcome::Warnings(vec![number.to_string()]))],
            ..Entry::default()
        };
        store.apply(number + 1, &entry);
    }
    assert_eq!(store.outcome(&id(9)), None);
    assert_eq!(
        store.outcome(&id(10)),
        Some(Outcome::Warnings(vec!["10".into()]))
    );
    assert!(store.check(&Guard::RequestNew(id(count - 1))).is_err());
    let copy = Store::from_snapshot(store.to_snapshot()).unwrap();
    assert_eq!(copy.to_snapshot(), store.to_snapshot());
}

#[test]
fn templates_are_deleted_with_their_last_reference() {
    let (mut world, web, _) = one_task();
    let versions = |world: &World| {
        world
            .store
            .to_snapshot()
            .templates
            .iter()
            .map(|template| template.version)
            .collect::<Vec<_>>()
    };
    let first = versions(&world);
    world.update(web, |spec| spec.task.force_update = 1);
    let second = versions(&world);
    assert_eq!(
        second.len(),
        2,
        "the task and the previous spec still name {first:?}"
    );
    world.settle();
    world.update(web, |spec| spec.task.force_update = 2);
    world.settle();
    let last = versions(&world);
    assert_eq!(
        last.len(),
        3,
        "history names the first, the previous spec the second: {last:?}"
    );
    world
        .write(wsw_api::control::Write::RemoveService { id: web })
        .unwrap();
    world.settle();
    assert!(versions(&world).is_empty());
}

#[test]
fn ignores_rows_of_unknown_objects() {
    let mut store = cluster(1);
    let new = |service, node| NewTasks {
        service,
        template: 1,
        desired: DesiredState::Running,
        restart_at: None,
        job_iteration: 0,
        nodes: vec![node],
        rows: vec![NewTask {
            id: task_id(1),
            slot: 1,
            node: Some(7),
            replaces: None,
        }],
        attempts: 0,
    };
    put(
        &mut store,
        Time(2),
        vec![Change::CreateTasks(new(service_id(1), node_id(1)))],
    );
    assert_eq!(store.task_count(), 0);
    put(
        &mut store,
        Time(3),
        vec![
            Change::RemoveService(service_id(1)),
            Change::RemoveNode(node_id(9)),
            Change::RemoveTasks(vec![task_id(1)]),
        ],
    );
    put(&mut store, Time(1), Vec::new());
    assert_eq!(store.time(), Time(3), "cluster time does not go back");
}

#[test]
fn snapshots_are_complete_and_versioned() {
    let (mut world, ..) = one_task();
    world.settle();
    let snapshot = world.store.to_snapshot();
    let bytes = rmp_serde::to_vec(&snapshot).unwrap();
    let read: Snapshot = rmp_serde::from_slice(&bytes).unwrap();
    assert_eq!(read, snapshot);
    let copy = Store::from_snapshot(read).unwrap();
    copy.assert_consistent();
    assert_eq!(copy.to_snapshot(), snapshot);
    let error = Store::from_snapshot(Snapshot {
        version: SNAPSHOT_VERSION + 1,
        ..snapshot
    })
    .unwrap_err();
    assert!(error.message.contains("newer build"), "{error}");
}

#[test]
fn snapshot_without_payloads_keeps_the_old_form() {
    let mut world = World::latest(1);
    let fields = |world: &World| {
        let bytes = rmp_serde::to_vec(&world.store.to_snapshot()).unwrap();
        // An array of up to 15 fields has its length in the first byte.
        bytes[0] & 0x0f
    };
    let old = fields(&world);
    let secret = world.create_secret("pw", "one", &[]);
    world.create_with("web", &[&secret]);
    assert_eq!(fields(&world), old + 1);
    let read = crate::fixture::stored(&world.store);
    let copy = Store::from_snapshot(read).unwrap();
    copy.assert_consistent();
    assert_eq!(copy.payload_users(&secret.id), ["web"]);
    assert_eq!(
        copy.payload_by_name(PayloadKind::Secret, "pw"),
        Some(&secret)
    );
    world
        .write(Write::RemoveService {
            id: world.store.service_by_name("web").unwrap().id,
        })
        .unwrap();
    world.write(Write::RemovePayload { id: secret.id }).unwrap();
    assert_eq!(fields(&world), old);
}

#[test]
fn names_of_payloads_are_unique_by_kind() {
    let mut world = World::latest(1);
    let secret = world.create_secret("pw", "one", &[]);
    let other = |number, kind| {
        Change::PutPayload(Arc::new(Payload {
            id: fixture::payload_id(number),
            kind,
            ..(*secret).clone()
        }))
    };
    world.apply(vec![other(1, PayloadKind::Secret)]);
    assert_eq!(world.store.payloads().count(), 1, "the name is taken");
    world.apply(vec![other(2, PayloadKind::Config)]);
    assert_eq!(world.store.payloads().count(), 2);
    let id = fixture::payload_id(2);
    let annotations = wsw_api::spec::Annotations {
        name: "settings".into(),
        ..Default::default()
    };
    world.apply(vec![Change::DescribePayload {
        id,
        annotations,
        rollover: true,
    }]);
    let config = world.store.payload(&id).unwrap();
    assert_eq!((config.name(), config.rollover), ("settings", true));
    assert_eq!(config.meta.version, world.store.index());
    world.store.assert_consistent();
}

#[test]
fn payload_guards_have_messages() {
    let mut world = World::latest(1);
    let secret = world.create_secret("pw", "one", &[]);
    world.create_with("web", &[&secret]);
    let (id, version) = (secret.id, secret.meta.version);
    let message = |guard| world.store.check(&guard).map_err(|error| error.message);
    let absent = |name: &str| Guard::PayloadNameAbsent(PayloadKind::Secret, name.into());
    assert_eq!(
        message(absent("pw")),
        Err("secret pw already exists".into())
    );
    assert_eq!(message(absent("other")), Ok(()));
    assert_eq!(message(Guard::PayloadExists(id)), Ok(()));
    assert_eq!(message(Guard::PayloadVersion(id, version)), Ok(()));
    assert_eq!(
        message(Guard::PayloadVersion(id, version + 1)),
        Err("update out of sequence".into())
    );
    assert_eq!(
        message(Guard::PayloadUnused(id)),
        Err("secret 'pw' is in use by the following service: web".into())
    );
    assert!(message(Guard::PayloadExists(fixture::payload_id(9))).is_err());
}

#[test]
fn task_start_is_dated_from_its_level() {
    for (mut world, is_known) in [(World::new(1), false), (World::latest(1), true)] {
        world.create(spec("web", 1));
        world.settle();
        let task = world.store.tasks().next().unwrap();
        assert_eq!(task.status.state, TaskState::Running);
        assert_eq!(task.running_at, is_known.then_some(world.now));
    }
}

#[test]
fn equal_texts_are_shared() {
    let mut world = World::new(1);
    let web = world.create(spec("web", 3));
    world.settle();
    let texts: Vec<Arc<str>> = world
        .store
        .tasks_of_service(&web)
        .map(|task| task.status.message.clone())
        .collect();
    assert!(texts.windows(2).all(|pair| Arc::ptr_eq(&pair[0], &pair[1])));
}
