//! DNS server of a container: its sockets, and the rules that lead port 53 to them.
//!
//! Owns: making both in the container's network namespace. The net shim answers.
//! Invariant: the container can use port 53 of all its addresses itself.

use crate::kernel::{namespace, program};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::path::Path;
use wsw_api::overlay::shim::{RESOLVER, RESOLVER_PORT, SERVER_SOCKETS, SERVER_UDP_SOCKETS};

/// Port of DNS servers.
const PORT: u16 = 53;
/// Connections that wait to be accepted.
const BACKLOG: i32 = 128;

/// Opens a UDP socket and a listening TCP socket for a container's DNS server, and the sockets
/// for queries to its own servers. Blocking.
pub(super) fn open(container: &Path, servers: Vec<IpAddr>) -> io::Result<Vec<OwnedFd>> {
    namespace::enter(container, move || {
        // Without rules the service takes the port itself.
        let port = match program::nft(&rules()) {
            Ok(()) => RESOLVER_PORT,
            Err(error) => {
                tracing::warn!(error, "the DNS server of a container takes its port 53");
                PORT
            }
        };
        sockets(SocketAddr::new(RESOLVER, port), &servers)
    })
}

fn sockets(addr: SocketAddr, servers: &[IpAddr]) -> io::Result<Vec<OwnedFd>> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let make = |kind| rustix::net::socket_with(AddressFamily::INET, kind, flags, None);
    let udp = make(SocketType::DGRAM)?;
    rustix::net::bind(&udp, &addr)?;
    let tcp = make(SocketType::STREAM)?;
    // Connections of an earlier shim may still be closing.
    rustix::net::sockopt::set_socket_reuseaddr(&tcp, true)?;
    rustix::net::bind(&tcp, &addr)?;
    rustix::net::listen(&tcp, BACKLOG)?;
    let mut all = vec![udp, tcp];
    for server in servers {
        // On a kernel without IPv6 the queries to such a server fail, not the container's start.
        let family = if server.is_ipv6() && crate::kernel::has_ipv6() {
            AddressFamily::INET6
        } else {
            AddressFamily::INET
        };
        for index in 0..SERVER_SOCKETS {
            let kind = if index < SERVER_UDP_SOCKETS {
                SocketType::DGRAM
            } else {
                SocketType::STREAM
            };
            all.push(rustix::net::socket_with(family, kind, flags, None)?);
        }
    }
    Ok(all)
}

/// The kernel translates the answers back by itself.
fn rules() -> String {
    let lead = |protocol: &str| {
        format!(
            "  ip daddr {RESOLVER} {protocol} dport {PORT} dnat to {RESOLVER}:{RESOLVER_PORT}\n"
        )
    };
    format!(
        "add table ip wsw_names\ndelete table ip wsw_names\ntable ip wsw_names {{\n chain output {{ type nat hook output priority -100\n{}{} }}\n}}\n",
        lead("udp"),
        lead("tcp")
    )
}
