//! Networks in a list of permitted targets, and the ranges that are guarded.

use crate::subnet::Subnet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Addresses of the metadata services of clouds: link-local for most, then those of Alibaba and Azure, and
/// for IPv6 those of AWS, Google, Akamai and OpenStack.
pub const METADATA: [Subnet; 7] = [
    Subnet::v4(Ipv4Addr::new(169, 254, 0, 0), 16),
    Subnet::v4(Ipv4Addr::new(100, 100, 100, 200), 32),
    Subnet::v4(Ipv4Addr::new(168, 63, 129, 16), 32),
    Subnet::v6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0), 64),
    Subnet::v6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254), 128),
    Subnet::v6(Ipv6Addr::new(0xfd00, 0xa9fe, 0xa9fe, 0, 0, 0, 0, 1), 128),
    Subnet::v6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0xa9fe, 0xa9fe), 128),
];

/// "This host", loopback, multicast and broadcast; then their IPv6 counterparts, and link-local.
pub(super) const LOCAL: [Subnet; 8] = [
    Subnet::v4(Ipv4Addr::new(0, 0, 0, 0), 8),
    Subnet::v4(Ipv4Addr::new(127, 0, 0, 0), 8),
    Subnet::v4(Ipv4Addr::new(224, 0, 0, 0), 4),
    Subnet::v4(Ipv4Addr::new(255, 255, 255, 255), 32),
    Subnet::v6(Ipv6Addr::new(0, 0, 0, 0, 0, 0, 0, 0), 128),
    Subnet::v6(Ipv6Addr::new(0, 0, 0, 0, 0, 0, 0, 1), 128),
    Subnet::v6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0), 10),
    Subnet::v6(Ipv6Addr::new(0xff00, 0, 0, 0, 0, 0, 0, 0), 8),
];

/// Returns the guarded range of an address. Only an entry inside that range reaches it.
pub(super) fn guard_of(address: IpAddr) -> Option<Subnet> {
    let mut guarded = LOCAL.into_iter().chain(METADATA);
    guarded.find(|net| net.contains(address))
}

/// Parses a network or one address. Refuses what may be a typing error, because the list is a guard.
pub(super) fn parse(text: &str) -> Result<Subnet, String> {
    let (address, prefix) = text
        .split_once('/')
        .map_or((text, None), |(address, prefix)| (address, Some(prefix)));
    let address: IpAddr = address.parse().map_err(|_| "not an address")?;
    if address != address.to_canonical() {
        return Err(format!(
            "an IPv4 address in IPv6 form; use {}",
            address.to_canonical()
        ));
    }
    let width = width(address);
    let prefix = prefix.map_or(Some(width), |digits| digits.parse().ok());
    match prefix.and_then(|prefix| Subnet::new(address, prefix)) {
        None => Err(format!("the prefix is not a number from 0 to {width}")),
        Some(net) if net.base() == address => Ok(net),
        Some(net) => Err(format!("the address has bits behind its prefix; use {net}")),
    }
}

pub(super) fn is_one_address(net: &Subnet) -> bool {
    net.prefix() == width(net.base())
}

const fn width(address: IpAddr) -> u8 {
    match address {
        IpAddr::V4(_) => 32,
        IpAddr::V6(_) => 128,
    }
}

/// Address that a packet finally reaches: IPv4 in IPv6 form as IPv4, and a guarded IPv4 address
/// behind a NAT64 translator's well-known prefix (RFC 6052) as that address.
pub(super) fn from_translated(address: IpAddr) -> IpAddr {
    let address = address.to_canonical();
    let IpAddr::V6(v6) = address else {
        return address;
    };
    if v6.segments()[..6] != [0x64, 0xff9b, 0, 0, 0, 0] {
        return address;
    }
    let [.., a, b, c, d] = v6.octets();
    let inner = IpAddr::V4(Ipv4Addr::new(a, b, c, d));
    if guard_of(inner).is_some() {
        inner
    } else {
        address
    }
}
