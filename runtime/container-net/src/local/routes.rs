//! Ways of a container to other machines, and its default routes.

use super::{LocalNetworks, failed, interfaces};
use std::cmp::Reverse;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;
use wsw_api::TaskId;
use wsw_api::runtime::Result;
use wsw_api::standalone::DEFAULT_BRIDGE;

/// Interface that leads a container's packets to other machines.
pub(super) struct OutboundRoute {
    interface: String,
    /// Address and gateway are unspecified without IPv4.
    pub address: Ipv4Addr,
    pub gateway: Ipv4Addr,
    pub address6: Option<Ipv6Addr>,
    gateway6: Option<Ipv6Addr>,
    /// The node is the gateway.
    pub is_bridge: bool,
}

impl LocalNetworks {
    /// Lists the interfaces to other machines in Docker's order: by priority, then by the network's name.
    pub(super) fn outbound_routes(&self, task: TaskId) -> Vec<OutboundRoute> {
        let state = self.lock();
        let Some(entry) = state.containers.get(&task) else {
            return Vec::new();
        };
        let members = entry.joined.members.iter().filter_map(|member| {
            let network = state.networks.get(&member.network)?;
            let way = OutboundRoute {
                interface: member.interface.clone(),
                address: member.address,
                gateway: network.gateway,
                address6: member.ipv6,
                gateway6: member.ipv6.and(network.ipv6_gateway()),
                is_bridge: network.is_bridge(),
            };
            let order = (Reverse(member.gateway_priority), network.name());
            (!network.spec.internal).then_some((order, way))
        });
        let bridge = entry.joined.bridge.as_ref().map(|member| {
            let way = OutboundRoute {
                interface: member.interface.clone(),
                address: member.address,
                gateway: member.gateway,
                address6: member.ipv6.map(|six| six.address),
                gateway6: member.ipv6.map(|six| six.gateway),
                is_bridge: true,
            };
            ((Reverse(member.gateway_priority), DEFAULT_BRIDGE), way)
        });
        let mut all: Vec<_> = members.chain(bridge).collect();
        all.sort_by_key(|(order, _)| *order);
        all.into_iter().map(|(_, way)| way).collect()
    }

    /// Returns the first interface on which the node and the container reach each other over IPv4.
    pub(super) fn outbound_route(&self, task: TaskId) -> Option<OutboundRoute> {
        let mut ways = self.outbound_routes(task).into_iter();
        ways.find(|way| way.is_bridge && !way.address.is_unspecified())
    }

    /// Sets the default route for IPv6 and, `with_ipv4`, that for IPv4. Blocking.
    pub(super) fn set_routes(&self, task: TaskId, namespace: &Path, with_ipv4: bool) -> Result<()> {
        let ways = self.outbound_routes(task);
        if let Some(way) = ways
            .iter()
            .find(|way| with_ipv4 && !way.gateway.is_unspecified())
        {
            interfaces::set_outbound_route(namespace, &way.interface, way.gateway.into())
                .map_err(|e| failed("set the default route of a container", &e))?;
        }
        let six = ways
            .iter()
            .find_map(|way| Some((&way.interface, way.gateway6?)));
        if let Some((interface, gateway)) = six
            && let Err(error) =
                interfaces::set_outbound_route(namespace, interface, IpAddr::V6(gateway))
        {
            // A running container may have turned IPv6 off.
            tracing::warn!(%task, %error, "cannot set the IPv6 default route of a container");
        }
        Ok(())
    }
}
