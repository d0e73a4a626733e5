//! Networks of one container, as its bundle records them for a later daemon process.

use super::namespace;
use crate::etc_files;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use wsw_api::NetworkId;
use wsw_api::confine::Dns;
use wsw_api::network::ipv6_of;
use wsw_api::overlay::shim::OwnDns;
use wsw_api::overlay::{Attachment, NetworkRow};

/// Networks of one container: its interfaces in the router namespace have numbers of two digits.
const MAX_INTERFACES: u8 = 100;

/// Overlay networks of a container; empty without any.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attachments {
    /// In the order of the container's interfaces (`eth0`, …).
    pub networks: Vec<NetworkInterface>,
    /// DNS servers for all names that the networks do not have; none if nothing is forwarded.
    pub servers: Vec<IpAddr>,
    pub own: OwnDns,
    /// Options of the endpoints by network, and those on the default bridge under none. They apply when
    /// the container starts.
    #[serde(skip)]
    pub options: BTreeMap<Option<NetworkId>, BTreeMap<String, String>>,
}

/// Interface of a container to a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkInterface {
    pub network: Arc<NetworkRow>,
    pub address: Ipv4Addr,
    /// Number of the interface in the router namespace; by default its position in the list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u8>,
}

impl Attachments {
    /// Collects what a task's request says. A container whose networks are all internal gets no
    /// answers from outside.
    pub fn new(asked: &[Attachment], dns: &Dns) -> Self {
        let networks = asked.iter().map(|attachment| NetworkInterface {
            network: namespace::supported(&attachment.network),
            address: attachment.address,
            number: None,
        });
        let mut new = Self {
            networks: networks.collect(),
            ..Self::default()
        };
        new.choose_servers(dns);
        new
    }

    fn choose_servers(&mut self, dns: &Dns) {
        self.own.servers = OwnDns::new(dns, &[]).servers;
        if !self.is_empty() && !self.is_internal() {
            self.servers = etc_files::forwarders(dns);
        }
    }

    /// Interfaces with their numbers in the router namespace.
    pub(crate) fn numbered(&self) -> impl Iterator<Item = (usize, &NetworkInterface)> {
        let veths = self.networks.iter().enumerate();
        veths.map(|(index, veth)| (veth.number.map_or(index, usize::from), veth))
    }

    /// Gives each interface its number, so that none changes with the list.
    fn fix_numbers(&mut self) {
        for (index, veth) in self.networks.iter_mut().enumerate() {
            veth.number = veth.number.or_else(|| u8::try_from(index).ok());
        }
    }

    /// Adds a network to those of a running container. Returns its number; none if there are too many.
    pub(crate) fn add(&mut self, new: &Attachment, dns: &Dns) -> Option<usize> {
        self.fix_numbers();
        let is_free = |number: &u8| {
            let mut veths = self.networks.iter();
            veths.all(|veth| veth.number != Some(*number))
        };
        let number = (0..MAX_INTERFACES).find(is_free)?;
        self.networks.push(NetworkInterface {
            network: namespace::supported(&new.network),
            address: new.address,
            number: Some(number),
        });
        self.choose_servers(dns);
        Some(number.into())
    }

    /// Removes a network from those of a running container. Returns its number; none if it is in no
    /// such network.
    pub(crate) fn take(&mut self, network: NetworkId) -> Option<usize> {
        self.fix_numbers();
        let mut veths = self.networks.iter();
        let index = veths.position(|veth| veth.network.id == network)?;
        self.networks.remove(index).number.map(usize::from)
    }

    pub fn is_empty(&self) -> bool {
        self.networks.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.networks.len()
    }

    /// True if the container must not reach anything outside of its networks.
    pub fn is_internal(&self) -> bool {
        !self.is_empty() && self.networks.iter().all(|veth| veth.network.internal)
    }

    /// Ids of the networks, in order.
    pub(crate) fn ids(&self) -> Vec<NetworkId> {
        self.networks.iter().map(|veth| veth.network.id).collect()
    }

    /// Addresses, in the order of the interfaces.
    pub fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.networks.iter().map(|veth| veth.address)
    }

    /// True if one of the container's interfaces has this address.
    pub(crate) fn has(&self, address: IpAddr) -> bool {
        self.networks.iter().any(|veth| match address {
            IpAddr::V4(four) => veth.address == four,
            IpAddr::V6(six) => {
                let range = veth.network.ipv6.as_ref();
                range.and_then(|range| ipv6_of(range, veth.address)) == Some(six)
            }
        })
    }

    /// The networks as the executor's interface describes them.
    pub(crate) fn describe(&self) -> Vec<Attachment> {
        let veths = self.networks.iter().map(|veth| Attachment {
            network: veth.network.clone(),
            address: veth.address,
        });
        veths.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overlay::fixture::numbered;

    #[test]
    fn interfaces_keep_their_numbers() {
        let attachment = |network: u8| Attachment {
            network: numbered(network),
            address: Ipv4Addr::new(10, 0, network, 3),
        };
        let dns = Dns::default();
        let mut all = Attachments::new(&[attachment(1), attachment(2)], &dns);
        let numbers = |all: &Attachments| {
            let veths = all.numbered();
            veths
                .map(|(number, veth)| (number, veth.network.name.clone()))
                .collect::<Vec<_>>()
        };
        assert_eq!(all.take(numbered(3).id), None);
        assert_eq!(all.take(numbered(1).id), Some(0));
        assert_eq!(numbers(&all), [(1, "net2".to_owned())]);
        assert_eq!(all.add(&attachment(3), &dns), Some(0));
        assert_eq!(all.add(&attachment(4), &dns), Some(2));
        assert_eq!(
            numbers(&all),
            [(1, "net2"), (0, "net3"), (2, "net4")].map(|(number, name)| (number, name.to_owned()))
        );
    }
}
