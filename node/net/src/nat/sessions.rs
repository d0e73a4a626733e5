//! Sessions as NAT traversal uses them: their datagrams carry offers, and their addresses are those at
//! which nodes and leader reach each other.
//!
//! Owns: the limit of what the leader forwards for one node.

use super::packet::{Ticket, Token};
use crate::connection::Connection;
use crate::port::Remote;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use wsw_api::NodeId;

/// Bytes a second that the leader forwards for one node (200 Mbit/s). It drops further ones, which slows
/// the connections in them down.
const RATE: u64 = 25_000_000;
/// A node may be ahead of that rate by this time.
const BURST: Duration = Duration::from_millis(50);
/// Least size that counts for a packet or offer: each costs the leader about as much time.
const MIN_BYTES: usize = 256;

/// Datagram in a session, by which two nodes begin to ping each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Offer {
    /// On the way to the leader the receiver, from there on the sender.
    pub node: NodeId,
    pub token: Token,
    /// Address of the sender's session, which the leader adds; none if it is the sender itself.
    pub observed: Option<SocketAddr>,
    /// The receiver answers with its own offer.
    pub is_call: bool,
}

/// One end of a session.
#[derive(Debug)]
pub(super) struct Session {
    connection: Connection,
    pub ticket: Ticket,
    /// Time at which what was forwarded so far would have been sent at [`RATE`].
    busy_until: Instant,
}

impl Session {
    pub(super) fn new(connection: &Connection, now: Instant) -> Option<Self> {
        let secret = connection.export_secret(b"ticket").ok()?;
        Some(Self {
            connection: connection.clone(),
            ticket: *secret.first_chunk()?,
            busy_until: now,
        })
    }

    /// Current address of the other end, which QUIC has authenticated.
    pub(super) fn remote(&self) -> Remote {
        Remote::new(self.connection.remote(), self.connection.local_ip())
    }

    /// Sends an offer. Calls are repeated, so a lost one does not matter.
    pub(super) fn send(&self, offer: &Offer) {
        if let Ok(bytes) = rmp_serde::to_vec_named(offer) {
            let _ = self.connection.send_datagram(bytes.into());
        }
    }

    /// Counts bytes that the leader is asked to forward. Returns false above the limit.
    pub(super) fn admit(&mut self, bytes: usize, now: Instant) -> bool {
        admit(&mut self.busy_until, bytes, now)
    }
}

fn admit(busy_until: &mut Instant, bytes: usize, now: Instant) -> bool {
    let has_room = *busy_until < now + BURST;
    if has_room {
        let nanos = bytes.max(MIN_BYTES) as u64 * 1_000_000_000 / RATE;
        *busy_until = now.max(*busy_until) + Duration::from_nanos(nanos);
    }
    has_room
}

/// The sessions of other nodes with this one, as their leader.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    by_node: HashMap<NodeId, Session>,
    by_ticket: HashMap<Ticket, NodeId>,
}

impl Sessions {
    /// Adds a session, in place of an earlier one of its node.
    pub(super) fn add(&mut self, node: NodeId, session: Session) {
        self.by_ticket.insert(session.ticket, node);
        if let Some(earlier) = self.by_node.insert(node, session) {
            self.by_ticket.remove(&earlier.ticket);
        }
    }

    pub(super) fn remove(&mut self, ticket: &Ticket) {
        if let Some(node) = self.by_ticket.remove(ticket) {
            self.by_node.remove(&node);
        }
    }

    pub(super) fn of(&self, node: NodeId) -> Option<&Session> {
        self.by_node.get(&node)
    }

    pub(super) fn with_ticket(&mut self, ticket: &Ticket) -> Option<(NodeId, &mut Session)> {
        let node = *self.by_ticket.get(ticket)?;
        Some((node, self.by_node.get_mut(&node)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_is_forwarded_at_the_rate() {
        let start = Instant::now();
        let (mut busy_until, mut forwarded) = (start, 0);
        for micros in (0..1_000_000).step_by(10) {
            let now = start + Duration::from_micros(micros);
            forwarded += 1_000 * u64::from(admit(&mut busy_until, 1_000, now));
        }
        assert!((RATE..RATE + RATE / 19).contains(&forwarded), "{forwarded}");
    }
}
