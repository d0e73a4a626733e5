//! Used and free addresses of a network.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use wsw_api::subnet::Subnet;
use wsw_engine_types::network as api;

/// Counts the addresses of the network's containers, the `assigned` ones, and the reserved ones.
pub fn write(network: &api::Network, assigned: &[Ipv4Addr]) -> api::NetworkStatus {
    let endpoints = network.containers.iter().flatten();
    let texts = endpoints.flat_map(|(_, endpoint)| [&endpoint.ipv4, &endpoint.ipv6]);
    let mut used: BTreeSet<IpAddr> = texts.filter_map(|text| address(text)).collect();
    used.extend(assigned.iter().copied().map(IpAddr::V4));
    let pools = network
        .ipam
        .iter()
        .flat_map(|ipam| ipam.config.iter().flatten().flatten());
    let subnets = pools.filter_map(|pool| Some((pool.subnet.clone()?, count(pool, &used)?)));
    api::NetworkStatus {
        ipam: Some(api::IpamStatus {
            subnets: Some(subnets.collect()),
        }),
    }
}

fn address(text: &str) -> Option<IpAddr> {
    text.split('/').next()?.parse().ok()
}

fn count(pool: &api::Pool, assigned: &BTreeSet<IpAddr>) -> Option<api::SubnetStatus> {
    let subnet: Subnet = pool.subnet().parse().ok()?;
    let range: Subnet = pool.range().parse().unwrap_or(subnet);
    let named = pool
        .auxiliary
        .iter()
        .flat_map(|all| all.values())
        .chain(&pool.gateway);
    let broadcast = subnet.bounds_v4().map(|(_, last)| IpAddr::V4(last.into()));
    // A gateway that was not named is not shown, and has the first address.
    let first = subnet
        .bounds_v4()
        .map(|(base, _)| IpAddr::V4(base.saturating_add(1).into()));
    let first = first.or_else(|| subnet.nth_v6(1).map(IpAddr::V6));
    let mut used = assigned.clone();
    used.extend(first.filter(|_| pool.gateway().is_empty()));
    used.extend(
        named
            .filter_map(|text| address(text))
            .chain(broadcast)
            .chain([subnet.base()]),
    );
    let within = |part: Subnet| used.iter().filter(|it| part.contains(**it)).count() as u64;
    let bits = if range.base().is_ipv4() { 32 } else { 128 };
    let size = 1_u64
        .checked_shl(bits - u32::from(range.prefix()))
        .unwrap_or(u64::MAX);
    Some(api::SubnetStatus {
        in_use: Some(within(subnet)),
        available: Some(size.saturating_sub(within(range))),
    })
}
