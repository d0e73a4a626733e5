//! Addresses of a network of one node.
//!
//! Owns: the plan that a spec describes, and the choice of a container's address. Pure.

use super::LocalNetwork;
use crate::error::{Error, Result};
use crate::id::NetworkId;
use crate::network::{AllocatedPool, NetworkSpec};
use crate::network_options::{self, BridgeOptions, MAX_INTERFACE_NAME, is_interface_name};
use crate::overlay::{MTU_OPTION, NetworkRow, PoolRow};
use crate::ranges;
use crate::subnet::Subnet;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Docker's option for the name of the bridge on the node.
const INTERFACE_OPTION: &str = "com.docker.network.bridge.name";
/// MTU of an interface unless the network says otherwise.
const DEFAULT_MTU: u16 = 1_500;
/// Smallest packet size that IPv4 allows.
const MIN_MTU: u16 = 68;

/// Properties of a new network that its spec determines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// None if the node chooses a free subnet.
    pub pool: Option<AllocatedPool>,
    pub ipv6: Option<Subnet>,
    pub gateway6: Option<Ipv6Addr>,
    /// Name of the bridge on the node.
    pub link: String,
}

impl Plan {
    /// Reads a spec. An error names the field.
    pub fn new(id: &NetworkId, spec: &NetworkSpec) -> Result<Self> {
        // Docker's text.
        if !spec.ipv4 && !spec.ipv6 {
            return Err(Error::invalid("IPv4 or IPv6 must be enabled"));
        }
        let mut pool = None;
        let mut ipv6 = None;
        let mut gateway6 = None;
        for given in &spec.ipam.pools {
            if given.subnet.is_empty() {
                return Err(Error::invalid(
                    "IPAM.Config.Subnet: a range or gateway needs its subnet; add --subnet",
                ));
            }
            let subnet = ranges::check(given).map_err(Error::invalid)?;
            let is_second = if subnet.base().is_ipv4() {
                let given = ranges::given(given, subnet).map_err(Error::invalid)?;
                pool.replace(given).is_some()
            } else {
                gateway6 = Some(super::local_ipv6::gateway(given, subnet)?);
                ipv6.replace(subnet).is_some()
            };
            if is_second {
                // Docker's text.
                return Err(Error::invalid(format!(
                    "{} driver does not support multiple subnets",
                    spec.driver
                )));
            }
        }
        if spec.ipv6 && ipv6.is_none() {
            ipv6 = ranges::unique_local(id);
            gateway6 = ipv6.and_then(|subnet| subnet.nth_v6(1));
        }
        mtu(spec)?;
        network_options::check(spec)?;
        Ok(Self {
            pool,
            ipv6: ipv6.filter(|_| spec.ipv6),
            gateway6: gateway6.filter(|_| spec.ipv6),
            link: link(id, spec)?,
        })
    }
}

fn link(id: &NetworkId, spec: &NetworkSpec) -> Result<String> {
    let given = spec.options.get(INTERFACE_OPTION);
    let Some(name) = given.filter(|name| !name.is_empty()) else {
        let digits = id.as_bytes().iter().take(6);
        let digits: String = digits.map(|byte| format!("{byte:02x}")).collect();
        return Ok(format!("br-{digits}"));
    };
    if is_interface_name(name) {
        Ok(name.clone())
    } else {
        Err(Error::invalid(format!(
            "{INTERFACE_OPTION}: {name:?} is no name of a link; use at most {MAX_INTERFACE_NAME} letters, digits, '-', '_' and '.'"
        )))
    }
}

fn mtu(spec: &NetworkSpec) -> Result<u16> {
    let Some(text) = spec.options.get(MTU_OPTION) else {
        return Ok(DEFAULT_MTU);
    };
    let size = text.parse().ok().filter(|size| *size >= MIN_MTU);
    size.ok_or_else(|| {
        Error::invalid(format!(
            "{MTU_OPTION}: {text:?} is no packet size; use {MIN_MTU} to {}",
            u16::MAX
        ))
    })
}

impl LocalNetwork {
    /// Name of the network.
    pub fn name(&self) -> &str {
        &self.spec.annotations.name
    }

    /// Options of its bridge.
    pub fn options(&self) -> BridgeOptions {
        BridgeOptions::of(&self.spec.options)
    }

    /// Returns true if its containers have IPv4 addresses. Earlier versions ignored the spec.
    pub fn has_ipv4(&self) -> bool {
        !self.gateway.is_unspecified()
    }

    /// Returns true if the node routes for its containers, through a bridge.
    pub fn is_bridge(&self) -> bool {
        self.spec.driver == crate::network::BRIDGE
    }

    /// Returns the network as the DNS server and the node's other users of rows see it.
    pub fn row(&self) -> NetworkRow {
        NetworkRow {
            id: self.id,
            name: self.name().to_owned(),
            pools: vec![PoolRow {
                subnet: self.subnet,
                gateway: self.gateway,
            }],
            ipv6: self.ipv6,
            mtu: mtu(&self.spec).unwrap_or(DEFAULT_MTU),
            internal: self.spec.internal,
            // Only networks of a swarm have numbers.
            number: 0,
            plain: false,
        }
    }

    /// Returns the pool that the user named; none if the node chose the subnet.
    fn given(&self) -> Option<AllocatedPool> {
        let mut pools = self.spec.ipam.pools.iter();
        let pool = pools.find(|pool| pool.subnet.parse() == Ok(self.subnet))?;
        ranges::given(pool, self.subnet).ok()
    }

    /// Chooses a container's address: the wanted one, or the first free one behind `last`.
    pub fn choose(
        &self,
        wanted: Option<Ipv4Addr>,
        taken: &BTreeSet<Ipv4Addr>,
        last: Option<Ipv4Addr>,
    ) -> Result<Ipv4Addr> {
        if !self.has_ipv4() && wanted.is_none() {
            return Ok(Ipv4Addr::UNSPECIFIED);
        }
        let given = self.given();
        let (first, end) = self.subnet.bounds_v4().unwrap_or_default();
        let is_usable = |address: Ipv4Addr| {
            let number = u32::from(address);
            number > first && number < end && address != self.gateway && !taken.contains(&address)
        };
        if let Some(wanted) = wanted {
            self.check_wanted(wanted.into(), given.is_some(), is_usable(wanted))?;
            return Ok(wanted);
        }
        let reserved = given.as_ref().map_or(&[][..], |pool| &pool.reserved);
        let range = given.as_ref().map_or(self.subnet, |pool| pool.range);
        let (from, to) = range.bounds_v4().unwrap_or_default();
        let last = last
            .map(u32::from)
            .filter(|last| (from..=to).contains(last));
        let next = last.map_or(from, |last| last.saturating_add(1));
        let free = (next..=to)
            .chain(from..=to)
            .map(Ipv4Addr::from)
            .find(|address| is_usable(*address) && !reserved.contains(address));
        free.ok_or_else(|| {
            Error::forbidden(format!(
                "no available IPv4 addresses on this network's address pools: {} ({})",
                self.name(),
                self.id
            ))
        })
    }

    /// Refuses an address with Docker's texts.
    pub(super) fn check_wanted(&self, wanted: IpAddr, is_own: bool, is_usable: bool) -> Result<()> {
        if !is_own {
            return Err(Error::invalid(
                "user specified IP address is supported only when connecting to networks with user configured subnets",
            ));
        }
        if !self.subnet.contains(wanted) && !self.ipv6.is_some_and(|six| six.contains(wanted)) {
            return Err(Error::invalid(format!(
                "invalid endpoint settings: no configured subnet contains IP address {wanted}"
            )));
        }
        if is_usable {
            Ok(())
        } else {
            Err(Error::forbidden("Address already in use"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::{Ipam, NetworkScope, Pool};
    use crate::spec::Annotations;
    use crate::time::Time;

    fn spec(pools: &[(&str, &str)], options: &[(&str, &str)]) -> NetworkSpec {
        let pool = |(subnet, range): &(&str, &str)| Pool {
            subnet: (*subnet).into(),
            range: (*range).into(),
            auxiliary: [("printer".to_owned(), "10.7.0.9".to_owned())]
                .into_iter()
                .filter(|_| !range.is_empty())
                .collect(),
            ..Pool::default()
        };
        let option = |(name, value): &(&str, &str)| ((*name).into(), (*value).into());
        NetworkSpec {
            annotations: Annotations {
                name: "back".into(),
                ..Annotations::default()
            },
            driver: "bridge".into(),
            scope: NetworkScope::Local,
            internal: false,
            attachable: false,
            ipv4: true,
            ipv6: false,
            options: options.iter().map(option).collect(),
            ipam: Ipam {
                pools: pools.iter().map(pool).collect(),
                ..Ipam::default()
            },
            config_from: String::new(),
        }
    }

    fn network(spec: NetworkSpec, subnet: &str) -> LocalNetwork {
        let id = NetworkId::from_bytes([0xab; 16]);
        let plan = Plan::new(&id, &spec).unwrap();
        let subnet: Subnet = subnet.parse().unwrap();
        let (first, _) = subnet.bounds_v4().unwrap();
        LocalNetwork {
            id,
            created: Time(1),
            spec,
            subnet,
            gateway: plan.pool.map_or((first + 1).into(), |pool| pool.gateway),
            ipv6: plan.ipv6,
            link: plan.link,
            gateway6: plan.gateway6,
        }
    }

    #[test]
    fn addresses_are_not_reused_at_once() {
        let network = network(spec(&[], &[]), "172.18.0.0/29");
        let mut taken = BTreeSet::new();
        let mut last = None;
        let mut next = |taken: &BTreeSet<Ipv4Addr>| {
            last = network.choose(None, taken, last).ok();
            last.map(|address| address.octets()[3])
        };
        assert_eq!(next(&taken), Some(2));
        assert_eq!(next(&taken), Some(3));
        taken.extend((4..7).map(|last| Ipv4Addr::new(172, 18, 0, last)));
        assert_eq!(next(&taken), Some(2));
        taken.extend((2..4).map(|last| Ipv4Addr::new(172, 18, 0, last)));
        assert_eq!(next(&taken), None);
    }

    #[test]
    fn addresses_come_from_the_range() {
        let network = network(spec(&[("10.7.0.0/24", "10.7.0.8/30")], &[]), "10.7.0.0/24");
        let mut taken = BTreeSet::new();
        let mut found = Vec::new();
        while let Ok(address) = network.choose(None, &taken, None) {
            taken.insert(address);
            found.push(address.octets()[3]);
        }
        assert_eq!(found, [8, 10, 11], "9 is reserved");
        let wanted = |text: &str| {
            let address = network.choose(text.parse().ok(), &taken, None);
            address.map_err(|error| error.message)
        };
        assert_eq!(wanted("10.7.0.99"), Ok(Ipv4Addr::new(10, 7, 0, 99)));
        for (text, expected) in [
            ("10.7.0.8", "Address already in use"),
            ("10.7.0.1", "Address already in use"),
            ("10.8.0.1", "no configured subnet"),
        ] {
            assert!(wanted(text).unwrap_err().contains(expected), "{text}");
        }
    }

    #[test]
    fn ipv6_addresses_come_from_the_range() {
        let mut spec = spec(&[("fd00::/120", "fd00::/126")], &[]);
        spec.ipv6 = true;
        spec.ipam.pools[0].auxiliary = [("printer".into(), "fd00::2".into())].into();
        let network = network(spec, "10.7.0.0/24");
        let mut taken = BTreeSet::new();
        for (wanted, expected) in [
            ("", "fd00::3"),
            ("", "no available IPv6"),
            ("fd00::9", "fd00::9"),
            ("fd00::9", "already in use"),
            ("fd00::1", "already in use"),
            ("fd01::1", "no configured subnet"),
        ] {
            let chosen = network.choose_ipv6(wanted.parse().ok(), [10, 7, 0, 2].into(), &taken);
            assert!(format!("{chosen:?}").contains(expected), "{chosen:?}");
            taken.extend(chosen.ok().flatten());
        }
    }

    #[test]
    fn chosen_subnets_have_no_fixed_addresses() {
        let network = network(spec(&[], &[]), "172.18.0.0/22");
        let wanted = Some(Ipv4Addr::new(172, 18, 0, 9));
        let refused = network.choose(wanted, &BTreeSet::new(), None).unwrap_err();
        assert!(refused.message.ends_with("user configured subnets"));
    }

    #[test]
    fn specs_are_checked() {
        let id = NetworkId::from_bytes([0xab; 16]);
        assert_eq!(
            Plan::new(&id, &spec(&[], &[])).unwrap().link,
            "br-abababababab"
        );
        let named = spec(&[], &[(INTERFACE_OPTION, "lab0"), (MTU_OPTION, "9000")]);
        assert_eq!(Plan::new(&id, &named).unwrap().link, "lab0");
        assert_eq!(network(named, "10.1.0.0/24").row().mtu, 9_000);
        for (bad, expected) in [
            (spec(&[("", "")], &[]), "IPAM.Config.Subnet"),
            (spec(&[("x", "")], &[]), "IPAM.Config.Subnet"),
            (
                spec(&[("10.1.0.0/24", ""), ("10.2.0.0/24", "")], &[]),
                "multiple subnets",
            ),
            (spec(&[], &[(INTERFACE_OPTION, "a/b")]), INTERFACE_OPTION),
            (
                spec(&[], &[(INTERFACE_OPTION, "sixteen-letters-")]),
                INTERFACE_OPTION,
            ),
            (spec(&[], &[(MTU_OPTION, "67")]), MTU_OPTION),
        ] {
            let refused = Plan::new(&id, &bad).unwrap_err().message;
            assert!(refused.contains(expected), "{refused}");
        }
    }
}
