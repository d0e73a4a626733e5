//! Joins packets that were sent in parts because they are longer than a tunnel packet.
//!
//! Invariants: at most [`MAX_PACKETS`] are incomplete at a time, and [`MAX_PACKETS_OF_PEER`] of one
//! node; each is dropped after [`REASSEMBLY_TIMEOUT`]. Replayed tunnel packets never get here, so a
//! part arrives once. A node that sends overlapping parts only damages its own packet.

use super::join::Packet;
use super::offload;
use super::segments::{PART_HEADER, PARTIAL_CHECKSUM};
use std::time::Duration;
use wsw_api::id::NodeId;

/// Incomplete packets in all: 1 MB at most.
const MAX_PACKETS: usize = 16;
/// Incomplete packets of one node, so that it cannot displace those of others.
const MAX_PACKETS_OF_PEER: usize = 4;
/// Parts of a packet are sent at once.
const REASSEMBLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Packets whose parts have not all arrived.
#[derive(Debug, Default)]
pub struct Parts {
    /// The oldest first.
    packets: Vec<Incomplete>,
}

#[derive(Debug)]
struct Incomplete {
    peer: NodeId,
    number: u32,
    kind: u8,
    /// Room for the virtio header, then the packet.
    bytes: Vec<u8>,
    missing: usize,
    since: Duration,
}

/// Packet whose parts have all arrived.
#[derive(Debug)]
pub struct JoinedPacket {
    bytes: Vec<u8>,
    /// Its transport checksum is partial.
    pub is_partial: bool,
}

impl JoinedPacket {
    /// The packet.
    pub fn packet(&mut self) -> Option<Packet<'_>> {
        Packet::new(&mut self.bytes, offload::LENGTH)
    }
}

/// Error for a plaintext that is no part of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed;

impl Parts {
    /// Adds the plaintext of a tunnel packet. Returns the packet once it is complete. `now` is the time since
    /// any fixed moment.
    pub fn add(
        &mut self,
        peer: NodeId,
        text: &[u8],
        now: Duration,
    ) -> Result<Option<JoinedPacket>, Malformed> {
        let (head, bytes) = text.split_first_chunk::<PART_HEADER>().ok_or(Malformed)?;
        let [kind, n0, n1, n2, n3, o0, o1, t0, t1] = *head;
        let number = u32::from_be_bytes([n0, n1, n2, n3]);
        let [offset, total] = [[o0, o1], [t0, t1]].map(|two| usize::from(u16::from_be_bytes(two)));
        if bytes.is_empty() || offset + bytes.len() > total {
            return Err(Malformed);
        }
        self.packets
            .retain(|packet| now.saturating_sub(packet.since) < REASSEMBLY_TIMEOUT);
        let is_same = |packet: &Incomplete| {
            packet.peer == peer
                && packet.number == number
                && packet.kind == kind
                && packet.bytes.len() == offload::LENGTH + total
        };
        let at = self.packets.iter().position(is_same).unwrap_or_else(|| {
            self.make_room(peer);
            self.packets.push(Incomplete {
                peer,
                number,
                kind,
                bytes: vec![0; offload::LENGTH + total],
                missing: total,
                since: now,
            });
            self.packets.len() - 1
        });
        let packet = self.packets.get_mut(at).ok_or(Malformed)?;
        let from = offload::LENGTH + offset;
        let target = packet.bytes.get_mut(from..from + bytes.len());
        target.ok_or(Malformed)?.copy_from_slice(bytes);
        packet.missing = packet.missing.saturating_sub(bytes.len());
        if packet.missing > 0 {
            return Ok(None);
        }
        let complete = self.packets.remove(at);
        Ok(Some(JoinedPacket {
            bytes: complete.bytes,
            is_partial: complete.kind & PARTIAL_CHECKSUM != 0,
        }))
    }

    /// Drops the oldest packet of a node that has too many, or else the oldest of all.
    fn make_room(&mut self, peer: NodeId) {
        let own = |packet: &Incomplete| packet.peer == peer;
        let of_peer = self.packets.iter().filter(|packet| own(packet)).count();
        if of_peer >= MAX_PACKETS_OF_PEER {
            let oldest = self.packets.iter().position(own);
            oldest.map(|at| self.packets.remove(at));
        } else if self.packets.len() >= MAX_PACKETS {
            self.packets.remove(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEERS: [NodeId; 2] = [NodeId::from_bytes([1; 16]), NodeId::from_bytes([2; 16])];

    fn part(number: u8, offset: u8, total: u8, bytes: &[u8]) -> Vec<u8> {
        [&[2, 0, 0, 0, number, 0, offset, 0, total], bytes].concat()
    }

    fn joined(parts: &mut Parts, peer: NodeId, text: &[u8], at: u64) -> Option<Vec<u8>> {
        let mut joined = parts.add(peer, text, Duration::from_millis(at)).unwrap()?;
        Some(joined.packet().unwrap().get().to_vec())
    }

    #[test]
    fn parts_join_in_any_order() {
        let mut parts = Parts::default();
        let [a, b] = PEERS;
        assert_eq!(joined(&mut parts, a, &part(1, 2, 5, b"cde"), 0), None);
        assert_eq!(joined(&mut parts, b, &part(1, 0, 5, b"AB"), 0), None);
        let complete = joined(&mut parts, a, &part(1, 0, 5, b"ab"), 0);
        assert_eq!(complete.unwrap(), b"abcde");
        assert_eq!(parts.packets.len(), 1);
    }

    #[test]
    fn incomplete_packets_are_bounded() {
        let mut parts = Parts::default();
        for number in 0..100 {
            let peer = NodeId::from_bytes([number / 10; 16]);
            assert_eq!(
                joined(&mut parts, peer, &part(number, 0, 5, b"ab"), 0),
                None
            );
            assert!(parts.packets.len() <= MAX_PACKETS);
        }
        let last = parts.packets.last().unwrap().peer;
        let own = parts.packets.iter().filter(|packet| packet.peer == last);
        assert_eq!(own.count(), MAX_PACKETS_OF_PEER);
        let [a, _] = PEERS;
        assert_eq!(joined(&mut parts, a, &part(200, 0, 5, b"ab"), 1_000), None);
        assert_eq!(parts.packets.len(), 1);
    }

    #[test]
    fn malformed_parts_are_refused() {
        let mut parts = Parts::default();
        let [a, _] = PEERS;
        for text in [
            part(1, 4, 5, b"ab"),
            part(1, 0, 5, b""),
            vec![2; 8],
            Vec::new(),
        ] {
            assert_eq!(parts.add(a, &text, Duration::ZERO).unwrap_err(), Malformed);
        }
        assert!(parts.packets.is_empty());
    }
}
