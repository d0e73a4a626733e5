//! Cuts packets of the TUN device into the plaintexts of tunnel packets.
//!
//! ```text
//! kind u8 = 0 or 1 · packet                                            a whole packet
//! kind u8 = 2 or 3 · number u32 · offset u16 · total u16 · bytes       a part of one
//! nothing                                                              keeps a path open
//! ```
//! Bit 0 of the kind: the checksum of the TCP or UDP header is partial. The receiver's kernel
//! completes it, or never needs it.
//!
//! TCP is cut into packets of their own, so a lost tunnel packet costs one segment. Invariant: no segment has
//! more payload than the sender's kernel allowed.

use super::offload::Offload;
use super::packet::{Headers, Transport, complete_checksum, flag};

/// Bit of the kind: the transport checksum is partial.
pub const PARTIAL_CHECKSUM: u8 = 1;
/// Bit of the kind: the tunnel packet has a part of a packet.
pub const PART: u8 = 2;
/// Length of the kind, and of all that precedes a whole packet.
pub const KIND: usize = 1;
/// Length of all that precedes the bytes of a part.
pub const PART_HEADER: usize = KIND + 8;

/// Flags of packets that consume sequence numbers or refer to positions.
const INDIVISIBLE: u8 = flag::SYN | flag::RST | flag::URG;

/// Packet that is being cut.
#[derive(Debug)]
pub struct CutPacket<'a> {
    packet: &'a [u8],
    kind: u8,
    plan: Plan,
    /// Position in the packet up to which it was written.
    done: usize,
}

#[derive(Debug, Clone, Copy)]
enum Plan {
    Whole,
    Segments {
        headers: Headers,
        size: usize,
        written: u16,
    },
    Parts {
        number: u32,
        size: usize,
    },
}

impl<'a> CutPacket<'a> {
    /// Plans the tunnel packets of a packet. `capacity` is the longest plaintext, and `number` distinguishes
    /// packets that are sent in parts. None if the packet is malformed.
    pub fn new(
        offload: Offload,
        packet: &'a mut [u8],
        capacity: usize,
        number: u32,
    ) -> Option<Self> {
        let headers = Headers::parse(packet)?;
        let is_partial = leave_checksum(offload, &headers, packet)?;
        let packet = &*packet;
        let is_tcp = is_partial && headers.transport == Some(Transport::Tcp);
        let fits = KIND + packet.len() <= capacity;
        let is_divisible = headers.flags(packet) & INDIVISIBLE == 0;
        let segment = match offload.segment {
            Some(size) if is_tcp => Some(usize::from(size)),
            Some(_) => return None,
            None if is_tcp && is_divisible && !fits => Some(packet.len()),
            None => None,
        };
        let (plan, done) = if let Some(segment) = segment {
            let room = capacity.checked_sub(KIND + headers.payload)?;
            let size = segment.min(room);
            let written = 0;
            let plan = Plan::Segments {
                headers,
                size,
                written,
            };
            if size == 0 || headers.payload == packet.len() {
                return None;
            }
            (plan, headers.payload)
        } else if fits {
            (Plan::Whole, 0)
        } else {
            let size = capacity.checked_sub(PART_HEADER).filter(|size| *size > 0)?;
            (Plan::Parts { number, size }, 0)
        };
        Some(Self {
            packet,
            kind: if is_partial { PARTIAL_CHECKSUM } else { 0 },
            plan,
            done,
        })
    }

    /// Length of the next plaintext; none at the end.
    pub fn next_length(&self) -> Option<usize> {
        let rest = self.packet.len() - self.done;
        (rest > 0).then_some(match self.plan {
            Plan::Whole => KIND + rest,
            Plan::Segments { headers, size, .. } => KIND + headers.payload + rest.min(size),
            Plan::Parts { size, .. } => PART_HEADER + rest.min(size),
        })
    }

    /// Writes the next plaintext, which has [`Self::next_length`] bytes.
    pub fn write(&mut self, out: &mut [u8]) {
        let Some((kind, out)) = out.split_first_mut() else {
            return;
        };
        *kind = self.kind;
        let (packet, done) = (self.packet, self.done);
        match &mut self.plan {
            Plan::Whole => self.done += copy(out, packet, 0),
            Plan::Segments {
                headers, written, ..
            } => {
                let Some((head, payload)) = out.split_at_mut_checked(headers.payload) else {
                    return;
                };
                copy(head, packet, 0);
                self.done += copy(payload, packet, done);
                let is_last = self.done == packet.len();
                fix_headers(headers, out, packet.len(), done, *written, is_last);
                *written = written.wrapping_add(1);
            }
            Plan::Parts { number, .. } => {
                let Some((head, bytes)) = out.split_first_chunk_mut::<8>() else {
                    return;
                };
                *kind |= PART;
                let [n0, n1, n2, n3] = number.to_be_bytes();
                // A packet has at most 65,535 bytes.
                let [[o0, o1], [t0, t1]] =
                    [done, packet.len()].map(|length| (length as u16).to_be_bytes());
                *head = [n0, n1, n2, n3, o0, o1, t0, t1];
                self.done += copy(bytes, packet, done);
            }
        }
    }
}

/// Decides whether the checksum can stay partial, and completes it otherwise. None if the device
/// described it wrongly.
fn leave_checksum(offload: Offload, headers: &Headers, packet: &mut [u8]) -> Option<bool> {
    let Some((start, offset)) = offload.checksum else {
        return Some(false);
    };
    let start = usize::from(start);
    let at = start + usize::from(offset);
    if headers.start == start && headers.checksum() == Some(at) {
        return Some(true);
    }
    complete_checksum(packet, start, at)?;
    Some(false)
}

/// Makes a copy of the whole packet's headers those of one segment.
fn fix_headers(
    headers: &Headers,
    segment: &mut [u8],
    whole: usize,
    position: usize,
    number: u16,
    is_last: bool,
) {
    let offset = (position - headers.payload) as u32;
    let sequence = headers.sequence(segment).wrapping_add(offset);
    headers.set_sequence(segment, sequence);
    let mut flags = headers.flags(segment);
    if !is_last {
        flags &= !(flag::FIN | flag::PSH);
    }
    if number > 0 {
        flags &= !flag::CWR;
    }
    headers.set_flags(segment, flags);
    let identification = headers.identification(segment).wrapping_add(number);
    headers.set_identification(segment, identification);
    headers.set_length(segment, whole, segment.len());
}

/// Fills `out` from a position on. Returns the number of bytes.
fn copy(out: &mut [u8], packet: &[u8], from: usize) -> usize {
    let Some(bytes) = packet.get(from..from + out.len()) else {
        return 0;
    };
    out.copy_from_slice(bytes);
    bytes.len()
}
