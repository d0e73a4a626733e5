//! Packets of NAT traversal, which share the node's UDP port with QUIC and tunnel packets.
//!
//! ```text
//!   c0 77 73 77 | kind 1 | node 16 | ticket 8 | datagram      Forward   to the leader, for `node`
//!               | kind 2 | node 16 | datagram                 Data      from `node`
//!               | kind 3 | node 16 | time 8 | tag 32          Ping      from `node`
//!               | kind 4 | node 16 | time 8 | tag 32          Pong      from `node`
//! ```
//! To QUIC they are long headers of an unknown version, so the kernel gives them to the daemon and not
//! to the net shim.

use ring::hmac;
use wsw_api::NodeId;

const MAGIC: [u8; 4] = [0xc0, b'w', b's', b'w'];
const FORWARD: u8 = 1;
const DATA: u8 = 2;
const PING: u8 = 3;
const PONG: u8 = 4;

/// Largest QUIC datagram in a packet. With the 29 bytes of `Forward` it fits the 1,280 bytes that every
/// IPv6 path carries, so a connection never notices that its path has changed.
pub(super) const MAX_QUIC_DATAGRAM: usize = 1_200;

/// Names the session of a `Forward`'s sender. Both ends derive it from the session's TLS secrets.
pub(super) type Ticket = [u8; 8];
/// Secret that a node gives to one other node. It authenticates the pings of that one, and their pongs.
pub(super) type Token = [u8; 16];

/// See the module's documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Packet<'a> {
    Forward(NodeId, Ticket, &'a [u8]),
    Data(NodeId, &'a [u8]),
    Ping(Probe),
    Pong(Probe),
}

/// Content of a ping or pong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Probe {
    pub from: NodeId,
    /// Milliseconds on the clock of the node that has sent the ping.
    pub time: u64,
    tag: [u8; 32],
}

impl Probe {
    pub(super) fn new(from: NodeId, time: u64, token: &Token) -> Self {
        let mut tag = [0; 32];
        tag.copy_from_slice(hmac::sign(&key(token), &signed(from, time)).as_ref());
        Self { from, time, tag }
    }

    /// The tag covers the sender, so a ping cannot be returned as its own pong.
    pub(super) fn is_authentic(&self, token: &Token) -> bool {
        hmac::verify(&key(token), &signed(self.from, self.time), &self.tag).is_ok()
    }
}

fn key(token: &Token) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, token)
}

fn signed(from: NodeId, time: u64) -> Vec<u8> {
    [&from.as_bytes()[..], &time.to_be_bytes()].concat()
}

/// True if a datagram is meant as such a packet.
pub(super) fn is_packet(datagram: &[u8]) -> bool {
    datagram.starts_with(&MAGIC)
}

impl<'a> Packet<'a> {
    pub(super) fn parse(datagram: &'a [u8]) -> Option<Self> {
        let (kind, rest) = datagram.strip_prefix(&MAGIC)?.split_first()?;
        let (node, rest) = rest.split_first_chunk()?;
        let node = NodeId::from_bytes(*node);
        let probe = || {
            let (time, tag) = rest.split_first_chunk()?;
            Some(Probe {
                from: node,
                time: u64::from_be_bytes(*time),
                tag: tag.try_into().ok()?,
            })
        };
        match *kind {
            FORWARD => {
                (rest.split_first_chunk()).map(|(ticket, rest)| Self::Forward(node, *ticket, rest))
            }
            DATA => Some(Self::Data(node, rest)),
            PING => probe().map(Self::Ping),
            PONG => probe().map(Self::Pong),
            _ => None,
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let join = |kind, node: &NodeId, first: &[u8], second: &[u8]| {
            [&MAGIC[..], &[kind], node.as_bytes(), first, second].concat()
        };
        match self {
            Self::Forward(to, ticket, datagram) => join(FORWARD, to, ticket, datagram),
            Self::Data(from, datagram) => join(DATA, from, &[], datagram),
            Self::Ping(probe) => join(PING, &probe.from, &probe.time.to_be_bytes(), &probe.tag),
            Self::Pong(probe) => join(PONG, &probe.from, &probe.time.to_be_bytes(), &probe.tag),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_test_support::corrupt::{Mutator, cases};

    const NODE: NodeId = NodeId::from_bytes([7; 16]);

    fn samples() -> [Packet<'static>; 4] {
        let probe = Probe::new(NODE, 1 << 40, &[1; 16]);
        [
            Packet::Forward(NODE, [2; 8], b"sealed"),
            Packet::Data(NODE, b""),
            Packet::Ping(probe),
            Packet::Pong(probe),
        ]
    }

    #[test]
    fn largest_packet_fits_every_ipv6_path() {
        let packet = Packet::Forward(NODE, [0; 8], &[0; MAX_QUIC_DATAGRAM]);
        assert!(40 + 8 + packet.encode().len() <= 1_280);
    }

    #[test]
    fn corrupted_packets_are_refused_or_encode_to_themselves() {
        let encoded = samples().map(|packet| packet.encode());
        for (packet, bytes) in samples().iter().zip(&encoded) {
            assert_eq!(Packet::parse(bytes), Some(*packet));
        }
        let mut mutator = Mutator::new(1);
        for case in cases(5_000) {
            let bytes = mutator.mutant(&encoded[case % encoded.len()]);
            assert!(Packet::parse(&bytes).is_none_or(|packet| packet.encode() == bytes));
        }
    }

    #[test]
    fn probes_need_their_token_sender_and_time() {
        let probe = Probe::new(NODE, 5, &[1; 16]);
        let from = NodeId::from_bytes([8; 16]);
        assert!(probe.is_authentic(&[1; 16]) && !probe.is_authentic(&[2; 16]));
        assert!(!Probe { from, ..probe }.is_authentic(&[1; 16]));
        assert!(!Probe { time: 6, ..probe }.is_authentic(&[1; 16]));
    }
}
