//! Settings of the default bridge that are known before its first container: subnets and MTU.
//!
//! Invariant: a container has the same offset in the IPv6 subnet as in the IPv4 subnet.

use super::Network;
use crate::kernel::netlink::Socket;
use crate::pools::Subnet;
use std::net::Ipv4Addr;
use wsw_api::network::{Ipv6Link, NetworkDefaults};
use wsw_api::{NetworkId, TaskId, ranges};

impl Network {
    /// Applies the daemon's flags.
    pub fn with(mut self, defaults: &NetworkDefaults) -> Self {
        let bits = u128::from(super::seed(&self.id)) << 24;
        let unique = ranges::unique_local(&NetworkId::from_bytes(bits.to_be_bytes()));
        self.ipv6 = defaults.subnet6.or(unique).filter(|_| defaults.has_ipv6);
        self.mtu = defaults.mtu;
        // The first rules of this process must include the bridge of running containers.
        if let Ok(Some(_)) = Socket::open().and_then(|host| host.index(&self.bridge)) {
            let subnet = self.lock().subnet;
            self.declare(subnet);
        }
        self
    }

    /// Chooses the subnet, because scripts read it before they start a container. The bridge gets
    /// another one only if the node has a route to it by then.
    pub fn reserve(&self) -> Option<Subnet> {
        let mut state = self.lock();
        let bridge = Socket::open().and_then(|host| host.index(&self.bridge));
        if matches!(bridge, Ok(None)) {
            // The first container reports the error.
            state.subnet = self.choose(state.subnet).ok().or(state.subnet);
        }
        state.subnet
    }

    /// IPv6 address of a container on the bridge.
    pub fn ipv6_of(&self, task: TaskId) -> Option<Ipv6Link> {
        let state = self.lock();
        self.ipv6_link(state.subnet?, *state.taken.get(&task)?)
    }

    pub(super) fn ipv6_link(&self, subnet: Subnet, address: Ipv4Addr) -> Option<Ipv6Link> {
        let six = self.ipv6?;
        Some(Ipv6Link {
            address: six.nth_v6(u32::from(address).checked_sub(subnet.base)?)?,
            prefix: six.prefix(),
            gateway: six.nth_v6(1)?,
        })
    }
}
