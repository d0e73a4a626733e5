//! Addresses for the tasks and services of a plan.
//!
//! Owns: the free addresses of each network that the plan uses. A search goes on where the last one
//! terminated, so an address is given once, and a plan looks at each address at most once.
//! Invariant: a task gets an address in each of its networks, or none.

use super::work::Work;
use crate::Store;
use crate::store::{has_its_vips, vip_networks};
use crate::subnets::allocate;
use std::collections::BTreeMap;
use std::iter::Peekable;
use std::net::Ipv4Addr;
use std::sync::Arc;
use wsw_api::entry::Change;
use wsw_api::feature::Feature;
use wsw_api::id::NetworkId;
use wsw_api::network::{Network, NetworkAddress, NetworkAttachment};
use wsw_api::service_labels;

/// Free addresses, by network.
pub(super) struct Addresses<'a> {
    view: &'a Store,
    supplies: BTreeMap<NetworkId, Supply<'a>>,
}

/// Free addresses of one network.
struct Supply<'a> {
    network: &'a Arc<Network>,
    free: Peekable<Box<dyn Iterator<Item = Ipv4Addr> + 'a>>,
    /// Number of addresses that this plan has given.
    given: usize,
    /// Explanation of the lack of addresses, once there are none: it takes a look at all of them.
    shortage: Option<Arc<str>>,
}

impl<'a> Addresses<'a> {
    pub(super) fn new(view: &'a Store) -> Self {
        Self {
            view,
            supplies: BTreeMap::new(),
        }
    }

    /// Gives a service the VIPs that it lacks, and releases those of networks that it has left.
    pub(super) fn assign_vips(&mut self, work: &mut Work<'_>) {
        let service = work.service;
        if has_its_vips(service) || service.pending_delete || !self.view.knows(Feature::Networks) {
            return;
        }
        let mut vips = Vec::new();
        for network in vip_networks(service) {
            let asked = service_labels::vips(&service.spec.annotations.labels);
            let mut asked = asked.map(|address| NetworkAddress { network, address });
            let asked = asked.find(|vip| self.view.is_free_in(&network, vip.address));
            let kept = service.vips.iter().find(|vip| vip.network == network);
            vips.extend(asked.or(kept.copied()).or_else(|| self.next(network)));
        }
        if vips != service.vips {
            work.vips = Some(Change::SetVips {
                service: service.id,
                vips,
            });
        }
    }

    /// Reason why a task with these attachments cannot have its addresses; none if it can.
    pub(super) fn shortage(&mut self, attachments: &[NetworkAttachment]) -> Option<Arc<str>> {
        attachments.iter().find_map(|attachment| {
            let view = self.view;
            self.supply(&attachment.network)?.shortage(view)
        })
    }

    /// True if this plan has given the last address of one of the networks.
    pub(super) fn ran_out(&mut self, attachments: &[NetworkAttachment]) -> bool {
        attachments.iter().any(|attachment| {
            let supply = self.supply(&attachment.network);
            supply.is_some_and(|supply| supply.given > 0 && supply.free.peek().is_none())
        })
    }

    /// Gives a task its addresses. Only after [`Self::shortage`] has found no reason against it.
    pub(super) fn take(&mut self, attachments: &[NetworkAttachment]) -> Vec<NetworkAddress> {
        let networks = attachments.iter().map(|attachment| attachment.network);
        networks.filter_map(|network| self.next(network)).collect()
    }

    fn next(&mut self, network: NetworkId) -> Option<NetworkAddress> {
        let supply = self.supply(&network)?;
        let address = supply.free.next()?;
        supply.given += 1;
        Some(NetworkAddress { network, address })
    }

    /// Addresses of a network; none if tasks have no addresses there.
    fn supply(&mut self, id: &NetworkId) -> Option<&mut Supply<'a>> {
        if !self.supplies.contains_key(id) {
            let network = self.view.network(id).filter(|network| {
                network.spec.is_overlay() && self.view.knows(Feature::Networks)
            })?;
            self.supplies.insert(*id, Supply::new(self.view, network));
        }
        self.supplies.get_mut(id)
    }
}

impl<'a> Supply<'a> {
    fn new(view: &'a Store, network: &'a Arc<Network>) -> Self {
        let free: Box<dyn Iterator<Item = Ipv4Addr> + 'a> = match &network.allocation {
            Some(allocation) => Box::new(view.free_addresses(allocation)),
            None => Box::new(std::iter::empty()),
        };
        Self {
            network,
            free: free.peekable(),
            given: 0,
            shortage: None,
        }
    }

    fn shortage(&mut self, view: &Store) -> Option<Arc<str>> {
        if self.free.peek().is_some() {
            return None;
        }
        let explained = self.shortage.get_or_insert_with(|| {
            let text = explain(view, self.network, self.given);
            text.into()
        });
        Some(explained.clone())
    }
}

/// Explains why a network has no address for a standalone container.
pub(crate) fn no_address(view: &Store, network: &Network) -> String {
    explain(view, network, 0)
}

fn explain(view: &Store, network: &Network, given: usize) -> String {
    let name = network.name();
    let Some(allocation) = &network.allocation else {
        let error = allocate(view, &network.id, &network.spec).err();
        let cause = error.map_or_else(String::new, |error| format!(": {error}"));
        return format!("network {name} has no addresses{cause}");
    };
    let subnets: Vec<String> = allocation
        .pools
        .iter()
        .map(|pool| pool.subnet.to_string())
        .collect();
    let taken = view.owned_in(allocation) + given;
    format!(
        "no free address in network {name} ({}, {taken} taken)",
        subnets.join(", ")
    )
}

/// Networks without a free address for another task.
pub(super) fn full_networks(view: &Store, attachments: &[NetworkAttachment]) -> Vec<NetworkId> {
    let mut addresses = Addresses::new(view);
    let is_full = |network: &NetworkId| {
        let supply = addresses.supply(network);
        supply.is_some_and(|supply| supply.free.peek().is_none())
    };
    let networks = attachments.iter().map(|attachment| attachment.network);
    networks.filter(is_full).collect()
}
