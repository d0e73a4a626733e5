//! Networks that services can be attached to.
//!
//! Owns: the object, its spec, its allocated addresses, and a service's attachment. The spec keeps
//! addresses as the user wrote them (`10.0.9.0/24`); the planner checks them.

use crate::confine::Dns;
use crate::id::NetworkId;
use crate::meta::{Annotations, Meta};
use crate::subnet::Subnet;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Driver of networks with a bridge on the node.
pub const BRIDGE: &str = "bridge";
/// Driver of networks whose containers are directly on a LAN of the node.
pub const MACVLAN: &str = "macvlan";
/// Driver of networks that only hold a configuration for others (`--config-only`).
pub const CONFIG_ONLY: &str = "null";

/// Network settings from the daemon's flags.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkDefaults {
    pub dns: Dns,
    /// IPv4 subnet of the default bridge; none for one from the address pools.
    pub subnet: Option<Subnet>,
    /// MTU of the default bridge.
    pub mtu: Option<u16>,
    /// The default bridge has IPv6 addresses, from `subnet6` or else from a unique local range.
    pub has_ipv6: bool,
    pub subnet6: Option<Subnet>,
    /// Options of new networks, by driver.
    pub options: BTreeMap<String, BTreeMap<String, String>>,
}

/// A network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    pub id: NetworkId,
    pub meta: Meta,
    pub spec: NetworkSpec,
    /// None for networks of one node, and for those that an earlier version created until the
    /// planner has allocated their addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allocation: Option<Box<Allocation>>,
}

impl Network {
    /// Its name.
    pub fn name(&self) -> &str {
        &self.spec.annotations.name
    }
}

/// Scope of a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkScope {
    /// One node.
    Local,
    /// All nodes; the only kind that services can be attached to.
    Swarm,
}

impl NetworkScope {
    /// The word in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Swarm => "swarm",
        }
    }
}

/// A network as its user described it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkSpec {
    pub annotations: Annotations,
    /// `overlay`, [`BRIDGE`], [`MACVLAN`] or [`CONFIG_ONLY`].
    pub driver: String,
    pub scope: NetworkScope,
    pub internal: bool,
    pub attachable: bool,
    pub ipv4: bool,
    pub ipv6: bool,
    pub options: BTreeMap<String, String>,
    pub ipam: Ipam,
    /// Name of the config-only network with its addresses and options; empty without one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub config_from: String,
}

impl NetworkSpec {
    /// Returns true if managers allocate its addresses, false if each node does.
    pub fn is_overlay(&self) -> bool {
        self.scope == NetworkScope::Swarm && self.driver != MACVLAN
    }

    /// Takes over the addresses, options and labels of a config-only network.
    pub fn configure(&mut self, config: &Self) {
        (self.ipv4, self.ipv6) = (config.ipv4, config.ipv6);
        self.ipam = config.ipam.clone();
        self.options = config.options.clone();
        for (key, value) in config.annotations.labels.clone() {
            self.annotations.labels.entry(key).or_insert(value);
        }
    }
}

/// Source of a network's addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ipam {
    pub driver: String,
    pub options: BTreeMap<String, String>,
    pub pools: Vec<Pool>,
}

/// One range of addresses; empty strings were not set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    pub subnet: String,
    pub range: String,
    pub gateway: String,
    pub auxiliary: BTreeMap<String, String>,
}

/// Ranges that the subnets of networks are taken from, unless a network names its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressPool {
    /// IPv4 ranges, used in turn.
    pub ranges: Vec<Subnet>,
    /// Prefix length of each network's subnet.
    pub prefix: u8,
}

impl Default for AddressPool {
    /// Docker's `10.0.0.0/8`, in subnets of 256 addresses.
    fn default() -> Self {
        let range = Subnet::new(Ipv4Addr::new(10, 0, 0, 0).into(), 8);
        Self {
            ranges: range.into_iter().collect(),
            prefix: 24,
        }
    }
}

/// Number and addresses of a network, as the planner chose them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allocation {
    /// Unique in the swarm, from [`FIRST_NUMBER`]. Docker shows it as the network's VXLAN id.
    pub number: u32,
    /// Ranges of IPv4 addresses; never empty. A later one is used once the earlier ones are full.
    pub pools: Vec<AllocatedPool>,
    /// Range of IPv6 addresses, with room for 32 bits; none without IPv6.
    pub ipv6: Option<Subnet>,
    /// Address that was allocated last. The search for a free one begins behind it, so that a
    /// released address is not reused at once.
    pub cursor: Ipv4Addr,
}

/// Lowest number of a network.
pub const FIRST_NUMBER: u32 = 4_096;

/// One range of IPv4 addresses of a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocatedPool {
    pub subnet: Subnet,
    /// Part of the subnet that addresses are allocated from (`--ip-range`); else the whole subnet.
    pub range: Subnet,
    pub gateway: Ipv4Addr,
    /// Addresses of the subnet that are never allocated (`--aux-address`).
    pub reserved: Vec<Ipv4Addr>,
}

/// IPv6 address that belongs to an IPv4 address: its number in the last 32 bits of the range. So
/// one allocation serves both families.
pub fn ipv6_of(range: &Subnet, address: Ipv4Addr) -> Option<Ipv6Addr> {
    match range.base() {
        IpAddr::V6(base) => Some((u128::from(base) | u128::from(u32::from(address))).into()),
        IpAddr::V4(_) => None,
    }
}

/// Address of a task or VIP of a service in a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NetworkAddress {
    pub network: NetworkId,
    pub address: Ipv4Addr,
}

/// MAC address of a container's interface, derived from its IP address, as with Docker. So cached
/// ARP entries of the address's previous owner stay correct.
pub fn mac(address: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = address.octets();
    [0x02, 0x42, a, b, c, d]
}

/// Like [`mac`], and derived from the IPv6 address for an interface without IPv4.
pub fn mac_of(ipv4: Ipv4Addr, ipv6: Option<Ipv6Addr>) -> [u8; 6] {
    let Some(ipv6) = ipv6.filter(|_| ipv4.is_unspecified()) else {
        return mac(ipv4);
    };
    // Modulo a prime of 40 bits, so that each part of the address counts.
    let [.., a, b, c, d, e] = (u128::from(ipv6) % ((1 << 40) - 87)).to_be_bytes();
    [0x06, a, b, c, d, e]
}

/// Interface (one end of a veth pair) that connects a container to the bridge of its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BridgeInterface {
    pub address: Ipv4Addr,
    /// Prefix length of the subnet.
    pub prefix: u8,
    pub gateway: Ipv4Addr,
}

/// IPv6 address of a container in a network of its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ipv6Interface {
    pub address: Ipv6Addr,
    pub prefix: u8,
    pub gateway: Ipv6Addr,
}

/// The node's bridge for containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bridge {
    /// Name of the interface on the node.
    pub name: String,
    /// Subnet: `10.128.0.0/22`.
    pub subnet: String,
    pub gateway: Ipv4Addr,
    /// Its first address after the base is the gateway.
    pub ipv6: Option<Subnet>,
    pub mtu: Option<u16>,
}

/// Attachment of a service to a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAttachment {
    pub network: NetworkId,
    pub aliases: Vec<String>,
    pub options: BTreeMap<String, String>,
    /// Copy of the spec of a network that is no overlay, from which the node of each task sets it up.
    /// Specs of networks never change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_node: Option<Box<NetworkSpec>>,
}
