//! Joins neighbouring TCP segments to one large packet for the TUN device, so that the kernel
//! handles them at once. It cuts them again at the same offsets where it has to.
//!
//! Invariants: only segments that continue each other, with equal headers otherwise, are joined; all
//! other packets pass unchanged and in order. Payload is not copied.

use super::offload;
use super::packet::{Headers, Transport, flag};
use std::io::IoSlice;

/// Longest IP packet.
const MAX_PACKET: usize = 65_535;
/// Slices of one write; the kernel takes 1,024.
const MAX_SLICES: usize = 1_000;

/// Flags of segments that are written alone.
const ALONE: u8 = flag::SYN | flag::RST | flag::URG | flag::CWR;
/// Flags of the last segment of a joined packet.
const LAST: u8 = flag::FIN | flag::PSH;

/// Packet with room for the virtio header before it.
#[derive(Debug, Default)]
pub struct Packet<'a> {
    /// The last [`offload::LENGTH`] bytes before `start` are free.
    bytes: &'a mut [u8],
    start: usize,
}

impl<'a> Packet<'a> {
    /// The packet begins at `start`. None if there is no room before it.
    pub fn new(bytes: &'a mut [u8], start: usize) -> Option<Self> {
        let has_room = start >= offload::LENGTH && start <= bytes.len();
        has_room.then_some(Self { bytes, start })
    }

    /// The packet's own bytes.
    pub fn get(&self) -> &[u8] {
        self.bytes.get(self.start..).unwrap_or_default()
    }

    fn get_mut(&mut self) -> &mut [u8] {
        self.bytes.get_mut(self.start..).unwrap_or_default()
    }

    fn payload(self, headers: &Headers) -> &'a [u8] {
        let at = self.start + headers.payload;
        self.bytes.get(at..).unwrap_or_default()
    }

    /// Adds the virtio header.
    fn finish(self, header: [u8; offload::LENGTH]) -> &'a [u8] {
        let from = self.start - offload::LENGTH;
        let bytes = self.bytes.get_mut(from..).unwrap_or_default();
        if let Some(target) = bytes.first_chunk_mut() {
            *target = header;
        }
        bytes
    }
}

/// Receives each finished packet, with its virtio header.
pub type Write<'w> = &'w mut dyn FnMut(&[IoSlice<'_>]);

/// See the module's documentation. [`Self::flush`] writes what is left.
#[derive(Debug, Default)]
pub struct Joiner<'a> {
    group: Option<Group<'a>>,
    /// An empty slot for the first packet, then the payloads of the others.
    slices: Vec<IoSlice<'a>>,
}

#[derive(Debug)]
struct Group<'a> {
    first: Packet<'a>,
    headers: Headers,
    /// Payload of each segment but the last.
    size: usize,
    /// Length of the joined packet.
    length: usize,
    next_sequence: u32,
    next_identification: u16,
    /// FIN and PSH of the last segment.
    last_flags: u8,
    is_complete: bool,
}

impl<'a> Group<'a> {
    fn new(first: Packet<'a>, headers: Headers) -> Self {
        let packet = first.get();
        let size = packet.len() - headers.payload;
        let flags = headers.flags(packet);
        Self {
            headers,
            size,
            length: packet.len(),
            next_sequence: headers.sequence(packet).wrapping_add(size as u32),
            next_identification: headers.identification(packet).wrapping_add(1),
            last_flags: flags & LAST,
            is_complete: flags & LAST != 0,
            first,
        }
    }

    /// Adds a segment if it continues the group.
    fn add(&mut self, packet: &[u8], headers: &Headers) -> bool {
        let size = packet.len() - headers.payload;
        let continues = !self.is_complete
            && *headers == self.headers
            && size <= self.size
            && self.length + size <= MAX_PACKET
            && headers.sequence(packet) == self.next_sequence
            && (headers.is_v6 || headers.identification(packet) == self.next_identification)
            && has_equal_headers(self.first.get(), packet, headers);
        if continues {
            self.length += size;
            self.next_sequence = self.next_sequence.wrapping_add(size as u32);
            self.next_identification = self.next_identification.wrapping_add(1);
            self.last_flags = headers.flags(packet) & LAST;
            self.is_complete = self.last_flags != 0 || size < self.size;
        }
        continues
    }

    /// First packet with the headers of the joined one.
    fn finish(mut self, is_joined: bool) -> &'a [u8] {
        let headers = self.headers;
        if is_joined {
            let packet = self.first.get_mut();
            let old = packet.len();
            let flags = headers.flags(packet) | self.last_flags;
            headers.set_flags(packet, flags);
            headers.set_length(packet, old, self.length);
        }
        // A segment is shorter than 65,536 bytes.
        let segment = is_joined.then_some(self.size as u16);
        let header = offload::partial(&headers, Transport::Tcp, segment);
        self.first.finish(header)
    }
}

impl<'a> Joiner<'a> {
    /// Takes the next packet. `is_partial` means that its checksum is incomplete.
    pub fn push(
        &mut self,
        packet: Packet<'a>,
        headers: Headers,
        is_partial: bool,
        write: Write<'_>,
    ) {
        let bytes = packet.get();
        let is_joinable = is_partial
            && headers.transport == Some(Transport::Tcp)
            && headers.flags(bytes) & ALONE == 0
            && headers.payload < bytes.len();
        if !is_joinable {
            self.flush(write);
            write_alone(packet, &headers, is_partial, write);
            return;
        }
        let is_full = self.slices.len() >= MAX_SLICES;
        if let Some(group) = self.group.as_mut().filter(|_| !is_full)
            && group.add(bytes, &headers)
        {
            self.slices.push(IoSlice::new(packet.payload(&headers)));
            return;
        }
        self.flush(write);
        self.group = Some(Group::new(packet, headers));
        self.slices.push(IoSlice::new(&[]));
    }

    /// Writes the packet that was being joined.
    pub fn flush(&mut self, write: Write<'_>) {
        let Some(group) = self.group.take() else {
            return;
        };
        let first = group.finish(self.slices.len() > 1);
        if let Some(target) = self.slices.first_mut() {
            *target = IoSlice::new(first);
        }
        write(&self.slices);
        self.slices.clear();
    }
}

/// Writes one packet as it is.
pub fn write_alone(packet: Packet<'_>, headers: &Headers, is_partial: bool, write: Write<'_>) {
    let transport = headers.transport.filter(|_| is_partial);
    let header = transport.map_or(offload::COMPLETE, |transport| {
        offload::partial(headers, transport, None)
    });
    write(&[IoSlice::new(packet.finish(header))]);
}

/// Compares all header fields that neighbouring segments share. Both packets have the same layout.
fn has_equal_headers(first: &[u8], next: &[u8], headers: &Headers) -> bool {
    let start = headers.start;
    // Without lengths, identification and checksums.
    let ip: &[(usize, usize)] = if headers.is_v6 {
        &[(0, 4), (6, start)]
    } else {
        &[(0, 2), (6, 10), (12, start)]
    };
    let tcp = [
        // Ports.
        (start, start + 4),
        // Acknowledgement and header length.
        (start + 8, start + 13),
        // Window.
        (start + 14, start + 16),
        // Urgent pointer and options.
        (start + 18, headers.payload),
    ];
    let is_equal = |(from, to): &(usize, usize)| first.get(*from..*to) == next.get(*from..*to);
    let flags = headers.flags(first) ^ headers.flags(next);
    flags & !LAST == 0 && ip.iter().chain(&tcp).all(is_equal)
}
