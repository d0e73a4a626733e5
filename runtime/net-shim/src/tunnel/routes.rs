//! Way of each packet: to which node it goes, and whether a node may send it.
//!
//! Owns: a small cache, so that a packet of a known connection needs no lock and no search.
//! Invariant: a cached answer is used only until the table changes.

use super::packet::Addresses;
use std::net::{IpAddr, Ipv6Addr};
use wsw_api::id::NodeId;
use wsw_api::overlay::{Owner, Table, TaskRow, bypass};

/// Connections whose answers are cached.
const SLOTS: usize = 256;

/// Node that a packet of this node's containers goes to.
pub fn next_hop(table: &Table, own: NodeId, addresses: &Addresses) -> Option<NodeId> {
    let row = task(table, addresses.destination)?;
    (row.node != own).then_some(row.node)
}

/// Destination of a packet that goes to a node itself, not to one of its tasks.
pub fn node_address(addresses: &Addresses) -> Option<Ipv6Addr> {
    match addresses.destination {
        IpAddr::V6(address) if bypass::is_in_range(address) => Some(address),
        _ => None,
    }
}

/// True if a node may send such a packet to this one: the source is one of its tasks, the
/// destination is one of ours, and both are in the same network; or the addresses are those of the
/// two nodes.
pub fn is_allowed(table: &Table, own: NodeId, peer: NodeId, addresses: &Addresses) -> bool {
    if let Some(destination) = node_address(addresses) {
        return destination == bypass::address(own) && addresses.source == bypass::address(peer);
    }
    let source = task(table, addresses.source).filter(|row| row.node == peer);
    let destination = task(table, addresses.destination).filter(|row| row.node == own);
    source
        .zip(destination)
        .is_some_and(|(source, destination)| source.network == destination.network)
}

/// Task with this address. An IPv6 address must be in the range of the task's own network.
fn task(table: &Table, address: IpAddr) -> Option<&TaskRow> {
    let Owner::Task(row) = table.owner(address)? else {
        return None;
    };
    let own = match address {
        IpAddr::V4(_) => Some(row.address.into()),
        IpAddr::V6(_) => table.ipv6_of(&row.network, row.address).map(IpAddr::V6),
    };
    (own == Some(address)).then_some(row)
}

/// Answers for recent packets.
#[derive(Debug)]
pub struct Cache<K, V> {
    version: u64,
    slots: Vec<Option<(K, Addresses, V)>>,
}

impl<K: Copy + PartialEq, V: Copy> Cache<K, V> {
    pub fn new() -> Self {
        Self {
            version: 0,
            slots: vec![None; SLOTS],
        }
    }

    /// Returns the cached answer or the one that `search` finds. `version` is the number of changes
    /// of the table, read before.
    pub fn get(
        &mut self,
        version: u64,
        key: K,
        addresses: &Addresses,
        search: impl FnOnce() -> V,
    ) -> V {
        if version != self.version {
            self.slots.fill(None);
            self.version = version;
        }
        let slot = self.slots.get_mut(slot(addresses));
        if let Some(Some((known, pair, answer))) = &slot
            && *known == key
            && pair == addresses
        {
            return *answer;
        }
        let answer = search();
        if let Some(slot) = slot {
            *slot = Some((key, *addresses, answer));
        }
        answer
    }
}

/// Slot of a pair of addresses, from the last bytes, in which the tasks of a network differ.
fn slot(addresses: &Addresses) -> usize {
    let last = |address: IpAddr| match address {
        IpAddr::V4(four) => u32::from(four),
        IpAddr::V6(six) => u128::from(six) as u32,
    };
    let mixed = last(addresses.source).rotate_left(5) ^ last(addresses.destination);
    (mixed ^ (mixed >> 8)) as usize % SLOTS
}

#[cfg(test)]
mod tests {
    use super::super::tests::{OTHER, OWN, table};
    use super::*;

    fn pair(source: &str, destination: &str) -> Addresses {
        Addresses {
            source: source.parse().unwrap(),
            destination: destination.parse().unwrap(),
        }
    }

    #[test]
    fn packets_go_to_the_node_of_their_task() {
        let table = table();
        for (destination, node) in [
            ("10.0.1.4", Some(OTHER)),
            ("fd00:1::a00:104", Some(OTHER)),
            // Own task, VIP, unknown addresses.
            ("10.0.1.3", None),
            ("10.0.1.2", None),
            ("10.0.1.9", None),
            ("fd00:2::a00:104", None),
            ("224.0.0.1", None),
        ] {
            let addresses = pair("10.0.1.3", destination);
            assert_eq!(next_hop(&table, OWN, &addresses), node, "{destination}");
        }
    }

    #[test]
    fn nodes_send_only_for_their_own_tasks() {
        let table = table();
        for (source, destination, expected) in [
            ("10.0.1.4", "10.0.1.3", true),
            ("fd00:1::a00:104", "fd00:1::a00:103", true),
            // A task of this node, of a third node, of another network; an unknown source.
            ("10.0.1.3", "10.0.1.3", false),
            ("10.0.1.5", "10.0.1.3", false),
            ("10.0.2.4", "10.0.1.3", false),
            ("10.0.1.9", "10.0.1.3", false),
            // Destinations on another node, or without a task.
            ("10.0.1.4", "10.0.1.5", false),
            ("10.0.1.4", "10.0.1.2", false),
            ("10.0.1.4", "127.0.0.1", false),
        ] {
            let addresses = pair(source, destination);
            let found = is_allowed(&table, OWN, OTHER, &addresses);
            assert_eq!(found, expected, "{source} {destination}");
        }
    }

    #[test]
    fn addresses_of_nodes_reach_only_each_other() {
        let table = table();
        let third = NodeId::from_bytes([3; 16]);
        let [own, other, third] = [OWN, OTHER, third].map(|id| bypass::address(id).to_string());
        for (source, destination, expected) in [
            (&*other, &*own, true),
            (&third, &own, false),
            (&other, &third, false),
            (&other, "fd00:1::a00:103", false),
            ("fd00:1::a00:104", &own, false),
        ] {
            let found = is_allowed(&table, OWN, OTHER, &pair(source, destination));
            assert_eq!(found, expected, "{source} {destination}");
        }
    }

    #[test]
    fn cached_answers_end_with_the_table() {
        let mut cache = Cache::new();
        let addresses = pair("10.0.1.4", "10.0.1.3");
        assert!(cache.get(1, OTHER, &addresses, || true));
        assert!(cache.get(1, OTHER, &addresses, || false));
        assert!(!cache.get(1, OWN, &addresses, || false));
        assert!(!cache.get(2, OTHER, &addresses, || false));
    }
}
