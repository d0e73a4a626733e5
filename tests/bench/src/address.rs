//! Loopback addresses of managers and nodes.
//!
//! ```text
//! 127.<run>.255.<manager + 1>          managers
//! 127.<run>.<node / 250>.<node % 250 + 1>   nodes
//! ```
//! Invariants: each manager and each node has an address of its own, so that all can publish the same
//! port; two runs at the same time use different networks.

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

/// UDP port of nodes: below the range from which the kernel chooses ports, and not the
/// port of a daemon that runs on this machine.
const PORT: u16 = 23_790;
/// UDP port of managers. If a killed one had that of the nodes, the kernel would compare each datagram
/// for it with the sockets of all nodes.
const MANAGER_PORT: u16 = 23_789;
/// Second byte of the runs' networks.
const RUNS: std::ops::RangeInclusive<u8> = 200..=254;
/// Third byte of the managers' addresses.
const MANAGERS: u8 = 255;
/// Number of the reservation among the managers' addresses: above that of any manager.
const RESERVATION: u8 = 250;
/// Nodes that share the third byte of their addresses.
const ROW: u32 = 250;

/// Network of one run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses(u8);

impl Addresses {
    /// Chooses a network that no other run uses. The socket reserves it until it is closed.
    pub fn choose() -> Result<(Self, UdpSocket)> {
        for run in RUNS {
            let addresses = Self(run);
            let Ok(reservation) = UdpSocket::bind(addresses.manager(RESERVATION)) else {
                continue;
            };
            // Managers outlive a run that was killed.
            if UdpSocket::bind(addresses.manager(0)).is_ok() {
                return Ok((addresses, reservation));
            }
        }
        bail!(
            "no free network on loopback: port {MANAGER_PORT} of 127.200.255.1 to 127.254.255.1 is in use"
        )
    }

    /// Address of a manager.
    pub fn manager(self, number: u8) -> SocketAddr {
        SocketAddr::from((
            Ipv4Addr::new(127, self.0, MANAGERS, number.saturating_add(1)),
            MANAGER_PORT,
        ))
    }

    /// Address of a node.
    pub fn node(self, number: u32) -> SocketAddr {
        let first = u32::from(Ipv4Addr::new(127, self.0, 0, 1));
        let address = first + (number / ROW) * 256 + number % ROW;
        SocketAddr::from((Ipv4Addr::from(address), PORT))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_member_has_its_own_address() {
        let addresses = Addresses(200);
        let managers = (0..7).map(|number| addresses.manager(number));
        let nodes = (0..16_000).map(|number| addresses.node(number));
        let all: BTreeSet<SocketAddr> = managers.chain(nodes).collect();
        assert_eq!(all.len(), 16_007);
        assert!(all.iter().all(|address| address.ip().is_loopback()));
    }

    #[test]
    fn runs_that_start_together_use_different_networks() {
        let (first, _first) = Addresses::choose().unwrap();
        let (second, _second) = Addresses::choose().unwrap();
        assert_ne!(first, second);
    }

    #[test]
    fn rows_end_before_the_last_byte() {
        let addresses = Addresses(201);
        assert_eq!(addresses.node(249).to_string(), "127.201.0.250:23790");
        assert_eq!(addresses.node(250).to_string(), "127.201.1.1:23790");
    }
}
