//! Describes the node's own networks to the firewall.

use super::{LocalNetworks, State};
use crate::firewall::{Bridge, Owner};
use std::net::IpAddr;
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::{ContainerPort, LocalNetwork};

impl LocalNetworks {
    pub fn has_containers(&self) -> bool {
        !self.lock().containers.is_empty()
    }

    /// Writes the rules unless they are in place. The firewall reports and retries a failure. Blocking.
    pub(super) fn write_rules(&self) -> Result<(), String> {
        let state = self.lock();
        let networks = state
            .networks
            .values()
            .filter(|network| network.is_bridge());
        let bridges = networks
            .map(|network| bridge(network, || ports(&state, network)))
            .collect();
        drop(state);
        self.firewall.declare(Owner::LocalNetworks, bridges);
        self.firewall.apply()
    }

    /// Refuses to use a network while there are no rules that isolate it. Blocking.
    pub(super) fn check_isolation(&self, network: &LocalNetwork) -> Result<()> {
        self.write_rules().map_err(|error| {
            Error::Temporary(format!(
                "network {}: cannot write the firewall rules that isolate it: {error}",
                network.name()
            ))
        })
    }

    /// Updates the rules after a container has joined or left, if they depend on containers. Blocking.
    pub(super) fn follow_ports(&self) {
        if self
            .list()
            .iter()
            .any(|network| network.options().has_direct_ports())
        {
            let _ = self.write_rules();
        }
    }
}

pub(super) fn bridge(
    network: &LocalNetwork,
    ports: impl FnOnce() -> Vec<(IpAddr, ContainerPort)>,
) -> Bridge {
    let options = network.options();
    let ipv4 = network.has_ipv4().then_some(network.subnet);
    Bridge {
        interface: network.link.clone(),
        subnets: ipv4.into_iter().chain(network.ipv6).collect(),
        internal: network.spec.internal,
        ports: if options.has_direct_ports() {
            ports()
        } else {
            Vec::new()
        },
        options,
    }
}

/// Published ports of a network's containers, at each of their addresses.
fn ports(state: &State, network: &LocalNetwork) -> Vec<(IpAddr, ContainerPort)> {
    let mut ports = Vec::new();
    for container in state.containers.values().map(|entry| &entry.joined) {
        for member in container
            .members
            .iter()
            .filter(|member| member.network == network.id)
        {
            let ipv6 = member.ipv6.into_iter().map(IpAddr::V6);
            for address in ipv6.chain([IpAddr::V4(member.address)]) {
                ports.extend(container.published.iter().map(|port| (address, *port)));
            }
        }
    }
    ports
}
