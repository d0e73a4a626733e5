//! Ethernet frames that probe for an address and announce it: ARP (RFC 5227) and neighbour discovery
//! (RFC 4861, 4862). Pure.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use wsw_api::floating::Heard;

pub(super) const ARP: u16 = 0x0806;
pub(super) const IPV6: u16 = 0x86dd;
pub(super) const ICMPV6: u8 = 58;
/// Offsets in a frame: ARP's two addresses, and the next header and the target of a message in IPv6.
pub(super) const ARP_SENDER: usize = 28;
pub(super) const ARP_TARGET: usize = 38;
pub(super) const NEXT_HEADER: usize = 20;
pub(super) const TARGET: usize = 62;
/// Ethernet, IPv4, and the lengths of their addresses.
const ARP_KINDS: [u8; 6] = [0, 1, 8, 0, 6, 4];
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// Only a packet from the same link has it.
const HOP_LIMIT: u8 = 255;
const OVERRIDE: u8 = 0x20;

type Mac = [u8; 6];

/// Asks who has the address. It names no sender, so it changes nobody's cache.
pub(super) fn probe(own: Mac, address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(target) => arp(own, Ipv4Addr::UNSPECIFIED, target),
        IpAddr::V6(target) => {
            let group = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0).to_bits()
                | target.to_bits() & 0xff_ffff;
            let message = [&[SOLICITATION, 0, 0, 0, 0, 0, 0, 0][..], &target.octets()].concat();
            icmpv6(own, Ipv6Addr::UNSPECIFIED, group.into(), message)
        }
    }
}

pub(super) fn announcement(own: Mac, address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(target) => arp(own, target, target),
        IpAddr::V6(target) => {
            let head = [ADVERTISEMENT, 0, 0, 0, OVERRIDE, 0, 0, 0];
            // With the option that has the target's hardware address.
            let message = [&head[..], &target.octets(), &[2, 1], &own].concat();
            icmpv6(
                own,
                target,
                Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1),
                message,
            )
        }
    }
}

fn arp(own: Mac, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let head = [&[0xff; 6][..], &own, &ARP.to_be_bytes()].concat();
    [
        &head[..],
        &ARP_KINDS,
        &[0, 1],
        &own,
        &sender.octets(),
        &[0; 6],
        &target.octets(),
    ]
    .concat()
}

fn icmpv6(own: Mac, from: Ipv6Addr, to: Ipv6Addr, mut message: Vec<u8>) -> Vec<u8> {
    let (both, length) = ([from.octets(), to.octets()].concat(), message.len() as u8);
    let summed = [&both[..], &[0, length, 0, ICMPV6], &message].concat();
    let words = summed
        .as_chunks()
        .0
        .iter()
        .map(|it| u32::from(u16::from_be_bytes(*it)));
    let sum = words.fold(0, |sum, word| (sum + word) % 0xffff);
    message[2..4].copy_from_slice(&(!(sum as u16)).to_be_bytes());
    let head = [
        &[0x33, 0x33][..],
        &to.octets()[12..],
        &own,
        &IPV6.to_be_bytes(),
    ]
    .concat();
    [
        &head[..],
        &[0x60, 0, 0, 0, 0, length, ICMPV6, HOP_LIMIT],
        &both,
        &message,
    ]
    .concat()
}

/// Returns the sender of a frame, and what it says about the address.
pub(super) fn read(frame: &[u8], address: IpAddr) -> Option<(Mac, Heard)> {
    let has = |at: usize, bytes: &[u8]| frame.get(at..at + bytes.len()) == Some(bytes);
    let sender: Mac = frame.get(6..12)?.try_into().ok()?;
    let (is_claim, is_probe) = match address {
        IpAddr::V4(own) if has(14, &ARP_KINDS) => (
            has(ARP_SENDER, &own.octets()),
            has(ARP_SENDER, &[0; 4]) && has(ARP_TARGET, &own.octets()),
        ),
        IpAddr::V6(own) if has(NEXT_HEADER, &[ICMPV6, HOP_LIMIT]) && has(TARGET, &own.octets()) => {
            (
                has(TARGET - 8, &[ADVERTISEMENT]),
                has(TARGET - 8, &[SOLICITATION]) && has(NEXT_HEADER + 2, &[0; 16]),
            )
        }
        _ => return None,
    };
    let heard = is_claim.then_some(Heard::Claim(sender));
    Some((sender, heard.or(is_probe.then_some(Heard::Probe))?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn frames_are_read_as_they_are_meant(own: Mac, address: IpAddr, other: IpAddr, cut in 0..90_usize) {
            prop_assume!(address != other && !address.is_unspecified() && !other.is_unspecified());
            for (frame, heard) in [(probe(own, address), Heard::Probe), (announcement(own, address), Heard::Claim(own))] {
                prop_assert_eq!(read(&frame, address), Some((own, heard)));
                prop_assert_eq!(read(&frame, other), None);
                read(&frame[..cut.min(frame.len())], address);
            }
        }
    }
}
