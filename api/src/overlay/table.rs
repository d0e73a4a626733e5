//! The table of a node's networks: rows by key, and indexes by address and name.
//!
//! Invariants: an index contains nothing that the rows do not imply; a removed network takes its
//! rows along.

use super::{NetworkRow, ServiceRow, ServingChange, TableChange, TaskRow};
use crate::id::{NetworkId, NodeId, ServiceId, TaskId};
use crate::network::ipv6_of;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

/// See the module's documentation.
#[derive(Debug, Clone, Default)]
pub struct Table {
    networks: BTreeMap<NetworkId, Arc<NetworkRow>>,
    services: BTreeMap<(NetworkId, ServiceId), ServiceRow>,
    tasks: BTreeMap<(NetworkId, TaskId), TaskRow>,
    by_service: BTreeSet<(NetworkId, ServiceId, TaskId)>,
    /// Number of rows with an interface, by node.
    linked: BTreeMap<NodeId, u32>,
    addresses: BTreeMap<Ipv4Addr, Key>,
    /// Owners of each name, in order. Most names have one, for which a set would take ten times the
    /// memory.
    pub(super) names: BTreeMap<String, Vec<(NetworkId, Key)>>,
}

/// Row that an address or a name belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Service(NetworkId, ServiceId),
    Task(NetworkId, TaskId),
}

/// Owner of an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner<'a> {
    Vip(&'a ServiceRow),
    Task(&'a TaskRow),
}

impl Table {
    /// Applies a change: removals first, then rows.
    pub fn apply(&mut self, change: &TableChange) {
        if change.complete {
            *self = Self::default();
        }
        for network in &change.removed_networks {
            self.remove_network(network);
        }
        for key in &change.removed_services {
            self.remove_service(key);
        }
        for key in &change.removed_tasks {
            self.remove_task(key);
        }
        for row in &change.networks {
            self.networks.insert(row.id, row.clone());
        }
        for row in &change.services {
            self.put_service(row.clone());
        }
        for row in &change.tasks {
            self.put_task(row.clone());
        }
    }

    /// Returns the whole row that a change leads to; none if no task has its address.
    pub fn changed_row(&self, change: &ServingChange) -> Option<TaskRow> {
        match self.owner(change.address.into())? {
            Owner::Task(row) => Some(TaskRow {
                serving: change.serving,
                ..row.clone()
            }),
            Owner::Vip(_) => None,
        }
    }

    fn remove_network(&mut self, network: &NetworkId) {
        self.networks.remove(network);
        let services: Vec<_> = self.services_of(network).map(|row| row.service).collect();
        for service in services {
            self.remove_service(&(*network, service));
        }
        let tasks: Vec<_> = self.tasks_of(network).map(|row| row.task).collect();
        for task in tasks {
            self.remove_task(&(*network, task));
        }
    }

    fn put_service(&mut self, row: ServiceRow) {
        let key = (row.network, row.service);
        self.remove_service(&key);
        let index = Key::Service(key.0, key.1);
        if let Some(vip) = row.vip {
            self.addresses.insert(vip, index);
        }
        for name in &row.names {
            self.name(name, key.0, index);
        }
        self.services.insert(key, row);
    }

    fn remove_service(&mut self, key: &(NetworkId, ServiceId)) {
        let Some(row) = self.services.remove(key) else {
            return;
        };
        let index = Key::Service(key.0, key.1);
        if let Some(vip) = row.vip {
            self.release(vip, index);
        }
        for name in &row.names {
            self.unname(name, key.0, index);
        }
    }

    fn put_task(&mut self, row: TaskRow) {
        let key = (row.network, row.task);
        let index = Key::Task(key.0, key.1);
        // Most rows arrive again because their task begins or ceases to serve, which is in no index.
        if let Some(known) = self.tasks.get_mut(&key) {
            known.serving = row.serving;
            if *known == row {
                self.addresses.insert(row.address, index);
                return;
            }
        }
        self.remove_task(&key);
        self.addresses.insert(row.address, index);
        for name in row.container_names() {
            self.name(&name, key.0, index);
        }
        self.by_service.insert((key.0, row.service, key.1));
        if !row.relayed {
            *self.linked.entry(row.node).or_default() += 1;
        }
        self.tasks.insert(key, row);
    }

    fn remove_task(&mut self, key: &(NetworkId, TaskId)) {
        let Some(row) = self.tasks.remove(key) else {
            return;
        };
        let index = Key::Task(key.0, key.1);
        self.release(row.address, index);
        for name in row.container_names() {
            self.unname(&name, key.0, index);
        }
        self.by_service.remove(&(key.0, row.service, key.1));
        if !row.relayed {
            self.unlink(row.node);
        }
    }

    fn unlink(&mut self, node: NodeId) {
        let Some(rows) = self.linked.get_mut(&node) else {
            return;
        };
        *rows = rows.saturating_sub(1);
        if *rows == 0 {
            self.linked.remove(&node);
        }
    }

    /// Nodes with tasks that have interfaces in the networks, not relayed streams.
    pub fn linked_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.linked.keys().copied()
    }

    /// Removes an address unless it has another owner by now.
    fn release(&mut self, address: Ipv4Addr, owner: Key) {
        if self.addresses.get(&address) == Some(&owner) {
            self.addresses.remove(&address);
        }
    }

    fn name(&mut self, name: &str, network: NetworkId, key: Key) {
        let keys = self.names.entry(name.to_ascii_lowercase());
        let keys = keys.or_insert_with(|| vec![(network, key)]);
        if let Err(index) = keys.binary_search(&(network, key)) {
            keys.insert(index, (network, key));
        }
    }

    fn unname(&mut self, name: &str, network: NetworkId, key: Key) {
        let name = name.to_ascii_lowercase();
        if let Some(keys) = self.names.get_mut(&name) {
            if let Ok(index) = keys.binary_search(&(network, key)) {
                keys.remove(index);
            }
            if keys.is_empty() {
                self.names.remove(&name);
            }
        }
    }

    /// All networks, by id.
    pub fn networks(&self) -> impl Iterator<Item = &Arc<NetworkRow>> {
        self.networks.values()
    }

    /// One network.
    pub fn network(&self, id: &NetworkId) -> Option<&Arc<NetworkRow>> {
        self.networks.get(id)
    }

    /// One service in a network.
    pub fn service(&self, network: NetworkId, service: ServiceId) -> Option<&ServiceRow> {
        self.services.get(&(network, service))
    }

    /// One task in a network.
    pub fn task(&self, network: NetworkId, task: TaskId) -> Option<&TaskRow> {
        self.tasks.get(&(network, task))
    }

    /// All services, by network.
    pub fn services(&self) -> impl Iterator<Item = &ServiceRow> {
        self.services.values()
    }

    /// All tasks, by network.
    pub fn tasks(&self) -> impl Iterator<Item = &TaskRow> {
        self.tasks.values()
    }

    /// Services in a network.
    pub fn services_of(&self, network: &NetworkId) -> impl Iterator<Item = &ServiceRow> {
        let bounds = (*network, ServiceId::from_bytes([0; 16]))
            ..=(*network, ServiceId::from_bytes([u8::MAX; 16]));
        self.services.range(bounds).map(|(_, row)| row)
    }

    /// Tasks in a network.
    pub fn tasks_of(&self, network: &NetworkId) -> impl Iterator<Item = &TaskRow> {
        let bounds =
            (*network, TaskId::from_bytes([0; 16]))..=(*network, TaskId::from_bytes([u8::MAX; 16]));
        self.tasks.range(bounds).map(|(_, row)| row)
    }

    /// Addresses of a service's serving tasks in a network, by task.
    pub fn backends(
        &self,
        network: NetworkId,
        service: ServiceId,
    ) -> impl Iterator<Item = Ipv4Addr> {
        self.serving(network, service).map(|row| row.address)
    }

    pub(super) fn serving(
        &self,
        network: NetworkId,
        service: ServiceId,
    ) -> impl Iterator<Item = &TaskRow> {
        let bounds = (network, service, TaskId::from_bytes([0; 16]))
            ..=(network, service, TaskId::from_bytes([u8::MAX; 16]));
        self.by_service
            .range(bounds)
            .filter_map(|(network, _, task)| self.tasks.get(&(*network, *task)))
            .filter(|row| row.serving)
    }

    /// Owner of an address of either family.
    pub fn owner(&self, address: IpAddr) -> Option<Owner<'_>> {
        let four = match address.to_canonical() {
            IpAddr::V4(four) => four,
            IpAddr::V6(six) => self.ipv4_of(six)?,
        };
        match self.addresses.get(&four)? {
            Key::Service(network, service) => self.service(*network, *service).map(Owner::Vip),
            Key::Task(network, task) => self.task(*network, *task).map(Owner::Task),
        }
    }

    /// IPv4 address that an IPv6 address of a network belongs to.
    pub fn ipv4_of(&self, address: Ipv6Addr) -> Option<Ipv4Addr> {
        let low = u32::try_from(u128::from(address) & u128::from(u32::MAX)).ok()?;
        let four = Ipv4Addr::from(low);
        let is_own = |row: &&Arc<NetworkRow>| {
            row.ipv6
                .is_some_and(|range| ipv6_of(&range, four) == Some(address))
        };
        self.networks.values().find(is_own).map(|_| four)
    }

    /// IPv6 address that belongs to an IPv4 address of a network.
    pub fn ipv6_of(&self, network: &NetworkId, address: Ipv4Addr) -> Option<Ipv6Addr> {
        ipv6_of(self.networks.get(network)?.ipv6.as_ref()?, address)
    }
}

impl TaskRow {
    /// DNS names of the task's container: its name, its host name, and the first digits of its id.
    pub(super) fn container_names(&self) -> impl Iterator<Item = String> {
        // The first 12 digits of the container's id.
        let id = format!("{:012x}", u128::from_be_bytes(*self.task.as_bytes()) >> 80);
        let own = [self.name.clone(), self.hostname.clone(), id];
        own.into_iter().filter(|name| !name.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overlay::dns::tests::{id, table, task};

    #[test]
    fn removed_networks_take_their_rows_along() {
        let mut table = table();
        table.apply(&TableChange {
            removed_networks: vec![id(1).into()],
            ..TableChange::default()
        });
        assert_eq!(table.networks().count(), 1);
        assert!(table.tasks().all(|row| row.network == id(2).into()));
        assert_eq!(table.owner("10.0.1.3".parse().unwrap()), None);
        table.apply(&TableChange {
            complete: true,
            ..TableChange::default()
        });
        assert!(table.addresses.is_empty() && table.names.is_empty());
        assert_eq!(table.linked_nodes().count(), 0);
    }

    #[test]
    fn linked_nodes_follow_the_tasks() {
        let mut table = table();
        let by_rows = |table: &Table| -> BTreeSet<NodeId> {
            let linked = table.tasks().filter(|row| !row.relayed);
            linked.map(|row| row.node).collect()
        };
        let linked = |table: &Table| -> BTreeSet<NodeId> { table.linked_nodes().collect() };
        assert_eq!(linked(&table), by_rows(&table));
        let moved = TaskRow {
            node: id(7).into(),
            ..task(1, 9, 3, "10.0.1.9")
        };
        let relayed = TaskRow {
            relayed: true,
            ..moved.clone()
        };
        for row in [moved, relayed] {
            table.apply(&TableChange {
                tasks: vec![row],
                ..TableChange::default()
            });
            assert_eq!(linked(&table), by_rows(&table));
        }
    }

    #[test]
    fn address_has_its_newest_owner() {
        let mut table = table();
        let newer = task(1, 9, 3, "10.0.1.3");
        table.apply(&TableChange {
            tasks: vec![newer.clone()],
            ..TableChange::default()
        });
        table.apply(&TableChange {
            removed_tasks: vec![(id(1).into(), id(11).into())],
            ..TableChange::default()
        });
        let found = table.owner("10.0.1.3".parse().unwrap());
        assert_eq!(found, Some(Owner::Task(&newer)));
    }

    #[test]
    fn both_families_have_the_same_owner() {
        let table = table();
        let six = table.ipv6_of(&id(2).into(), "10.0.2.3".parse().unwrap());
        assert_eq!(six, Some("fd00:2::a00:203".parse().unwrap()));
        let [four, six] = ["10.0.2.3", "fd00:2::a00:203"].map(|text| text.parse().unwrap());
        assert!(table.owner(four).is_some());
        assert_eq!(table.owner(four), table.owner(six));
        assert_eq!(table.owner("fd00:3::a00:203".parse().unwrap()), None);
    }
}
