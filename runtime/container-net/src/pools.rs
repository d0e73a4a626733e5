//! Private address ranges from which the containers' network is taken.
//!
//! Owns: the default ranges, `--default-address-pool`, and the choice by the node's routes. Pure.

use std::net::Ipv4Addr;
use wsw_api::Error as Refusal;
use wsw_api::runtime::{Error, Result};
use wsw_api::subnet::Subnet;

/// Prefix length of a network with an address for each of the 1,024 ports of a bridge.
pub(crate) const PREFIX: u8 = 22;
/// Prefix length of the smallest network with addresses for the bridge and a container.
const SMALLEST: u8 = 30;
/// Docker's ranges, in its order: 172.17.0.0 to 172.31.255.255, then 192.168.0.0/16. The last one is
/// for nodes with a route to all of them: overlay networks take their subnets from 10.0.0.0/8, the
/// lower half first.
const DEFAULT: [Pool; 6] = [
    pool([172, 17, 0, 0], 16),
    pool([172, 18, 0, 0], 15),
    pool([172, 20, 0, 0], 14),
    pool([172, 24, 0, 0], 13),
    pool([192, 168, 0, 0], 16),
    LAST,
];
const LAST: Pool = pool([10, 128, 0, 0], 9);
/// Some VPN clients set two routes to half of all addresses each instead of a default route.
const HALF_PREFIX: u8 = 1;

const fn pool([a, b, c, d]: [u8; 4], prefix: u8) -> Pool {
    Pool {
        range: Subnet::v4(Ipv4Addr::new(a, b, c, d), prefix),
        size: PREFIX,
    }
}

/// True for a network in the default ranges.
pub(crate) fn is_default(subnet: &Subnet) -> bool {
    DEFAULT.iter().any(|pool| pool.range.includes(subnet))
}

/// Parses an IPv4 network by its first address: `10.128.4.0/22`. The default length is [`PREFIX`].
pub(crate) fn parse_subnet(text: &str) -> Option<Subnet> {
    let (base, prefix) = match text.trim().split_once('/') {
        Some((base, prefix)) => (base, prefix.parse().ok().filter(|prefix| *prefix > 0)?),
        None => (text.trim(), PREFIX),
    };
    let base = base.parse::<Ipv4Addr>().ok()?.into();
    Subnet::new(base, prefix).filter(|subnet| subnet.base() == base)
}

/// First address of an IPv4 network, as a number.
pub(crate) fn first(subnet: Subnet) -> u32 {
    subnet.bounds_v4().map_or(0, |(first, _)| first)
}

pub(crate) fn gateway(subnet: Subnet) -> Ipv4Addr {
    Ipv4Addr::from(first(subnet) + 1)
}

/// Address range that is split into networks of one size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pool {
    range: Subnet,
    size: u8,
}

impl Pool {
    /// A pool of one network; none for IPv6.
    pub(crate) fn single(range: Subnet) -> Option<Self> {
        let size = range.prefix();
        range.base().is_ipv4().then_some(Self { range, size })
    }

    fn has(&self, subnet: Subnet) -> bool {
        subnet.prefix() == self.size && subnet.overlaps(&self.range)
    }

    /// All of its networks, starting at one that depends on `seed`, so that two daemons of a
    /// machine rarely choose the same.
    fn networks(self, seed: u32) -> impl Iterator<Item = Subnet> {
        let count = 1_u32 << (self.size - self.range.prefix());
        let subnet = move |step: u32| {
            let offset = (seed % count + step) % count * (1 << (32 - self.size));
            Subnet::v4((first(self.range) + offset).into(), self.size)
        };
        (0..count).map(subnet)
    }
}

/// Parses `base=10.10.0.0/16,size=24`, the format of dockerd's `--default-address-pool`.
pub fn parse(given: &[String]) -> wsw_api::Result<Vec<Pool>> {
    given
        .iter()
        .map(|text| {
            one(text).map_err(|why| Refusal::invalid(format!("--default-address-pool: {why}")))
        })
        .collect()
}

fn one(text: &str) -> Result<Pool, String> {
    let mut range = None;
    let mut size = None;
    for field in text.split(',') {
        let (key, value) = field
            .split_once('=')
            .ok_or_else(|| format!("invalid field '{field}' must be a key=value pair"))?;
        match key {
            "base" => {
                let parsed = parse_subnet(value).filter(|_| value.contains('/'));
                range = Some(parsed.ok_or_else(|| {
                    format!("invalid base prefix {value:?}: use an IPv4 network as 10.10.0.0/16")
                })?);
            }
            "size" => {
                size = Some(
                    value
                        .parse::<u8>()
                        .map_err(|_| format!("invalid size value: {value:?} (must be integer)"))?,
                )
            }
            _ => return Err(format!("unexpected key '{key}' in '{field}'")),
        }
    }
    let (Some(range), Some(size)) = (range, size) else {
        return Err(format!("{text}: use base=NETWORK,size=PREFIX"));
    };
    if !(range.prefix()..=SMALLEST).contains(&size) {
        return Err(format!(
            "invalid size {size}: a network of {range} has a prefix of {} to {SMALLEST}",
            range.prefix()
        ));
    }
    Ok(Pool { range, size })
}

/// Networks that the node uses.
pub(crate) struct UsedNetworks {
    /// Routes; true for directly connected ones (without a gateway).
    routes: Vec<(Subnet, bool)>,
    servers: Vec<Subnet>,
}

impl UsedNetworks {
    /// Parses `/proc/net/route` and adds the addresses of DNS servers.
    pub(crate) fn read(routes: &str, servers: impl Iterator<Item = Ipv4Addr>) -> Self {
        // The numbers are in network byte order, printed by a machine with its own.
        let hex = |text: Option<&str>| u32::from_str_radix(text?, 16).ok().map(u32::from_be);
        let row = |line: &str| {
            let mut fields = line.split_whitespace().skip(1);
            let network = hex(fields.next())?;
            let gateway = hex(fields.next())?;
            let mask = hex(fields.nth(4))?;
            let subnet = Subnet::v4(network.into(), u8::try_from(mask.count_ones()).ok()?);
            Some((subnet, gateway == 0)).filter(|_| subnet.prefix() > HALF_PREFIX)
        };
        let servers = servers.map(|server| Subnet::v4(server, 32)).collect();
        Self {
            routes: routes.lines().skip(1).filter_map(row).collect(),
            servers,
        }
    }

    /// Adds networks without a route: those whose bridge is not up, and those of the swarm.
    pub(crate) fn add(&mut self, networks: impl Iterator<Item = Subnet>) {
        self.routes.extend(networks.map(|network| (network, true)));
    }
}

/// Chooses a network without a route to it, preferably the previous one, unless that is in the last
/// default range, which earlier versions tried first. If there is none, accepts
/// one that only routes through gateways cover, as Docker does: they often cover all private
/// addresses at once.
pub(crate) fn choose(
    given: &[Pool],
    used: &UsedNetworks,
    seed: u32,
    known: Option<Subnet>,
) -> Result<Subnet> {
    let pools = if given.is_empty() { &DEFAULT } else { given };
    let is_outdated = |known: &Subnet| given.is_empty() && LAST.has(*known);
    let known = known
        .filter(|known| !is_outdated(known))
        .filter(|known| pools.iter().any(|pool| pool.has(*known)));
    let candidates = || {
        known
            .into_iter()
            .chain(pools.iter().flat_map(|pool| pool.networks(seed)))
    };
    let is_free = |subnet: &Subnet, neighbours_only: bool| {
        let routes = used
            .routes
            .iter()
            .filter(|(_, near)| *near || !neighbours_only)
            .map(|(route, _)| route);
        !routes
            .chain(&used.servers)
            .any(|other| subnet.overlaps(other))
    };
    let found = candidates()
        .find(|subnet| is_free(subnet, false))
        .or_else(|| candidates().find(|subnet| is_free(subnet, true)));
    found.ok_or_else(|| {
        let pools = pools.iter().map(|pool| pool.range.to_string()).collect::<Vec<_>>().join(", ");
        Error::Temporary(format!("network: this node has routes to all of {pools}; start its daemon with --default-address-pool base=NETWORK,size=PREFIX"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds `/proc/net/route` from networks, each with or without a gateway.
    fn used(routes: &[(&str, bool)]) -> UsedNetworks {
        let mut text = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\neth0 00000000 0100000A 0003 0 0 0 00000000 0 0 0\n".to_owned();
        for (network, via) in routes {
            let subnet = parse_subnet(network).unwrap();
            let base = first(subnet).to_be();
            let mask = (u32::MAX << (32 - subnet.prefix())).to_be();
            let gateway = if *via { "0100000A" } else { "00000000" };
            text += &format!("x {base:08X} {gateway} 0001 0 0 0 {mask:08X} 0 0 0\n");
        }
        UsedNetworks::read(&text, std::iter::empty())
    }

    fn chosen(given: &[Pool], routes: &[(&str, bool)], known: Option<&str>) -> String {
        choose(
            given,
            &used(routes),
            1,
            known.map(|text| parse_subnet(text).unwrap()),
        )
        .map_or_else(|error| error.to_string(), |subnet| subnet.to_string())
    }

    /// An emulated process reads the table of a kernel that may have the other byte order.
    #[test]
    fn reads_masks_in_either_byte_order() {
        for mask in ["00FFFFFF", "FFFFFF00"] {
            let table = format!("Iface\neth0 00000000 00000000 0001 0 0 0 {mask} 0 0 0\n");
            let used = UsedNetworks::read(&table, std::iter::empty());
            assert_eq!(used.routes[0].0.prefix(), 24);
        }
    }

    #[test]
    fn avoids_networks_in_use() {
        assert_eq!(chosen(&[], &[], None), "172.17.4.0/22");
        for route in ["172.17.5.0/24", "172.17.4.0/22", "172.17.4.9/32"] {
            assert_eq!(
                chosen(&[], &[(route, false)], Some("172.17.4.0")),
                "172.17.8.0/22",
                "{route}"
            );
        }
        assert_eq!(
            chosen(&[], &[("192.168.0.0/16", false)], Some("172.19.0.0")),
            "172.19.0.0/22",
            "it stays"
        );
        let server = UsedNetworks::read("", [Ipv4Addr::new(172, 17, 4, 1)].into_iter());
        assert_eq!(
            choose(&[], &server, 1, None).unwrap().to_string(),
            "172.17.8.0/22"
        );
    }

    #[test]
    fn networks_without_a_route_are_avoided() {
        let mut used = used(&[]);
        used.add(
            ["172.17.4.0/22", "172.17.8.0/24"]
                .iter()
                .filter_map(|text| parse_subnet(text)),
        );
        let free = choose(&[], &used, 1, None).unwrap();
        assert_eq!(free.to_string(), "172.17.12.0/22");
    }

    #[test]
    fn leaves_the_range_of_earlier_versions() {
        assert_eq!(chosen(&[], &[], Some("10.128.4.0")), "172.17.4.0/22");
        let given = parse(&["base=10.128.0.0/16,size=22".into()]).unwrap();
        assert_eq!(chosen(&given, &[], Some("10.128.8.0")), "10.128.8.0/22");
    }

    #[test]
    fn tries_the_other_private_ranges() {
        let docker = ("172.17.0.0/16", false);
        let twelve = ("172.16.0.0/12", true);
        let sixteen = ("192.168.0.0/16", true);
        let all = [twelve, sixteen, ("10.0.0.0/8", true)];
        assert_eq!(chosen(&[], &[docker], None), "172.18.4.0/22");
        assert_eq!(chosen(&[], &[twelve], None), "192.168.4.0/22");
        assert_eq!(chosen(&[], &[twelve, sixteen], None), "10.128.4.0/22");
        assert_eq!(
            chosen(&[], &all, None),
            "172.17.4.0/22",
            "what lies behind gateways is the last resort"
        );
        assert_eq!(
            chosen(&[], &[("0.0.0.0/1", false), ("128.0.0.0/1", false)], None),
            "172.17.4.0/22",
            "a default route in two halves"
        );
        let near = all.map(|(route, _)| (route, false));
        assert!(chosen(&[], &near, None).contains(
            "192.168.0.0/16, 10.128.0.0/9; start its daemon with --default-address-pool"
        ));
    }

    #[test]
    fn configured_pools_replace_the_defaults() {
        let given = parse(&[
            "base=10.10.0.0/16,size=24".into(),
            "size=28,base=192.168.9.0/28".into(),
        ])
        .unwrap();
        assert_eq!(chosen(&given, &[], Some("10.128.4.0")), "10.10.1.0/24");
        assert_eq!(chosen(&given, &[], Some("10.10.7.0/24")), "10.10.7.0/24");
        assert_eq!(
            chosen(&given, &[("10.10.0.0/16", false)], None),
            "192.168.9.0/28"
        );
        for (text, expected) in [
            (
                "10.10.0.0/16",
                "invalid field '10.10.0.0/16' must be a key=value pair",
            ),
            (
                "base=10.10.0.0,size=24",
                "invalid base prefix \"10.10.0.0\"",
            ),
            ("base=10.10.1.0/16,size=24", "invalid base prefix"),
            ("base=fd00::/64,size=80", "invalid base prefix"),
            ("base=10.10.0.0/16", "use base=NETWORK,size=PREFIX"),
            ("base=10.10.0.0/16,size=x", "invalid size value: \"x\""),
            ("base=10.10.0.0/16,size=8", "has a prefix of 16 to 30"),
            ("base=10.10.0.0/16,size=31", "has a prefix of 16 to 30"),
            (
                "base=10.10.0.0/16,size=24,colour=red",
                "unexpected key 'colour'",
            ),
        ] {
            let message = parse(&[text.into()]).unwrap_err().message;
            assert!(
                message.starts_with("--default-address-pool: ") && message.contains(expected),
                "{text}: {message}"
            );
        }
    }
}
