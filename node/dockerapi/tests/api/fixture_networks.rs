//! Addresses of the in-memory backend: each service has a VIP and each task an address in its
//! networks, given out in turn.

use super::Fixture;
use std::net::Ipv4Addr;
use std::sync::Arc;
use wsw_api::entry::Change;
use wsw_api::network::NetworkAddress;
use wsw_api::overlay::Attachment;
use wsw_api::spec::EndpointMode;
use wsw_api::{NetworkId, ServiceId, TaskId};
use wsw_planner::Store;
use wsw_planner::store::network_row;

/// Returns the first free address behind the one that was allocated last.
pub fn next(store: &Store, network: NetworkId) -> NetworkAddress {
    let allocation = store.network(&network).unwrap().allocation.clone().unwrap();
    let is_free = |address: &Ipv4Addr| {
        let is_gateway = allocation.pools.iter().any(|pool| pool.gateway == *address);
        !is_gateway && store.address_owner(*address).is_none()
    };
    let mut behind = (u32::from(allocation.cursor) + 1..).map(Ipv4Addr::from);
    NetworkAddress {
        network,
        address: behind.find(is_free).unwrap(),
    }
}

/// Returns the attachments of a task to those of its networks that still exist.
pub fn links(store: &Store, task: TaskId) -> Vec<Attachment> {
    let link = |owned: &NetworkAddress| {
        let network = store.network(&owned.network)?;
        Some(Attachment {
            network: Arc::new(network_row(network)?),
            address: owned.address,
        })
    };
    store.addresses(&task).iter().filter_map(link).collect()
}

impl Fixture {
    /// Allocates the missing addresses of a service and its tasks.
    pub(super) fn allocate(&self, id: ServiceId) {
        let store = self.store();
        // Refused, or removed at once.
        let Some(service) = store.service(&id) else {
            return;
        };
        let attachments = service.spec.task.networks.iter();
        let networks = attachments.map(|found| found.network);
        let has_addresses = |network: &NetworkId| {
            let network = store.network(network);
            network.is_some_and(|network| network.allocation.is_some())
        };
        let networks: Vec<NetworkId> = networks.filter(has_addresses).collect();
        let vip = |network: &NetworkId| {
            let known = service.vips.iter().find(|vip| vip.network == *network);
            known.copied().unwrap_or_else(|| next(&store, *network))
        };
        let vips = match service.spec.endpoint.mode {
            EndpointMode::Vip => networks.iter().map(vip).collect(),
            EndpointMode::DnsRoundRobin => Vec::new(),
        };
        if vips != service.vips {
            self.apply(vec![Change::SetVips { service: id, vips }]);
        }
        let tasks: Vec<TaskId> = store.tasks_of_service(&id).map(|task| task.id).collect();
        for task in tasks {
            for network in &networks {
                self.attach(task, *network);
            }
        }
    }

    fn attach(&self, task: TaskId, network: NetworkId) {
        let store = self.store();
        let mut owned = store.addresses(&task).iter();
        if owned.all(|owned| owned.network != network) {
            let rows = vec![(task, next(&store, network).address)];
            self.apply(vec![Change::Attach { network, rows }]);
        }
    }
}
