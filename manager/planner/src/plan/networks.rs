//! Addresses for networks that an earlier version created.
//!
//! Invariant: a network whose ranges cannot be used stays without addresses, and does not hold up
//! the others.

use super::Piece;
use super::loops::Input;
use crate::Mint;
use crate::subnets::allocate;
use std::sync::Arc;
use wsw_api::entry::{Change, Entry, Guard};
use wsw_api::feature::Feature;
use wsw_api::network::Network;

/// Returns the missing allocations, as far as they are possible.
pub(super) fn pieces(Input { view, .. }: Input<'_>, _: &mut Mint<'_>) -> Vec<Piece> {
    let open: Vec<&Arc<Network>> = view.unallocated_networks().collect();
    if open.is_empty() || !view.knows(Feature::Networks) {
        return Vec::new();
    }
    // Each allocation depends on the earlier ones.
    let mut copy = view.clone();
    let mut pieces = Vec::new();
    for network in open {
        let Ok(allocation) = allocate(&copy, &network.id, &network.spec) else {
            continue;
        };
        let changes = vec![Change::AllocateNetwork {
            id: network.id,
            allocation: Box::new(allocation),
        }];
        let entry = Entry {
            changes: changes.clone(),
            ..Entry::default()
        };
        copy.apply(view.index(), &entry);
        pieces.push(Piece {
            guards: vec![Guard::NetworkExists(network.id)],
            changes,
        });
    }
    pieces
}
