//! Properties of addresses: one owner each, within the network's range, and complete for every task
//! that has a node.

use crate::fixture::World;
use crate::store::{AddressOwner, Store};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use wsw_api::feature::Feature;
use wsw_api::network::NetworkAddress;

/// Creates a network that fills up quickly, and one that does not.
pub(super) fn create_networks(world: &mut World) {
    world.create_network("small", &["10.9.0.0/29"]);
    world.create_network("large", &[]);
}

pub(super) fn check_addresses(store: &Store) {
    let mut seen: BTreeSet<Ipv4Addr> = BTreeSet::new();
    let mut check = |owned: &NetworkAddress, owner: AddressOwner| {
        assert!(seen.insert(owned.address), "{owned:?} has two owners");
        assert_eq!(store.address_owner(owned.address), Some(owner));
        let network = store.network(&owned.network).unwrap();
        let pools = &network.allocation.as_ref().unwrap().pools;
        let address = IpAddr::V4(owned.address);
        let pool = pools.iter().find(|pool| pool.range.contains(address));
        assert_ne!(pool.unwrap().gateway, owned.address);
    };
    for service in store.all_services() {
        for vip in &service.vips {
            check(vip, AddressOwner::Service(service.id));
        }
    }
    for task in store.tasks() {
        let owned = store.addresses(&task.id);
        for address in owned {
            check(address, AddressOwner::Task(task.id));
        }
        let template = store.template(&task.service, task.template).unwrap();
        let networks = template.spec.networks.iter();
        let is_on_node = task.is_placed() && task.status.state.is_live();
        let wanted: Vec<_> = networks
            .filter(|_| is_on_node && store.knows(Feature::Networks))
            .map(|attachment| attachment.network)
            .collect();
        let found: Vec<_> = owned.iter().map(|address| address.network).collect();
        assert_eq!(found, wanted, "{task:?}");
    }
    for found in store.containers() {
        let address = NetworkAddress {
            network: found.network,
            address: found.address,
        };
        check(&address, AddressOwner::Container(found.container));
    }
    let owned = store.owned_addresses(0, u32::MAX).count();
    assert_eq!(owned, seen.len(), "an address has leaked");
}
