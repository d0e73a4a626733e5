//! Tunnels between two nodes: tunnel packets that carry containers' packets under keys of their own.
//!
//! ```text
//!   dialling node -> other node   Offer       (on a connection of the protocol `frames`)
//!   other node -> dialling node   Answer      it can receive with the new keys from now on
//!   dialling node -> other node   Confirm     both can
//! ```
//! Both nodes export the secrets from the connection's TLS session; they are never sent. A tunnel packet
//! names its keys by the receiver's index.

use crate::id::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::SocketAddr;

/// Size limit of one message.
pub const MAX_TUNNEL_FRAME: usize = 256;
/// Label of the exported secrets. The context is the direction: [`TO_ACCEPTOR`] or [`TO_DIALLER`].
pub const EXPORT_LABEL: &[u8] = b"EXPORTER-wsw-frames-1";
/// Context of the secret for tunnel packets from the dialling node.
pub const TO_ACCEPTOR: &[u8] = b"to acceptor";
/// Context of the secret for tunnel packets to the dialling node.
pub const TO_DIALLER: &[u8] = b"to dialler";

/// Cipher of tunnel packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cipher {
    Aes128Gcm,
    ChaCha20Poly1305,
}

/// First message of the dialling node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// Index that tunnel packets to it carry.
    pub index: u32,
    /// Its ciphers, the fastest first.
    pub ciphers: Vec<Cipher>,
}

/// Answer to an offer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    pub index: u32,
    pub cipher: Cipher,
}

/// Last message: the dialling node can receive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirm {}

/// Secret of one direction, from which the keys of its tunnel packets are derived.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret([u8; 32]);

impl Secret {
    /// Wraps exported bytes.
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// The bytes.
    pub const fn reveal(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// Keys for tunnel packets from a node. Earlier ones stay valid for a while.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiveKeys {
    pub peer: NodeId,
    pub index: u32,
    pub cipher: Cipher,
    pub secret: Secret,
}

/// Keys for tunnel packets to a node; they replace the earlier ones. The same keys again change only the
/// address and the packet size: their counter continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SendKeys {
    pub peer: NodeId,
    pub addr: SocketAddr,
    /// Largest UDP payload that the path between the nodes takes.
    pub max_datagram: u16,
    pub index: u32,
    pub cipher: Cipher,
    pub secret: Secret,
    /// The net shim must have these keys already. A later process refuses them, because it would
    /// begin with the first counter again.
    #[serde(default, skip_serializing_if = "super::is_false")]
    pub known: bool,
}
