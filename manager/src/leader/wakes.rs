//! Tests of how often the leader loop wakes up in a quiet cluster, with a worker that reads nothing
//! and with one that is disconnected, and of the sets for workers that return together.
//!
//! They run the real loop's timers on a clock that jumps to the next wake-up.

use super::inbox::{Arrival, ConnectionId, WorkerLink};
use super::workers::{MAX_COMPLETE_SETS, Workers};
use super::{HEALTH_CHECK_INTERVAL, SLOW_WORKER_INTERVAL};
use crate::own_addr::OwnAddr;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use wsw_api::entry::{Change, Entry};
use wsw_api::feature::LATEST_LEVEL;
use wsw_api::id::{NodeId, ServiceId, SessionId};
use wsw_api::object::{Meta, Node, NodeDescription, NodeState, NodeStatus, Service};
use wsw_api::session::{MAX_FRAMES, ManagerFrame, WorkerFrame};
use wsw_api::spec::{
    Annotations, Availability, EndpointSpec, NodeRole, NodeSpec, PortConfig, ServiceMode,
    ServiceSpec, TaskSpec,
};
use wsw_api::time::{MILLISECOND, SECOND, Time};
use wsw_planner::dispatcher::Heartbeat;
use wsw_planner::{ChangeSet, Store};

/// Length of the quiet period.
const QUIET: u64 = 10 * SECOND;
const NODE: NodeId = NodeId::from_bytes([1; 16]);

struct Desk {
    store: Store,
    workers: Workers,
    now: Time,
    heard: Time,
}

impl Desk {
    /// Creates a node whose worker has opened a session over a channel with room for one frame.
    fn new() -> (Self, mpsc::Receiver<ManagerFrame>) {
        let mut desk = Self::empty();
        let taken = desk.open(NODE, 1, 1);
        (desk, taken)
    }

    /// Creates a leader without workers.
    fn empty() -> Self {
        let workers = Workers::new(
            Heartbeat::default(),
            NodeId::default(),
            OwnAddr::new(SocketAddr::from(([127, 0, 0, 1], 1))),
            LATEST_LEVEL,
        );
        let now = Time(1_000 * SECOND);
        Self {
            store: Store::default(),
            workers,
            now,
            heard: now,
        }
    }

    /// Adds a node whose worker opens a session, over a channel with room for some frames.
    fn open(
        &mut self,
        id: NodeId,
        connection: ConnectionId,
        room: usize,
    ) -> mpsc::Receiver<ManagerFrame> {
        let node = Node {
            id,
            meta: Meta::default(),
            spec: NodeSpec {
                annotations: Annotations::default(),
                role: NodeRole::Worker,
                availability: Availability::Active,
            },
            description: Arc::new(NodeDescription::default()),
            status: NodeStatus {
                state: NodeState::Ready,
                message: String::new(),
                addr: "127.0.0.1".into(),
                goodbye: None,
            },
            manager: None,
        };
        self.apply(vec![Change::PutNode(Box::new(node))]);
        let (frames, taken) = mpsc::channel(room);
        self.arrive(Arrival::Opened(
            connection,
            WorkerLink {
                frames,
                from: None,
                _open: CancellationToken::new().drop_guard(),
            },
        ));
        let description = Arc::new(NodeDescription::default());
        self.arrive(Arrival::Frame(
            connection,
            WorkerFrame::Hello {
                node: id,
                boot: SessionId::default(),
                description,
                held: Vec::new(),
            },
        ));
        taken
    }

    fn arrive(&mut self, arrival: Arrival) {
        let changes = self
            .workers
            .arrive(arrival, &self.store, self.now, &mut || [9; 16]);
        self.apply(changes);
    }

    fn apply(&mut self, changes: Vec<Change>) {
        let mut touched = ChangeSet::default();
        self.store.apply_touching(
            self.store.index() + 1,
            &Entry {
                time: self.now,
                changes,
                ..Entry::default()
            },
            &mut touched,
        );
        self.workers.touched(&self.store, &touched);
    }

    /// Creates a service with a published port: a change of the endpoints that every worker
    /// receives.
    fn publish(&mut self, number: u8) {
        let port = PortConfig {
            target: 80,
            published: 8000 + u16::from(number),
            ..PortConfig::default()
        };
        let spec = ServiceSpec {
            annotations: Annotations {
                name: format!("s{number}"),
                labels: BTreeMap::new(),
            },
            task: TaskSpec::default(),
            mode: ServiceMode::Replicated { replicas: 0 },
            update: None,
            rollback: None,
            endpoint: EndpointSpec::default(),
            sent: None,
        };
        self.apply(vec![Change::PutService(Box::new(Service {
            id: ServiceId::from_bytes([number; 16]),
            meta: Meta::default(),
            spec: Arc::new(spec),
            previous_spec: None,
            template: 1,
            previous_template: None,
            ports: vec![port],
            update_status: None,
            pending_delete: false,
            job: None,
            vips: Vec::new(),
            images_since: None,
        }))]);
    }

    /// Runs the loop for the quiet period, with or without heartbeats, and returns the number of
    /// rounds.
    fn rounds(&mut self, heartbeats: bool) -> u64 {
        let end = self.now.after(QUIET);
        let mut rounds = 0;
        while self.now < end && rounds < 100_000 {
            if heartbeats && self.now.since(self.heard) >= SECOND {
                self.heard = self.now;
                self.arrive(Arrival::Frame(1, WorkerFrame::Heartbeat));
            }
            let expired = self.workers.expire(&self.store, self.now);
            self.apply(expired);
            self.workers.send(&self.store, self.now);
            let look = if self.workers.is_behind() {
                SLOW_WORKER_INTERVAL
            } else {
                HEALTH_CHECK_INTERVAL
            };
            let look = self.now.after(u64::try_from(look.as_nanos()).unwrap());
            self.now = self
                .workers
                .next_wake()
                .map_or(look, |at| at.min(look))
                .max(self.now);
            rounds += 1;
        }
        rounds
    }
}

/// A worker that reads no frames is retried at a fixed interval.
#[test]
fn slow_worker_causes_few_leader_rounds() {
    let (mut desk, _takes_nothing) = Desk::new();
    for number in 1..=3 {
        desk.publish(number);
    }
    assert!(desk.rounds(true) >= 2, "something waits");
    assert!(desk.workers.is_behind());
    desk.publish(4);
    let tries = QUIET / u64::try_from(SLOW_WORKER_INTERVAL.as_nanos()).unwrap();
    let rounds = desk.rounds(true);
    assert!(rounds <= tries + 50, "{rounds} rounds for {tries} tries");
}

/// Frames for a disconnected worker stay queued until its session closes.
#[test]
fn disconnected_worker_causes_few_leader_rounds() {
    let (mut desk, taken) = Desk::new();
    desk.rounds(true);
    drop(taken);
    desk.arrive(Arrival::Closed(1));
    for number in 1..=3 {
        desk.publish(number);
    }
    let rounds = desk.rounds(false);
    assert!(rounds <= 20, "{rounds} rounds in ten quiet seconds");
}

/// Frames that a worker has no room for are sent as soon as it reads the earlier ones.
#[test]
fn slow_worker_receives_all_frames() {
    let (mut desk, mut slow) = Desk::new();
    let mut other = desk.open(NodeId::from_bytes([2; 16]), 2, MAX_FRAMES);
    desk.workers.send(&desk.store, desk.now);
    assert!(desk.workers.is_behind());
    assert_eq!(sets(std::slice::from_mut(&mut other)), 1);
    let mut taken = Vec::new();
    while let Ok(frame) = slow.try_recv() {
        taken.push(frame);
        desk.workers.send(&desk.store, desk.now);
    }
    assert!(matches!(taken.first(), Some(ManagerFrame::Welcome { .. })));
    assert!(matches!(taken.last(), Some(ManagerFrame::Assignments(_))));
    assert!(!desk.workers.is_behind());
}

/// A quiet cluster causes only health checks and heartbeats.
#[test]
fn quiet_cluster_causes_few_leader_rounds() {
    let (mut desk, mut taken) = Desk::new();
    for _ in 0..20 {
        desk.rounds(true);
        while taken.try_recv().is_ok() {}
    }
    let rounds = desk.rounds(true);
    assert!(rounds <= 12, "{rounds} rounds in ten quiet seconds");
}

#[test]
fn leaders_own_node_is_never_down() {
    let (mut desk, own) = (Desk::empty(), NodeId::default());
    let _open = [
        desk.open(NODE, 1, MAX_FRAMES),
        desk.open(own, 2, MAX_FRAMES),
    ];
    let state = |desk: &Desk, id: NodeId| desk.store.node(&id).unwrap().status.state;
    desk.rounds(false);
    assert_eq!(state(&desk, NODE), NodeState::Down);
    assert_eq!(state(&desk, own), NodeState::Ready);
    // Its worker has no session while it adopts its tasks.
    desk.arrive(Arrival::Closed(2));
    desk.rounds(false);
    assert_eq!(state(&desk, own), NodeState::Ready);
}

/// Number of complete sets among the frames that were sent.
fn sets(workers: &mut [mpsc::Receiver<ManagerFrame>]) -> usize {
    let mut sets = 0;
    for worker in workers {
        while let Ok(frame) = worker.try_recv() {
            sets += usize::from(matches!(frame, ManagerFrame::Assignments(_)));
        }
    }
    sets
}

#[test]
fn few_complete_sets_are_created_at_once() {
    let mut desk = Desk::empty();
    let mut workers: Vec<_> = (1..=100)
        .map(|number| desk.open(NodeId::from_bytes([number; 16]), number.into(), MAX_FRAMES))
        .collect();
    for _ in 0..2 {
        desk.workers.send(&desk.store, desk.now);
        desk.workers.send(&desk.store, desk.now);
        assert!(desk.workers.is_behind());
        assert_eq!(sets(&mut workers), MAX_COMPLETE_SETS);
    }
    desk.workers.send(&desk.store, desk.now);
    // Workers that read nothing delay the others only for a moment.
    desk.now = desk.now.after(SECOND);
    desk.workers.send(&desk.store, desk.now);
    assert_eq!(sets(&mut workers), 100 - 2 * MAX_COMPLETE_SETS);
    assert!(!desk.workers.is_behind());
}

#[test]
fn next_burst_waits_until_the_last_one_is_taken() {
    let mut desk = Desk::empty();
    let mut workers: Vec<_> = (1..=200)
        .map(|number| desk.open(NodeId::from_bytes([number; 16]), number.into(), MAX_FRAMES))
        .collect();
    let send_after = |desk: &mut Desk, milliseconds: u64| {
        desk.now = desk.now.after(milliseconds * MILLISECOND);
        desk.workers.send(&desk.store, desk.now);
    };
    for _ in 0..10 {
        send_after(&mut desk, 1_000);
        sets(&mut workers);
    }
    // Workers that read nothing delay the others only for a moment.
    for (number, wait, is_limited) in [(1, 50, true), (2, 100, false)] {
        desk.publish(number);
        send_after(&mut desk, 1_000);
        send_after(&mut desk, wait);
        let first = sets(&mut workers);
        assert_eq!(first < 200, is_limited, "{first}");
        send_after(&mut desk, 10);
        assert_eq!(first + sets(&mut workers), 200);
    }
}

#[test]
fn returning_workers_do_not_delay_others() {
    const RETURNING: u8 = 32;
    let mut desk = Desk::empty();
    let id = |number: u8| NodeId::from_bytes([number; 16]);
    let mut workers: Vec<_> = (1..=RETURNING + 8)
        .map(|number| desk.open(id(number), number.into(), MAX_FRAMES))
        .collect();
    desk.workers.send(&desk.store, desk.now);
    assert_eq!(sets(&mut workers), MAX_COMPLETE_SETS);
    for number in 1..=RETURNING {
        let connection = 100 + u64::from(number);
        workers[usize::from(number) - 1] = desk.open(id(number), connection, MAX_FRAMES);
    }
    desk.workers.send(&desk.store, desk.now);
    assert_eq!(sets(&mut workers[usize::from(RETURNING)..]), 8);
}

#[test]
fn workers_learn_only_of_changes() {
    let mut desk = Desk::empty();
    let mut taken = desk.open(NODE, 1, MAX_FRAMES);
    desk.workers.send(&desk.store, desk.now);
    while taken.try_recv().is_ok() {}
    let _other = desk.open(NodeId::from_bytes([2; 16]), 2, MAX_FRAMES);
    desk.workers.send(&desk.store, desk.now);
    assert!(taken.try_recv().is_err(), "another worker is no news");
    let mut promoted = (**desk.store.node(&NODE).unwrap()).clone();
    promoted.spec.role = NodeRole::Manager;
    desk.apply(vec![Change::PutNode(Box::new(promoted))]);
    desk.workers.send(&desk.store, desk.now);
    let Ok(ManagerFrame::Managers(managers)) = taken.try_recv() else {
        panic!("the node has a new role")
    };
    assert_eq!(managers.role, NodeRole::Manager);
    assert!(taken.try_recv().is_err());
}
