//! Bypass: the way of a published connection to a container on another node, through both net shims
//! and neither daemon.
//!
//! ```text
//! client ⇄ net shim ⇄ TCP between the router namespaces, in frames ⇄ net shim ⇄ container
//! ```
//! The TCP connection begins like a relay's stream, with an [`Opening`](crate::relay::Opening) and an
//! [`Answer`](crate::relay::Answer). Each is MessagePack after its length, two bytes in big-endian
//! order.
//! Invariant: a node's address follows from its id, so nothing is allocated or stored.

use crate::id::NodeId;
use std::net::Ipv6Addr;

/// Range of the nodes' addresses: part of that for identifiers which no router forwards (RFC 7343).
pub const RANGE: Ipv6Addr = Ipv6Addr::new(0x2001, 0x20, 0, 0, 0, 0, 0, 0);
/// Length of the range's prefix.
pub const PREFIX: u8 = 32;
/// Port on which a net shim accepts connections of others.
pub const PORT: u16 = 41_055;

/// Bits of an address that tell nodes apart.
const NODE_BITS: u128 = u128::MAX >> PREFIX;

/// Returns the address of a node in the router namespaces: the range, and the last 96 bits of its id.
pub const fn address(node: NodeId) -> Ipv6Addr {
    let id = u128::from_be_bytes(*node.as_bytes());
    Ipv6Addr::from_bits(RANGE.to_bits() | (id & NODE_BITS))
}

/// Returns true for an address that may be a node's.
pub const fn is_in_range(address: Ipv6Addr) -> bool {
    address.to_bits() & !NODE_BITS == RANGE.to_bits()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_ends_like_the_id() {
        let node = NodeId::from_bytes(std::array::from_fn(|at| 0xf0 + at as u8));
        let address = address(node);
        assert_eq!(address.to_string(), "2001:20:f4f5:f6f7:f8f9:fafb:fcfd:feff");
        assert!(is_in_range(address));
        assert!(!is_in_range("2001:21::1".parse().unwrap()));
    }
}
