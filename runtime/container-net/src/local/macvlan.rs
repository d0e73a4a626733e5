//! Interfaces of macvlan networks, whose containers are directly on a LAN of the node.
//!
//! Owns: the parents that the node creates: a VLAN interface, or an empty bridge for a network that
//! names no parent.
//! Never: changes or removes a parent that existed before.

use super::container::Member;
use super::{failed, interfaces, refused};
use crate::kernel::namespace;
use crate::kernel::netlink::Socket;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use wsw_api::TaskId;
use wsw_api::network::NetworkSpec;
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::{LocalNetwork, Macvlan};

/// Returns the interface that the node has to create for a new network; empty if there is none.
pub(super) fn own_interface(
    spec: &NetworkSpec,
    bridge: &str,
    others: &[Arc<LocalNetwork>],
) -> Result<String> {
    let options = Macvlan::new(&spec.options).map_err(refused)?;
    let Some(parent) = options.parent else {
        return Ok(bridge.to_owned());
    };
    let exists = |name| interfaces::exists(name).map_err(|e| failed("list interfaces", &e));
    // A VLAN interface is removed with the last network on it.
    let is_shared = others
        .iter()
        .any(|other| !other.is_bridge() && other.link == parent);
    if !is_shared && exists(parent)? {
        return Ok(String::new());
    }
    match options.vlan() {
        Some((trunk, _)) if exists(trunk)? => Ok(parent.to_owned()),
        _ => Err(Error::Invalid(format!(
            "parent: this node has no interface {parent}"
        ))),
    }
}

fn index(socket: &Socket, name: &str) -> io::Result<u32> {
    let missing = || io::Error::other(format!("there is no interface {name}"));
    socket.index(name)?.ok_or_else(missing)
}

/// Returns the index of the parent, and creates it if necessary.
pub(super) fn parent(network: &LocalNetwork) -> io::Result<u32> {
    let options = Macvlan::new(&network.spec.options).map_err(io::Error::other)?;
    let name = options.parent.unwrap_or(&network.link);
    let host = Socket::open()?;
    if host.index(name)?.is_none() {
        if let Some((trunk, id)) = options.vlan() {
            host.add_vlan(name, index(&host, trunk)?, id)?;
            host.up(index(&host, name)?)?;
        } else if options.parent.is_none() {
            host.add_bridge(name, None)?;
        }
    }
    index(&host, name)
}

/// Gives a container its interface, without addresses.
pub(super) fn add(
    network: &LocalNetwork,
    task: TaskId,
    member: &Member,
    container: &Path,
) -> io::Result<()> {
    let options = Macvlan::new(&network.spec.options).map_err(io::Error::other)?;
    let name = interfaces::interface_name(task, member.position);
    let (parent, file) = (parent(network)?, File::open(container)?);
    Socket::open()?.add_macvlan(&name, parent, options.mode, member.mac, file.as_fd())?;
    let inside = namespace::enter(container, Socket::open)?;
    inside.rename(index(&inside, &name)?, &member.interface)
}

/// Removes a container's interface, which frees its MAC address.
pub(super) fn remove(member: &Member, container: &Path) -> io::Result<()> {
    namespace::enter(container, Socket::open)?.remove(&member.interface)
}
