//! Bridges of the node's own networks, and the interfaces of containers to them.
//!
//! Owns: the bridge of each network (`br-<digits>`), a veth pair for each endpoint of a container,
//! and the container's default route.
//! Invariant: making a bridge again changes nothing, so it is done before each use.
//! Never: chooses an address.

use super::container::Member;
use super::macvlan;
use crate::kernel::namespace;
use crate::kernel::netlink::{Pair, Socket};
use crate::{container_end, firewall};
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use wsw_api::TaskId;
use wsw_api::network::{CONFIG_ONLY, MACVLAN};
use wsw_api::network_options::InterfaceOptions;
use wsw_api::standalone::LocalNetwork;

/// Makes the bridge or the parent of a network, or completes it.
pub(super) fn make_bridge(network: &LocalNetwork) -> io::Result<()> {
    match network.spec.driver.as_str() {
        CONFIG_ONLY => return Ok(()),
        MACVLAN => return macvlan::parent(network).map(drop),
        _ => {}
    }
    let host = Socket::open()?;
    let index = ensure_bridge(&host, network)?;
    host.set_mtu(index, network.row().mtu.into())?;
    host.up(index)
}

/// Creates a bridge and its addresses, as far as they are missing. Returns its index.
pub(super) fn ensure_bridge(host: &Socket, network: &LocalNetwork) -> io::Result<u32> {
    if host.index(&network.link)?.is_none() {
        host.add_bridge(&network.link, Some(network.gateway))?;
        firewall::prepare_bridge(&network.link);
    }
    let index = host.index(&network.link)?.ok_or_else(|| gone(network))?;
    let is_there = |error: &io::Error| error.kind() == io::ErrorKind::AlreadyExists;
    let options = network.options();
    if options.has_address(false)
        && network.has_ipv4()
        && let Err(error) = host.add_address(index, network.gateway, network.subnet.prefix())
        && !is_there(&error)
    {
        return Err(error);
    }
    if let Some(range) = network.ipv6.filter(|_| options.has_address(true))
        && let Some(gateway) = network.ipv6_gateway()
    {
        host.add_address6(index, gateway, range.prefix())?;
    }
    Ok(index)
}

/// Keeps the hardware addresses of the networks' bridges from changing with their ports, and
/// isolates the ports that an earlier version has added.
pub(super) fn pin_bridges(networks: &[Arc<LocalNetwork>]) -> io::Result<()> {
    let host = Socket::open()?;
    let links = host.links()?;
    for network in networks.iter().filter(|network| network.is_bridge()) {
        let Some(bridge) = links.iter().find(|link| link.name == network.link) else {
            continue;
        };
        host.pin_mac(bridge)?;
        if network.options().no_icc {
            let mut ports = links
                .iter()
                .filter(|link| link.master == bridge.index && link.name.starts_with("wl"));
            ports.try_for_each(|port| host.isolate_port(&port.name))?;
        }
    }
    Ok(())
}

/// Removes the bridge of a network.
pub(super) fn remove_bridge(network: &LocalNetwork) -> io::Result<()> {
    if network.link.is_empty() {
        return Ok(());
    }
    Socket::open()?.remove(&network.link)
}

/// Returns true if the node has an interface of this name.
pub(super) fn exists(link: &str) -> io::Result<bool> {
    Ok(Socket::open()?.index(link)?.is_some())
}

fn gone(network: &LocalNetwork) -> io::Error {
    io::Error::other(format!("the bridge {} is gone", network.link))
}

/// Name of the interface on the node: 15 characters at most, the kernel's limit.
pub(super) fn interface_name(task: TaskId, position: u32) -> String {
    // Eight digits of base 36 are 41 bits.
    let digits: String = task.to_string().chars().rev().take(8).collect();
    format!("veth{digits}{position:03}")
}

/// Names that the interface can have: versions up to 0.2.0 used the second one.
pub(super) fn interface_names(task: TaskId, position: u32) -> [String; 2] {
    let digits = hex::encode(task.as_bytes());
    [
        interface_name(task, position),
        format!("wl{digits:.10}{position:03}"),
    ]
}

/// Gives a container an interface on the bridge of a network, without addresses.
pub(super) fn add_pair(
    network: &LocalNetwork,
    veth: &str,
    member: &Member,
    container: &Path,
) -> io::Result<()> {
    let host = Socket::open()?;
    let bridge = host.index(&network.link)?.ok_or_else(|| gone(network))?;
    let namespace = File::open(container)?;
    host.add_pair(&Pair {
        name: veth,
        bridge: Some(bridge),
        inside: &member.interface,
        namespace: namespace.as_fd(),
        mac: member.mac,
        mtu: Some(network.row().mtu),
    })?;
    if network.options().no_icc {
        host.isolate_port(veth)?;
    }
    Ok(())
}

/// Connects a container to a network. `inside` is a socket in its namespace.
pub(super) fn connect(
    network: &LocalNetwork,
    task: TaskId,
    member: &Member,
    options: &InterfaceOptions,
    inside: &Socket,
    container: &Path,
) -> io::Result<()> {
    if network.is_bridge() {
        make_bridge(network)?;
        add_pair(
            network,
            &interface_name(task, member.position),
            member,
            container,
        )?;
    } else {
        macvlan::add(network, task, member, container)?;
    }
    container_end::set_sysctls(container, &member.interface, options)?;
    configure(network, member, inside).map(drop)
}

/// Gives a container's interface its addresses and sets it up. Returns its index, and whether it has
/// got an IPv6 address.
pub(super) fn configure(
    network: &LocalNetwork,
    member: &Member,
    inside: &Socket,
) -> io::Result<(u32, bool)> {
    let index = inside
        .index(&member.interface)?
        .ok_or_else(|| io::Error::other("the interface did not arrive"))?;
    if network.has_ipv4() {
        inside.add_address(index, member.address, network.subnet.prefix())?;
    }
    let has_ipv6 = match network.ipv6_interface(member.ipv6) {
        Some(six) => container_end::add_ipv6(inside, index, six.address, six.prefix)?,
        None => false,
    };
    if !has_ipv6 && network.is_bridge() {
        // As in Docker. The bridge would copy its announcements to all other containers. This fails
        // where the interface has no IPv6 at all.
        let _ = inside.omit_link_local(index);
    }
    inside.up(index)?;
    Ok((index, has_ipv6))
}

/// Sends an unsolicited neighbour advertisement from a container's interface. Otherwise its peers use
/// the MAC address of the IPv6 address's previous owner for half a minute.
pub(super) fn advertise(container: &Path, interface: &str) -> io::Result<()> {
    let name = interface.to_owned();
    namespace::enter(container, move || {
        std::fs::write(format!("/proc/sys/net/ipv6/conf/{name}/ndisc_notify"), "1")?;
        // With that setting the kernel sends one whenever the MAC address is set.
        let inside = Socket::open()?;
        let own = inside.links()?.into_iter().find(|link| link.name == name);
        own.map_or(Ok(()), |link| inside.pin_mac(&link))
    })
}

/// Removes the interface of a container to a network.
pub(super) fn disconnect(task: TaskId, member: &Member, container: &Path) -> io::Result<()> {
    if member.is_macvlan {
        return macvlan::remove(member, container);
    }
    let host = Socket::open()?;
    interface_names(task, member.position)
        .iter()
        .try_for_each(|name| host.remove(name))
}

/// Leads a container's packets for other machines to a gateway. The route disappears with its interface.
pub(super) fn set_outbound_route(
    container: &Path,
    interface: &str,
    gateway: IpAddr,
) -> io::Result<()> {
    let inside = namespace::enter(container, Socket::open)?;
    let Some(link) = inside.index(interface)? else {
        return Ok(());
    };
    inside.put_default_route(link, gateway)
}
