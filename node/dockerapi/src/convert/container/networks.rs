//! Networks of a container: the node's own one, and overlay networks.

use super::Container;
use crate::convert::predefined::{self, BRIDGE, HOST, NONE};
use crate::filters::Filters;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use wsw_api::NetworkId;
use wsw_api::network::{BridgeInterface, Ipv6Interface, ipv6_of, mac, mac_of};
use wsw_api::overlay::Attachment;
use wsw_api::sandbox::Sandbox;
use wsw_api::standalone::NetworkMode;
use wsw_engine_types::{container as api, network::Endpoint};

impl Container<'_> {
    /// Returns the addresses of the container; none unless it runs.
    pub(in crate::convert) fn sandbox(&self) -> Option<Sandbox> {
        self.backend.task_sandbox(self.task.id)
    }

    /// Returns true for a container that shares the network of its node.
    pub(in crate::convert) fn is_on_host(&self) -> bool {
        self.template()
            .is_some_and(|template| template.spec.host_network)
    }

    /// Returns `HostConfig.NetworkMode`.
    pub(in crate::convert) fn network_mode(&self) -> String {
        match self.standalone().map(|own| &own.settings.network) {
            Some(NetworkMode::None) => NONE.to_owned(),
            Some(NetworkMode::Container(id)) => format!("container:{id}"),
            Some(NetworkMode::Named(name)) => name.clone(),
            None | Some(NetworkMode::Bridge | NetworkMode::Host) => {
                if self.is_on_host() { HOST } else { BRIDGE }.to_owned()
            }
        }
    }

    /// Returns the networks by name. A container that does not run has no addresses; its networks
    /// are known where the cluster's state is.
    pub(in crate::convert) fn networks(
        &self,
        sandbox: Option<&Sandbox>,
    ) -> BTreeMap<String, api::EndpointSettings> {
        if let Some(own) = self.standalone() {
            return self.standalone_networks(own, sandbox);
        }
        let template = self.template();
        let attachments = template.into_iter().flat_map(|found| &found.spec.networks);
        let known = attachments.filter_map(|found| self.store?.network(&found.network));
        let known = known.map(|network| {
            let settings = api::EndpointSettings {
                network_id: network.id.to_string(),
                endpoint_id: self.endpoint_id(network.id),
                ..Default::default()
            };
            (network.name().to_owned(), settings)
        });
        let links = self.attachments(sandbox);
        let linked = links.iter();
        let linked = linked.map(|link| (link.network.name.clone(), self.on_overlay(link, sandbox)));
        let bridge = sandbox.and_then(|found| found.bridge);
        let bridge = bridge.map(|link| (BRIDGE.to_owned(), self.on_bridge(&link, sandbox)));
        let host = self
            .is_on_host()
            .then(|| (HOST.to_owned(), self.on_own(HOST)));
        // An entry replaces an earlier one of the same name.
        known.chain(linked).chain(bridge).chain(host).collect()
    }

    /// Returns the container's endpoint as listed in a network, by default in the node's own one.
    pub fn endpoint(&self, network: Option<NetworkId>) -> Option<Endpoint> {
        let sandbox = self.sandbox();
        let endpoint = match network {
            None => self.on_bridge(&sandbox.as_ref()?.bridge?, sandbox.as_ref()),
            Some(id) => {
                let links = self.attachments(sandbox.as_ref());
                self.on_overlay(
                    links.iter().find(|link| link.network.id == id)?,
                    sandbox.as_ref(),
                )
            }
        };
        let with_prefix = |address: &str, prefix| match address {
            "" => String::new(),
            _ => format!("{address}/{prefix}"),
        };
        Some(Endpoint {
            name: self.name(),
            id: endpoint.endpoint_id,
            mac: endpoint.mac,
            ipv4: with_prefix(&endpoint.ip, endpoint.prefix),
            ipv6: with_prefix(&endpoint.global_ipv6, endpoint.global_ipv6_prefix),
        })
    }

    /// Returns the overlay networks that the running container is in.
    pub(super) fn attachments(&self, sandbox: Option<&Sandbox>) -> Vec<Attachment> {
        match sandbox {
            Some(sandbox) => sandbox.networks.clone(),
            None => self.backend.task_networks(self.task.id),
        }
    }

    pub(super) fn endpoint_id(&self, network: NetworkId) -> String {
        predefined::derived_id(&[&self.id(), &network.to_string()])
    }

    /// Returns the endpoint in one of the node's predefined networks, without addresses.
    pub(super) fn on_own(&self, name: &str) -> api::EndpointSettings {
        api::EndpointSettings {
            network_id: predefined::local_id(self.local, name),
            endpoint_id: predefined::derived_id(&[&self.id(), name]),
            ..Default::default()
        }
    }

    pub(super) fn on_bridge(
        &self,
        link: &BridgeInterface,
        sandbox: Option<&Sandbox>,
    ) -> api::EndpointSettings {
        let six = sandbox.and_then(|sandbox| sandbox.ipv6.get(&None));
        api::EndpointSettings {
            mac: mac_text(link.address),
            gateway: link.gateway.to_string(),
            ip: link.address.to_string(),
            prefix: link.prefix.into(),
            ..with_ipv6(self.on_own(BRIDGE), six)
        }
    }

    /// Returns the endpoint in an overlay network. The gateway is empty, as in Docker: outbound access
    /// (NAT) is through the node's own network.
    pub(super) fn on_overlay(
        &self,
        link: &Attachment,
        sandbox: Option<&Sandbox>,
    ) -> api::EndpointSettings {
        let network = &link.network;
        let pool = network.pool_of(link.address);
        // In a network of the node the address is assigned, and a container may have none.
        let is_local = || (self.backend.local_networks().iter()).any(|it| it.id == network.id);
        let range = network.ipv6.as_ref().filter(|_| !is_local());
        let ipv6 = range.and_then(|range| Some((ipv6_of(range, link.address)?, range.prefix())));
        let (global_ipv6, global_ipv6_prefix) = ipv6
            .map(|(address, prefix)| (address.to_string(), prefix.into()))
            .unwrap_or_default();
        let six = sandbox.and_then(|sandbox| sandbox.ipv6.get(&Some(network.id)));
        let mut found = api::EndpointSettings {
            ipam: Some(api::EndpointIpam {
                ipv4: link.address.to_string(),
                ipv6: String::new(),
            }),
            mac: hardware_text(mac_of(link.address, six.map(|six| six.address))),
            network_id: network.id.to_string(),
            endpoint_id: self.endpoint_id(network.id),
            ip: link.address.to_string(),
            prefix: pool.map_or(32, |pool| pool.subnet.prefix().into()),
            global_ipv6,
            global_ipv6_prefix,
            ..Default::default()
        };
        if link.address.is_unspecified() {
            (found.ipam, found.ip, found.prefix) = (None, String::new(), 0);
        }
        with_ipv6(found, six)
    }

    pub(super) fn is_on_network(&self, filters: &Filters) -> bool {
        let networks = self.networks(self.sandbox().as_ref());
        filters.any("network", |value| {
            networks
                .iter()
                .any(|(name, endpoint)| name == value || endpoint.network_id.starts_with(value))
        })
    }
}

fn with_ipv6(
    mut found: api::EndpointSettings,
    link: Option<&Ipv6Interface>,
) -> api::EndpointSettings {
    if let Some(link) = link {
        found.global_ipv6 = link.address.to_string();
        found.global_ipv6_prefix = link.prefix.into();
        found.ipv6_gateway = link.gateway.to_string();
    }
    found
}

/// Returns the MAC address of the interface with this address.
fn mac_text(address: Ipv4Addr) -> String {
    hardware_text(mac(address))
}

/// Returns a hardware address as text.
pub(super) fn hardware_text(mac: [u8; 6]) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}
