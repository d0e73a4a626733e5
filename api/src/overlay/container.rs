//! Standalone containers in attachable networks of the swarm.
//!
//! ```text
//! node ──ContainerRequest──> manager ──Write──> leader: address ──TableChange──> all nodes of the network
//! ```
//! Owns: the stored attachment, and the requests of nodes (MessagePack, named fields).
//! Invariant: a container is attached to a network at most once.

use crate::id::{NetworkId, NodeId, TaskId};
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;

/// Size limit of a request and of its answer: [`MAX_RELEASED`] rows, or names of 2 KiB, several
/// times over.
pub const MAX_CONTAINER_FRAME: usize = 64 << 10;
/// Maximum attachments that one request releases.
pub const MAX_RELEASED: usize = 500;

/// Attachment of a container to a network, as the state has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerAttachment {
    pub network: NetworkId,
    pub container: TaskId,
    pub node: NodeId,
    pub address: Ipv4Addr,
    /// Its name, then the other ones under which it is found.
    pub names: Vec<String>,
}

/// Attachment that a container needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedAttachment {
    /// Name or id of the network, or the unique beginning of its id.
    pub network: String,
    pub container: TaskId,
    /// See [`ContainerAttachment::names`].
    pub names: Vec<String>,
    /// None for any free address.
    #[serde(default)]
    pub address: Option<Ipv4Addr>,
}

/// Request of a node about its own containers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContainerRequest {
    Attach(Box<WantedAttachment>),
    Detach(Vec<(NetworkId, TaskId)>),
}
