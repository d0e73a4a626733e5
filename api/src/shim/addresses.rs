//! Ports and address ranges of a Wasm task, and their form in annotations.

use crate::spec::{PortConfig, Protocol};
use crate::subnet::Subnet;
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

/// Ports that a task may listen on, as the guest knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listen {
    ports: BTreeSet<(Protocol, u16)>,
    all_tcp: bool,
}

/// Text for all TCP ports.
const ALL_TCP: &str = "*/tcp";

impl Listen {
    /// The target ports of published ports. SCTP has no sockets in WASI.
    pub fn of(ports: &[PortConfig]) -> Self {
        let ports = ports
            .iter()
            .filter(|port| port.protocol != Protocol::Sctp)
            .map(|port| (port.protocol, port.target))
            .collect();
        Self {
            ports,
            all_tcp: false,
        }
    }

    /// Adds TCP ports.
    pub fn and_tcp(mut self, ports: impl Iterator<Item = u16>) -> Self {
        self.ports.extend(ports.map(|port| (Protocol::Tcp, port)));
        self
    }

    /// Adds all TCP ports, for a task that is reached over its networks or its own loopback.
    pub fn and_all_tcp(self) -> Self {
        Self {
            all_tcp: true,
            ..self
        }
    }

    /// Reads the annotation's value: `8080/tcp,53/udp,*/tcp`.
    pub fn parse(text: &str) -> Option<Self> {
        let one = |entry: &str| {
            let (port, protocol) = entry.split_once('/')?;
            let protocol = [Protocol::Tcp, Protocol::Udp]
                .into_iter()
                .find(|known| known.as_str() == protocol)?;
            Some((protocol, port.parse().ok().filter(|port| *port > 0_u16)?))
        };
        let entries = || text.split(',').filter(|entry| !entry.is_empty());
        let ports = entries()
            .filter(|entry| *entry != ALL_TCP)
            .map(one)
            .collect::<Option<_>>()?;
        Some(Self {
            ports,
            all_tcp: entries().any(|entry| entry == ALL_TCP),
        })
    }

    pub fn is_empty(&self) -> bool {
        self.ports.is_empty() && !self.all_tcp
    }

    pub fn allows(&self, protocol: Protocol, port: u16) -> bool {
        (self.all_tcp && protocol == Protocol::Tcp) || self.ports.contains(&(protocol, port))
    }
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ports = self.ports.iter();
        let ports = ports.map(|(protocol, port)| format!("{port}/{}", protocol.as_str()));
        let all = self.all_tcp.then(|| ALL_TCP.to_owned());
        let entries: Vec<String> = ports.chain(all).collect();
        f.write_str(&entries.join(","))
    }
}

/// Address ranges, such as those of a task's overlay networks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ranges(Vec<Subnet>);

impl Ranges {
    /// Reads a list of networks and single addresses: `10.0.1.0/24,fd00:1::/64,192.0.2.7`.
    pub fn parse(text: &str) -> Option<Self> {
        let ranges = text.split(',').filter(|range| !range.is_empty());
        let ranges = ranges.map(|range| match range.trim().parse() {
            Ok(address @ IpAddr::V4(_)) => Subnet::new(address, 32),
            Ok(address @ IpAddr::V6(_)) => Subnet::new(address, 128),
            Err(_) => range.trim().parse().ok(),
        });
        ranges.collect::<Option<_>>().map(Self)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn into_subnets(self) -> Vec<Subnet> {
        self.0
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.0.iter().any(|range| range.contains(address))
    }
}

impl FromIterator<Subnet> for Ranges {
    fn from_iter<I: IntoIterator<Item = Subnet>>(subnets: I) -> Self {
        Self(subnets.into_iter().collect())
    }
}

impl From<Ranges> for Vec<Subnet> {
    fn from(ranges: Ranges) -> Self {
        ranges.0
    }
}

impl fmt::Display for Ranges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(&ranges.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listen_ports_round_trip_as_text() {
        let port = |protocol, target| PortConfig {
            protocol,
            target,
            published: 1,
            ..PortConfig::default()
        };
        let ports = [
            port(Protocol::Udp, 53),
            port(Protocol::Tcp, 8080),
            port(Protocol::Sctp, 9),
            port(Protocol::Tcp, 8080),
        ];
        let listen = Listen::of(&ports);
        assert_eq!(listen.to_string(), "8080/tcp,53/udp");
        assert_eq!(Listen::parse("8080/tcp,53/udp"), Some(listen.clone()));
        assert!(listen.allows(Protocol::Udp, 53) && !listen.allows(Protocol::Tcp, 53));
        assert_eq!(Listen::parse(""), Some(Listen::default()));
        for wrong in ["80", "80/sctp", "0/tcp", "x/tcp", "70000/udp", "*/udp"] {
            assert_eq!(Listen::parse(wrong), None, "{wrong}");
        }
        let open = listen.and_all_tcp();
        assert_eq!(open.to_string(), "8080/tcp,53/udp,*/tcp");
        assert_eq!(Listen::parse("8080/tcp,53/udp,*/tcp"), Some(open.clone()));
        assert!(open.allows(Protocol::Tcp, 1) && !open.allows(Protocol::Udp, 1));
    }

    #[test]
    fn network_ranges_round_trip_as_text() {
        let ranges = Ranges::parse("10.0.1.0/24,fd00:1::/64").unwrap();
        assert_eq!(ranges.to_string(), "10.0.1.0/24,fd00:1::/64");
        for (address, is_own) in [
            ("10.0.1.9", true),
            ("::ffff:10.0.1.9", true),
            ("fd00:1::a00:109", true),
            ("10.0.2.9", false),
        ] {
            assert_eq!(
                ranges.contains(address.parse().unwrap()),
                is_own,
                "{address}"
            );
        }
        assert_eq!(Ranges::parse(""), Some(Ranges::default()));
        assert_eq!(Ranges::parse("10.0.1"), None);
    }
}
