//! Tests of the shared tables: small changes are sent as such, and encoded once for all sessions.

use super::*;
use crate::fixture::session;
use std::ptr;
use wsw_api::feature::{Feature, announce};

const NODES: u64 = 40;

/// A published service with a running task on each node, whose workers all have its row.
fn published() -> (Desk, ServiceId) {
    let mut desk = Desk::new(NODES);
    let mut wanted = spec("web", NODES);
    wanted.endpoint.ports = vec![PortConfig {
        target: 80,
        published: 8080,
        ..PortConfig::default()
    }];
    let web = desk.world.create(wanted);
    desk.world.settle();
    desk.all_touched();
    for number in 1..=NODES {
        desk.hello(number);
        desk.frames(number);
    }
    (desk, web)
}

/// Stops one task and returns its node.
fn stop_one(desk: &mut Desk) -> NodeId {
    let task = desk.world.store.tasks().next().unwrap().clone();
    desk.commit(vec![Change::SetDesired {
        desired: DesiredState::Shutdown,
        tasks: vec![task.id],
    }]);
    desk.world.now = desk.world.now.after(100 * MILLISECOND);
    task.node.unwrap()
}

fn encoded(frames: &[Assignments]) -> &[u8] {
    let tables = frames.iter().find_map(|frame| frame.tables.first());
    tables.expect("a change of the tables").as_bytes()
}

#[test]
fn change_of_one_task_sends_one_node() {
    let (mut desk, web) = published();
    let node = stop_one(&mut desk);
    let frames = desk.frames(1);
    let change = frames
        .iter()
        .flat_map(|frame| &frame.endpoint_changes)
        .next()
        .unwrap();
    assert_eq!(
        (change.service, &change.nodes[..]),
        (web, &[(node, None)][..])
    );
    assert!(frames.iter().all(|frame| frame.endpoints.is_empty()));
}

#[test]
fn sessions_share_one_encoded_change() {
    let (mut desk, _) = published();
    stop_one(&mut desk);
    let sent: Vec<_> = (1..=NODES).map(|number| desk.sent(number)).collect();
    let first = encoded(&sent[0]);
    assert!(first.len() < 200, "{} bytes", first.len());
    assert!(sent.iter().all(|frames| ptr::eq(encoded(frames), first)));
}

#[test]
fn complete_sets_share_their_tables() {
    let (mut desk, _) = published();
    let sets = [1, 2].map(|number| {
        desk.hello(number);
        desk.sent(number)
    });
    assert!(ptr::eq(encoded(&sets[0]), encoded(&sets[1])));
}

#[test]
fn earlier_versions_get_whole_rows() {
    let (mut desk, _) = published();
    desk.world.set_node(1, |node| {
        let level = Feature::SharedTables.level() - 1;
        announce(Arc::make_mut(&mut node.description), level);
    });
    desk.hello(1);
    desk.sent(1);
    stop_one(&mut desk);
    let frames = desk.sent(1);
    assert!(frames.iter().all(|frame| frame.tables.is_empty()));
    let rows: Vec<_> = frames.iter().flat_map(|frame| &frame.endpoints).collect();
    assert_eq!(rows.len(), 1);
    assert_eq!(rows[0].nodes.len() as u64, NODES - 1);
}

#[test]
fn large_clusters_get_changes_less_often() {
    for (nodes, interval) in [(10, 100), (903, 1_000), (2_500, 2_000)] {
        let mut desk = Desk::new(nodes);
        // A moment of all these intervals.
        desk.world.now = Time(desk.world.now.0.next_multiple_of(2 * SECOND));
        desk.hello(1);
        desk.frames(1);
        let mut moved = (**desk.world.store.node(&node_id(2)).unwrap()).clone();
        Arc::make_mut(&mut moved.description).addr = "10.0.0.2:2377".into();
        desk.commit(vec![Change::PutNode(Box::new(moved))]);
        let next = desk.world.now.after(interval * MILLISECOND);
        assert_eq!(desk.sessions.next_wake(), Some(next), "{nodes} nodes");
    }
}

#[test]
fn heartbeats_need_no_look_at_all_sessions() {
    let mut desk = Desk::new(3);
    let first = desk.hello(1);
    desk.hello(2);
    assert_eq!(desk.sessions.pending(desk.world.now).len(), 2);
    desk.frames(1);
    desk.frames(2);
    assert!(desk.sessions.pending(desk.world.now).is_empty());
    assert_eq!(desk.sessions.quiet_until, NEVER);
    let (store, now) = (desk.world.store.clone(), desk.world.now);
    desk.sessions
        .receive(&store, node_id(1), first, WorkerFrame::Heartbeat, now)
        .unwrap();
    assert_eq!(desk.sessions.quiet_until, NEVER);
    desk.commit(vec![Change::NodeSession {
        id: node_id(3),
        session: session(3),
    }]);
    assert_eq!(desk.sessions.quiet_until, Time(0));
    desk.hello(3);
    assert_eq!(desk.sessions.pending(now), [node_id(3)]);
}

#[test]
fn assignments_need_no_look_at_other_sessions() {
    let mut desk = Desk::new(3);
    for number in 1..=3 {
        desk.hello(number);
    }
    let now = desk.world.now;
    assert_eq!(desk.sessions.pending(now).len(), 3);
    for number in 1..=3 {
        desk.frames(number);
    }
    desk.world.create(spec("inner", 1));
    desk.all_touched();
    assert_eq!(desk.sessions.tables_quiet_until, NEVER);
    assert_eq!(desk.sessions.pending(now), [node_id(1)]);
    desk.frames(1);
    assert!(desk.sessions.pending(now).is_empty());
    assert_eq!(desk.sessions.next_wake(), Some(now.after(3 * SECOND)));
    // Each session gets the row of a published service.
    let mut wanted = spec("web", 1);
    wanted.endpoint.ports = vec![PortConfig {
        target: 80,
        published: 8080,
        ..PortConfig::default()
    }];
    desk.world.create(wanted);
    desk.all_touched();
    let next = now.after(100 * MILLISECOND);
    assert_eq!(desk.sessions.pending(next).len(), 3);
}

#[test]
fn new_ports_come_with_the_first_task() {
    let (mut desk, _) = published();
    let mut wanted = spec("shop", NODES);
    wanted.endpoint.ports = vec![PortConfig {
        target: 80,
        published: 8081,
        ..PortConfig::default()
    }];
    let shop = desk.world.create(wanted);
    desk.all_touched();
    let frames = desk.frames(1);
    let mut rows = frames.iter().flat_map(|frame| &frame.endpoints);
    assert!(rows.any(|row| row.service == shop));
}
