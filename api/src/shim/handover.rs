//! Messages on the handover socket of a shim: connections for its tasks, and requests of its guests.
//!
//! ```text
//! channels for connections   daemon -> shim   Handover, with a client's connection
//!                            shim -> daemon   HandoverAnswer
//! channels for guests        daemon -> shim   GuestFrame::Serve first
//!                            shim -> daemon   GuestRequest, of a task with overlay networks or a store of the swarm
//!                            daemon -> shim   GuestFrame::Answer
//! ```

use crate::id::{NodeId, ServiceId, TaskId};
use crate::spec::Protocol;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Suffix of the handover socket beside the ttrpc socket.
pub const HANDOVER_SUFFIX: &str = ".fd";
/// Size limit of a handover message: header only.
pub const MAX_HANDOVER: usize = 512;

/// Header of one handover message (MessagePack, named fields); exactly one descriptor comes with
/// it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    pub contract: u32,
    /// Number of the message on this socket; the answer repeats it.
    pub seq: u64,
    pub service: ServiceId,
    /// Target port of the published port that the client connected to.
    pub port: u16,
    /// Protocol of the descriptor: a connection (TCP), or a datagram socket to connect to a task's
    /// port, one for each flow (UDP).
    #[serde(default)]
    pub protocol: Protocol,
    /// Address of the client, as the ingress saw it.
    pub client: SocketAddr,
    /// The only task that may take the connection; none for any task of the service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<TaskId>,
    /// The connection is a probe of that task's health check, and does not count as load.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_probe: bool,
    /// The gateway asks the net shim for its socket to that task. The descriptor
    /// is a lease then: the gateway closes it with the socket, and reads its end when the task drains.
    /// A shim of an earlier version takes it for a connection, and sends no socket with its answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loan: Option<Loan>,
}

/// Place of the task whose socket the gateway borrows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Loan {
    Local,
    Remote(NodeId),
}

/// The shim's answer to one [`Handover`] (MessagePack, named fields).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandoverAnswer {
    pub seq: u64,
    pub outcome: HandoverOutcome,
}

/// Request of a shim for one of its tasks (MessagePack, named fields).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestRequest {
    /// Number of the request of this shim; the answer repeats it.
    pub seq: u64,
    pub task: TaskId,
    pub call: GuestCall,
}

/// Call of a guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuestCall {
    /// Asks for the addresses of a name.
    Lookup(String),
    /// Delivers the connection whose descriptor comes with the message. `port` is the client's.
    Connect { port: u16, target: SocketAddr },
    /// Calls the task's store of the swarm. The descriptor is a memfd with a
    /// [`crate::keyvalue::Operation`], which may be larger than a message.
    KeyValue,
    /// Waits until the standby of the task's SQLite databases has all their commits.
    Replicate,
    /// Asks the node's resolver for a name outside of the task's networks.
    Resolve(String),
}

/// Message of the daemon about requests of guests (MessagePack, named fields). It comes without a
/// descriptor; that distinguishes it from a [`Handover`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuestFrame {
    /// Requests may be sent on this channel.
    Serve,
    /// Answer to the request with this number.
    Answer { seq: u64, result: GuestResult },
}

/// Result of a [`GuestCall`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuestResult {
    /// Addresses of the name, at most [`MAX_ADDRESSES`]. May be empty: the name exists, and no task
    /// serves it now.
    Addresses(Vec<Ipv4Addr>),
    /// None of the task's networks has the name.
    Unknown,
    /// The target has the connection.
    Connected,
    /// The target does not belong to the task's networks, or does not accept the connection.
    Refused,
    /// Too many requests of this shim are running.
    Busy,
    /// The memfd of the request has its result now: a [`crate::keyvalue::Reply`] or an error.
    Replied,
    /// The standby has the commits, or need not have them.
    Replicated,
    /// Addresses from the node's resolver, at most [`MAX_RESOLVED`]; none if the look-up has failed.
    Resolved(Vec<IpAddr>),
}

/// Maximum number of addresses of a name; each takes up to 9 of the [`MAX_HANDOVER`] bytes.
pub const MAX_ADDRESSES: usize = 32;
/// The same where they may be IPv6 addresses, which take up to 39 bytes.
pub const MAX_RESOLVED: usize = 10;

/// Result of a handover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandoverOutcome {
    /// The shim owns the connection; the daemon closes its copy.
    Taken,
    /// The service has no ready task here; nothing was read from the connection.
    None,
    /// The shim's limit of connections is reached; nothing was read from the connection.
    Full,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_messages_fit_into_the_buffer() {
        let answer = GuestFrame::Answer {
            seq: u64::MAX,
            result: GuestResult::Addresses(vec![Ipv4Addr::BROADCAST; MAX_ADDRESSES]),
        };
        let request = GuestRequest {
            seq: u64::MAX,
            task: TaskId::from_bytes([255; 16]),
            call: GuestCall::Lookup("x".repeat(254)),
        };
        let resolved = GuestFrame::Answer {
            seq: u64::MAX,
            result: GuestResult::Resolved(vec![[255_u8; 16].into(); MAX_RESOLVED]),
        };
        assert!(rmp_serde::to_vec_named(&resolved).unwrap().len() <= MAX_HANDOVER);
        let answer = rmp_serde::to_vec_named(&answer).unwrap();
        let request = rmp_serde::to_vec_named(&request).unwrap();
        assert!(answer.len() <= MAX_HANDOVER && request.len() <= MAX_HANDOVER);
    }
}
