//! Addresses in networks: those of tasks, the VIPs of services, and the owner of each. Those of
//! standalone containers are in `containers.rs`.
//!
//! Invariants: an address has one owner in the whole swarm, whatever an entry contains. A task has
//! addresses from its placement to its termination. A service keeps its VIPs until it is deleted, with its
//! last task, or `SetVips` leaves them out. The index of owners follows from tasks, services and
//! containers.
//! Never: chooses an address.

use super::{ChangeSet, Store};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use wsw_api::id::{NetworkId, ServiceId, TaskId};
use wsw_api::network::{AllocatedPool, Allocation, Network, NetworkAddress};
use wsw_api::object::Service;
use wsw_api::service_labels;
use wsw_api::spec::EndpointMode;

/// Owner of an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressOwner {
    Task(TaskId),
    Service(ServiceId),
    /// A standalone container.
    Container(TaskId),
}

/// Networks in which the service needs a VIP.
pub(crate) fn vip_networks(service: &Service) -> impl Iterator<Item = NetworkId> + '_ {
    let networks = match service.spec.endpoint.mode {
        EndpointMode::Vip => service.spec.task.networks.as_slice(),
        EndpointMode::DnsRoundRobin => &[],
    };
    let overlays = networks.iter().filter(|own| own.on_node.is_none());
    overlays.map(|attachment| attachment.network)
}

/// True if the service has a VIP in each network that needs one, and no others.
pub(crate) fn has_its_vips(service: &Service) -> bool {
    let owned = service.vips.iter().map(|vip| vip.network);
    let mut asked = service_labels::vips(&service.spec.annotations.labels);
    owned.eq(vip_networks(service))
        && asked.all(|address| service.vips.iter().any(|vip| vip.address == address))
}

impl Store {
    /// Addresses of a task, in the order of its template's attachments. Empty before the task is
    /// placed and after its termination, and for tasks that an earlier version placed.
    pub fn addresses(&self, task: &TaskId) -> &[NetworkAddress] {
        self.addresses
            .get(task)
            .map_or(&[], |addresses| &addresses[..])
    }

    /// Owner of an address; none if it is free.
    pub fn address_owner(&self, address: Ipv4Addr) -> Option<AddressOwner> {
        self.address_owners.get(&address).copied()
    }

    /// Services that can use a free address although none of their tasks waits for a node: a VIP is
    /// missing, or an update starts new tasks beside old ones.
    pub(crate) fn address_seekers(&self) -> impl Iterator<Item = ServiceId> + '_ {
        self.address_seekers.iter().copied()
    }

    /// Addresses between two bounds that have an owner, in order.
    pub(crate) fn owned_addresses(&self, first: u32, last: u32) -> impl Iterator<Item = u32> + '_ {
        let bounds = (first <= last).then(|| Ipv4Addr::from(first)..=Ipv4Addr::from(last));
        let owned = bounds.map(|bounds| self.address_owners.range(bounds));
        owned
            .into_iter()
            .flatten()
            .map(|(address, _)| u32::from(*address))
    }

    /// Number of addresses in the network's subnets that have an owner.
    pub(crate) fn owned_in(&self, allocation: &Allocation) -> usize {
        let bounds = allocation
            .pools
            .iter()
            .filter_map(|pool| pool.subnet.bounds_v4());
        bounds
            .map(|(first, last)| self.owned_addresses(first, last).count())
            .sum()
    }

    /// Number of tasks with an address in the network.
    pub(super) fn tasks_in(&self, network: &Network) -> usize {
        let allocation = network.allocation.as_deref();
        let pools = allocation
            .into_iter()
            .flat_map(|allocation| &allocation.pools);
        let bounds = pools.filter_map(|pool| pool.subnet.bounds_v4());
        let owned = bounds.flat_map(|(first, last)| self.owned_addresses(first, last));
        let is_attached = |address: &u32| match self.address_owner(Ipv4Addr::from(*address)) {
            // Another network may have the same subnet by now.
            Some(AddressOwner::Task(task)) => {
                let mut addresses = self.addresses(&task).iter();
                addresses.any(|own| own.network == network.id && u32::from(own.address) == *address)
            }
            _ => false,
        };
        owned.filter(is_attached).count()
    }

    /// Free addresses of a network in the order in which they are to be allocated. A later pool
    /// follows when the earlier ones have none left.
    pub(crate) fn free_addresses<'a>(
        &'a self,
        allocation: &'a Allocation,
    ) -> impl Iterator<Item = Ipv4Addr> + 'a {
        let cursor = u32::from(allocation.cursor);
        let (pools, asked) = (allocation.pools.iter(), self.asked_vips());
        pools
            .flat_map(move |pool| self.free_in(pool, cursor))
            .map(Ipv4Addr::from)
            .filter(move |address| !asked.contains(address))
    }

    /// Virtual IPs that services ask for and do not have yet, those of releases in progress among them.
    fn asked_vips(&self) -> BTreeSet<Ipv4Addr> {
        let seekers = self.address_seekers.iter();
        let seekers = seekers.filter_map(|id| Some(&self.service(id)?.spec));
        let releases = self.releases().filter(|it| it.head.state.is_in_progress());
        let specs = seekers.chain(releases.flat_map(|release| release.specs()));
        specs
            .flat_map(|spec| service_labels::vips(&spec.annotations.labels))
            .collect()
    }

    /// Free addresses of a pool: those behind the cursor, then those before it.
    fn free_in<'a>(
        &'a self,
        pool: &'a AllocatedPool,
        cursor: u32,
    ) -> impl Iterator<Item = u32> + 'a {
        // IPv6 ranges are not in pools; their bounds would be empty.
        let (first, last) = pool.range.bounds_v4().unwrap_or((1, 0));
        let is_inside = (first..=last).contains(&cursor);
        let start = if is_inside {
            cursor.saturating_add(1)
        } else {
            first
        };
        let (network, broadcast) = pool.subnet.bounds_v4().unwrap_or_default();
        let reserved = pool.reserved.iter().chain([&pool.gateway]);
        let mut excluded: BTreeSet<u32> = reserved.map(|address| u32::from(*address)).collect();
        excluded.extend([network, broadcast]);
        self.gaps(start, last)
            .chain(self.gaps(first, start.saturating_sub(1)))
            .filter(move |address| !excluded.contains(address))
    }

    /// Addresses between two bounds without an owner. It walks along the owned ones, so that a full
    /// range costs one step per address.
    fn gaps(&self, first: u32, last: u32) -> impl Iterator<Item = u32> + '_ {
        let mut owned = self.owned_addresses(first, last).peekable();
        (first..=last).filter(move |address| owned.next_if_eq(address).is_none())
    }

    /// True if the address is one of the network's and has no owner.
    pub(crate) fn is_free_in(&self, network: &NetworkId, address: Ipv4Addr) -> bool {
        self.is_in(network, address) && !self.address_owners.contains_key(&address)
    }

    fn is_in(&self, network: &NetworkId, address: Ipv4Addr) -> bool {
        let network = self.networks.get(network);
        let allocation = network.and_then(|network| network.allocation.as_ref());
        allocation.is_some_and(|allocation| {
            let mut pools = allocation.pools.iter();
            pools.any(|pool| pool.subnet.contains(IpAddr::V4(address)))
        })
    }

    /// Gives addresses in a network to tasks that the same entry places.
    pub(super) fn attach(
        &mut self,
        network: &NetworkId,
        rows: &[(TaskId, Ipv4Addr)],
        touched: &mut ChangeSet,
    ) {
        let mut last = None;
        for (id, address) in rows {
            let added = NetworkAddress {
                network: *network,
                address: *address,
            };
            if self.is_free_in(network, *address) && self.add_address(id, added) {
                let owner = AddressOwner::Task(*id);
                self.address_owners.insert(*address, owner);
                touched.attachments.insert((*network, *id));
                last = Some(*address);
            }
        }
        if let Some(last) = last {
            self.move_cursor(network, last);
        }
    }

    /// Adds an address at the index of its network in the task's template. Returns false if the task
    /// has no entry for it.
    fn add_address(&mut self, id: &TaskId, added: NetworkAddress) -> bool {
        let task = self.tasks.get(id);
        let Some(task) = task.filter(|task| task.is_placed() && task.status.state.is_live()) else {
            return false;
        };
        let Some(row) = self.templates.get(&(task.service, task.template)) else {
            return false;
        };
        let position_of = |network: &NetworkId| {
            let mut attachments = row.template.spec.networks.iter();
            attachments.position(|attachment| attachment.network == *network)
        };
        let mut addresses = self.addresses(id).to_vec();
        let is_attached = addresses.iter().any(|old| old.network == added.network);
        if is_attached || position_of(&added.network).is_none() {
            return false;
        }
        addresses.push(added);
        addresses.sort_by_key(|address| position_of(&address.network));
        self.addresses.insert(*id, addresses.into());
        true
    }

    /// Adds the addresses of a task from a snapshot.
    pub(super) fn insert_addresses(&mut self, task: TaskId, addresses: Arc<[NetworkAddress]>) {
        let owned = addresses.iter().map(|owned| owned.address);
        self.address_owners
            .extend(owned.map(|address| (address, AddressOwner::Task(task))));
        for own in addresses.iter() {
            if let Some((_, tasks)) = self.retired_networks.get_mut(&own.network) {
                *tasks += 1;
            }
        }
        self.addresses.insert(task, addresses);
    }

    /// Records that the rows of a task in its networks changed.
    pub(super) fn touch_attachments(&self, id: &TaskId, touched: &mut ChangeSet) {
        let networks = self.addresses(id).iter().map(|address| address.network);
        touched
            .attachments
            .extend(networks.map(|network| (network, *id)));
    }

    /// Releases the addresses of a task that has terminated or was removed.
    pub(super) fn detach(&mut self, id: &TaskId, touched: &mut ChangeSet) {
        // Most tasks have none, and a removal copies a part of the map even then.
        let Some(addresses) = self.addresses.get(id).cloned() else {
            return;
        };
        self.addresses.remove(id);
        for owned in addresses.iter() {
            self.address_owners.remove(&owned.address);
            touched.attachments.insert((owned.network, *id));
            self.leave_retired(&owned.network);
        }
        touched.capacity = true;
    }

    /// Forgets a removed network with its last task.
    fn leave_retired(&mut self, network: &NetworkId) {
        let Some((_, tasks)) = self.retired_networks.get_mut(network) else {
            return;
        };
        *tasks = tasks.saturating_sub(1);
        if *tasks == 0 {
            self.retired_networks.remove(network);
        }
    }

    /// Replaces the VIPs of a service. Those that belong to others or to no network are left out.
    pub(super) fn set_vips(
        &mut self,
        id: &ServiceId,
        vips: &[NetworkAddress],
        touched: &mut ChangeSet,
    ) {
        let Some(old) = self.services.get(id).cloned() else {
            return;
        };
        let mut service = (*old).clone();
        service.vips.clear();
        for vip in vips {
            let is_known = old.vips.contains(vip) && self.is_in(&vip.network, vip.address);
            let is_second = service
                .vips
                .iter()
                .any(|other| other.network == vip.network);
            if is_second || !(is_known || self.is_free_in(&vip.network, vip.address)) {
                continue;
            }
            if !is_known {
                self.move_cursor(&vip.network, vip.address);
            }
            let owner = AddressOwner::Service(*id);
            self.address_owners.insert(vip.address, owner);
            service.vips.push(*vip);
        }
        let mut released = old.vips.clone();
        released.retain(|vip| !service.vips.contains(vip));
        self.release_vips(&released, touched);
        // The version stays: otherwise the next write of the service's user would be "out of
        // sequence".
        self.index_seeker(&service);
        touched.services.insert(*id);
        self.services.insert(*id, Arc::new(service));
    }

    /// Adds the VIPs of a service from a snapshot to the index.
    pub(super) fn own_vips(&mut self, service: &Service) {
        let owner = AddressOwner::Service(service.id);
        let vips = service.vips.iter();
        self.address_owners
            .extend(vips.map(|vip| (vip.address, owner)));
    }

    pub(super) fn release_vips(&mut self, vips: &[NetworkAddress], touched: &mut ChangeSet) {
        for vip in vips {
            self.address_owners.remove(&vip.address);
            touched.capacity = true;
        }
    }

    pub(super) fn index_seeker(&mut self, service: &Service) {
        let status = service.update_status.as_ref();
        let is_updating = status.is_some_and(|status| status.completed_at.is_none())
            && !service.spec.task.networks.is_empty();
        if !service.pending_delete && (is_updating || !has_its_vips(service)) {
            self.address_seekers.insert(service.id);
        } else {
            self.address_seekers.remove(&service.id);
        }
    }
}
