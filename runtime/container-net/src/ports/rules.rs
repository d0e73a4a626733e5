//! The nftables scripts of published ports. Pure functions.
//!
//! Invariant: a script changes all rules in one transaction, and keeps the values of the counters.

use super::plan::Forward;
use crate::interface::OpenPort;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use wsw_api::overlay::client_address::OPTION_START;
use wsw_api::overlay::shim::Target;
use wsw_api::spec::Protocol;
use wsw_api::standalone::Owner;
use wsw_api::{ServiceId, TaskId};

/// Counter of the connections to all services.
pub(super) const TOTAL: &str = "services";

/// Counter of the connections to one service.
pub(super) fn counter(service: ServiceId) -> String {
    format!("service_{service}")
}

/// Script that gives connections of root and `user` the client address in their IP option.
///
/// Since version 1.0.9, nft refuses raw bytes of a packet in the place of an address. So the first packet of
/// a connection gets its source bit by bit, and `snat` reads it from there. A rule that is written past nft
/// would be shorter, but nft could not load a saved ruleset that has it.
pub(super) fn clients(table: &str, user: u32) -> String {
    /// Positions in the IP header, in bits.
    const OPTION: u32 = 160;
    const ADDRESS: u32 = 192;

    let start = u32::from_be_bytes(OPTION_START);
    let named = |user| {
        format!("ip hdrlength 7 @nh,{OPTION},32 {start:#x} meta skuid {user} goto translate")
    };
    let copy = |bit: u32| {
        let (byte, mask) = (ADDRESS + bit / 8 * 8, 0x80 >> (bit % 8));
        let value = Ipv4Addr::from_bits(1 << (31 - bit));
        format!("@nh,{byte},8 & {mask} == {mask} ip saddr set ip saddr | {value}\n")
    };
    let copies: String = (0..Ipv4Addr::BITS).map(copy).collect();

    format!(
        "add table ip {table}
        delete table ip {table}
        table ip {table} {{
            chain translate {{
                ip saddr set 0.0.0.0
                {copies}
                snat to ip saddr
            }}
            chain postrouting {{
                type nat hook postrouting priority 99
                {}
                {}
            }}
        }}\n",
        named(0),
        named(user)
    )
}

/// Script that forwards these ports. `existing` are the counters that the table has now.
pub(super) fn ports(table: &str, forwards: &[Forward], existing: &BTreeSet<String>) -> String {
    let counted: BTreeSet<String> = forwards.iter().flat_map(counters).collect();
    let counted = &counted | &BTreeSet::from([TOTAL.to_owned()]);
    let add = |name| format!("add counter ip {table} {name}\n");
    let delete = |name| format!("delete counter ip {table} {name}\n");
    let added: String = counted.union(existing).map(add).collect();
    let deleted: String = existing.difference(&counted).map(delete).collect();
    let (ipv4, ipv6): (Vec<_>, Vec<_>) =
        forwards.iter().partition(|forward| family(forward) == "ip");
    let mut script = format!("add table ip {table}\nflush table ip {table}\n{added}{deleted}");
    script += &chains("ip", table, "127.0.0.0/8", &ipv4);
    if crate::kernel::has_ipv6() {
        script += &format!("add table ip6 {table}\ndelete table ip6 {table}\n");
    }
    if !ipv6.is_empty() {
        script += &chains("ip6", table, "::1", &ipv6);
    }
    script
}

/// The script of [`clients`] for a [proof](crate::proof).
pub(crate) fn sample_clients() -> String {
    clients("wsw_clients", 0)
}

/// The script of [`ports`] for a [proof](crate::proof), with one task of a service.
pub(crate) fn sample_port(published: u16, (address, target): (Ipv4Addr, u16)) -> String {
    let service = ServiceId::from_bytes([1; 16]);
    let forward = Forward {
        port: OpenPort {
            protocol: Protocol::Tcp,
            address: None,
            port: published,
            service,
            target,
            remote_tasks: 0,
            may_sleep: false,
        },
        targets: vec![Target {
            service,
            task: TaskId::from_bytes([2; 16]),
            address: address.into(),
            in_router: false,
            proxy_protocol: false,
            subnets: None,
        }],
    };
    ports("wsw_ports", &[forward], &BTreeSet::new())
}

/// What a port's rules need of the kernel beyond DNAT for IPv4: IPv6, a look at sockets, and counting in turn.
pub(super) fn demands(forward: &Forward) -> [bool; 3] {
    [
        family(forward) != "ip",
        forward.port.remote_tasks > 0,
        forward.targets.len() > 1,
    ]
}

fn family(forward: &Forward) -> &'static str {
    let is_ipv6 = forward
        .targets
        .iter()
        .any(|target| target.address.is_ipv6());
    if is_ipv6 { "ip6" } else { "ip" }
}

fn chains(family: &str, table: &str, loopback: &str, forwards: &[&Forward]) -> String {
    let remote: String = forwards.iter().copied().filter_map(remote_share).collect();
    let local: String = forwards.iter().copied().map(translation).collect();
    // Without a listener the daemon is down, and the containers of this node get everything.
    let if_listening = if remote.is_empty() {
        ""
    } else {
        "socket transparent 0 jump remote"
    };
    format!(
        "table {family} {table} {{
            chain other {{
                fib daddr type != local accept
                {family} daddr {loopback} accept
                {family} saddr {loopback} accept
            }}
            chain remote {{
                {remote}
            }}
            chain containers {{
                {local}
            }}
            chain prerouting {{
                type nat hook prerouting priority -100
                jump other
                {if_listening}
                jump containers
            }}
            chain output {{
                type nat hook output priority -100
                jump other
                jump remote
                jump containers
            }}
        }}\n"
    )
}

fn counters(forward: &Forward) -> Vec<String> {
    let mut targets = forward.targets.iter();
    if targets.any(|target| target.owner() == Owner::Standalone) {
        return Vec::new();
    }
    vec![TOTAL.to_owned(), counter(forward.port.service)]
}

fn matches(forward: &Forward) -> String {
    let (port, family) = (&forward.port, family(forward));
    let address = port.address.filter(|address| !address.is_unspecified());
    let address = address.map(|address| format!(" {family} daddr {address}"));
    let (protocol, address) = (port.protocol.as_str(), address.unwrap_or_default());
    format!("{protocol} dport {}{address}", port.port)
}

/// Rule that leaves the share of other nodes to the listener.
fn remote_share(forward: &Forward) -> Option<String> {
    let (port, local) = (matches(forward), forward.targets.len());
    let all = local + forward.port.remote_tasks as usize;
    (all > local).then(|| format!("{port} numgen inc mod {all} >= {local} accept\n"))
}

/// Rule that gives connections to the containers in turn. It skips clients in the containers' own
/// subnets, who would get the answers past the node.
fn translation(forward: &Forward) -> String {
    let targets = forward.targets.iter();
    let subnets = targets.flat_map(|target| target.subnets.iter().flatten());
    let mut words = vec![matches(forward)];
    for subnet in subnets.collect::<BTreeSet<_>>() {
        words.push(format!("{} saddr != {subnet}", family(forward)));
    }
    for name in counters(forward) {
        words.push(format!("counter name {name}"));
    }
    let address = match forward.targets.as_slice() {
        [only] if only.address.is_ipv6() => format!("[{}]", only.address),
        [only] => only.address.to_string(),
        several => {
            let rows = several.iter().enumerate();
            let rows = rows.map(|(number, target)| format!("{number} : {}", target.address));
            let rows = rows.collect::<Vec<_>>().join(", ");
            format!("numgen inc mod {} map {{ {rows} }}", several.len())
        }
    };
    let (conditions, port) = (words.join(" "), forward.port.target);
    format!("{conditions} dnat to {address} : {port}\n")
}
