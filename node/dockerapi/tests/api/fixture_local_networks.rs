//! Networks of the in-memory node: each has a subnet of its own, and a running container has its
//! first free address.

use super::networks::next;
use super::{Fixture, NOW, containers};
use std::net::Ipv4Addr;
use std::sync::Arc;
use wsw_api::network::NetworkSpec;
use wsw_api::overlay::{Attachment, NetworkRow, PoolRow};
use wsw_api::sandbox::Sandbox;
use wsw_api::standalone::{Endpoint, LocalNetwork, Plan, Settings, Standalone};
use wsw_api::{Error, NetworkId, Result};
use wsw_planner::Store;
use wsw_planner::store::network_row;

/// Returns a network with its first free address.
fn link(network: &LocalNetwork) -> Attachment {
    let row = NetworkRow {
        id: network.id,
        name: network.spec.annotations.name.clone(),
        pools: vec![PoolRow {
            subnet: network.subnet,
            gateway: network.gateway,
        }],
        ipv6: network.ipv6,
        mtu: 1_500,
        internal: network.spec.internal,
        number: 0,
        plain: false,
    };
    Attachment {
        network: Arc::new(row),
        address: Ipv4Addr::from(u32::from(network.gateway) + 1),
    }
}

impl Fixture {
    pub(super) fn known_networks(&self) -> Vec<LocalNetwork> {
        self.local_networks.lock().clone()
    }

    /// Returns the addresses of a running standalone container.
    pub(super) fn standalone_sandbox(&self, store: &Store, own: &Standalone) -> Sandbox {
        let networks = self.known_networks();
        let endpoints = own.settings.places(&|one, other| one == other);
        let attach = |endpoint: &Endpoint| {
            let mut local = networks.iter();
            let local = local.find(|found| found.spec.annotations.name == endpoint.network);
            let found = match local {
                Some(network) => link(network),
                None => {
                    let network = store.network_by_name(&endpoint.network)?;
                    Attachment {
                        network: Arc::new(network_row(network)?),
                        address: next(store, network.id).address,
                    }
                }
            };
            Some(Attachment {
                address: endpoint.ipv4.unwrap_or(found.address),
                ..found
            })
        };
        let sandbox = containers::sandbox(own.id, endpoints.iter().filter_map(attach).collect());
        let has_bridge = endpoints.iter().any(Endpoint::is_default_bridge);
        Sandbox {
            bridge: sandbox.bridge.filter(|_| has_bridge),
            ..sandbox
        }
    }

    pub(super) fn create_network(&self, spec: NetworkSpec) -> Result<LocalNetwork> {
        let id = NetworkId::from_bytes(self.mint());
        let plan = Plan::new(&id, &spec)?;
        let mut networks = self.local_networks.lock();
        let number = 18 + networks.len();
        let network = LocalNetwork {
            id,
            created: NOW,
            spec,
            subnet: format!("172.{number}.0.0/16").parse().unwrap(),
            gateway: format!("172.{number}.0.1").parse().unwrap(),
            ipv6: plan.ipv6,
            link: plan.link,
            gateway6: plan.gateway6,
        };
        networks.push(network.clone());
        Ok(network)
    }

    pub(super) fn remove_network(&self, id: NetworkId) -> Result<()> {
        let mut networks = self.local_networks.lock();
        let count = networks.len();
        networks.retain(|network| network.id != id);
        if networks.len() == count {
            return Err(Error::not_found(format!("network {id} not found")));
        }
        Ok(())
    }

    /// Adds a network to the settings of a container, or removes it.
    pub(super) fn edit_networks(
        &self,
        settings: &mut Settings,
        change: Result<Endpoint, &str>,
    ) -> Result<()> {
        let networks = self.known_networks();
        let is_same = |one: &str, other: &str| {
            networks.iter().any(|network| {
                let id = network.id.to_string();
                let names = [network.spec.annotations.name.as_str(), &id];
                names.contains(&one) && names.contains(&other)
            })
        };
        match change {
            Ok(endpoint) => settings.connect("web", endpoint, true, &is_same),
            Err(network) => settings.disconnect("web", network, &is_same),
        }
    }
}
