//! Headers of containers' packets: IPv4, IPv6, TCP and UDP.
//!
//! Invariant: [`Headers::parse`] accepts only packets whose length fields match their length, and all
//! positions that it returns are inside of the packet.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const IPV4_HEADER: usize = 20;
const IPV6_HEADER: usize = 40;
const TCP_HEADER: usize = 20;
const UDP_HEADER: usize = 8;
/// IPv6 extension headers that are read before the transport header.
const MAX_EXTENSIONS: usize = 8;

const TCP: u8 = 6;
const UDP: u8 = 17;

/// Position of the sequence number in a TCP header.
const SEQUENCE: usize = 4;
/// Position of the flags in a TCP header.
const FLAGS: usize = 13;
/// Position of the identification in an IPv4 header.
const IDENTIFICATION: usize = 4;

/// TCP flags.
pub mod flag {
    pub const FIN: u8 = 0x01;
    pub const SYN: u8 = 0x02;
    pub const RST: u8 = 0x04;
    pub const PSH: u8 = 0x08;
    pub const URG: u8 = 0x20;
    pub const CWR: u8 = 0x80;
}

/// Source and destination of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    pub source: IpAddr,
    pub destination: IpAddr,
}

impl Addresses {
    /// Reads the addresses. None for bytes that are no IP packet, and for IPv6 packets with mapped
    /// IPv4 addresses, which must not appear outside of a host.
    pub fn of(packet: &[u8]) -> Option<Self> {
        match packet.first()? >> 4 {
            4 => Some(Self {
                source: Ipv4Addr::from(*chunk::<4>(packet, 12)?).into(),
                destination: Ipv4Addr::from(*chunk::<4>(packet, 16)?).into(),
            }),
            6 => {
                let source = Ipv6Addr::from(*chunk::<16>(packet, 8)?);
                let destination = Ipv6Addr::from(*chunk::<16>(packet, 24)?);
                let is_mapped = |address: Ipv6Addr| address.to_ipv4_mapped().is_some();
                (!is_mapped(source) && !is_mapped(destination)).then_some(Self {
                    source: source.into(),
                    destination: destination.into(),
                })
            }
            _ => None,
        }
    }
}

/// Protocol whose checksum the kernel may leave to be completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Tcp,
    Udp,
}

impl Transport {
    /// Position of the checksum in the transport header.
    pub const fn checksum(self) -> usize {
        match self {
            Self::Tcp => 16,
            Self::Udp => 6,
        }
    }
}

/// Positions of a packet's headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Headers {
    pub is_v6: bool,
    /// Begin of the transport header.
    pub start: usize,
    /// Begin of the payload behind the transport header.
    pub payload: usize,
    /// None for other protocols and for fragments; then there is no transport header.
    pub transport: Option<Transport>,
}

impl Headers {
    /// Reads the headers; none for malformed packets.
    pub fn parse(packet: &[u8]) -> Option<Self> {
        let is_v6 = match packet.first()? >> 4 {
            4 => false,
            6 => true,
            _ => return None,
        };
        let (start, protocol) = if is_v6 { ipv6(packet)? } else { ipv4(packet)? };
        let transport = match protocol {
            Some(TCP) => Some(Transport::Tcp),
            Some(UDP) => Some(Transport::Udp),
            _ => None,
        };
        let length = match transport {
            Some(Transport::Tcp) => usize::from(packet.get(start + 12)? >> 4) * 4,
            Some(Transport::Udp) => UDP_HEADER,
            None => 0,
        };
        if transport == Some(Transport::Tcp) && length < TCP_HEADER {
            return None;
        }
        let payload = start + length;
        (payload <= packet.len()).then_some(Self {
            is_v6,
            start,
            payload,
            transport,
        })
    }

    /// Position of the transport checksum.
    pub fn checksum(&self) -> Option<usize> {
        Some(self.start + self.transport?.checksum())
    }

    /// Flags of a TCP packet.
    pub fn flags(&self, packet: &[u8]) -> u8 {
        packet.get(self.start + FLAGS).copied().unwrap_or(0)
    }

    /// Sets the flags of a TCP packet.
    pub fn set_flags(&self, packet: &mut [u8], flags: u8) {
        if let Some(byte) = packet.get_mut(self.start + FLAGS) {
            *byte = flags;
        }
    }

    /// Sequence number of a TCP packet.
    pub fn sequence(&self, packet: &[u8]) -> u32 {
        chunk(packet, self.start + SEQUENCE).map_or(0, |bytes| u32::from_be_bytes(*bytes))
    }

    /// Sets the sequence number of a TCP packet.
    pub fn set_sequence(&self, packet: &mut [u8], sequence: u32) {
        put(packet, self.start + SEQUENCE, sequence.to_be_bytes());
    }

    /// Identification of an IPv4 packet; 0 for IPv6.
    pub fn identification(&self, packet: &[u8]) -> u16 {
        if self.is_v6 {
            return 0;
        }
        read_u16(packet, IDENTIFICATION)
    }

    /// Sets the identification of an IPv4 packet. [`Self::set_length`] must follow.
    pub fn set_identification(&self, packet: &mut [u8], identification: u16) {
        if !self.is_v6 {
            put(packet, IDENTIFICATION, identification.to_be_bytes());
        }
    }

    /// Changes the length fields and what depends on them: the IPv4 header's checksum, and the
    /// transport checksum, which must be partial.
    pub fn set_length(&self, packet: &mut [u8], old: usize, new: usize) {
        if self.is_v6 {
            put(packet, 4, narrow(new - IPV6_HEADER).to_be_bytes());
        } else {
            put(packet, 2, narrow(new).to_be_bytes());
            put(packet, 10, [0; 2]);
            let sum = sum(packet.get(..self.start).unwrap_or_default());
            put(packet, 10, (!sum).to_be_bytes());
        }
        let Some(at) = self.checksum() else { return };
        let [old, new] = [old, new].map(|length| narrow(length - self.start));
        let partial = read_u16(packet, at);
        put(packet, at, add(add(partial, !old), new).to_be_bytes());
    }
}

/// Position behind the IPv4 header, and the protocol unless the packet is a fragment.
fn ipv4(packet: &[u8]) -> Option<(usize, Option<u8>)> {
    let header = usize::from(packet.first()? & 0xf) * 4;
    let is_valid = header >= IPV4_HEADER
        && header <= packet.len()
        && usize::from(read_u16(packet, 2)) == packet.len();
    let is_fragment = read_u16(packet, 6) & 0x3fff != 0;
    let protocol = *packet.get(9)?;
    is_valid.then_some((header, (!is_fragment).then_some(protocol)))
}

/// Position behind the IPv6 headers, and the protocol unless the packet is a fragment.
fn ipv6(packet: &[u8]) -> Option<(usize, Option<u8>)> {
    let length = packet.len().checked_sub(IPV6_HEADER)?;
    if usize::from(read_u16(packet, 4)) != length {
        return None;
    }
    let mut next = *packet.get(6)?;
    let mut at = IPV6_HEADER;
    for _ in 0..MAX_EXTENSIONS {
        match next {
            // Hop-by-hop options, routing, destination options.
            0 | 43 | 60 => {
                next = *packet.get(at)?;
                at += (usize::from(*packet.get(at + 1)?) + 1) * 8;
            }
            44 => return Some((at, None)),
            _ => return (at <= packet.len()).then_some((at, Some(next))),
        }
    }
    None
}

/// Completes a checksum that the kernel left partial: it covers everything from `start`.
pub fn complete_checksum(packet: &mut [u8], start: usize, at: usize) -> Option<()> {
    chunk::<2>(packet, at)?;
    let sum = !sum(packet.get(start..)?);
    // 0 means no checksum in UDP, and both are equal as sums.
    let sum = if sum == 0 { u16::MAX } else { sum };
    put(packet, at, sum.to_be_bytes());
    Some(())
}

/// Ones' complement sum (RFC 1071).
pub fn sum(bytes: &[u8]) -> u16 {
    let mut total = 0_u64;
    let (pairs, rest) = bytes.as_chunks::<2>();
    for pair in pairs {
        total += u64::from(u16::from_be_bytes(*pair));
    }
    if let [last] = rest {
        total += u64::from(*last) << 8;
    }
    while total > u64::from(u16::MAX) {
        total = (total & 0xffff) + (total >> 16);
    }
    narrow(total as usize)
}

fn add(a: u16, b: u16) -> u16 {
    let (sum, carry) = a.overflowing_add(b);
    sum + u16::from(carry)
}

/// Packets are shorter than 65,536 bytes.
fn narrow(length: usize) -> u16 {
    u16::try_from(length).unwrap_or(u16::MAX)
}

fn chunk<const N: usize>(bytes: &[u8], at: usize) -> Option<&[u8; N]> {
    bytes.get(at..)?.first_chunk()
}

fn read_u16(bytes: &[u8], at: usize) -> u16 {
    chunk(bytes, at).map_or(0, |bytes| u16::from_be_bytes(*bytes))
}

fn put<const N: usize>(bytes: &mut [u8], at: usize, value: [u8; N]) {
    let target = bytes.get_mut(at..).and_then(|rest| rest.first_chunk_mut());
    if let Some(target) = target {
        *target = value;
    }
}
