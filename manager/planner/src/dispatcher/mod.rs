//! Dispatcher: the leader's sessions with its workers, as plain state.
//!
//! Owns: the live sessions, what each worker was sent, and the deadlines after which a silent node
//! is down. The manager transports frames and supplies the time.
//! Invariants: the newer session of a node fences the older; a worker gets the complete set, then
//! differences; the cost depends on the changes, not on the size of the cluster.
//! Never: writes the store. Frames and deadlines result in changes for the log, which the state may
//! still lack at the next call.
//!
//! ```text
//!   Hello ──> live ──frames──> live ──deadline──> (unknown, when many are silent at once) ──> down
//!                     └──Goodbye: leaving ──> down     restarting ──> unknown for 8 s ──> down (`goodbyes`)
//! ```

mod assignments;
mod attached;
mod deadlines;
mod dependencies;
mod encoded;
mod endpoints;
mod frames;
mod gateway;
mod goodbyes;
mod heartbeat;
mod networks;
mod node_changes;
mod peers;
mod rows;
mod sending;
mod stack_names;
mod statuses;
mod strays;
mod table_frames;
mod touched;

#[cfg(test)]
mod tests;

pub use heartbeat::Heartbeat;

use crate::Mint;
use crate::store::Store;
use assignments::AssignmentSet;
use deadlines::{Deadlines, Reason};
use endpoints::Tables;
use statuses::{bounded, status, unless_awaited};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::automation::Load;
use wsw_api::entry::Change;
use wsw_api::error::{Error, Result};
use wsw_api::feature::{Feature, announced};
use wsw_api::fetch::{Fetch, FetchKey, FetchProgress};
use wsw_api::gateway::requests::Requests;
use wsw_api::id::{NodeId, ServiceId, SessionId, SourceId};
use wsw_api::object::{Node, NodeDescription, NodeState, NodeStatus};
use wsw_api::offline::Offline;
use wsw_api::presence::{Goodbye, Presence};
use wsw_api::session::{MAX_LOADS, MAX_STATUSES, WorkerFrame};
use wsw_api::time::{MILLISECOND, Nanos, SECOND, Time};
use wsw_api::volume::{CopyState, MAX_REPORTS, MoveProgress, cut};

/// Anonymous volumes that one batch of statuses claims. The next status of their tasks brings the others.
const MAX_ANONYMOUS_VOLUMES: usize = 10_000;
/// Reason sent to the older of two sessions of one node.
pub const REPLACED: &str = "a newer session of this node began; if this machine did not restart, another one uses its identity";
/// Reason sent to a node that was removed from the cluster.
pub const REMOVED: &str = "the node was removed from the cluster";
/// Time for which a restarting node is not down, and for which the answer to a knock counts, unless the time-out of
/// silent nodes is longer. A daemon restarts within two seconds.
const RESTART_GRACE_PERIOD: Nanos = 8 * SECOND;
/// Time that a daemon which has connected gets for the adoption of its tasks.
const ADOPTION_GRACE_PERIOD: Nanos = 60 * SECOND;
/// Time in which a suspended node asks for a session again. It dials the lost managers in between.
const SUSPENDED_GRACE_PERIOD: Nanos = 30 * SECOND;
/// Number of nodes that return to a new leader within the usual time, and the time that each further
/// one adds. A manager needs about a millisecond for a handshake, but thousands of nodes that compete
/// for it repeat theirs many times.
const FEW_NODES: usize = 500;
const NODE_RETURN_DELAY: Nanos = 16 * MILLISECOND;
/// Maximum length of a status text; longer ones are cut. Statuses are stored in the log and in
/// every manager's memory.
const MAX_STATUS_TEXT: usize = 1_024;
/// Time of an event that is not expected.
const NEVER: Time = Time(u64::MAX);

/// Answer to a worker's `Hello`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Welcome {
    pub session: SessionId,
    pub heartbeat_ns: Nanos,
    /// Session that this one replaces; the caller closes it with [`REPLACED`].
    pub replaced: Option<SessionId>,
    pub changes: Vec<Change>,
}

/// Effects of a frame.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Effects {
    pub changes: Vec<Change>,
    /// Number to acknowledge with `Committed` once the changes are applied.
    pub seq: Option<u64>,
    /// True when the session is over.
    pub closed: bool,
    /// Load of the node's tasks, for [`crate::autoscale::Autoscale::report`].
    pub loads: Vec<(ServiceId, Load)>,
    /// Service for which requests wait, for [`crate::autoscale::Autoscale::wake`].
    pub wake: Option<ServiceId>,
    /// Reports of its gateway, for [`crate::Agenda::report`].
    pub requests: Vec<(ServiceId, Requests)>,
    pub webhook: Option<SourceId>,
    /// For [`crate::Agenda::report_fetches`].
    pub fetches: Vec<(FetchKey, FetchProgress)>,
}

/// All sessions of a leader.
#[derive(Debug, Default)]
pub struct Sessions {
    heartbeat: Heartbeat,
    live: BTreeMap<NodeId, Session>,
    deadlines: Deadlines,
    tables: Tables,
    /// Latest time that a caller supplied.
    now: Time,
    /// No session has anything to send before this time. Zero after a change, until all sessions were
    /// looked at: most calls follow a heartbeat, which changes nothing.
    quiet_until: Time,
    /// No session outside of `unsent` has anything to send before this time. Zero after a change of
    /// the tables: most entries change tasks only, and then only their nodes are looked at.
    tables_quiet_until: Time,
    /// Nodes whose sessions have just begun or have marked tasks.
    unsent: BTreeSet<NodeId>,
    closed: Vec<(NodeId, SessionId, String)>,
    /// Services whose tasks are kept offline, as sessions have been told.
    kept: BTreeMap<ServiceId, Offline>,
    /// Services whose stacks have grants, as sessions have been told.
    guarded: BTreeSet<ServiceId>,
    /// Services whose anonymous volumes get claims, as sessions have been told.
    keeping_volumes: BTreeSet<ServiceId>,
    /// Descriptions whose local data the state takes at a higher feature level.
    withheld: BTreeMap<NodeId, Arc<NodeDescription>>,
    /// Paths that stacks are granted for writing, as sessions have been told.
    exposed_paths: BTreeSet<String>,
    /// Last change of each node's description, which the state may still lack.
    described: BTreeMap<NodeId, Arc<NodeDescription>>,
    /// Nodes whose daemons have stopped, each with the time until which its machine counts as up.
    away: BTreeMap<NodeId, Time>,
    /// Images that nodes are to fetch ahead.
    fetches: BTreeMap<NodeId, Vec<Arc<Fetch>>>,
}

/// One worker's session.
#[derive(Debug)]
struct Session {
    id: SessionId,
    /// Source address of the worker's packets.
    addr: String,
    sent: AssignmentSet,
}

impl Session {
    fn ready(&self, node: NodeId) -> Change {
        let status = NodeStatus {
            state: NodeState::Ready,
            message: String::new(),
            addr: self.addr.clone(),
            goodbye: None,
        };
        Change::NodeStatus { id: node, status }
    }
}

impl Sessions {
    /// Creates a dispatcher without sessions.
    pub fn new(heartbeat: Heartbeat) -> Self {
        Self {
            heartbeat,
            ..Self::default()
        }
    }

    /// Applies a change of the cluster's setting or size. Returns whether the workers must be notified;
    /// none is down for having kept the old interval.
    pub fn set_heartbeat(&mut self, heartbeat: Heartbeat, now: Time) -> bool {
        if heartbeat == self.heartbeat {
            return false;
        }
        let patience = self.heartbeat.timeout.max(heartbeat.timeout);
        self.heartbeat = heartbeat;
        for node in self.live.keys() {
            self.deadlines
                .set(*node, now.after(patience), Reason::Silent);
        }
        true
    }

    /// Sets the time that silent nodes get beyond their deadlines, because the managers are slow.
    pub fn set_slack(&mut self, slack: Nanos) {
        self.deadlines.slack = slack;
    }

    /// Begins a leadership: every ready node is unknown until its session is re-established.
    pub fn lead(&mut self, view: &Store, now: Time) -> Vec<Change> {
        *self = Self {
            now,
            exposed_paths: view.exposed_paths(),
            ..Self::new(self.heartbeat)
        };
        for service in view.services() {
            self.tables.service(view, &service.id);
            self.follow_offline(view, &service.id);
            self.follow_anonymous(view, &service.id);
        }
        self.tables.peers.fill(view);
        self.tables.networks.fill(view);
        self.tables.gateway.fill(view);
        let services = view.services().map(|service| service.id);
        self.tables.follow_hubs(view, services);
        let patience = self.patience(view);
        let mut changes = Vec::new();
        for node in view.nodes() {
            if node.status.presence() == Presence::SignedOff(Goodbye::Restarting) {
                self.away.insert(node.id, now);
                self.deadlines
                    .set(node.id, now.after(patience), Reason::Restarting);
                continue;
            }
            if node.status.state == NodeState::Down {
                continue;
            }
            self.deadlines
                .set(node.id, now.after(patience), Reason::NewLeader);
            if node.status.state != NodeState::Unknown {
                changes.push(status(
                    node.id,
                    NodeState::Unknown,
                    "waiting for its session with the new leader",
                    &node.status,
                ));
            }
        }
        changes
    }

    /// Handles a worker's first frame. Refuses a node that is not in the cluster, or is suspended.
    #[allow(clippy::too_many_arguments)] // Each is a part of the one event; a struct would only name it twice.
    pub fn hello(
        &mut self,
        view: &Store,
        node: NodeId,
        boot: SessionId,
        description: &Arc<NodeDescription>,
        addr: &str,
        now: Time,
        mint: &mut Mint<'_>,
    ) -> Result<Welcome> {
        let Some(known) = view.node(&node) else {
            return Err(Error::not_found(format!(
                "node {node} is not part of this cluster"
            )));
        };
        if view.is_node_suspended(&node) {
            // It lives, so its tasks are not replaced while an administrator decides.
            if known.status.state != NodeState::Down {
                let until = now.after(self.patience(view).max(SUSPENDED_GRACE_PERIOD));
                self.deadlines.set(node, until, Reason::NewLeader);
            }
            return Err(Error::forbidden(
                crate::control::suspensions::NODE_IS_SUSPENDED,
            ));
        }
        let session = SessionId::from_bytes(mint());
        self.quiet_until = Time(0);
        let replaced = self.end(&node).map(|old| old.id);
        let live = Session {
            id: session,
            addr: addr.to_owned(),
            sent: AssignmentSet::new(boot, announced(description)),
        };
        self.unsent.insert(node);
        self.away.remove(&node);
        self.deadlines.heard(node, now, &self.heartbeat);
        let mut changes = vec![Change::NodeSession { id: node, session }];
        changes.extend(self.describe(view, known, description));
        // Without an earlier session, a change to down may still be waiting for the log.
        let is_ready = replaced.is_some() && known.status.state == NodeState::Ready;
        // An awaited node is ready with its list of copies, if it sends one.
        let is_awaited = view.awaited_nodes().contains(&node)
            && announced(description) >= Feature::StrayCopies.level();
        if !is_awaited && (!is_ready || known.status.addr != addr) {
            changes.push(live.ready(node));
        }
        self.live.insert(node, live);
        Ok(Welcome {
            session,
            heartbeat_ns: self.heartbeat.period,
            replaced,
            changes,
        })
    }

    /// Returns a change unless both the state and the last change have this description.
    fn describe(
        &mut self,
        view: &Store,
        known: &Node,
        description: &Arc<NodeDescription>,
    ) -> Option<Change> {
        self.withheld.remove(&known.id);
        let description = &mut description.clone();
        if !description.local_data.is_empty() && !view.knows(Feature::UnnamedData) {
            self.withheld.insert(known.id, description.clone());
            Arc::make_mut(description).local_data.clear();
        }

        let last = self.described.get(&known.id).unwrap_or(description);
        if known.description == *description && last == description {
            return None;
        }
        let (id, description) = (known.id, description.clone());
        self.described.insert(id, description.clone());
        Some(Change::NodeDescription { id, description })
    }

    /// Handles the source address of a live session's packets: returns a change if it is a new one.
    pub fn seen_at(&mut self, view: &Store, node: NodeId, addr: String) -> Option<Change> {
        let live = self.live.get_mut(&node).filter(|live| live.addr != addr)?;
        live.addr = addr;
        // A restored swarm waits for the node's copies, whose report brings the address, too.
        (!view.awaited_nodes().contains(&node)).then(|| live.ready(node))
    }

    /// Handles any later frame; each counts as a heartbeat. An error means that the session is
    /// over: report it to the worker and close.
    pub fn receive(
        &mut self,
        view: &Store,
        node: NodeId,
        session: SessionId,
        frame: WorkerFrame,
        now: Time,
    ) -> Result<Effects> {
        let Some(live) = self.live.get(&node).filter(|live| live.id == session) else {
            return Err(Error::conflict(format!(
                "session {session} of node {node} is over; begin a new one"
            )));
        };
        self.deadlines.heard(node, now, &self.heartbeat);
        let mut received = Effects::default();
        let known = view.node(&node);
        let becomes_ready = match view.awaited_nodes().contains(&node) {
            true => matches!(frame, WorkerFrame::Strays(_)),
            false => known.is_some_and(|known| known.status.state == NodeState::Unknown),
        };
        if becomes_ready {
            received.changes.push(live.ready(node));
        }
        match frame {
            WorkerFrame::Hello { .. } | WorkerFrame::Incarnation { .. } => {
                return Err(Error::invalid("a second hello in one session"));
            }
            WorkerFrame::Heartbeat => {}
            WorkerFrame::Describe(description) => {
                let change = known.and_then(|known| self.describe(view, known, &description));
                received.changes.extend(change);
            }
            WorkerFrame::Statuses { seq, rows } => {
                if rows.len() > MAX_STATUSES {
                    return Err(Error::invalid(format!(
                        "a frame of {} statuses; use at most {MAX_STATUSES}",
                        rows.len()
                    )));
                }
                received.seq = Some(seq);
                let rows: Vec<_> = rows
                    .into_iter()
                    .map(|(id, status)| (id, bounded(status)))
                    .collect();
                if !rows.is_empty() {
                    received.changes.push(Change::Statuses {
                        node,
                        session,
                        rows,
                    });
                }
            }
            WorkerFrame::Load(rows) => {
                if rows.len() > MAX_LOADS {
                    return Err(Error::invalid(format!(
                        "a report of {} services; use at most {MAX_LOADS}",
                        rows.len()
                    )));
                }
                received.loads = rows;
            }
            // Reports about other than the updates in progress are ignored, so they need no limit.
            WorkerFrame::Requests(rows) => received.requests = rows,
            WorkerFrame::Fetches(rows) => received.fetches = rows,
            WorkerFrame::Webhook(source) => received.webhook = Some(source),
            WorkerFrame::Wake(service) => {
                self.tables.await_service(service, node);
                received.wake = Some(service);
            }
            WorkerFrame::Volumes(mut rows) => {
                if rows.len() > MAX_REPORTS {
                    return Err(Error::invalid(format!(
                        "a report of {} volumes; use at most {MAX_REPORTS}",
                        rows.len()
                    )));
                }
                rows.retain(|row| {
                    view.volume_claim(&row.name)
                        .is_some_and(|claim| claim.accepts(node, row))
                });
                for row in &mut rows {
                    match &mut row.found {
                        CopyState::Moving(_, MoveProgress::Failed(reason)) => *reason = cut(reason),
                        CopyState::Standby(_, progress) => *progress = progress.cut(),
                        _ => {}
                    }
                }
                if !rows.is_empty() {
                    received.changes.push(Change::VolumeReports { node, rows });
                }
            }
            WorkerFrame::Anonymous(rows) => {
                let rows = rows.into_iter().take(MAX_ANONYMOUS_VOLUMES);
                let claims = rows.filter_map(|row| crate::anonymous::claim(view, node, row));
                received.changes.extend(claims.flatten());
            }
            WorkerFrame::Strays(rows) => {
                // Before the change to ready, which lets tasks start.
                received.changes.splice(..0, self.strays(view, node, rows)?);
            }
            WorkerFrame::Confirm(index) => self.tables.gateway.confirm(&node, index),
            WorkerFrame::Goodbye(why) => {
                received.closed = true;
                received.changes = self.goodbye(view, node, why, now);
                // It has another ID if it joins again.
                if why == Goodbye::Leaving && !view.strays_on(&node).is_empty() {
                    let rows = Vec::new();
                    received.changes.push(Change::SetStrays { node, rows });
                }
            }
        }
        Ok(received)
    }

    /// Closes the node's session and returns it, if there is one.
    fn end(&mut self, node: &NodeId) -> Option<Session> {
        let ended = self.live.remove(node)?;
        self.tables_quiet_until = Time(0);
        self.unsent.remove(node);
        Some(ended)
    }

    /// Renews the deadline of a node that is known to be alive without a frame.
    pub fn keep_alive(&mut self, node: NodeId, now: Time) {
        if let Some(why) = self.deadlines.reason(&node) {
            let until = now.after(self.heartbeat.timeout);
            self.deadlines.set(node, until, why);
        }
    }

    /// Handles a node's new connection, whose hello may take long on a slow machine with many tasks.
    /// Further connections add no time, so a daemon that crashes at each start goes down at last.
    pub fn expect_hello(&mut self, view: &Store, node: NodeId, now: Time) {
        let reason = self.deadlines.reason(&node);
        if reason.is_some_and(|why| why != Reason::Adopting) {
            let until = now.after(self.patience(view).max(ADOPTION_GRACE_PERIOD));
            self.deadlines.set(node, until, Reason::Adopting);
        }
    }

    /// Evaluates deadlines. Call it after draining the inbound queue: a frame that waits there is
    /// not silence.
    pub fn expire(&mut self, view: &Store, now: Time) -> Vec<Change> {
        self.now = self.now.max(now);
        let judged = self
            .deadlines
            .judge(now, &self.heartbeat, view.node_count());
        let mut changes = Vec::new();
        if view.knows(Feature::UnnamedData) {
            for (id, description) in std::mem::take(&mut self.withheld) {
                changes
                    .extend((view.node(&id)).and_then(|it| self.describe(view, it, &description)));
            }
        }
        for (id, state, message) in judged {
            if state == NodeState::Down
                && let Some(session) = self.end(&id)
            {
                self.closed.push((
                    id,
                    session.id,
                    "no heartbeat came in time; begin a new session".to_owned(),
                ));
            }
            let Some(node) = view.node(&id) else { continue };
            match self.stays_away(view, node, state, now) {
                Some(status) if status == node.status => {}
                Some(status) => changes.push(Change::NodeStatus { id, status }),
                // If the state says down, a change to ready is still waiting for the log.
                None if state == NodeState::Down || node.status.state != state => {
                    let message = unless_awaited(view, &id, message);
                    changes.push(status(id, state, message, &node.status));
                }
                None => {}
            }
        }
        changes
    }

    /// Time that a node has to begin its session. The pauses between its attempts do not depend on the
    /// heartbeat.
    fn patience(&self, view: &Store) -> Nanos {
        let usual = self.heartbeat.timeout.saturating_mul(2);
        let usual = usual.saturating_add(2 * SECOND).max(RESTART_GRACE_PERIOD);
        let further = view.node_count().saturating_sub(FEW_NODES);
        let further = u64::try_from(further).unwrap_or(u64::MAX);
        usual.saturating_add(further.saturating_mul(NODE_RETURN_DELAY))
    }

    /// Returns sessions that the dispatcher closed, with the reason for their workers.
    pub fn take_closed(&mut self) -> Vec<(NodeId, SessionId, String)> {
        std::mem::take(&mut self.closed)
    }

    /// True if all gateways have the challenges of the state that was last [touched](Self::touched).
    pub fn has_confirmed_challenges(&self) -> bool {
        self.tables.gateway.is_confirmed()
    }

    /// The node's live session.
    pub fn session(&self, node: &NodeId) -> Option<SessionId> {
        self.live.get(node).map(|session| session.id)
    }

    /// Boot nonce of the node's live session.
    pub fn boot(&self, node: &NodeId) -> Option<SessionId> {
        self.live.get(node).map(|session| session.sent.boot())
    }
}
