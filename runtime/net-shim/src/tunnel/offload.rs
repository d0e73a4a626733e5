//! Virtio header before each packet of the TUN device: work that the kernel left to the reader, or
//! that the writer leaves to the kernel.
//!
//! Its numbers have the machine's byte order.

use super::packet::{Headers, Transport};

/// Length of the header.
pub const LENGTH: usize = 10;

const NEEDS_CHECKSUM: u8 = 1;
const NO_SEGMENTS: u8 = 0;
const TCP_V4: u8 = 1;
const TCP_V6: u8 = 4;
/// Bit beside the type: the first segment has the flag CWR.
const ECN: u8 = 0x80;

/// Work that is left to do on a packet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Offload {
    /// Begin of the bytes that the checksum covers, and its position behind that.
    pub checksum: Option<(u16, u16)>,
    /// Payload of each TCP segment that the packet is to be cut into.
    pub segment: Option<u16>,
}

impl Offload {
    /// Reads the header; none for kinds of segments that were not asked for.
    pub fn parse(header: &[u8; LENGTH]) -> Option<Self> {
        let [flags, kind, _, _, s0, s1, c0, c1, o0, o1] = *header;
        let [size, start, offset] = [[s0, s1], [c0, c1], [o0, o1]].map(u16::from_ne_bytes);
        let segment = match kind & !ECN {
            NO_SEGMENTS => None,
            TCP_V4 | TCP_V6 if size > 0 => Some(size),
            _ => return None,
        };
        Some(Self {
            checksum: (flags & NEEDS_CHECKSUM != 0).then_some((start, offset)),
            segment,
        })
    }
}

/// Header for a packet without work for the kernel.
pub const COMPLETE: [u8; LENGTH] = [0; LENGTH];

/// Header for a packet with a partial checksum, and the size of its TCP segments if it has several.
pub fn partial(headers: &Headers, transport: Transport, segment: Option<u16>) -> [u8; LENGTH] {
    let kind = match segment {
        None => NO_SEGMENTS,
        Some(_) if headers.is_v6 => TCP_V6,
        Some(_) => TCP_V4,
    };
    let offset = transport.checksum() as u16;
    let numbers = [
        headers.payload as u16,
        segment.unwrap_or(0),
        headers.start as u16,
        offset,
    ];
    let [[h0, h1], [s0, s1], [c0, c1], [o0, o1]] = numbers.map(u16::to_ne_bytes);
    [NEEDS_CHECKSUM, kind, h0, h1, s0, s1, c0, c1, o0, o1]
}
