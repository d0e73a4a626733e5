//! Networks, and the attachments of services to them.
//!
//! Owns: the supported network settings of Docker. The planner checks address ranges and names.

mod config;
pub mod members;
pub mod status;

use super::{predefined, some_list, some_map, some_text};
use crate::time;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use wsw_api::network::{
    CONFIG_ONLY, Ipam, MACVLAN, Network, NetworkAddress, NetworkAttachment, NetworkScope,
    NetworkSpec, Pool,
};
use wsw_api::network_options::switch;
use wsw_api::overlay::NetworkRow;
use wsw_api::spec::{Annotations, TaskSpec};
use wsw_api::standalone::LocalNetwork;
use wsw_api::subnet::Subnet;
use wsw_api::{Cluster, Error, NetworkId, Result, Task, Time};
use wsw_engine_types::{Map, Version, network as api};
use wsw_planner::Store;

/// Option under which Docker shows the number of an overlay network.
const NUMBER: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// Converts a spec from the API.
pub fn read(body: api::NetworkCreate) -> Result<NetworkSpec> {
    config::check(&body)?;
    if body.ingress.unwrap_or_default() {
        return Err(Error::unimplemented(
            "Ingress: published ports need no ingress network; leave it out",
        ));
    }
    let driver = body
        .driver
        .filter(|driver| !driver.is_empty())
        .unwrap_or_else(|| "bridge".into());
    let natural = match driver.as_str() {
        "overlay" => NetworkScope::Swarm,
        "bridge" | MACVLAN => NetworkScope::Local,
        other => {
            return Err(Error::not_found(format!(
                "plugin {other:?} not found: use the driver bridge, macvlan or overlay"
            )));
        }
    };
    let scope = match body.scope.as_deref().unwrap_or_default() {
        "" => natural,
        "swarm" => NetworkScope::Swarm,
        "local" if natural == NetworkScope::Local => NetworkScope::Local,
        other => {
            return Err(Error::invalid(format!(
                "Scope: {other:?} does not go with the driver {driver}; use {}",
                natural.as_str()
            )));
        }
    };
    let (driver, scope) = match body.config_only {
        Some(true) => (CONFIG_ONLY.to_owned(), NetworkScope::Local),
        _ => (driver, scope),
    };
    let ipam = body.ipam.unwrap_or_default();
    let pools = ipam
        .config
        .unwrap_or_default()
        .into_iter()
        .map(|pool| Pool {
            subnet: pool.subnet.unwrap_or_default(),
            range: pool.range.unwrap_or_default(),
            gateway: pool.gateway.unwrap_or_default(),
            auxiliary: pool.auxiliary.unwrap_or_default(),
        });
    Ok(NetworkSpec {
        annotations: Annotations {
            name: body.name.unwrap_or_default(),
            labels: body.labels.unwrap_or_default(),
        },
        driver,
        scope,
        config_from: body
            .config_from
            .and_then(|from| from.network)
            .unwrap_or_default(),
        internal: body.internal.unwrap_or_default(),
        attachable: body.attachable.unwrap_or_default(),
        ipv4: body
            .ipv4
            .or(switch(body.options.as_ref(), "enable_ipv4")?)
            .unwrap_or(true),
        ipv6: body
            .ipv6
            .or(switch(body.options.as_ref(), "enable_ipv6")?)
            .unwrap_or_default(),
        options: body.options.unwrap_or_default(),
        ipam: Ipam {
            driver: ipam
                .driver
                .filter(|driver| !driver.is_empty())
                .unwrap_or_else(|| "default".into()),
            options: ipam.options.unwrap_or_default(),
            pools: pools.collect(),
        },
    })
}

fn write_pools(ipam: &Ipam) -> Vec<api::Pool> {
    let write = |pool: &Pool| api::Pool {
        subnet: some_text(&pool.subnet),
        range: some_text(&pool.range),
        gateway: some_text(&pool.gateway),
        auxiliary: (!pool.auxiliary.is_empty()).then(|| pool.auxiliary.clone()),
    };
    ipam.pools.iter().map(write).collect()
}

/// Returns the address ranges that are in effect; while none are allocated, those that the user
/// named.
fn effective_pools(network: &Network) -> Vec<api::Pool> {
    let named = write_pools(&network.spec.ipam);
    let Some(allocation) = network.allocation.as_deref() else {
        return named;
    };
    let write = |subnet: Subnet, gateway: Option<Ipv4Addr>| {
        let is_same = |text: &String| text.parse() == Ok(subnet);
        let mut named = named.iter();
        let named = named.find(|pool| pool.subnet.as_ref().is_some_and(is_same));
        let named = named.cloned().unwrap_or_default();
        api::Pool {
            subnet: Some(subnet.to_string()),
            gateway: gateway
                .map(|gateway| gateway.to_string())
                .or_else(|| named.gateway.clone()),
            ..named
        }
    };
    let pools = allocation.pools.iter();
    pools
        .map(|pool| write(pool.subnet, Some(pool.gateway)))
        .chain(allocation.ipv6.map(|subnet| write(subnet, None)))
        .collect()
}

/// Returns the user's options, and the network's number once it is allocated.
fn effective_options(network: &Network) -> Map {
    let number = network.allocation.as_ref().map(|found| found.number);
    let number = number.map(|number| (NUMBER.to_owned(), number.to_string()));
    network
        .spec
        .options
        .clone()
        .into_iter()
        .chain(number)
        .collect()
}

/// Returns an address with the prefix length of its subnet.
pub fn with_prefix(store: &Store, owned: &NetworkAddress) -> String {
    let network = store.network(&owned.network);
    let allocation = network.and_then(|network| network.allocation.as_deref());
    let mut pools = allocation.into_iter().flat_map(|found| &found.pools);
    let pool = pools.find(|pool| pool.subnet.contains(owned.address.into()));
    let prefix = pool.map_or(32, |pool| pool.subnet.prefix());
    format!("{}/{prefix}", owned.address)
}

/// Converts a network as far as a worker knows it: by the containers that are in it.
pub fn of_row(row: &NetworkRow) -> api::Network {
    let pool = |subnet: &Subnet, gateway: Option<Ipv4Addr>| api::Pool {
        subnet: Some(subnet.to_string()),
        gateway: gateway.map(|gateway| gateway.to_string()),
        ..Default::default()
    };
    let pools = row.pools.iter();
    let pools = pools
        .map(|found| pool(&found.subnet, Some(found.gateway)))
        .chain(row.ipv6.iter().map(|subnet| pool(subnet, None)));
    api::Network {
        name: Some(row.name.clone()),
        id: Some(row.id.to_string()),
        created: Some(time::ZERO.into()),
        scope: Some(NetworkScope::Swarm.as_str().into()),
        // Only overlay networks have numbers.
        driver: Some(if row.number == 0 { MACVLAN } else { "overlay" }.into()),
        ipv4: Some(true),
        ipv6: Some(row.ipv6.is_some()),
        ipam: Some(api::WrittenIpam {
            driver: Some("default".into()),
            options: Some(None),
            config: Some(Some(pools.collect())),
        }),
        internal: Some(row.internal),
        attachable: Some(false),
        ingress: Some(false),
        config_from: Some(api::ConfigFrom {
            network: Some(String::new()),
        }),
        config_only: Some(false),
        containers: Some(BTreeMap::new()),
        options: Some(Map::from([(NUMBER.to_owned(), row.number.to_string())])),
        labels: Some(Map::new()),
        ..Default::default()
    }
}

/// Converts a network of this node to the API, without its members.
pub fn of_local(found: &LocalNetwork) -> api::Network {
    let named = write_pools(&found.spec.ipam);
    let pool = |subnet: Subnet, gateway: String| {
        let mut named = named.iter();
        let is_same = |text: &String| text.parse() == Ok(subnet);
        let named = named.find(|pool| pool.subnet.as_ref().is_some_and(is_same));
        // A range that the user has named is shown as it was sent, or tools would replace the network.
        named.cloned().unwrap_or_else(|| api::Pool {
            subnet: Some(subnet.to_string()),
            gateway: Some(gateway),
            ..Default::default()
        })
    };
    let ipv6 = found.ipv6.and_then(|range| {
        let gateway = found.ipv6_gateway()?;
        Some(pool(range, gateway.to_string()))
    });
    let ipv4 = found
        .has_ipv4()
        .then(|| pool(found.subnet, found.gateway.to_string()));
    let pools = if found.spec.driver == CONFIG_ONLY {
        named
    } else {
        ipv4.into_iter().chain(ipv6).collect()
    };
    let (id, spec) = (found.id, &found.spec);
    described(id, found.created, spec, pools, spec.options.clone())
}

/// Converts a network to the API, without its members.
pub fn write(network: &Network) -> api::Network {
    described(
        network.id,
        network.meta.created_at,
        &network.spec,
        effective_pools(network),
        effective_options(network),
    )
}

/// Converts a spec with the address ranges and options that are in effect.
fn described(
    id: NetworkId,
    created: Time,
    spec: &NetworkSpec,
    pools: Vec<api::Pool>,
    options: Map,
) -> api::Network {
    api::Network {
        name: Some(spec.annotations.name.clone()),
        id: Some(id.to_string()),
        created: Some(time::rfc3339(created)),
        scope: Some(spec.scope.as_str().into()),
        driver: Some(spec.driver.clone()),
        ipv4: Some(spec.ipv4),
        ipv6: Some(spec.ipv6),
        ipam: Some(api::WrittenIpam {
            driver: Some(spec.ipam.driver.clone()),
            options: Some((!spec.ipam.options.is_empty()).then(|| spec.ipam.options.clone())),
            config: Some(Some(pools)),
        }),
        internal: Some(spec.internal),
        attachable: Some(spec.attachable),
        ingress: Some(false),
        config_from: Some(api::ConfigFrom {
            network: Some(spec.config_from.clone()),
        }),
        config_only: Some(spec.driver == CONFIG_ONLY),
        containers: Some(BTreeMap::new()),
        options: Some(options),
        labels: Some(spec.annotations.labels.clone()),
        ..Default::default()
    }
}

/// Returns a task's attachments to its networks.
pub fn of_task(store: &Store, task: &Task, spec: &TaskSpec) -> Option<Vec<api::TaskAttachment>> {
    let addresses = |network: &Network| {
        let owned = store.addresses(&task.id).iter();
        let owned = owned.filter(|owned| owned.network == network.id);
        let written: Vec<_> = owned.map(|owned| with_prefix(store, owned)).collect();
        some_list(&written)
    };
    let attachments = spec.networks.iter();
    let networks = attachments.filter_map(|attachment| store.network(&attachment.network));
    let networks = networks.map(|network| api::TaskAttachment {
        network: Some(write_attached(network)),
        addresses: addresses(network),
    });
    let host = store.cluster().filter(|_| spec.host_network);
    let host = host.map(|cluster| write_host(cluster));
    let all: Vec<_> = networks.chain(host).collect();
    (!all.is_empty()).then_some(all)
}

fn write_attached(network: &Network) -> api::AttachedNetwork {
    let spec = &network.spec;
    let name = Some(spec.driver.clone());
    let ipam = |pools: Vec<api::Pool>| api::AttachedIpam {
        driver: Some(api::NamedDriver {
            name: Some("default".into()),
        }),
        pools: Some(pools).filter(|pools| !pools.is_empty()),
    };
    // As in SwarmKit, ranges that the user named have their gateway in the spec, too.
    let named = if spec.ipam.pools.is_empty() {
        Vec::new()
    } else {
        effective_pools(network)
    };
    api::AttachedNetwork {
        id: Some(network.id.to_string()),
        version: Version::of(network.meta.version),
        created_at: Some(time::rfc3339(network.meta.created_at)),
        updated_at: Some(time::rfc3339(network.meta.updated_at)),
        spec: Some(api::AttachedSpec {
            name: Some(network.name().to_owned()),
            labels: Some(spec.annotations.labels.clone()),
            driver: Some(api::NamedDriver { name: name.clone() }),
            attachable: spec.attachable.then_some(true),
            internal: spec.internal.then_some(true),
            ipam: Some(ipam(named)),
            scope: Some(spec.scope.as_str().into()),
        }),
        driver: Some(api::DriverState {
            name,
            options: some_map(&effective_options(network)),
        }),
        ipam: Some(ipam(effective_pools(network))),
    }
}

/// Returns the attachment to the network of the node, which has no addresses.
fn write_host(cluster: &Cluster) -> api::TaskAttachment {
    let host = predefined::of_swarm(cluster, predefined::HOST).unwrap_or_default();
    let spec = api::AttachedSpec {
        name: host.name,
        labels: host.labels,
        driver: Some(api::NamedDriver {
            name: host.driver.clone(),
        }),
        scope: host.scope,
        ..Default::default()
    };
    api::TaskAttachment {
        network: Some(api::AttachedNetwork {
            id: host.id,
            created_at: host.created.clone(),
            updated_at: host.created,
            spec: Some(spec),
            driver: Some(api::DriverState {
                name: host.driver,
                options: None,
            }),
            ..Default::default()
        }),
        addresses: None,
    }
}

/// Converts attachments from the API; their targets were already resolved to ids.
pub fn read_attachments(attachments: Vec<api::Attachment>) -> Result<Vec<NetworkAttachment>> {
    let read = |attachment: api::Attachment| {
        let target = attachment.target.unwrap_or_default();
        let network: NetworkId = target
            .parse()
            .map_err(|_| Error::not_found(format!("network {target} not found")))?;
        Ok(NetworkAttachment {
            network,
            aliases: attachment.aliases.unwrap_or_default(),
            options: attachment.options.unwrap_or_default(),
            on_node: None,
        })
    };
    attachments.into_iter().map(read).collect()
}

/// Converts the attachments of a service to the API; none when there are none.
pub fn write_attachments(store: &Store, spec: &TaskSpec) -> Option<Vec<api::Attachment>> {
    let write = |attachment: &NetworkAttachment| api::Attachment {
        target: Some(attachment.network.to_string()),
        aliases: some_list(&attachment.aliases),
        options: some_map(&attachment.options),
    };
    let host = store.cluster().filter(|_| spec.host_network);
    let host = host.map(|cluster| api::Attachment {
        target: Some(predefined::swarm_id(cluster, predefined::HOST)),
        ..Default::default()
    });
    let all: Vec<_> = spec.networks.iter().map(write).chain(host).collect();
    (!all.is_empty()).then_some(all)
}
