//! Tests of the addresses in the store: their owners, the recorded changes, snapshots.

use super::*;
use crate::fixture::{World, network_spec, spec, task_id};
use wsw_api::entry::{ApplyResult, Change, Entry};
use wsw_api::task::{DesiredState, TaskState};

/// One service with two tasks in a network.
fn attached() -> (World, NetworkId, ServiceId) {
    let mut world = World::latest(1);
    let network = world.create_network("front", &[]);
    let web = world.create_in("web", 2, &[network]);
    (world, network, web)
}

fn tasks(world: &World) -> Vec<TaskId> {
    world.store.tasks().map(|task| task.id).collect()
}

fn ip(text: &str) -> Ipv4Addr {
    text.parse().unwrap()
}

#[test]
fn taken_addresses_keep_their_owner() {
    let (mut world, network, web) = attached();
    let [first, second] = tasks(&world)[..] else {
        panic!("two tasks")
    };
    let before = world.store.clone();
    let rows = |rows: &[(TaskId, &str)]| Change::Attach {
        network,
        rows: rows.iter().map(|(id, text)| (*id, ip(text))).collect(),
    };
    world.apply(vec![
        // The address of another task, a VIP, a second address, another subnet, no such task.
        rows(&[(second, "10.0.1.3"), (second, "10.0.1.2")]),
        rows(&[(first, "10.0.1.9"), (task_id(9), "10.0.1.9")]),
        rows(&[(first, "10.0.2.9")]),
        Change::SetVips {
            service: web,
            vips: vec![NetworkAddress {
                network,
                address: ip("10.0.1.3"),
            }],
        },
    ]);
    assert_eq!(world.store.addresses, before.addresses);
    assert_eq!(world.store.address_owner(ip("10.0.1.2")), None);
    assert!(world.store.service(&web).unwrap().vips.is_empty());
    world.store.assert_consistent();
}

#[test]
fn changes_of_rows_are_recorded() {
    let (mut world, network, _) = attached();
    let task = world.store.tasks().next().unwrap().clone();
    let mut marks = |changes: Vec<Change>| {
        let mut touched = ChangeSet::default();
        let entry = Entry {
            time: world.now,
            changes,
            ..Entry::default()
        };
        let index = world.store.index() + 1;
        let applied = world.store.apply_touching(index, &entry, &mut touched);
        assert_eq!(applied, ApplyResult::Done);
        let is_marked = touched.attachments.contains(&(network, task.id));
        assert_eq!(touched.attachments.len(), usize::from(is_marked));
        is_marked
    };
    let status = |state| Change::Judge {
        status: wsw_api::task::TaskStatus::new(state, Time(u64::MAX), "x"),
        tasks: vec![task.id],
    };
    let desired = |desired| Change::SetDesired {
        desired,
        tasks: vec![task.id],
    };
    assert!(!marks(vec![status(TaskState::Starting)]));
    assert!(marks(vec![status(TaskState::Running)]));
    assert!(marks(vec![desired(DesiredState::Shutdown)]));
    assert!(!marks(vec![desired(DesiredState::Shutdown)]));
    assert!(marks(vec![status(TaskState::Shutdown)]));
    assert!(!marks(vec![Change::RemoveTasks(vec![task.id])]));
    let other = tasks(&world)[0];
    let mut touched = ChangeSet::default();
    let entry = Entry {
        changes: vec![Change::RemoveTasks(vec![other])],
        ..Entry::default()
    };
    let index = world.store.index() + 1;
    world.store.apply_touching(index, &entry, &mut touched);
    assert!(touched.attachments.contains(&(network, other)) && touched.capacity);
}

#[test]
fn removal_of_a_network_is_recorded() {
    let mut world = World::latest(1);
    let id = world.create_network("front", &[]);
    let mut touched = ChangeSet::default();
    let entry = Entry {
        changes: vec![Change::RemoveNetwork(id)],
        ..Entry::default()
    };
    world.store.apply_touching(99, &entry, &mut touched);
    assert!(touched.networks.contains(&id));
    assert!(world.store.network(&id).is_none());
}

#[test]
fn service_write_leaves_vips_alone() {
    let (mut world, _, web) = attached();
    let service = world.store.service(&web).unwrap().clone();
    assert_eq!(service.vips.len(), 1);
    let mut written = (*service).clone();
    written.vips = Vec::new();
    world.apply(vec![Change::PutService(Box::new(written))]);
    assert_eq!(world.store.service(&web).unwrap().vips, service.vips);
    world.store.assert_consistent();
}

/// Number of fields and the state after a way through the stored form.
fn through_snapshot(store: &Store) -> (u8, Store) {
    let snapshot = store.to_snapshot();
    let bytes = rmp_serde::to_vec(&snapshot).unwrap();
    let read = crate::fixture::stored(store);
    assert_eq!(read, snapshot);
    // An array of up to 15 fields has its length in the first byte.
    (bytes[0] & 0x0f, Store::from_snapshot(read).unwrap())
}

#[test]
fn snapshots_have_addresses_with_and_without_payloads() {
    let mut world = World::latest(1);
    let (old, _) = through_snapshot(&world.store);
    let network = world.create_network("front", &[]);
    world.create(spec("alone", 1));
    assert_eq!(through_snapshot(&world.store).0, old, "no addresses");
    world.create_in("web", 2, &[network]);
    for payloads in 0..2 {
        let (fields, copy) = through_snapshot(&world.store);
        assert_eq!(fields, old + 2);
        assert_eq!(copy.payloads().count(), payloads);
        assert_eq!(copy.addresses, world.store.addresses);
        assert_eq!(copy.addresses.len(), 2);
        copy.assert_consistent();
        world.create_secret(&format!("pw{payloads}"), "one", &[]);
    }
    let web = world.store.service_by_name("web").unwrap().id;
    let remove = wsw_api::control::Write::RemoveService { id: web };
    world.write(remove).unwrap();
    world.settle();
    assert_eq!(through_snapshot(&world.store).0, old + 1, "payloads only");
}

#[test]
fn entry_of_an_earlier_version_is_read() {
    #[derive(serde::Serialize)]
    struct Old {
        id: NetworkId,
        meta: wsw_api::object::Meta,
        spec: wsw_api::network::NetworkSpec,
    }
    let old = Old {
        id: NetworkId::from_bytes([1; 16]),
        meta: Default::default(),
        spec: network_spec("front", &["10.0.9.0/24"]),
    };
    let bytes = rmp_serde::to_vec(&old).unwrap();
    let read: Network = rmp_serde::from_slice(&bytes).unwrap();
    assert_eq!((read.name(), &read.allocation), ("front", &None));
    assert_eq!(rmp_serde::to_vec(&read).unwrap(), bytes);
}
