//! Client connections and flows between nodes: the first frames of a `relay` stream. The client's
//! bytes follow (TCP), or the datagrams that are too large for a packet, each after its length
//! (UDP; the others travel as datagrams that begin with the stream's number).
//!
//! ```text
//!   node that was hit -> node with tasks   Opening, then what the client sends
//!   node with tasks -> node that was hit   Answer; after `Taken` what the task sends
//! ```
//! Invariants: no byte of the client is sent before `Taken`, so after any other answer, or none,
//! the connection can still go to another node; the end of a direction is the stream's finish, and
//! a reset of the stream is a reset of the connection.

use crate::id::{ServiceId, TaskId};
use crate::shim::HandoverOutcome;
use crate::spec::{Protocol, is_false};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// Size limit of the first frame of either side: an id, a port and two addresses.
pub const MAX_RELAY_FRAME: usize = 512;

/// Destination of a connection, and its client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opening {
    pub service: ServiceId,
    /// Target port of the published port that was hit, or port of a service in an overlay network.
    pub port: u16,
    /// A connection (TCP) or a flow of datagrams (UDP).
    #[serde(default)]
    pub protocol: Protocol,
    /// Address of the client, as the node with the published port saw it.
    pub client: SocketAddr,
    /// Address that the client connected to.
    pub hit: SocketAddr,
    /// The only task that may take the connection; none for any task of the service. Nodes of older
    /// versions ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<TaskId>,
    /// The sender can use the [bypass](crate::overlay::bypass) instead of this stream. Nodes of older
    /// versions ignore it.
    #[serde(default, skip_serializing_if = "is_false")]
    pub may_bypass: bool,
}

impl Opening {
    /// Opening for a connection that was handed over, and that its client made to `hit`.
    pub fn of(handover: &crate::shim::Handover, hit: SocketAddr) -> Self {
        Self {
            service: handover.service,
            port: handover.port,
            protocol: handover.protocol,
            client: handover.client,
            hit,
            task: handover.task,
            may_bypass: false,
        }
    }
}

/// Answer of the node that has the tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    pub outcome: HandoverOutcome,
    /// The connection was not taken, because it is to use the bypass.
    #[serde(default, skip_serializing_if = "is_false")]
    pub bypass: bool,
}

impl From<HandoverOutcome> for Answer {
    fn from(outcome: HandoverOutcome) -> Self {
        Self {
            outcome,
            bypass: false,
        }
    }
}
