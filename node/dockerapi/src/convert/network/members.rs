//! Members of a network as `docker network inspect` shows them: the nodes with tasks in it, and its
//! services with their running tasks.

use crate::convert::predefined::derived_id;
use crate::convert::task::container_id;
use crate::resolve::service_name;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use wsw_api::spec::PublishMode;
use wsw_api::{NetworkId, Node, NodeId, Service, Task, TaskState};
use wsw_engine_types::{Map, network as api};
use wsw_planner::Store;

/// Digits of a node's id in the name of a peer, as many as Docker shows.
const PEER_NAME: usize = 12;

/// Returns the tasks that have an address in the network.
fn attached<'a>(
    store: &'a Store,
    network: &'a NetworkId,
) -> impl Iterator<Item = (&'a Arc<Task>, Ipv4Addr)> {
    store.tasks().filter_map(move |task| {
        let mut addresses = store.addresses(&task.id).iter();
        let own = addresses.find(|own| own.network == *network)?;
        Some((task, own.address))
    })
}

/// Returns the nodes with tasks or standalone containers in the network.
pub fn peers(store: &Store, network: &NetworkId) -> Vec<api::Peer> {
    let containers = store.containers_in(network).map(|found| found.node);
    let nodes: BTreeSet<NodeId> = attached(store, network)
        .filter_map(|(task, _)| task.node)
        .chain(containers)
        .collect();
    let write = |node: &Arc<Node>| api::Peer {
        name: node.id.to_string().chars().take(PEER_NAME).collect(),
        ip: node.status.addr.clone(),
    };
    let nodes = nodes.iter().filter_map(|id| store.node(id));
    nodes.map(write).collect()
}

/// Returns the addresses that the swarm has assigned in the network.
pub fn addresses(store: &Store, network: &NetworkId) -> Vec<Ipv4Addr> {
    let vips = store.services().flat_map(|service| &service.vips);
    let vips = vips
        .filter(|vip| vip.network == *network)
        .map(|vip| vip.address);
    let containers = store.containers_in(network).map(|found| found.address);
    let tasks = attached(store, network).map(|(_, address)| address);
    vips.chain(containers).chain(tasks).collect()
}

/// Returns the services in the network by name.
pub fn services(store: &Store, network: &NetworkId) -> BTreeMap<String, api::AttachedService> {
    let is_attached = |service: &&Arc<Service>| {
        let mut networks = service.spec.task.networks.iter();
        !service.pending_delete && networks.any(|attachment| attachment.network == *network)
    };
    let mut services: BTreeMap<_, _> = store
        .services()
        .filter(is_attached)
        .map(|service| (service.name().to_owned(), write_service(service, network)))
        .collect();
    let tasks = attached(store, network);
    for (task, address) in tasks.filter(|(task, _)| task.status.state == TaskState::Running) {
        let name = service_name(store, task);
        if let Some(service) = services.get_mut(name) {
            let task = write_task(store, network, task, name, address);
            service.tasks.push(task);
        }
    }
    services
}

/// Converts a service without its tasks. `LocalLBIndex` is zero: it numbers Docker's balancers.
fn write_service(service: &Service, network: &NetworkId) -> api::AttachedService {
    let vip = service.vips.iter().find(|vip| vip.network == *network);
    let ports = service
        .ports
        .iter()
        .filter(|port| port.mode == PublishMode::Ingress);
    api::AttachedService {
        vip: vip.map(|vip| vip.address.to_string()).unwrap_or_default(),
        ports: ports
            .map(|port| format!("Target: {}, Publish: {}", port.target, port.published))
            .collect(),
        balancer: 0,
        tasks: Vec::new(),
    }
}

fn write_task(
    store: &Store,
    network: &NetworkId,
    task: &Task,
    service: &str,
    address: Ipv4Addr,
) -> api::AttachedTask {
    let node = task.node.as_ref().and_then(|id| store.node(id));
    let node_ip = node.map(|node| node.status.addr.clone());
    api::AttachedTask {
        name: task.name(service),
        endpoint_id: derived_id(&[&container_id(task.id), &network.to_string()]),
        ip: address.to_string(),
        info: Map::from([("Host IP".to_owned(), node_ip.unwrap_or_default())]),
    }
}
