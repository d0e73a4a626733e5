//! Tests of the overlay networks that workers receive with their tasks.

use super::super::attached::MAX_NETWORK_ROWS;
use super::super::rows::MAX_GRAVES;
use super::Desk;
use crate::Store;
use crate::fixture::{bytes, network_spec, node_id, service_id, spec, task_id};
use std::net::Ipv4Addr;
use std::sync::Arc;
use wsw_api::entry::{Change, NewTask, NewTasks};
use wsw_api::feature::{Feature, announce};
use wsw_api::id::NetworkId;
use wsw_api::network::{AllocatedPool, Allocation, Network, NetworkAddress, NetworkAttachment};
use wsw_api::object::{Meta, NodeState, Service, Template};
use wsw_api::overlay::shim::{MAX_ALIAS_BYTES, alias_bytes};
use wsw_api::overlay::{Table, TableChange, TaskRow};
use wsw_api::session::tables::TableRows;
use wsw_api::session::{Assignments, MAX_MANAGER_FRAME};
use wsw_api::task::{DesiredState, TaskState, TaskStatus};
use wsw_api::time::MILLISECOND;

fn network_id(number: u64) -> NetworkId {
    NetworkId::from_bytes(bytes(11, number))
}

/// Address `host` of network `number`.
fn address(number: u64, host: u64) -> Ipv4Addr {
    let number = u32::try_from((number << 16) + host).unwrap();
    Ipv4Addr::from(u32::from(Ipv4Addr::new(10, 0, 0, 0)) + number)
}

pub(super) fn network(number: u64) -> Change {
    let subnet = format!("10.{number}.0.0/16").parse().unwrap();
    let pool = AllocatedPool {
        subnet,
        range: subnet,
        gateway: address(number, 1),
        reserved: Vec::new(),
    };
    let allocation = Allocation {
        number: 4_096 + u32::try_from(number).unwrap(),
        pools: vec![pool],
        ipv6: None,
        cursor: address(number, 1),
    };
    Change::PutNetwork(Box::new(Network {
        id: network_id(number),
        meta: Meta::default(),
        spec: network_spec(&format!("net{number}"), &[]),
        allocation: Some(Box::new(allocation)),
    }))
}

/// Service `number` without tasks. It has the alias `web` in each of the networks, and a VIP in the
/// first.
pub(super) fn service(number: u64, networks: &[u64], hostname: &str) -> Vec<Change> {
    let mut spec = spec(&format!("shop{number}_web"), 0);
    spec.task.container.hostname = hostname.into();
    let attachment = |number: &u64| NetworkAttachment {
        network: network_id(*number),
        aliases: vec!["web".into()],
        options: Default::default(),
        on_node: None,
    };
    spec.task.networks = networks.iter().map(attachment).collect();
    let id = service_id(number);
    let template = Template {
        service: id,
        version: 1,
        annotations: spec.annotations.clone(),
        spec: Arc::new(spec.task.clone()),
        endpoint: spec.endpoint.clone(),
    };
    let service = Service {
        id,
        meta: Meta::default(),
        spec: Arc::new(spec),
        previous_spec: None,
        template: 1,
        previous_template: None,
        ports: Vec::new(),
        update_status: None,
        pending_delete: false,
        job: None,
        vips: Vec::new(),
        images_since: None,
    };
    let vips = vec![NetworkAddress {
        network: network_id(networks[0]),
        address: address(networks[0], 1 + number),
    }];
    vec![
        Change::PutTemplate(Arc::new(template)),
        Change::PutService(Box::new(service)),
        Change::SetVips { service: id, vips },
    ]
}

/// New tasks of a service on a node. Task `n` has the address `n` of the network.
pub(super) fn tasks(
    service: u64,
    net: u64,
    node: u64,
    numbers: impl Iterator<Item = u64> + Clone,
) -> Vec<Change> {
    let row = |number| NewTask {
        id: task_id(number),
        slot: u32::try_from(number).unwrap(),
        node: Some(0),
        replaces: None,
    };
    let new = NewTasks {
        service: service_id(service),
        template: 1,
        desired: DesiredState::Running,
        restart_at: None,
        job_iteration: 0,
        nodes: vec![node_id(node)],
        rows: numbers.clone().map(row).collect(),
        attempts: 0,
    };
    let addresses = numbers.map(|number| (task_id(number), address(net, number)));
    vec![
        Change::CreateTasks(new),
        Change::Attach {
            network: network_id(net),
            rows: addresses.collect(),
        },
    ]
}

/// Three nodes with sessions that have received everything. Service 1 has task 11 on node 1 and task
/// 12 on node 2, both in network 1.
fn desk() -> Desk {
    let mut desk = Desk::new(3);
    desk.commit(vec![network(1)]);
    desk.commit(service(1, &[1], ""));
    desk.commit(tasks(1, 1, 1, 11..=11));
    desk.commit(tasks(1, 1, 2, 12..=12));
    for number in 1..=3 {
        desk.hello(number);
    }
    desk
}

fn say(desk: &mut Desk, number: u64, state: TaskState) {
    let task = desk.world.store.task(&task_id(number)).unwrap();
    let node = task.node.unwrap();
    let status = TaskStatus::new(state, desk.world.now, state.as_str());
    desk.commit(vec![Change::Statuses {
        node,
        session: desk.world.store.session(&node).unwrap(),
        rows: vec![(task_id(number), status)],
    }]);
}

/// Returns the changes of networks that the node receives after the interval of differences.
fn difference(desk: &mut Desk, node: u64) -> TableChange {
    desk.world.now = desk.world.now.after(100 * MILLISECOND);
    merged(desk.frames(node))
}

fn merged(frames: Vec<Assignments>) -> TableChange {
    let mut all = TableChange::default();
    for frame in frames {
        all.extend(*frame.networks);
    }
    all
}

fn row(change: &TableChange, number: u64) -> &TaskRow {
    let mut tasks = change.tasks.iter();
    tasks.find(|row| row.task == task_id(number)).unwrap()
}

#[test]
fn network_comes_with_the_first_task() {
    let mut desk = desk();
    for number in [1, 2] {
        let frames = desk.frames(number);
        assert_eq!(frames.len(), 1);
        let own = &frames[0].tasks[0].addresses;
        assert_eq!(own[0].address, address(1, 10 + number));
        let rows = &frames[0].networks;
        assert_eq!((rows.networks.len(), rows.tasks.len()), (1, 2));
        assert_eq!(rows.networks[0].name, "net1");
        let service = &rows.services[0];
        assert_eq!(service.names, ["shop1_web", "web"]);
        assert_eq!(service.vip, Some(address(1, 2)));
        let task = row(rows, 12);
        assert_eq!(task.name, format!("shop1_web.12.{}", task_id(12)));
        assert_eq!((task.node, task.serving), (node_id(2), false));
    }
    assert!(merged(desk.frames(3)).is_empty());
    // Later, too: the task does not wait for the interval of differences.
    desk.commit(tasks(1, 1, 3, 13..=13));
    assert_eq!(desk.sessions.pending(desk.world.now), [node_id(3)]);
    let frames = desk.frames(3);
    assert_eq!(frames[0].tasks.len(), 1);
    assert_eq!(merged(frames).tasks.len(), 3);
}

#[test]
fn only_nodes_of_the_network_get_differences() {
    let mut desk = desk();
    (1..=3).for_each(|number| drop(desk.frames(number)));
    say(&mut desk, 12, TaskState::Running);
    assert!(desk.sessions.pending(desk.world.now).is_empty());
    let next = desk.world.now.after(100 * MILLISECOND);
    assert_eq!(desk.sessions.next_wake(), Some(next));
    assert_eq!(desk.sessions.pending(next), [node_id(1), node_id(2)]);
    assert_eq!(serving(&mut desk, 1), [(address(1, 12), true)]);
    assert!(difference(&mut desk, 1).is_empty());
}

/// Returns the tasks that have begun or ceased to serve, which must be all that the node receives.
fn serving(desk: &mut Desk, node: u64) -> Vec<(Ipv4Addr, bool)> {
    desk.world.now = desk.world.now.after(100 * MILLISECOND);
    let frames = desk.frames(node);
    assert!(frames.iter().all(|frame| frame.networks.is_empty()));
    let changes = frames.iter().flat_map(|frame| &frame.serving);
    changes.map(|it| (it.address, it.serving)).collect()
}

#[test]
fn earlier_versions_get_whole_rows_of_tasks() {
    let mut desk = desk();
    desk.world.set_node(1, |node| {
        let level = Feature::PackedRows.level() - 1;
        announce(Arc::make_mut(&mut node.description), level);
    });
    desk.hello(1);
    desk.frames(1);
    say(&mut desk, 12, TaskState::Running);
    desk.world.now = desk.world.now.after(100 * MILLISECOND);
    let frames = desk.sent(1);
    let rows: TableRows = rmp_serde::from_slice(frames[0].tables[0].as_bytes()).unwrap();
    assert!(rows.packed.is_none() && row(&rows.networks, 12).serving);
}

#[test]
fn task_that_stays_on_a_dead_node_gets_no_connections() {
    let mut desk = desk();
    say(&mut desk, 12, TaskState::Running);
    assert!(row(&difference(&mut desk, 1), 12).serving);
    set_state(&mut desk, 2, NodeState::Down);
    assert_eq!(serving(&mut desk, 1), [(address(1, 12), false)]);
}

fn set_state(desk: &mut Desk, node: u64, state: NodeState) {
    let id = node_id(node);
    let mut status = desk.world.store.node(&id).unwrap().status.clone();
    status.state = state;
    desk.commit(vec![Change::NodeStatus { id, status }]);
}

#[test]
fn unwanted_task_has_no_address_while_its_node_is_down() {
    let mut desk = desk();
    say(&mut desk, 12, TaskState::Running);
    set_state(&mut desk, 2, NodeState::Down);
    difference(&mut desk, 1);
    desk.commit(vec![Change::SetDesired {
        desired: DesiredState::Shutdown,
        tasks: vec![task_id(12)],
    }]);
    let change = difference(&mut desk, 1);
    assert_eq!(change.removed_tasks, [(network_id(1), task_id(12))]);
    // It may need the network to stop.
    set_state(&mut desk, 2, NodeState::Ready);
    assert!(!row(&difference(&mut desk, 1), 12).serving);
}

#[test]
fn stopping_task_keeps_its_address() {
    let mut desk = desk();
    say(&mut desk, 12, TaskState::Running);
    assert!(row(&difference(&mut desk, 1), 12).serving);
    desk.commit(vec![Change::SetDesired {
        desired: DesiredState::Shutdown,
        tasks: vec![task_id(12)],
    }]);
    assert_eq!(serving(&mut desk, 1), [(address(1, 12), false)]);
    say(&mut desk, 12, TaskState::Shutdown);
    let change = difference(&mut desk, 1);
    assert_eq!(change.removed_tasks, [(network_id(1), task_id(12))]);
    assert_eq!(change.rows(), 1);
}

#[test]
fn network_goes_with_the_last_task() {
    let mut desk = desk();
    desk.commit(tasks(1, 1, 1, 14..=14));
    assert_eq!(difference(&mut desk, 1).tasks.len(), 3);
    say(&mut desk, 11, TaskState::Failed);
    let change = difference(&mut desk, 1);
    assert_eq!(change.removed_tasks, [(network_id(1), task_id(11))]);
    desk.commit(vec![Change::RemoveTasks(vec![task_id(14)])]);
    let change = difference(&mut desk, 1);
    assert_eq!(change.removed_networks, [network_id(1)]);
    assert_eq!(change.rows(), 1);
    say(&mut desk, 12, TaskState::Running);
    assert!(difference(&mut desk, 1).is_empty());
    // A later task brings it back.
    desk.commit(tasks(1, 1, 1, 15..=15));
    let change = merged(desk.frames(1));
    assert_eq!((change.networks.len(), change.tasks.len()), (1, 2));
}

#[test]
fn rows_have_a_limited_number_of_aliases() {
    let mut desk = desk();
    difference(&mut desk, 1);
    let mut service = (**desk.world.store.service(&service_id(1)).unwrap()).clone();
    let aliases = (1_000..2_000).map(|number| format!("a{number}"));
    let spec = Arc::make_mut(&mut service.spec);
    spec.task.networks[0].aliases = aliases.collect();
    desk.commit(vec![Change::PutService(Box::new(service))]);
    let names = &difference(&mut desk, 1).services[0].names;
    assert_eq!(names.len(), 1 + MAX_ALIAS_BYTES / alias_bytes("a1000"));
}

#[test]
fn removed_service_has_no_names() {
    let mut desk = desk();
    difference(&mut desk, 1);
    let mut removed = (**desk.world.store.service(&service_id(1)).unwrap()).clone();
    removed.pending_delete = true;
    desk.commit(vec![Change::PutService(Box::new(removed))]);
    let change = difference(&mut desk, 1);
    assert!(change.services[0].names.is_empty());
    assert_eq!(change.services[0].vip, Some(address(1, 2)));
    // Its last tasks keep the network, too.
    desk.commit(vec![Change::RemoveNetwork(network_id(1))]);
    assert!(difference(&mut desk, 1).is_empty());
    let last = vec![task_id(11), task_id(12)];
    desk.commit(vec![
        Change::RemoveTasks(last),
        Change::RemoveService(service_id(1)),
    ]);
    let change = difference(&mut desk, 1);
    assert_eq!(change.removed_networks, [network_id(1)]);
    assert_eq!(change.rows(), 1);
}

#[test]
fn tasks_follow_their_nodes_description() {
    let mut desk = desk();
    desk.commit(service(2, &[1], "{{.Node.Hostname}}-{{.Task.Slot}}"));
    desk.commit(tasks(2, 1, 2, 21..=21));
    let change = difference(&mut desk, 1);
    assert_eq!(row(&change, 21).hostname, "n2-21");
    assert!(row(&change, 12).relayed && row(&change, 21).relayed);
    let node = desk.world.store.node(&node_id(2)).unwrap();
    let mut description = (*node.description).clone();
    description.hostname = "renamed".into();
    let plugin = ("Network".into(), "overlay".into());
    description.plugins.push(plugin);
    desk.commit(vec![Change::NodeDescription {
        id: node_id(2),
        description: Arc::new(description),
    }]);
    let change = difference(&mut desk, 1);
    assert_eq!(change.rows(), 2);
    assert_eq!(row(&change, 21).hostname, "renamed-21");
    assert!(!row(&change, 12).relayed && !row(&change, 21).relayed);
}

#[test]
fn changed_addresses_are_sent_again() {
    let mut desk = desk();
    desk.commit(vec![network(2)]);
    desk.commit(service(2, &[1, 2], ""));
    desk.commit(tasks(2, 1, 1, 21..=21));
    assert_eq!(difference(&mut desk, 1).networks.len(), 1);
    desk.commit(vec![Change::Attach {
        network: network_id(2),
        rows: vec![(task_id(21), address(2, 21))],
    }]);
    let frames = desk.frames(1);
    let addresses = &frames[0].tasks[0].addresses;
    assert_eq!(*addresses, desk.world.store.addresses(&task_id(21)));
    assert_eq!(addresses.len(), 2);
    assert_eq!(merged(frames).networks[0].name, "net2");
    let others = merged(desk.frames(2)).networks;
    assert_eq!((others.len(), others[0].name.as_str()), (1, "net1"));
}

#[test]
fn new_leader_makes_the_same_rows() {
    let mut desk = desk();
    say(&mut desk, 12, TaskState::Running);
    let before = merged(desk.frames(1));
    let store = desk.world.store.clone();
    desk.sessions.lead(&store, desk.world.now);
    desk.hello(1);
    let after = merged(desk.frames(1));
    assert_eq!((after.rows(), row(&after, 12).serving), (4, true));
    assert_eq!(
        (after.networks, after.services),
        (before.networks, before.services)
    );
    assert!(after.tasks.iter().all(|row| before.tasks.contains(row)));
}

#[test]
fn new_leader_knows_networks_of_stopping_tasks() {
    let mut desk = desk();
    let before = merged(desk.frames(1));
    let mut removed = (**desk.world.store.service(&service_id(1)).unwrap()).clone();
    removed.pending_delete = true;
    desk.commit(vec![
        Change::PutService(Box::new(removed)),
        Change::RemoveNetwork(network_id(1)),
    ]);
    let store = Store::from_snapshot(desk.world.store.to_snapshot()).unwrap();
    assert!(store.network(&network_id(1)).is_none());
    desk.sessions.lead(&store, desk.world.now);
    desk.hello(1);
    let after = merged(desk.frames(1));
    assert_eq!(
        (after.networks, after.tasks),
        (before.networks, before.tasks)
    );
    desk.commit(vec![Change::RemoveTasks(vec![task_id(11)])]);
    assert_eq!(difference(&mut desk, 1).removed_networks, [network_id(1)]);
    desk.commit(vec![Change::RemoveTasks(vec![task_id(12)])]);
    assert_eq!(desk.world.store.retired_networks().count(), 0);
    desk.world.store.assert_consistent();
}

#[test]
fn large_networks_are_split_over_frames() {
    let mut desk = desk();
    let last = 1_000 + 2 * u64::try_from(MAX_NETWORK_ROWS).unwrap();
    desk.commit(tasks(1, 1, 2, 1_000..=last));
    let frames = desk.sent(1);
    assert_eq!(frames.iter().flat_map(|frame| &frame.tables).count(), 3);
    for frame in &frames {
        assert!(crate::encoding::size(frame) < MAX_MANAGER_FRAME / 16);
    }
    let mut table = Table::default();
    for mut frame in frames {
        frame.unpack().unwrap();
        table.apply(&frame.networks);
    }
    assert_eq!(table.tasks().count(), 2 * MAX_NETWORK_ROWS + 3);
}

#[test]
fn worker_far_behind_gets_the_complete_set() {
    let mut desk = desk();
    assert!(desk.frames(1)[0].complete);
    let numbers = 1_000..=1_000 + u64::try_from(MAX_GRAVES).unwrap();
    desk.commit(tasks(1, 1, 2, numbers.clone()));
    assert_eq!(difference(&mut desk, 1).tasks.len(), MAX_GRAVES + 1);
    desk.commit(vec![Change::RemoveTasks(numbers.map(task_id).collect())]);
    desk.world.now = desk.world.now.after(100 * MILLISECOND);
    let frames = desk.frames(1);
    assert!(frames[0].complete);
    let change = merged(frames);
    assert_eq!((change.tasks.len(), change.removed_tasks.len()), (2, 0));
}
