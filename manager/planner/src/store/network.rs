//! Networks in the store: reads, changes, the services that use a network, and its row for nodes.
//!
//! Invariants: names are unique; the number and the subnets of a network never change.

use super::{ChangeSet, Store};
use std::net::Ipv4Addr;
use std::sync::Arc;
use wsw_api::feature::Feature;
use wsw_api::id::{NetworkId, ServiceId};
use wsw_api::network::{Allocation, Network, NetworkScope, NetworkSpec};
use wsw_api::overlay::{
    DEFAULT_MTU, FRAME_OVERHEAD, MTU_OPTION, NetworkRow, PLAIN_OPTION, PoolRow,
};
use wsw_api::spec::TaskSpec;
use wsw_api::subnet::Subnet;

/// Smallest MTU of containers' interfaces: IPv6 needs it.
const MIN_MTU: u16 = 1_280;
/// Smallest MTU of any link with IPv4.
const MIN_WIRE_MTU: u16 = 68;

/// MTU of the containers' interfaces. The option has that of the wire between nodes; the error
/// names it.
pub(crate) fn mtu(spec: &NetworkSpec) -> Result<u16, String> {
    let Some(text) = spec.options.get(MTU_OPTION) else {
        return Ok(DEFAULT_MTU);
    };
    match text.parse::<u16>() {
        Ok(wire) if wire >= MIN_MTU + FRAME_OVERHEAD => Ok(wire - FRAME_OVERHEAD),
        // Nodes find the MTU of a path themselves, and split the packets that exceed it.
        Ok(MIN_WIRE_MTU..) => Ok(DEFAULT_MTU),
        _ => Err(format!(
            "{MTU_OPTION}: {text:?} is not a packet size of the wire between nodes; use {MIN_WIRE_MTU} to {}",
            u16::MAX
        )),
    }
}

/// The network as nodes see it; none before it has addresses.
pub fn network_row(network: &Network) -> Option<NetworkRow> {
    let allocation = network.allocation.as_ref()?;
    let pools = allocation.pools.iter().map(|pool| PoolRow {
        subnet: pool.subnet,
        gateway: pool.gateway,
    });
    let plain = network.spec.options.get(PLAIN_OPTION);
    Some(NetworkRow {
        id: network.id,
        name: network.name().to_owned(),
        pools: pools.collect(),
        ipv6: allocation.ipv6,
        // An earlier version accepted any text.
        mtu: mtu(&network.spec).unwrap_or(DEFAULT_MTU),
        internal: network.spec.internal,
        number: allocation.number,
        plain: plain.is_some_and(|text| !matches!(text.as_str(), "false" | "0")),
    })
}

/// Subnets of a network: those that its user named, and the allocated ones.
pub(crate) fn subnets_of(network: &Network) -> impl Iterator<Item = Subnet> + '_ {
    let named = network.spec.ipam.pools.iter();
    let named = named.filter_map(|pool| pool.subnet.parse().ok());
    let allocation = network.allocation.as_deref();
    let allocated = allocation.into_iter().flat_map(|allocation| {
        let pools = allocation.pools.iter().map(|pool| pool.subnet);
        pools.chain(allocation.ipv6)
    });
    named.chain(allocated)
}

/// Keys of a network in the index of subnets.
fn subnet_keys(network: &Network) -> impl Iterator<Item = ((u32, u32), NetworkId)> + '_ {
    subnets_of(network)
        .filter(|_| network.spec.scope == NetworkScope::Swarm)
        .filter_map(|subnet| Some((subnet.bounds_v4()?, network.id)))
}

impl Store {
    /// All networks, by id.
    pub fn networks(&self) -> impl Iterator<Item = &Arc<Network>> + '_ {
        self.networks.values()
    }

    /// One network.
    pub fn network(&self, id: &NetworkId) -> Option<&Arc<Network>> {
        self.networks.get(id)
    }

    /// The network of this name.
    pub fn network_by_name(&self, name: &str) -> Option<&Arc<Network>> {
        self.network_names
            .get(name)
            .and_then(|id| self.networks.get(id))
    }

    /// Numbers of all networks, in order.
    pub(crate) fn network_numbers(&self) -> impl DoubleEndedIterator<Item = u32> + '_ {
        self.network_numbers.iter().map(|(number, _)| *number)
    }

    /// First and last address of each IPv4 subnet of the swarm's networks, in order.
    pub(crate) fn subnets(&self) -> impl Iterator<Item = (u32, u32)> + '_ {
        self.subnets.iter().map(|(bounds, _)| *bounds)
    }

    /// A service that is attached to the network by its current spec, or by the previous one while
    /// that is needed.
    pub fn network_user(&self, id: &NetworkId) -> Option<ServiceId> {
        let users =
            (*id, ServiceId::from_bytes([0; 16]))..=(*id, ServiceId::from_bytes([u8::MAX; 16]));
        self.network_users
            .range(users)
            .map(|(_, service)| *service)
            .find(|service| {
                !self.knows(Feature::PayloadRotation) || self.needs_network(service, id)
            })
    }

    fn needs_network(&self, service: &ServiceId, id: &NetworkId) -> bool {
        let attaches = |task: &TaskSpec| task.networks.iter().any(|it| it.network == *id);
        let wanted = self
            .tasks_of_service(service)
            .filter(|task| task.is_runnable());
        let mut templates = wanted.filter_map(|task| self.template(service, task.template));
        self.service(service)
            .is_some_and(|it| attaches(&it.spec.task))
            || templates.any(|template| attaches(&template.spec))
    }

    /// Networks of the swarm that have no addresses yet: an earlier version created them.
    pub(crate) fn unallocated_networks(&self) -> impl Iterator<Item = &Arc<Network>> + '_ {
        self.unallocated
            .iter()
            .filter_map(|id| self.networks.get(id))
    }

    pub(super) fn put_network(&mut self, network: &Network, touched: &mut ChangeSet) {
        if self
            .network_by_name(network.name())
            .is_some_and(|other| other.id != network.id)
        {
            return;
        }
        let mut network = network.clone();
        let old = self.take_network(&network.id);
        if let Some(old) = &old {
            let kept = old.allocation.clone();
            network.allocation = kept.or(network.allocation);
        }
        network.meta = self.stamp(old.map(|old| old.meta));
        touched.networks.insert(network.id);
        self.insert_network(Arc::new(network));
    }

    /// Adds a row and its index entries.
    pub(super) fn insert_network(&mut self, network: Arc<Network>) {
        let id = network.id;
        self.retired_networks.remove(&id);
        self.network_names.insert(network.name().into(), id);
        if network.spec.is_overlay() && network.allocation.is_none() {
            self.unallocated.insert(id);
        }
        if let Some(allocation) = &network.allocation {
            self.network_numbers.insert((allocation.number, id));
        }
        self.subnets.extend(subnet_keys(&network));
        self.networks.insert(id, network);
    }

    /// Removes a row and its index entries.
    fn take_network(&mut self, id: &NetworkId) -> Option<Arc<Network>> {
        let network = self.networks.remove(id)?;
        self.network_names.remove(network.name());
        self.unallocated.remove(id);
        if let Some(allocation) = &network.allocation {
            self.network_numbers.remove(&(allocation.number, *id));
        }
        for key in subnet_keys(&network) {
            self.subnets.remove(&key);
        }
        Some(network)
    }

    pub(super) fn allocate_network(
        &mut self,
        id: &NetworkId,
        allocation: &Allocation,
        touched: &mut ChangeSet,
    ) {
        if self.unallocated.contains(id)
            && let Some(mut network) = self.take_network(id)
        {
            Arc::make_mut(&mut network).allocation = Some(Box::new(allocation.clone()));
            self.insert_network(network);
            touched.networks.insert(*id);
            // Tasks may wait for addresses in it.
            touched.capacity = true;
        }
    }

    /// Records the address that was allocated last.
    pub(super) fn move_cursor(&mut self, id: &NetworkId, address: Ipv4Addr) {
        let network = self.networks.get_mut(id).map(Arc::make_mut);
        if let Some(allocation) = network.and_then(|network| network.allocation.as_mut()) {
            allocation.cursor = address;
        }
    }

    /// Removed networks in which tasks are still stopping. Their nodes need the rows until then, also
    /// from a new leader.
    pub(crate) fn retired_networks(&self) -> impl Iterator<Item = &Arc<Network>> + '_ {
        self.retired_networks.values().map(|(network, _)| network)
    }

    /// One removed network in which tasks are still stopping.
    pub(crate) fn retired_network(&self, id: &NetworkId) -> Option<&Arc<Network>> {
        self.retired_networks.get(id).map(|(network, _)| network)
    }

    /// Removes a network without users. Tasks that are still stopping keep their addresses.
    pub(super) fn remove_network(&mut self, id: &NetworkId, touched: &mut ChangeSet) {
        if !self.is_network_used(id)
            && let Some(old) = self.take_network(id)
        {
            let tasks = self.tasks_in(&old);
            if tasks > 0 {
                self.retired_networks.insert(*id, (old, tasks));
            }
            touched.networks.insert(*id);
            // Another network may have waited for its subnet.
            touched.capacity = true;
        }
    }
}
