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
