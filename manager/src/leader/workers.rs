//! Workers' connections: sends frames of the sessions, acknowledges committed statuses and passes
//! reports of the load on.
//!
//! Owns: the mapping of connections to sessions, the frames queued for slow workers, and the
//! measurements of this leadership.
//! Invariants: a status is acknowledged after its entry is applied, never before; new assignments
//! are created only for a worker that has taken the previous ones, no faster than they are sent, and
//! complete sets only for a few workers at a time.
//! Never: decides what a worker is sent (`planner::dispatcher`) or how many replicas a service needs
//! (`planner::autoscale`).

use super::connection::Connection;
use super::inbox::{Arrival, ConnectionId};
use super::pace::FrameRate;
use crate::managers;
use crate::own_addr::OwnAddr;
use crate::raft::timing;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tracing::{debug, info};
use wsw_api::entry::Change;
use wsw_api::fetch::{Fetch, FetchKey, FetchProgress};
use wsw_api::gateway::requests::Requests;
use wsw_api::id::{NodeId, ServiceId, SessionId, SourceId};
use wsw_api::session::{ManagerFrame, Managers, WorkerFrame, needs_spares, stretch};
use wsw_api::spec::NodeRole;
use wsw_api::time::Time;
use wsw_planner::Mint;
use wsw_planner::autoscale::Autoscale;
use wsw_planner::dispatcher::{Heartbeat, REPLACED, Sessions};
use wsw_planner::{ChangeSet, Store};

/// Complete sets that their connections have not taken yet. With many published services one takes
/// megabytes, and all workers of a cluster may return at the same moment.
pub const MAX_COMPLETE_SETS: usize = 32;
/// Unsent differences at which the leader creates no more. The threads that send them also read the
/// node's port: if they fell behind, the kernel would drop packets.
pub const MAX_UNTAKEN_DIFFERENCES: usize = 32;

/// All workers' connections of a leader.
pub struct Workers {
    sessions: Sessions,
    /// Index of the state that the sessions know.
    index: u64,
    autoscale: Autoscale,
    /// Reports of gateways and of images, and calls of webhooks, that the leader loop has not taken yet.
    pub requests: Vec<(NodeId, Vec<(ServiceId, Requests)>)>,
    pub fetches: Vec<(NodeId, Vec<(FetchKey, FetchProgress)>)>,
    pub webhooks: Vec<SourceId>,
    connections: BTreeMap<ConnectionId, Connection>,
    by_node: BTreeMap<NodeId, ConnectionId>,
    /// Status frames whose changes are part of the next entries.
    unacknowledged: Vec<(ConnectionId, u64)>,
    rate: FrameRate,
    /// Some workers wait for their turn.
    is_full: bool,
    /// Connections that may have frames that wait. Only these are looked at after a change.
    waiting: BTreeSet<ConnectionId>,
    /// Connections that may not have taken their complete sets yet.
    taking_sets: BTreeSet<ConnectionId>,
    /// The same for differences.
    taking_differences: BTreeSet<ConnectionId>,
    /// Managers of the cluster with this node as the leader. The role differs by receiver.
    managers: Managers,
    /// Counts the changes of this list.
    managers_number: u64,
    /// Node that received assignments last. The nodes after it are next, so that nodes whose
    /// sessions keep failing do not delay the others.
    last_served: NodeId,
    /// Address of workers in this process.
    addr: OwnAddr,
    /// Highest feature level that this binary knows.
    feature_level: u32,
}

impl Workers {
    /// Starts without connections. `own` is this node, which leads.
    pub fn new(heartbeat: Heartbeat, own: NodeId, addr: OwnAddr, feature_level: u32) -> Self {
        let (connections, by_node) = (BTreeMap::new(), BTreeMap::new());
        Self {
            sessions: Sessions::new(heartbeat),
            index: 0,
            autoscale: Autoscale::default(),
            requests: Vec::new(),
            fetches: Vec::new(),
            webhooks: Vec::new(),
            connections,
            by_node,
            unacknowledged: Vec::new(),
            rate: FrameRate::default(),
            is_full: false,
            waiting: BTreeSet::new(),
            taking_sets: BTreeSet::new(),
            taking_differences: BTreeSet::new(),
            managers: Managers {
                peers: Vec::new(),
                leader: Some(own),
                role: NodeRole::Worker,
                incarnation: 0,
                trust: None,
                stretch: None,
                spares: false,
                guards_images: false,
                taken: Default::default(),
            },
            managers_number: 0,
            last_served: NodeId::default(),
            addr,
            feature_level,
        }
    }

    /// Starts a leadership. The returned changes belong into the log.
    pub fn lead(&mut self, view: &Store, now: Time) -> Vec<Change> {
        self.read_managers(view);
        self.index = view.index();
        self.sessions.lead(view, now)
    }

    /// Handles an event of a connection. The returned changes belong into the log.
    pub fn arrive(
        &mut self,
        arrival: Arrival,
        view: &Store,
        now: Time,
        mint: &mut Mint<'_>,
    ) -> Vec<Change> {
        match arrival {
            Arrival::Opened(id, link) => {
                if let Some(from) = &link.from {
                    self.sessions.expect_hello(view, from.node, now);
                }
                self.connections.insert(id, Connection::new(link));
                Vec::new()
            }
            Arrival::Closed(id) => {
                self.close(id);
                Vec::new()
            }
            Arrival::Answer(node) => self.sessions.answered(view, node, now),
            Arrival::Frame(id, frame) => self.frame(id, frame, view, now, mint),
        }
    }

    fn frame(
        &mut self,
        id: ConnectionId,
        frame: WorkerFrame,
        view: &Store,
        now: Time,
        mint: &mut Mint<'_>,
    ) -> Vec<Change> {
        let Some(connection) = self.connections.get(&id) else {
            return Vec::new();
        };
        let answer = match (connection.session, frame) {
            (None, WorkerFrame::Hello { node, .. })
                if connection
                    .link
                    .from
                    .as_ref()
                    .is_some_and(|from| from.node != node) =>
            {
                Err(wsw_api::Error::forbidden(format!(
                    "this certificate is not node {node}'s"
                )))
            }
            (
                None,
                WorkerFrame::Hello {
                    node,
                    boot,
                    description,
                    held,
                },
            ) => {
                let addr = connection.seen_at(&self.addr);
                self.sessions
                    .hello(view, node, boot, &description, &addr, now, mint)
                    .map(|welcome| {
                        if let Some(replaced) = welcome.replaced {
                            self.end(node, replaced, REPLACED);
                        }
                        self.sessions.holds(&node, held);
                        self.by_node.insert(node, id);
                        if let Some(connection) = self.connections.get_mut(&id) {
                            connection.session = Some((node, welcome.session));
                            connection.waiting.push_back(ManagerFrame::Welcome {
                                session: welcome.session,
                                heartbeat_ns: welcome.heartbeat_ns,
                                feature_level: self.feature_level,
                            });
                        }
                        self.waiting.insert(id);
                        self.send_managers(id, view);
                        info!(%node, hostname = description.hostname, "worker session started");
                        welcome.changes
                    })
            }
            (None, _) => Err(wsw_api::Error::invalid(
                "the first frame of a session is a hello",
            )),
            (Some((node, session)), frame) => {
                let moved = matches!(frame, WorkerFrame::Describe(_))
                    .then(|| connection.seen_at(&self.addr));
                self.sessions
                    .receive(view, node, session, frame, now)
                    .map(|mut received| {
                        if let Some(addr) = moved {
                            received
                                .changes
                                .extend(self.sessions.seen_at(view, node, addr));
                        }
                        if let Some(seq) = received.seq {
                            self.unacknowledged.push((id, seq));
                        }
                        self.autoscale.report(node, &received.loads, now);
                        if let Some(service) = received.wake {
                            self.autoscale.wake(service);
                        }
                        if !received.requests.is_empty() {
                            self.requests.push((node, received.requests));
                        }
                        if !received.fetches.is_empty() {
                            self.fetches.push((node, received.fetches));
                        }
                        self.webhooks.extend(received.webhook);
                        if received.closed {
                            self.close(id);
                        }
                        received.changes
                    })
            }
        };
        answer.unwrap_or_else(|err| {
            self.refuse(id, &err.message);
            Vec::new()
        })
    }

    /// Applies the cluster's heartbeat period and announces a new one to the workers.
    pub fn set_heartbeat(&mut self, heartbeat: Heartbeat, now: Time) {
        if self.sessions.set_heartbeat(heartbeat, now) {
            for (id, connection) in &mut self.connections {
                if connection.session.is_some() {
                    connection.waiting.push_back(ManagerFrame::Heartbeat {
                        heartbeat_ns: heartbeat.period,
                    });
                    self.waiting.insert(*id);
                }
            }
        }
    }

    /// Checks sessions for timeouts. Must run after the queued frames were handled.
    pub fn expire(&mut self, view: &Store, now: Time) -> Vec<Change> {
        self.sessions.set_slack(timing::nanos(timing::lateness()));
        // The leader's own worker is in this process: its silence means a busy machine.
        if let Some(own) = self.managers.leader {
            self.sessions.keep_alive(own, now);
        }
        self.sessions.expire(view, now)
    }

    /// Returns the changes of the numbers of replicas that the load requires now.
    pub fn scale(&mut self, view: &Store, now: Time) -> Vec<Change> {
        let decisions = self.autoscale.decide(view, now).into_iter();
        let change = |(service, scale)| Change::SetScale {
            service,
            scale: Some(scale),
        };
        decisions.map(change).collect()
    }

    /// Acknowledges the status frames whose entries are now applied.
    pub fn committed(&mut self) {
        let mut last = BTreeMap::new();
        for (id, seq) in self.unacknowledged.drain(..) {
            last.insert(id, seq);
        }
        for (id, seq) in last {
            if let Some(connection) = self.connections.get_mut(&id) {
                connection
                    .waiting
                    .push_back(ManagerFrame::Committed { seq });
                self.waiting.insert(id);
            }
        }
    }

    /// Records which objects the applied entries changed.
    pub fn touched(&mut self, view: &Store, touched: &ChangeSet) {
        self.sessions.touched(view, touched);
        self.index = view.index();
        let is_manager = |id: &NodeId| {
            let node = view.node(id);
            let mut known = self.managers.peers.iter();
            node.is_some_and(|node| node.manager.is_some()) || known.any(|peer| peer.node == *id)
        };
        let may_differ = touched.cluster
            || touched.owners
            // A service can be the first of its stack, or the last.
            || (!touched.services.is_empty() && !self.managers.taken.is_empty())
            || touched.nodes.iter().any(is_manager)
            || self.managers.stretch != stretch(view.node_count())
            || self.managers.spares != needs_spares(view.node_count())
            || self.managers.guards_images != view.guards_images();
        if may_differ && self.read_managers(view) {
            let all: Vec<ConnectionId> = self.connections.keys().copied().collect();
            all.into_iter().for_each(|id| self.send_managers(id, view));
        } else {
            // Their roles may have changed.
            for node in &touched.nodes {
                if let Some(id) = self.by_node.get(node).copied() {
                    self.send_managers(id, view);
                }
            }
        }
    }

    /// Reads the managers and the trusted root from the state. Returns true if they have changed.
    fn read_managers(&mut self, view: &Store) -> bool {
        let current = Managers {
            peers: managers::peers(view),
            leader: self.managers.leader,
            role: NodeRole::Worker,
            incarnation: view.cluster().map_or(0, |cluster| cluster.incarnation),
            trust: wsw_planner::trust::wanted(view),
            stretch: stretch(view.node_count()),
            spares: needs_spares(view.node_count()),
            guards_images: view.guards_images(),
            taken: wsw_planner::access::taken_names(view).into(),
        };
        let has_changed = current != self.managers;
        if has_changed {
            self.managers = current;
            self.managers_number += 1;
        }
        has_changed
    }

    /// Sends a worker the managers, its role and the trusted root, if they differ from what it has.
    fn send_managers(&mut self, id: ConnectionId, view: &Store) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let Some((node, _)) = connection.session else {
            return;
        };
        let role = managers::role(view, &node);
        let current = Some((self.managers_number, role));
        if connection.sent_managers == current {
            return;
        }
        connection.sent_managers = current;
        self.waiting.insert(id);
        let managers = Managers {
            role,
            ..self.managers.clone()
        };
        connection
            .waiting
            .push_back(ManagerFrame::Managers(managers));
    }

    /// Notes the images that nodes are to fetch ahead.
    pub fn set_fetches(&mut self, changed: Vec<(NodeId, Vec<Arc<Fetch>>)>) {
        self.sessions.set_fetches(changed);
    }

    /// Sends queued frames and new assignments, as far as the workers accept them.
    pub fn send(&mut self, view: &Store, now: Time) {
        for (node, session, reason) in self.sessions.take_closed() {
            self.end(node, session, &reason);
        }
        self.is_full = false;
        let mut pending = self.sessions.pending(now);
        if pending.is_empty() && self.waiting.is_empty() {
            return;
        }
        let connections = &self.connections;
        (self.taking_sets).retain(|id| connections.get(id).is_some_and(|it| it.takes_set(now)));
        (self.taking_differences)
            .retain(|id| (connections.get(id)).is_some_and(|it| it.takes_difference(now)));
        let is_congested = self.taking_differences.len() >= MAX_UNTAKEN_DIFFERENCES;
        let next = pending.partition_point(|node| *node <= self.last_served);
        pending.rotate_left(next);
        for node in pending {
            if is_congested || !self.rate.has_room(now) {
                self.is_full = true;
                break;
            }
            let is_complete = self.sessions.needs_complete_set(&node);
            if is_complete && self.taking_sets.len() >= MAX_COMPLETE_SETS {
                self.is_full = true;
                continue;
            }
            let id = self.by_node.get(&node).copied();
            let found = id.and_then(|id| Some((id, self.connections.get_mut(&id)?)));
            let Some((id, connection)) = found else {
                continue;
            };
            self.waiting.insert(id);
            connection.flush();
            if connection.waiting.is_empty() {
                if is_complete {
                    self.taking_sets.insert(id);
                    connection.complete_at = Some(now);
                } else {
                    self.taking_differences.insert(id);
                    connection.difference_at = Some(now);
                }
                // Differences do not pass the turn of those that wait for their complete sets.
                if !self.is_full {
                    self.last_served = node;
                }
                for frame in self.sessions.frames(view, node, now) {
                    self.rate.count(&frame, now);
                    connection.assign(frame);
                }
            }
        }
        self.waiting.retain(|id| {
            let Some(connection) = self.connections.get_mut(id) else {
                return false;
            };
            connection.flush();
            !connection.waiting.is_empty()
        });
    }

    /// Index up to which all gateways have the challenges of certificates; zero while one lacks any.
    pub fn confirmed(&self) -> u64 {
        match self.sessions.has_confirmed_challenges() {
            true => self.index,
            false => 0,
        }
    }

    /// Number of workers with a session.
    pub fn sessions(&self) -> usize {
        self.by_node.len()
    }

    /// Reports whether a worker has unread frames, or waits for its turn.
    pub fn is_behind(&self) -> bool {
        self.is_full || !self.waiting.is_empty()
    }

    /// Returns when the next timeout or decision is due.
    pub fn next_wake(&self) -> Option<Time> {
        let wakes = [self.sessions.next_wake(), self.autoscale.next_wake()];
        wakes.into_iter().flatten().min()
    }

    fn end(&mut self, node: NodeId, session: SessionId, reason: &str) {
        let id = self.by_node.get(&node).copied();
        if let Some(id) = id.filter(|id| {
            self.connections
                .get(id)
                .is_some_and(|connection| connection.session == Some((node, session)))
        }) {
            self.refuse(id, reason);
        }
    }

    fn refuse(&mut self, id: ConnectionId, reason: &str) {
        debug!(reason, "worker session ended");
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.waiting.push_back(ManagerFrame::Refused {
                reason: reason.to_owned(),
            });
            // A worker that cannot take this frame either sees only the closed connection.
            connection.flush();
        }
        self.close(id);
    }

    fn close(&mut self, id: ConnectionId) {
        self.waiting.remove(&id);
        if let Some((node, _)) = self
            .connections
            .remove(&id)
            .and_then(|connection| connection.session)
            && self.by_node.get(&node) == Some(&id)
        {
            self.by_node.remove(&node);
        }
    }
}
