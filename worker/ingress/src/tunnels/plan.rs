//! Decisions about tunnels: which nodes are dialled when.
//!
//! Owns: for each node the time of the next dial.
//! Invariants: of two nodes, the one with the lower id dials at once; the other one only after it has
//! waited in vain for [`DIAL_DELAY`], or at once, too, if a client waits. A node is dialled once at a
//! time, and at most [`MAX_DIALS`] are.
//! Never: reads a clock or does I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;
use wsw_api::NodeId;
use wsw_api::session::PeerNode;

/// Concurrent dials: each costs about a millisecond of a core for its handshake.
pub const MAX_DIALS: usize = 16;
/// Time for which the node with the higher id waits for the other one.
pub const DIAL_DELAY: Duration = Duration::from_secs(2);
/// Age at which keys are replaced: the net shim deletes those that are a day old.
pub const RENEWAL_INTERVAL: Duration = Duration::from_secs(6 * 3_600);
/// Pause after the first failure. It doubles with each further one.
pub const MIN_BACKOFF: Duration = Duration::from_millis(250);
/// Longest pause after a failure.
pub const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// Failure of a dial, as far as the next one depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    Temporary,
    /// Lasts until the other node is changed, for example upgraded to a version with tunnels. Then it
    /// dials by itself.
    Lasting,
}

/// One dial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dial {
    pub node: NodeId,
    pub addr: SocketAddr,
    number: u64,
}

/// Tunnel to one node.
#[derive(Debug)]
struct Tunnel {
    addr: SocketAddr,
    /// The node has tasks in this node's networks, or is required.
    is_wanted: bool,
    /// Number of the current dial.
    dial: Option<u64>,
    /// The current dial does not count: address or net shim have changed since it began.
    is_outdated: bool,
    due: Instant,
    failures: u32,
}

impl Tunnel {
    fn new(addr: SocketAddr, due: Instant) -> Self {
        Self {
            addr,
            is_wanted: false,
            dial: None,
            is_outdated: false,
            due,
            failures: 0,
        }
    }

    fn replace_keys(&mut self, due: Instant) {
        self.due = due;
        self.failures = 0;
        self.is_outdated = self.dial.is_some();
    }

    fn pause(&mut self, failure: Failure, now: Instant) {
        let pause = match failure {
            Failure::Temporary => MIN_BACKOFF.saturating_mul(2_u32.saturating_pow(self.failures)),
            Failure::Lasting => MAX_BACKOFF,
        };
        self.due = now + pause.min(MAX_BACKOFF);
        self.failures = self.failures.saturating_add(1);
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Plan {
    own: NodeId,
    /// Process of the net shim that has the keys.
    process: u64,
    tunnels: BTreeMap<NodeId, Tunnel>,
    /// Nodes with published connections from or to this one, now or earlier.
    required: BTreeSet<NodeId>,
    /// Nodes to which the net shim got keys from an earlier daemon process.
    adopted: BTreeSet<NodeId>,
    dials: u64,
}

impl Plan {
    /// Creates the plan of a node whose net shim is this process, without tunnels.
    pub fn new(own: NodeId, process: u64) -> Self {
        Self {
            own,
            process,
            tunnels: BTreeMap::new(),
            required: BTreeSet::new(),
            adopted: BTreeSet::new(),
            dials: 0,
        }
    }

    /// Notes keys of an earlier daemon process, so that they are deleted when their node is removed.
    pub fn adopt(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        self.adopted.extend(nodes);
    }

    /// Wants a tunnel from the next update on, for as long as the node is a member. Returns false if
    /// that was so before.
    pub fn require(&mut self, node: NodeId) -> bool {
        self.required.insert(node)
    }

    /// Replaces the keys for a node that may have lost its own.
    pub fn renew(&mut self, node: NodeId, now: Instant) {
        if let Some(tunnel) = self.tunnels.get_mut(&node) {
            tunnel.due = tunnel.due.min(now);
        }
    }

    /// Replaces all keys if the net shim is another process. The other nodes do not know that, so
    /// this node dials them whatever its id.
    pub fn set_process(&mut self, process: u64, now: Instant) {
        if process == self.process {
            return;
        }
        self.process = process;
        for tunnel in self.tunnels.values_mut() {
            tunnel.replace_keys(now);
        }
    }

    /// Applies the nodes to which tunnels are wanted, and the members of the cluster. Returns the
    /// nodes that are no members any more: their keys must be deleted.
    pub fn update(
        &mut self,
        wanted: &BTreeSet<NodeId>,
        members: &BTreeMap<NodeId, PeerNode>,
        now: Instant,
    ) -> Vec<NodeId> {
        // Without any member the leader may not have sent them yet.
        let adopted = self.adopted.iter().filter(|_| !members.is_empty());
        let known = self.tunnels.keys().chain(adopted).copied();
        let removed: BTreeSet<NodeId> = known.filter(|node| !members.contains_key(node)).collect();
        for node in &removed {
            self.tunnels.remove(node);
            self.required.remove(node);
            self.adopted.remove(node);
        }
        for (node, member) in members {
            let is_required = self.required.contains(node);
            let is_wanted = is_required || wanted.contains(node);
            if !is_wanted && !self.tunnels.contains_key(node) {
                continue;
            }
            let due = if is_required {
                now
            } else {
                now + patience(self.own, *node)
            };
            let tunnel = self
                .tunnels
                .entry(*node)
                .or_insert_with(|| Tunnel::new(member.addr, due));
            if tunnel.addr != member.addr {
                tunnel.addr = member.addr;
                tunnel.replace_keys(due);
            }
            if is_wanted && !tunnel.is_wanted {
                // Its keys may have become too old in the meantime.
                tunnel.due = tunnel.due.max(due);
            }
            tunnel.is_wanted = is_wanted;
        }
        removed.into_iter().collect()
    }

    /// Begins the dials that are due, the longest overdue first.
    pub fn begin(&mut self, now: Instant) -> Vec<Dial> {
        let free = self.free_dials();
        let mut due: Vec<(Instant, NodeId)> = self.idle().filter(|(due, _)| *due <= now).collect();
        due.sort_unstable();
        due.truncate(free);
        let mut dials = Vec::with_capacity(due.len());
        for (_, node) in due {
            if let Some(tunnel) = self.tunnels.get_mut(&node) {
                self.dials += 1;
                tunnel.dial = Some(self.dials);
                tunnel.is_outdated = false;
                dials.push(Dial {
                    node,
                    addr: tunnel.addr,
                    number: self.dials,
                });
            }
        }
        dials
    }

    /// Time of the next dial; none while there is nothing to dial, or too much.
    pub fn next(&self) -> Option<Instant> {
        let next = self.idle().map(|(due, _)| due).min();
        next.filter(|_| self.free_dials() > 0)
    }

    fn free_dials(&self) -> usize {
        let dialling = self.tunnels.values().filter(|it| it.dial.is_some());
        MAX_DIALS.saturating_sub(dialling.count())
    }

    fn idle(&self) -> impl Iterator<Item = (Instant, NodeId)> {
        self.tunnels
            .iter()
            .filter(|(_, tunnel)| tunnel.is_wanted && tunnel.dial.is_none())
            .map(|(node, tunnel)| (tunnel.due, *node))
    }

    /// Ends a dial.
    pub fn end(&mut self, dial: &Dial, result: Result<(), Failure>, now: Instant) {
        let renewal = self.renewal(dial.node, now);
        let Some(tunnel) = self.tunnels.get_mut(&dial.node) else {
            return;
        };
        if tunnel.dial != Some(dial.number) {
            return;
        }
        tunnel.dial = None;
        match result {
            _ if tunnel.is_outdated => {}
            Ok(()) => {
                tunnel.due = renewal;
                tunnel.failures = 0;
            }
            // The other node has dialled in the meantime.
            Err(_) if tunnel.due > now => {}
            Err(failure) => tunnel.pause(failure, now),
        }
    }

    /// Number of failed dials of a node since its last success.
    pub fn failures(&self, node: NodeId) -> u32 {
        self.tunnels.get(&node).map_or(0, |tunnel| tunnel.failures)
    }

    /// Records keys that a node has agreed on by its own dial, with this process of the net shim.
    pub fn accept(&mut self, node: NodeId, addr: SocketAddr, process: u64, now: Instant) {
        let renewal = self.renewal(node, now);
        if process != self.process {
            return;
        }
        let tunnel = self
            .tunnels
            .entry(node)
            .or_insert_with(|| Tunnel::new(addr, renewal));
        tunnel.due = renewal;
        tunnel.failures = 0;
    }

    /// Records that this node could not complete another one's dial: it dials itself.
    pub fn reject(&mut self, node: NodeId, now: Instant) {
        if let Some(tunnel) = self.tunnels.get_mut(&node) {
            tunnel.pause(Failure::Temporary, now);
        }
    }

    fn renewal(&self, node: NodeId, now: Instant) -> Instant {
        now + RENEWAL_INTERVAL + patience(self.own, node)
    }
}

fn patience(own: NodeId, other: NodeId) -> Duration {
    if own < other {
        Duration::ZERO
    } else {
        DIAL_DELAY
    }
}

#[cfg(test)]
mod tests;
