//! IPv6 addresses of a network of one node. Pure.

use super::LocalNetwork;
use crate::error::{Error, Result};
use crate::network::{Ipv6Interface, Pool, ipv6_of};
use crate::subnet::Subnet;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};

/// Returns the gateway of a subnet that the user named.
pub(super) fn gateway(pool: &Pool, subnet: Subnet) -> Result<Ipv6Addr> {
    let (Some(first), Some(_)) = (subnet.nth_v6(1), subnet.nth_v6(2)) else {
        return Err(Error::invalid(format!(
            "IPAM.Config.Subnet: {subnet} has no room for addresses; use a prefix of at most 126"
        )));
    };
    Ok(pool.gateway.parse().unwrap_or(first))
}

impl LocalNetwork {
    /// IPv6 gateway; none without IPv6. Earlier versions derived it from the IPv4 gateway.
    pub fn ipv6_gateway(&self) -> Option<Ipv6Addr> {
        self.gateway6.or_else(|| ipv6_of(&self.ipv6?, self.gateway))
    }

    /// Completes a container's address with prefix and gateway.
    pub fn ipv6_interface(&self, address: Option<Ipv6Addr>) -> Option<Ipv6Interface> {
        Some(Ipv6Interface {
            address: address?,
            prefix: self.ipv6?.prefix(),
            gateway: self.ipv6_gateway()?,
        })
    }

    /// Chooses a container's IPv6 address: the wanted one, else the one that follows from its IPv4
    /// address as its MAC address does, else the lowest free one. None without IPv6.
    pub fn choose_ipv6(
        &self,
        wanted: Option<Ipv6Addr>,
        ipv4: Ipv4Addr,
        taken: &BTreeSet<Ipv6Addr>,
    ) -> Result<Option<Ipv6Addr>> {
        let Some(subnet) = self.ipv6 else {
            return Ok(None);
        };
        let special = [subnet.nth_v6(0), self.ipv6_gateway()];
        let is_usable = |address| !special.contains(&Some(address)) && !taken.contains(&address);
        if let Some(wanted) = wanted {
            self.check_wanted(wanted.into(), true, is_usable(wanted))?;
            return Ok(Some(wanted));
        }
        let mut pools = self.spec.ipam.pools.iter();
        let pool = pools.find(|pool| pool.subnet.parse() == Ok(subnet));
        let range = pool
            .and_then(|pool| pool.range.parse().ok())
            .unwrap_or(subnet);
        let reserved = pool.into_iter().flat_map(|pool| pool.auxiliary.values());
        let reserved: BTreeSet<Ipv6Addr> = reserved.filter_map(|text| text.parse().ok()).collect();
        let in_order = (0..u32::MAX).map_while(|offset| range.nth_v6(offset));
        let mut candidates = range.nth_v6(ipv4.into()).into_iter().chain(in_order);
        let free = candidates.find(|address| is_usable(*address) && !reserved.contains(address));
        free.map(Some).ok_or_else(|| {
            Error::forbidden(format!(
                "no available IPv6 addresses on this network's address pools: {} ({})",
                self.name(),
                self.id
            ))
        })
    }
}
