//! Addresses that a node of a swarm keeps in its data root.

use crate::Paths;
use serde::Deserialize;
use std::net::SocketAddr;

/// Part of `swarm.json` that a client compares with its flags. The node owns the file.
#[derive(Deserialize)]
struct SavedAddresses {
    listen: SocketAddr,
    advertise: SocketAddr,
}

/// Reads the listen and the advertised address of a data root's node; none outside of a swarm.
pub fn kept_addresses(paths: &Paths) -> Option<(SocketAddr, SocketAddr)> {
    let record = std::fs::read(paths.data_root.join("swarm.json")).ok()?;
    let saved: SavedAddresses = serde_json::from_slice(&record).ok()?;
    Some((saved.listen, saved.advertise))
}
