//! Whether a node is running, has signed off, or has failed.
//!
//! A daemon that stops leaves its tasks running. Its machine may fail afterwards, and no leader may have heard its
//! goodbye. So the leader *knocks* at the UDP port of each node whose daemon it misses. A net shim echoes the knocks
//! for a daemon that has signed off.

use crate::id::NodeId;
use serde::{Deserialize, Serialize};

/// Reason why a worker closes its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goodbye {
    /// Its tasks should be replaced at once.
    Leaving,
    /// Its daemon stops, and its tasks run on.
    Restarting,
    /// Its machine powers off, and its tasks stop. Sent from the level of
    /// [`Feature::Shutdown`](crate::feature::Feature::Shutdown) on.
    ShuttingDown,
}

impl Goodbye {
    /// Message of the node's status. Version 0.4.0 has stored nothing else of a goodbye, so the words have to stay.
    pub const fn message(self) -> &'static str {
        match self {
            Self::Leaving => "node is leaving",
            Self::Restarting => "node is restarting",
            Self::ShuttingDown => "node is shutting down",
        }
    }

    /// Reads the goodbye of a status that was written below the level of
    /// [`Feature::Goodbyes`](crate::feature::Feature::Goodbyes).
    pub(crate) fn of_message(message: &str) -> Option<Self> {
        let all = [Self::Leaving, Self::Restarting, Self::ShuttingDown];
        all.into_iter().find(|it| it.message() == message)
    }
}

/// See the module's documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// Also while the leader still waits for a word of the node.
    Running,
    SignedOff(Goodbye),
    Failed,
}

/// First bytes of a knock and of its echo. Neither is a QUIC packet or a tunnel packet.
const KNOCK: u8 = 2;
const ECHO: u8 = 3;

/// Size of both datagrams: the kind, the node that is meant, and a random number.
pub const KNOCK_BYTES: usize = 25;
pub type Datagram = [u8; KNOCK_BYTES];

fn encode(kind: u8, node: NodeId, nonce: u64) -> Datagram {
    let mut datagram = [kind; KNOCK_BYTES];
    datagram[1..17].copy_from_slice(node.as_bytes());
    datagram[17..].copy_from_slice(&nonce.to_be_bytes());
    datagram
}

fn decode(kind: u8, datagram: &[u8]) -> Option<(NodeId, u64)> {
    let (node, nonce) = datagram.strip_prefix(&[kind])?.split_first_chunk()?;
    let nonce = u64::from_be_bytes(nonce.try_into().ok()?);
    Some((NodeId::from_bytes(*node), nonce))
}

/// Behind a NAT, another machine may have the node's address, so a knock names its node.
pub fn knock(node: NodeId, nonce: u64) -> Datagram {
    encode(KNOCK, node, nonce)
}

/// Returns the node that a knock is for, and the answer. That is no longer than the knock, and gets none itself.
pub fn echo(datagram: &[u8]) -> Option<(NodeId, Datagram)> {
    let (node, nonce) = decode(KNOCK, datagram)?;
    Some((node, encode(ECHO, node, nonce)))
}

/// Returns the node and the number that an echo repeats.
pub fn echoed(datagram: &[u8]) -> Option<(NodeId, u64)> {
    decode(ECHO, datagram)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_knock_gets_an_echo() {
        let node = NodeId::from_bytes([5; 16]);
        let asked = knock(node, 7);
        let (meant, answer) = echo(&asked).unwrap();
        assert_eq!((meant, echoed(&answer)), (node, Some((node, 7))));
        assert_eq!(echoed(&asked), None);
        assert_eq!([echo(&answer), echo(&asked[..24])], [None, None]);
    }
}
