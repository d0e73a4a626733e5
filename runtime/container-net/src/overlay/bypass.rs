//! This node's end of the bypass (`wsw_api::overlay::bypass`) in the router namespace: its address,
//! the route to the other nodes, and the listener for the net shim.
//!
//! Invariant: the listener belongs to the TUN device, so no container of this node reaches it.

use super::namespace::{self, TUN};
use crate::kernel::netlink::{Route, Socket, Way};
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use wsw_api::NodeId;
use wsw_api::overlay::{DEFAULT_MTU, bypass};

/// Connections that wait to be accepted.
const BACKLOG: i32 = 4_096;
/// Settings of the namespace, which apply to IPv6, too. A port is used again after a second instead of
/// a minute, or two nodes could open only 470 connections a second. Bytes that a vanished node does not
/// acknowledge end their connection after 100 s instead of 15 minutes.
const SETTINGS: [(&str, &str); 2] = [("ipv4/tcp_tw_reuse", "1"), ("ipv4/tcp_retries2", "8")];

/// Gives the node its address and returns the listener. Runs in the router namespace.
pub(super) fn open(node: NodeId) -> io::Result<OwnedFd> {
    for (name, value) in SETTINGS {
        namespace::set(name, value)?;
    }
    let netlink = Socket::open()?;
    let link = netlink.index(TUN)?;
    let link = link.ok_or_else(|| io::Error::other("the TUN device is gone"))?;
    let address = bypass::address(node);
    netlink.add_address6(link, address, 128)?;
    netlink.put_route(&Route {
        destination: bypass::RANGE.into(),
        prefix: bypass::PREFIX,
        link,
        way: Way::Sized(DEFAULT_MTU),
    })?;
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::INET6, SocketType::STREAM, flags, None)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    crate::kernel::socket_option(
        socket.as_fd(),
        libc::SOL_SOCKET,
        libc::SO_BINDTOIFINDEX,
        &link,
    )?;
    rustix::net::bind(&socket, &SocketAddr::from((address, bypass::PORT)))?;
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(socket)
}
