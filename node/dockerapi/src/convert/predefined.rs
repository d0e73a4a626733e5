//! Predefined networks: `bridge`, `host` and `none` of every node, and `ingress` of every swarm.
//!
//! Owns: their ids and properties. They are not stored: a node's networks are derived from its
//! installation id, the swarm's from the cluster id.

use crate::backend::LocalNode;
use crate::time;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use wsw_api::network::{Bridge, NetworkScope};
use wsw_api::overlay::MTU_OPTION;
use wsw_api::{Cluster, NetworkId};
use wsw_engine_types::network as api;

/// The node's own network for containers.
pub const BRIDGE: &str = "bridge";
pub const HOST: &str = "host";
pub const NONE: &str = "none";
/// The swarm's network for published ports.
pub const INGRESS: &str = "ingress";

/// Derives an id of 64 hexadecimal digits from texts.
pub fn derived_id(parts: &[&str]) -> String {
    hex::encode(Sha256::digest(parts.join("\0")))
}

/// Returns the id of one of a node's networks.
pub fn local_id(local: &LocalNode, name: &str) -> String {
    derived_id(&[&local.installation_id, "network", name])
}

/// Returns the id of a node's own bridge by the id of its installation.
pub fn bridge_id(installation: &str) -> String {
    derived_id(&[installation, "network", BRIDGE])
}

/// Returns the id of one of the swarm's predefined networks.
pub fn swarm_id(cluster: &Cluster, name: &str) -> String {
    let digest = Sha256::digest(format!("{}\0network\0{name}", cluster.id));
    let mut bytes = [0; 16];
    bytes
        .iter_mut()
        .zip(digest)
        .for_each(|(byte, from)| *byte = from);
    NetworkId::from_bytes(bytes).to_string()
}

fn network(id: String, name: &str, driver: &str, scope: NetworkScope) -> api::Network {
    api::Network {
        name: Some(name.into()),
        id: Some(id),
        created: Some(time::ZERO.into()),
        scope: Some(scope.as_str().into()),
        driver: Some(driver.into()),
        ipv4: Some(true),
        ipv6: Some(false),
        ipam: Some(api::WrittenIpam {
            driver: Some("default".into()),
            options: Some(None),
            config: Some(None),
        }),
        internal: Some(false),
        attachable: Some(false),
        ingress: Some(name == INGRESS),
        config_from: Some(api::ConfigFrom {
            network: Some(String::new()),
        }),
        config_only: Some(false),
        containers: Some(BTreeMap::new()),
        options: Some(BTreeMap::new()),
        labels: Some(BTreeMap::new()),
        ..Default::default()
    }
}

/// Returns the networks of this node.
pub fn local(local: &LocalNode, bridge: Option<&Bridge>) -> [api::Network; 3] {
    let own = |name, driver| network(local_id(local, name), name, driver, NetworkScope::Local);
    let mut first = own(BRIDGE, "bridge");
    if let Some(bridge) = bridge {
        let pool = api::Pool {
            subnet: Some(bridge.subnet.clone()),
            gateway: Some(bridge.gateway.to_string()),
            ..Default::default()
        };
        let six = bridge.ipv6.map(|subnet| api::Pool {
            subnet: Some(subnet.to_string()),
            gateway: subnet.nth_v6(1).map(|gateway| gateway.to_string()),
            ..Default::default()
        });
        first.ipv6 = Some(six.is_some());
        first.ipam = Some(api::WrittenIpam {
            driver: Some("default".into()),
            options: Some(None),
            config: Some(Some(std::iter::once(pool).chain(six).collect())),
        });
        let option = |name: &str, value: &str| {
            (
                format!("com.docker.network.bridge.{name}"),
                value.to_owned(),
            )
        };
        first.options = Some(BTreeMap::from([
            option("default_bridge", "true"),
            option("name", &bridge.name),
        ]));
        let mtu = bridge
            .mtu
            .map(|mtu| (MTU_OPTION.to_owned(), mtu.to_string()));
        first.options.get_or_insert_default().extend(mtu);
    }
    [first, own(HOST, "host"), own(NONE, "null")]
}

/// Returns the swarm's ingress network. It has no addresses, because connections are handed off to
/// tasks instead of being routed.
pub fn ingress(cluster: &Cluster) -> api::Network {
    api::Network {
        created: Some(time::rfc3339(cluster.meta.created_at)),
        ..network(
            swarm_id(cluster, INGRESS),
            INGRESS,
            "overlay",
            NetworkScope::Swarm,
        )
    }
}

/// Returns the swarm's counterpart of a node's network, to which services are attached.
pub fn of_swarm(cluster: &Cluster, name: &str) -> Option<api::Network> {
    let known = [BRIDGE, HOST].into_iter().find(|known| *known == name)?;
    let labels = BTreeMap::from([("com.docker.swarm.predefined".to_owned(), "true".to_owned())]);
    Some(api::Network {
        labels: Some(labels),
        ..network(swarm_id(cluster, known), known, known, NetworkScope::Swarm)
    })
}
