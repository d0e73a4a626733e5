//! Looks into the network namespaces of containers: their addresses, routes and listening ports.

use super::Ports;
use crate::kernel::tables::{self, LISTENING, UNCONNECTED};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;
use wsw_api::overlay::shim::Target;
use wsw_api::spec::Protocol;
use wsw_api::standalone::Owner;
use wsw_api::subnet::Subnet;

/// Shortest and longest pause between two looks at a container that does not listen yet.
const PROBE_BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(10));
/// Routes of a container; a rule has room for this many. Others are served by the listener.
const MAX_SUBNETS: usize = 32;

impl Ports {
    /// Returns [`Target::subnets`] of a container.
    pub(crate) fn subnets(&self, target: &Target) -> Option<Vec<Subnet>> {
        if target.in_router || target.proxy_protocol || target.address.is_ipv6() {
            return None;
        }
        let table = tables::of_namespace(&self.namespace(target.task), &["route"]);
        let (default, others): (Vec<_>, Vec<_>) = tables::routes(&table)
            .map(|(_, subnet)| subnet)
            .partition(|subnet| subnet.prefix() == 0);
        (!default.is_empty() && others.len() <= MAX_SUBNETS).then_some(others)
    }

    /// Returns the target to which the kernel forwards for a container without IPv4.
    pub(crate) fn ipv6_only(&self, target: &Target) -> Option<Target> {
        let is_meant = target.address.is_ipv6() && !target.proxy_protocol;
        is_meant.then(|| self.ipv6(target))?
    }

    /// Returns the IPv6 address of a standalone container, on the interface that has `target`.
    pub(super) fn ipv6(&self, target: &Target) -> Option<Target> {
        if target.owner() != Owner::Standalone {
            return None;
        }
        let namespace = self.namespace(target.task);
        let routes = tables::of_namespace(&namespace, &["route"]);
        let interface = tables::routes(&routes)
            .find(|(_, subnet)| subnet.prefix() > 0 && subnet.contains(target.address))
            .map(|(name, _)| name);
        let table = tables::of_namespace(&namespace, &["if_inet6"]);
        let all = || tables::ipv6_addresses(&table).take(MAX_SUBNETS);
        let (_, address, _) = all().find(|(name, address, _)| match target.address {
            IpAddr::V4(_) => Some(*name) == interface && !address.is_unicast_link_local(),
            IpAddr::V6(own) => *address == own,
        })?;
        Some(Target {
            address: address.into(),
            subnets: Some(all().map(|(.., subnet)| subnet).collect()),
            ..target.clone()
        })
    }

    /// Looks at the containers that do not listen yet. Returns when to look again. Blocking.
    pub(super) fn probe(&self) -> Option<Duration> {
        let mut waiting = BTreeSet::new();
        let state = self.lock();
        for port in state.ports() {
            let tasks = state.backends.get(&port.service).into_iter().flatten();
            let tasks = tasks.filter(|(_, backend)| backend.is_awaited(port));
            waiting.extend(tasks.map(|(task, _)| (port.service, *task, port.protocol)));
        }
        drop(state);
        let ages = waiting.into_iter().filter_map(|(service, task, protocol)| {
            let (names, wanted) = match protocol {
                Protocol::Udp => (&["udp", "udp6"], UNCONNECTED),
                _ => (&["tcp", "tcp6"], LISTENING),
            };
            let table = tables::of_namespace(&self.namespace(task), names);
            let mut state = self.lock();
            let backend = state.backends.get_mut(&service)?.get_mut(&task)?;
            let address = backend.target.address;
            backend.listening.retain(|(other, ..)| *other != protocol);
            for socket in tables::sockets(&table).filter(|socket| socket.state == wanted) {
                if socket.local.ip().is_unspecified() || socket.local.ip() == address {
                    backend.listening.insert((
                        protocol,
                        socket.local.port(),
                        socket.local.is_ipv6(),
                    ));
                }
            }
            Some(backend.since.elapsed())
        });
        Some((ages.min()? / 4).clamp(PROBE_BACKOFF.0, PROBE_BACKOFF.1))
    }
}
