//! Events of a node whose earlier changes are not in the state yet: the leader gathers changes, or
//! its disk is full.

use super::*;

/// Lets the next deadline pass, and returns the changes without committing them.
fn time_out(desk: &mut Desk) -> Vec<Change> {
    desk.world.now = desk.sessions.deadlines.first().unwrap();
    desk.sessions.expire(&desk.world.store, desk.world.now)
}

fn status_after(desk: &mut Desk, changes: [Vec<Change>; 2]) -> NodeStatus {
    desk.commit(changes.concat());
    desk.world.store.node(&node_id(1)).unwrap().status.clone()
}

#[test]
fn node_that_returns_is_ready() {
    let mut desk = Desk::new(1);
    desk.hello(1);
    let changes = [time_out(&mut desk), desk.welcome(1, "127.0.0.1").changes];
    assert_eq!(status_after(&mut desk, changes).state, NodeState::Ready);
}

#[test]
fn node_that_falls_silent_again_is_down() {
    let mut desk = Desk::new(1);
    desk.hello(1);
    let down = time_out(&mut desk);
    desk.commit(down);
    let changes = [desk.welcome(1, "127.0.0.1").changes, time_out(&mut desk)];
    assert_eq!(status_after(&mut desk, changes).state, NodeState::Down);
}

#[test]
fn heartbeat_keeps_the_new_address() {
    let mut desk = Desk::new(1);
    let unknown = desk.sessions.lead(&desk.world.store, desk.world.now);
    desk.commit(unknown);
    let welcome = desk.welcome(1, "127.0.0.9");
    let (store, now) = (&desk.world.store, desk.world.now);
    let frame = WorkerFrame::Heartbeat;
    let heard = (desk.sessions).receive(store, node_id(1), welcome.session, frame, now);
    let status = status_after(&mut desk, [welcome.changes, heard.unwrap().changes]);
    assert_eq!(status.state, NodeState::Ready);
    assert_eq!(status.addr, "127.0.0.9");
}

#[test]
fn reversal_of_a_description_is_written() {
    for is_new_session in [false, true] {
        let mut desk = Desk::new(1);
        let session = desk.hello(1);
        let description = |desk: &Desk| {
            let node = desk.world.store.node(&node_id(1));
            node.unwrap().description.clone()
        };
        let describe = |desk: &mut Desk, description| {
            let (store, now) = (&desk.world.store, desk.world.now);
            let frame = WorkerFrame::Describe(description);
            let heard = (desk.sessions).receive(store, node_id(1), session, frame, now);
            heard.unwrap().changes
        };
        let first = description(&desk);
        let second = NodeDescription {
            hostname: "renamed".into(),
            ..(*first).clone()
        };
        let mut changes = describe(&mut desk, Arc::new(second));
        changes.extend(if is_new_session {
            desk.welcome(1, "127.0.0.1").changes
        } else {
            describe(&mut desk, first.clone())
        });
        desk.commit(changes);
        assert_eq!(description(&desk), first, "new session: {is_new_session}");
        let again = desk.welcome(1, "127.0.0.1").changes;
        assert!(
            matches!(again[..], [Change::NodeSession { .. }]),
            "{again:?}"
        );
    }
}
