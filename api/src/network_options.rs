//! Driver options of bridge and overlay networks, and of their endpoints.
//!
//! Invariant: each key that Docker knows has an effect, or is named in an error or a warning. Other keys
//! are stored without an effect, as Docker stores them.

use crate::error::{Class, Error, Result};
use crate::network::{NetworkScope, NetworkSpec};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const PREFIX: &str = "com.docker.network.";
/// Option of an endpoint: the name of its interface in the container.
pub const INTERFACE_NAME: &str = "com.docker.network.endpoint.ifname";
/// Option of an endpoint: kernel parameters of that interface, separated by commas.
const INTERFACE_SYSCTLS: &str = "com.docker.network.endpoint.sysctls";
/// Longest name of an interface: the kernel's limit.
pub const MAX_INTERFACE_NAME: usize = 15;

type Options = BTreeMap<String, String>;

/// How a bridge network is connected to other machines, for one address family.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum GatewayMode {
    /// Outbound NAT; inbound connections only through the node's published ports.
    #[default]
    Nat,
    /// Outbound NAT; all ports are open at the containers' addresses.
    NatUnprotected,
    /// No NAT; published ports are open at the containers' addresses.
    Routed,
    /// An internal network in which the node has no address.
    Isolated,
}

/// Options of a bridge network, besides its name and MTU.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BridgeOptions {
    /// Its containers cannot reach each other.
    pub no_icc: bool,
    pub no_masquerade: bool,
    /// Address for published ports that name none.
    pub host_binding: Option<IpAddr>,
    /// Interfaces from which published ports are open at the containers' addresses.
    pub trusted: Vec<String>,
    inhibit_ipv4: bool,
    mode_ipv4: GatewayMode,
    mode_ipv6: GatewayMode,
    source_ipv4: Option<Ipv4Addr>,
    source_ipv6: Option<Ipv6Addr>,
}

impl BridgeOptions {
    /// Reads the options of a stored network. Earlier versions stored invalid values, which are ignored.
    pub fn of(options: &Options) -> Self {
        let mut read = Self::default();
        for (key, value) in options {
            let _ = read.set(key, value);
        }
        read
    }

    pub fn mode(&self, is_ipv6: bool) -> GatewayMode {
        if is_ipv6 {
            self.mode_ipv6
        } else {
            self.mode_ipv4
        }
    }

    /// Source address of outbound connections; none for that of the outgoing interface.
    pub fn source(&self, is_ipv6: bool) -> Option<IpAddr> {
        if is_ipv6 {
            self.source_ipv6.map(IpAddr::V6)
        } else {
            self.source_ipv4.map(IpAddr::V4)
        }
    }

    /// Returns true if the node has the gateway's address on the bridge.
    pub fn has_address(&self, is_ipv6: bool) -> bool {
        self.mode(is_ipv6) != GatewayMode::Isolated && (is_ipv6 || !self.inhibit_ipv4)
    }

    /// Returns true if some machines reach published ports at the containers' addresses.
    pub fn has_direct_ports(&self) -> bool {
        !self.trusted.is_empty() || [self.mode_ipv4, self.mode_ipv6].contains(&GatewayMode::Routed)
    }

    /// Returns true if its containers reach less, or are reached by fewer, than by default.
    fn restricts(&self) -> bool {
        let lacks_nat = |mode| matches!(mode, GatewayMode::Routed | GatewayMode::Isolated);
        self.no_icc
            || self.no_masquerade
            || self.inhibit_ipv4
            || self.host_binding.is_some()
            || lacks_nat(self.mode_ipv4)
            || lacks_nat(self.mode_ipv6)
    }

    fn set(&mut self, key: &str, value: &str) -> Result<()> {
        let invalid = |expected: &str| invalid(key, value, expected);
        let mode = || match value {
            "nat" => Ok(GatewayMode::Nat),
            "nat-unprotected" => Ok(GatewayMode::NatUnprotected),
            "routed" => Ok(GatewayMode::Routed),
            "isolated" => Ok(GatewayMode::Isolated),
            _ => Err(invalid("nat, nat-unprotected, routed or isolated")),
        };
        match key.strip_prefix(PREFIX).unwrap_or_default() {
            "bridge.enable_icc" => self.no_icc = !boolean(key, value)?,
            "bridge.enable_ip_masquerade" => self.no_masquerade = !boolean(key, value)?,
            "bridge.inhibit_ipv4" => self.inhibit_ipv4 = boolean(key, value)?,
            "bridge.gateway_mode_ipv4" => self.mode_ipv4 = mode()?,
            "bridge.gateway_mode_ipv6" => self.mode_ipv6 = mode()?,
            "bridge.host_binding_ipv4" => {
                let address: IpAddr = value.parse().map_err(|_| invalid("an IP address"))?;
                // 0.0.0.0 is the default, which includes IPv6.
                self.host_binding = (address != Ipv4Addr::UNSPECIFIED).then_some(address);
            }
            "bridge.trusted_host_interfaces" => {
                let names = value.split(':').filter(|name| !name.is_empty());
                if !names.clone().all(is_interface_name) {
                    return Err(invalid("names of interfaces, separated by ':'"));
                }
                self.trusted = names.map(str::to_owned).collect();
            }
            "host_ipv4" => {
                self.source_ipv4 = Some(value.parse().map_err(|_| invalid("an IPv4 address"))?)
            }
            "host_ipv6" => {
                self.source_ipv6 = Some(value.parse().map_err(|_| invalid("an IPv6 address"))?)
            }
            "bridge.default_bridge" if boolean(key, value)? => {
                return Err(unsupported(key, "the default network is bridge"));
            }
            "container_iface_prefix" if !["", "eth"].contains(&value) => {
                let reason = "name each interface with the endpoint option ifname";
                return Err(unsupported(key, reason));
            }
            "advertise_addr_nmsgs" | "advertise_addr_ms" if value != "0" => {
                return Err(unsupported(
                    key,
                    "containers send no unsolicited ARP or neighbour advertisements",
                ));
            }
            "driver.overlay.vxlanid_list" => {
                return Err(unsupported(
                    key,
                    "the swarm chooses the number of a network",
                ));
            }
            _ => {}
        }
        Ok(())
    }
}

fn invalid(key: &str, value: &str, expected: &str) -> Error {
    Error::invalid(format!("{key}: {value:?} is not valid; use {expected}"))
}

fn unsupported(key: &str, reason: &str) -> Error {
    Error::unimplemented(format!("{key} is not supported: {reason}"))
}

fn boolean(key: &str, value: &str) -> Result<bool> {
    crate::values::boolean(value).ok_or_else(|| invalid(key, value, "true or false"))
}

/// Returns true for a name that the kernel accepts and that needs no quoting in firewall rules.
pub fn is_interface_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    name.len() <= MAX_INTERFACE_NAME
        && name.bytes().all(is_plain)
        && !["", ".", ".."].contains(&name)
}

/// Reads `enable_ipv4` or `enable_ipv6`, which apply if a request leaves out the field of that name.
pub fn switch(options: Option<&Options>, name: &str) -> Result<Option<bool>> {
    let key = format!("{PREFIX}{name}");
    let value = options.and_then(|options| options.get(&key));
    value.map(|value| boolean(&key, value)).transpose()
}

/// Refuses the options of a request that would restrict a network of the swarm, which does not apply them. A
/// rollback may bring back a network that has some.
pub fn refuse_restrictions(spec: &NetworkSpec) -> Result<()> {
    let restricts = |(key, value): &(&String, &String)| {
        let mut read = BridgeOptions::default();
        read.set(key, value).is_ok() && read.restricts()
    };
    match spec.options.iter().find(restricts) {
        Some((key, _)) if spec.scope == NetworkScope::Swarm => {
            let why = "a network of the swarm cannot apply this restriction; use --internal, separate networks, or an address for each published port";
            Err(unsupported(key, why))
        }
        _ => Ok(()),
    }
}

/// Checks the options of a new network. Returns warnings of those without an effect, which version 0.2.0
/// has accepted.
pub fn check(spec: &NetworkSpec) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    if !["", "default"].contains(&spec.ipam.driver.as_str()) {
        warnings.push(format!(
            "IPAM.Driver {:?} is not supported: addresses come from the driver default",
            spec.ipam.driver
        ));
    }
    if !["bridge", "overlay"].contains(&spec.driver.as_str()) {
        return Ok(warnings);
    }
    let is_local = spec.scope == NetworkScope::Local;
    for (key, value) in &spec.options {
        let mut read = BridgeOptions::default();
        match read.set(key, value) {
            Err(error) if is_local && error.class == Class::InvalidArgument => return Err(error),
            Err(error) => warnings.push(error.message),
            Ok(()) if !is_local && read != BridgeOptions::default() => {
                warnings.push(
                    unsupported(key, "it is an option of bridge networks of one node").message,
                );
            }
            Ok(())
                if !spec.internal
                    && [read.mode_ipv4, read.mode_ipv6].contains(&GatewayMode::Isolated) =>
            {
                return Err(Error::invalid(format!(
                    "{key}: isolated needs an internal network; add --internal"
                )));
            }
            Ok(()) => {}
        }
    }
    Ok(warnings)
}

/// Settings of a container's interface in one network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InterfaceOptions {
    /// None for the first free one of `eth0`, `eth1`, …
    pub name: Option<String>,
    pub sysctls: Vec<InterfaceSysctl>,
}

/// Kernel parameter of one interface, such as `net.ipv4.conf.IFNAME.forwarding=1`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InterfaceSysctl {
    /// Directory below `/proc/sys/net` that has one for each interface: `ipv4/conf`.
    pub group: String,
    pub name: String,
    pub value: String,
}

impl InterfaceSysctl {
    fn parse(text: &str) -> Option<Self> {
        let (key, value) = text.split_once('=')?;
        let parts: Vec<&str> = key.split('.').collect();
        // Docker's client converts the option to lower case.
        let [
            "net",
            family @ ("ipv4" | "ipv6" | "mpls"),
            group @ ("conf" | "neigh"),
            "IFNAME" | "ifname",
            name,
        ] = parts.as_slice()
        else {
            return None;
        };
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        (!name.is_empty() && name.bytes().all(is_plain)).then(|| Self {
            group: format!("{family}/{group}"),
            name: (*name).to_owned(),
            value: value.to_owned(),
        })
    }
}

impl InterfaceOptions {
    /// Reads the options of a stored endpoint. Earlier versions stored invalid values, which are ignored.
    pub fn of(options: &Options) -> Self {
        let mut read = Self::default();
        for (key, value) in options {
            let _ = read.set(key, value);
        }
        read
    }

    fn set(&mut self, key: &str, value: &str) -> Result<()> {
        match key {
            _ if value.is_empty() => {}
            INTERFACE_NAME => {
                if !is_interface_name(value) || ["lo", "all", "default"].contains(&value) {
                    let expected = format!(
                        "up to {MAX_INTERFACE_NAME} letters, digits, '-', '_' and '.', but not lo, all or default"
                    );
                    return Err(invalid(key, value, &expected));
                }
                self.name = Some(value.to_owned());
            }
            INTERFACE_SYSCTLS => {
                let expected = "the form net.ipv4.conf.IFNAME.NAME=VALUE, with ipv4, ipv6 or mpls";
                let one =
                    |text| InterfaceSysctl::parse(text).ok_or_else(|| invalid(key, text, expected));
                self.sysctls = value.split(',').map(one).collect::<Result<_>>()?;
            }
            _ => {}
        }
        Ok(())
    }
}

/// Checks the options of a container's or a service's endpoint in a network.
pub fn endpoint(options: Option<Options>) -> Result<Options> {
    let options = options.unwrap_or_default();
    for (key, value) in &options {
        InterfaceOptions::default().set(key, value)?;
    }
    Ok(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(name: &str, value: &str) -> Options {
        [(format!("{PREFIX}{name}"), value.to_owned())].into()
    }

    #[test]
    fn bad_values_are_refused_by_name_and_ignored_once_stored() {
        for (name, value) in [
            ("bridge.enable_icc", "no"),
            ("bridge.enable_ip_masquerade", ""),
            ("bridge.inhibit_ipv4", "2"),
            ("bridge.gateway_mode_ipv4", "open"),
            ("bridge.gateway_mode_ipv6", "NAT"),
            ("bridge.host_binding_ipv4", "localhost"),
            ("bridge.trusted_host_interfaces", "eth0:a\" accept"),
            ("bridge.default_bridge", "true"),
            ("host_ipv4", "::1"),
            ("host_ipv6", "10.0.0.1"),
            ("container_iface_prefix", "net"),
            ("advertise_addr_ms", "100"),
            ("driver.overlay.vxlanid_list", "4100"),
        ] {
            let refused = BridgeOptions::default().set(&format!("{PREFIX}{name}"), value);
            assert!(refused.unwrap_err().message.contains(name), "{name}");
            assert_eq!(
                BridgeOptions::of(&options(name, value)),
                BridgeOptions::default()
            );
        }
    }

    #[test]
    fn bad_endpoint_options_are_refused_by_name() {
        for (name, value) in [
            ("endpoint.ifname", "lo"),
            ("endpoint.ifname", "../all"),
            ("endpoint.sysctls", "net.ipv4.conf.eth0.forwarding=1"),
            ("endpoint.sysctls", "net.ipv4.conf.IFNAME.a/b=1"),
            ("endpoint.sysctls", "net.ipv4.conf.IFNAME.forwarding"),
        ] {
            let given = options(name, value);
            assert_eq!(InterfaceOptions::of(&given), InterfaceOptions::default());
            assert!(endpoint(Some(given)).unwrap_err().message.contains(name));
        }
        assert!(endpoint(Some(options("other", "x"))).is_ok());
    }

    #[test]
    fn reads_several_sysctls_of_an_interface() {
        let value = "net.ipv4.conf.IFNAME.forwarding=1,net.ipv6.neigh.ifname.locktime=5";
        let read = InterfaceOptions::of(&options("endpoint.sysctls", value)).sysctls;
        let shown = read
            .iter()
            .map(|it| format!("{} {} {}", it.group, it.name, it.value));
        assert!(shown.eq(["ipv4/conf forwarding 1", "ipv6/neigh locktime 5"]));
    }
}
