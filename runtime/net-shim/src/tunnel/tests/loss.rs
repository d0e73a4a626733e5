//! Packets that are cut, sealed, lost, reordered, repeated, opened and joined.

use super::super::codec::{self, HEADER, Header, OVERHEAD, Opener, Sealer};
use super::super::join::{Joiner, Packet, write_alone};
use super::super::offload::{self, Offload};
use super::super::packet::{Headers, Transport, flag, sum};
use super::super::parts::Parts;
use super::super::segments::{CutPacket, KIND, PART, PARTIAL_CHECKSUM};
use super::OTHER;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::io::IoSlice;
use std::time::Duration;
use wsw_api::overlay::tunnel::{Cipher, Secret};

const SECRET: Secret = Secret::new([5; 32]);
const SEQUENCE: u32 = u32::MAX - 5_000;
const IDENTIFICATION: u16 = u16::MAX - 3;

/// Packet of a transport protocol, with a partial checksum.
fn packet(is_v6: bool, transport: Transport, options: usize, payload: usize, flags: u8) -> Vec<u8> {
    let mut segment = match transport {
        Transport::Tcp => vec![0; 20 + options],
        Transport::Udp => vec![0; 8],
    };
    segment[..4].copy_from_slice(&[0x1f, 0x90, 0xc0, 0x01]);
    if transport == Transport::Tcp {
        segment[4..8].copy_from_slice(&SEQUENCE.to_be_bytes());
        segment[12] = (((20 + options) / 4) << 4) as u8;
        segment[13] = flags;
        segment[20..].fill(1);
    }
    segment.extend((0..payload).map(|at| (at * 7 + at / 256) as u8));
    let length = segment.len() as u16;
    let protocol = if transport == Transport::Tcp { 6 } else { 17 };
    let mut packet = if is_v6 {
        let mut header = vec![0x60, 0, 0, 0, 0, 0, protocol, 64];
        header[4..6].copy_from_slice(&length.to_be_bytes());
        header.extend([[0xfd; 16], [0xfe; 16]].concat());
        header
    } else {
        let mut header = vec![0x45, 0, 0, 0, 0, 0, 0x40, 0, 64, protocol, 0, 0];
        header[2..4].copy_from_slice(&(length + 20).to_be_bytes());
        header[4..6].copy_from_slice(&IDENTIFICATION.to_be_bytes());
        header.extend([10, 0, 1, 4, 10, 0, 1, 3]);
        let check = !sum(&header);
        header[10..12].copy_from_slice(&check.to_be_bytes());
        header
    };
    let partial = pseudo_sum(&packet, is_v6, protocol, segment.len());
    let at = transport.checksum();
    segment[at..at + 2].copy_from_slice(&partial.to_be_bytes());
    packet.extend(segment);
    packet
}

/// Sum of the pseudo header, which the kernel leaves in the checksum field.
fn pseudo_sum(header: &[u8], is_v6: bool, protocol: u8, length: usize) -> u16 {
    let addresses = if is_v6 {
        &header[8..40]
    } else {
        &header[12..20]
    };
    let [high, low] = (length as u16).to_be_bytes();
    sum(&[addresses, &[0, protocol, high, low]].concat())
}

/// Fault of a tunnel packet on its way.
#[derive(Debug, Clone, Copy)]
enum Fate {
    Arrives,
    IsLost,
    IsRepeated,
    /// Arrives behind the next one.
    IsLate,
}

fn fates() -> impl Strategy<Value = Vec<Fate>> {
    let fate = prop_oneof![
        12 => Just(Fate::Arrives),
        1 => Just(Fate::IsLost),
        1 => Just(Fate::IsRepeated),
        1 => Just(Fate::IsLate),
    ];
    prop_oneof![Just(Vec::new()), proptest::collection::vec(fate, 1..70)]
}

fn seal(packet: &mut [u8], offload: Offload, max_datagram: usize) -> Vec<Vec<u8>> {
    let mut sealer = Sealer::new(1, Cipher::Aes128Gcm, &SECRET).unwrap();
    let mut cut = CutPacket::new(offload, packet, max_datagram - OVERHEAD, 7).unwrap();
    let mut tunnel_packets = Vec::new();
    while let Some(length) = cut.next_length() {
        let mut tunnel_packet = vec![0; length + OVERHEAD];
        assert!(tunnel_packet.len() <= max_datagram);
        cut.write(codec::text_mut(&mut tunnel_packet));
        sealer.seal(&mut tunnel_packet).unwrap();
        tunnel_packets.push(tunnel_packet);
    }
    tunnel_packets
}

/// Order in which tunnel packets arrive, by number. The fates repeat.
fn arrivals(count: usize, fates: &[Fate]) -> Vec<usize> {
    let mut order = Vec::new();
    let mut late = None;
    for number in 0..count {
        let fate = match fates.len() {
            0 => Fate::Arrives,
            length => fates[number % length],
        };
        match fate {
            Fate::Arrives => order.push(number),
            Fate::IsLost => {}
            Fate::IsRepeated => order.extend([number, number]),
            Fate::IsLate if late.is_none() => {
                late = Some(number);
                continue;
            }
            Fate::IsLate => order.push(number),
        }
        order.extend(late.take());
    }
    order.extend(late);
    order
}

/// Opens and joins tunnel packets. Returns what is written to the device.
fn open(tunnel_packets: &mut [Vec<u8>]) -> Vec<Vec<u8>> {
    let mut opener = Opener::new(Cipher::Aes128Gcm, &SECRET).unwrap();
    let mut written = Vec::new();
    let mut write = |slices: &[IoSlice<'_>]| {
        written.push(slices.iter().flat_map(|slice| slice.to_vec()).collect());
    };
    let mut joiner = Joiner::default();
    let mut parts = Parts::default();
    for tunnel_packet in tunnel_packets {
        let header = Header::parse(tunnel_packet).unwrap();
        let Ok(opened) = opener.open(header, tunnel_packet) else {
            continue;
        };
        let kind = tunnel_packet[HEADER];
        let is_partial = kind & PARTIAL_CHECKSUM != 0;
        let text = &mut tunnel_packet[..HEADER + opened.length];
        if kind & PART == 0 {
            let packet = Packet::new(text, HEADER + KIND).unwrap();
            let headers = Headers::parse(packet.get()).unwrap();
            joiner.push(packet, headers, is_partial, &mut write);
        } else if let Some(mut joined) = parts.add(OTHER, &text[HEADER..], Duration::ZERO).unwrap()
        {
            assert_eq!(joined.is_partial, is_partial);
            let packet = joined.packet().unwrap();
            let headers = Headers::parse(packet.get()).unwrap();
            write_alone(packet, &headers, is_partial, &mut write);
        }
    }
    joiner.flush(&mut write);
    written
}

/// Splits what was written to the device, and checks all lengths and checksums.
fn check(written: &[u8]) -> (Offload, Headers, &[u8]) {
    let (header, packet) = written.split_first_chunk().unwrap();
    let offload = Offload::parse(header).unwrap();
    let headers = Headers::parse(packet).unwrap();
    if !headers.is_v6 {
        assert_eq!(sum(&packet[..headers.start]), u16::MAX);
    }
    let (start, offset) = offload.checksum.unwrap();
    assert_eq!(usize::from(start), headers.start);
    let at = usize::from(start + offset);
    assert_eq!(Some(at), headers.checksum());
    let protocol = if headers.transport == Some(Transport::Tcp) {
        6
    } else {
        17
    };
    let expected = pseudo_sum(
        packet,
        headers.is_v6,
        protocol,
        packet.len() - headers.start,
    );
    let found = u16::from_be_bytes([packet[at], packet[at + 1]]);
    // 0 and 0xffff are the same number in ones' complement.
    assert_eq!(found % u16::MAX, expected % u16::MAX);
    (offload, headers, packet)
}

proptest! {
    #[test]
    fn surviving_tcp_segments_arrive_exactly(
        is_v6: bool,
        options in 0_usize..=10,
        payload in 1_usize..65_000,
        segment in 500_usize..1_400,
        max_datagram in 1_200_usize..=1_452,
        last_flags in prop_oneof![Just(0), Just(flag::PSH), Just(flag::FIN | flag::PSH)],
        first_flags in prop_oneof![4 => Just(0), 1 => Just(flag::CWR)],
        fates in fates(),
    ) {
        let flags = 0x10 | last_flags | first_flags;
        let original = packet(is_v6, Transport::Tcp, options * 4, payload, flags);
        let start = if is_v6 { 40 } else { 20 };
        let offload = Offload {
            checksum: Some((start, 16)),
            segment: (payload > segment).then_some(segment as u16),
        };
        let tunnel_packets = seal(&mut original.clone(), offload, max_datagram);
        let headers = Headers::parse(&original).unwrap();
        let size = match offload.segment {
            Some(segment) => usize::from(segment),
            None => payload,
        }
        .min(max_datagram - OVERHEAD - KIND - headers.payload);
        prop_assert_eq!(tunnel_packets.len(), payload.div_ceil(size));

        let order = arrivals(tunnel_packets.len(), &fates);
        let mut arrived: Vec<_> = order.iter().map(|number| tunnel_packets[*number].clone()).collect();
        let mut survivors: Vec<_> = order.iter().map(|number| number * size).collect();
        survivors.sort_unstable();
        survivors.dedup();

        let mut found = BTreeMap::new();
        let written = open(&mut arrived);
        for written in &written {
            let (offload, headers, packet) = check(written);
            let offset = headers.sequence(packet).wrapping_sub(SEQUENCE) as usize;
            let bytes = &packet[headers.payload..];
            let step = offload.segment.map_or(bytes.len(), usize::from);
            prop_assert!(step <= segment || tunnel_packets.len() == 1);
            prop_assert!(offload.segment.is_none() || bytes.len() > step);
            for (at, piece) in bytes.chunks(step).enumerate() {
                prop_assert!(found.insert(offset + at * step, piece.len()).is_none());
            }
            let original_bytes = &original[original.len() - payload..][offset..];
            prop_assert_eq!(bytes, &original_bytes[..bytes.len()]);
            let has_end = offset + bytes.len() == payload;
            let has_begin = offset == 0;
            let expected = 0x10
                | if has_end { last_flags } else { 0 }
                | if has_begin { first_flags } else { 0 };
            prop_assert_eq!(headers.flags(packet), expected);
        }
        let starts: Vec<_> = found.keys().copied().collect();
        prop_assert_eq!(starts, survivors);
        if fates.is_empty() && first_flags == 0 {
            prop_assert_eq!(written.len(), 1);
            prop_assert_eq!(&written[0][offload::LENGTH..], &original[..]);
        }
    }

    #[test]
    fn other_packets_arrive_whole_or_not_at_all(
        is_v6: bool,
        payload in 0_usize..9_000,
        max_datagram in 1_200_usize..=1_452,
        fates in fates(),
    ) {
        let original = packet(is_v6, Transport::Udp, 0, payload, 0);
        let offload = Offload {
            checksum: Some((if is_v6 { 40 } else { 20 }, 6)),
            segment: None,
        };
        let tunnel_packets = seal(&mut original.clone(), offload, max_datagram);
        let order = arrivals(tunnel_packets.len(), &fates);
        let is_complete = (0..tunnel_packets.len()).all(|number| order.contains(&number));
        let mut arrived: Vec<_> = order.iter().map(|number| tunnel_packets[*number].clone()).collect();
        let written = open(&mut arrived);
        prop_assert_eq!(written.len(), usize::from(is_complete));
        for written in written {
            let (_, _, packet) = check(&written);
            prop_assert_eq!(packet, &original[..]);
        }
    }
}

#[test]
fn unknown_protocols_get_complete_checksums() {
    let mut original = packet(false, Transport::Udp, 0, 100, 0);
    // UDP-Lite, whose checksum the receiver would not find.
    original[9] = 136;
    let offload = Offload {
        checksum: Some((20, 6)),
        segment: None,
    };
    let written = open(&mut seal(&mut original, offload, 1_452));
    let (header, packet) = written[0].split_first_chunk().unwrap();
    assert_eq!(*header, offload::COMPLETE);
    // Together with the pseudo header, the sum is 0xffff.
    let pseudo = pseudo_sum(packet, false, 17, packet.len() - 20);
    let total = sum(&[&pseudo.to_be_bytes(), &packet[20..]].concat());
    assert_eq!(total, u16::MAX);
}

#[test]
fn indivisible_segments_are_sent_in_parts() {
    let original = packet(false, Transport::Tcp, 0, 1_350, flag::SYN);
    let offload = Offload {
        checksum: Some((20, 16)),
        segment: None,
    };
    let mut tunnel_packets = seal(&mut original.clone(), offload, 1_200);
    assert_eq!(tunnel_packets.len(), 2);
    let written = open(&mut tunnel_packets);
    assert_eq!(check(&written[0]).2, &original[..]);
}
