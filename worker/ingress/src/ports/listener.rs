//! Listening sockets of published TCP ports.
//!
//! Invariants: without an address, one socket serves both IP families where the machine has IPv6.
//! Only `SO_REUSEADDR` is set: a port on which another process listens is refused, a port with
//! connections of a previous daemon process in TIME_WAIT is not.

use socket2::{Domain, Protocol, Socket, Type};
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use wsw_api::subnet::Subnet;

/// Connections that the kernel completes while we are busy; it limits this to `net.core.somaxconn`.
pub(crate) const BACKLOG: i32 = 4_096;

/// Opens a non-blocking listening socket.
pub fn bind(address: Option<IpAddr>, port: u16) -> io::Result<Socket> {
    match address {
        Some(ip) => listen(SocketAddr::new(ip, port), true),
        None => match listen(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port), false) {
            // IPv6 is not compiled in or is disabled.
            Err(error) if no_ipv6(&error) => {
                listen(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port), false)
            }
            result => result,
        },
    }
}

/// Returns the second loopback address for a node that publishes on loopback only: clients connect
/// to `localhost`, which may resolve to either family.
pub fn other_loopback(address: Option<IpAddr>) -> Option<IpAddr> {
    match address? {
        IpAddr::V4(Ipv4Addr::LOCALHOST) => Some(Ipv6Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::LOCALHOST) => Some(Ipv4Addr::LOCALHOST.into()),
        _ => None,
    }
}

/// Returns the addresses of this machine, each with the name of its interface.
pub(crate) fn listed_addresses() -> impl Iterator<Item = (String, IpAddr)> {
    let entries = nix::ifaddrs::getifaddrs().into_iter().flatten();
    entries.filter_map(|entry| {
        let address = entry.address?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip()));
        // A link-local address needs its interface.
        let v6 = address.as_sockaddr_in6().map(|it| it.ip());
        let own = v4.or(v6.filter(|it| !it.is_unicast_link_local()).map(IpAddr::V6))?;
        Some((entry.interface_name, own))
    })
}

/// Returns the addresses of this machine within the ranges. A single address on loopback counts
/// although no interface lists it, and an unspecified one stands for its family. A floating address counts
/// only where it is named singly.
pub fn own_addresses(ranges: &[Subnet]) -> Vec<IpAddr> {
    let single = ranges.iter().filter(|range| {
        matches!(
            (range.base(), range.prefix()),
            (IpAddr::V4(_), 32) | (_, 128)
        )
    });
    let mut floating = wsw_runtime::floating::present();
    floating.retain(|address| single.clone().all(|range| range.base() != *address));
    let listed = listed_addresses().map(|(_, address)| address);
    let listed = listed.filter(|address| !floating.contains(address));
    let unlisted = single
        .map(Subnet::base)
        .filter(|it| it.is_unspecified() || it.is_ipv4() && it.is_loopback());
    let within = listed.filter(|address| ranges.iter().any(|range| range.contains(*address)));
    within
        .chain(unlisted)
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect()
}

pub(crate) fn no_ipv6(error: &io::Error) -> bool {
    let unsupported = rustix::io::Errno::AFNOSUPPORT.raw_os_error();
    error.raw_os_error() == Some(unsupported) || error.kind() == io::ErrorKind::AddrNotAvailable
}

fn listen(address: SocketAddr, only_v6: bool) -> io::Result<Socket> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    socket.set_reuse_address(true)?;
    if address.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED) {
        socket.set_only_v6(only_v6)?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

/// Returns the error as it appears in a task's status.
pub fn reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => "address already in use".into(),
        io::ErrorKind::PermissionDenied => "permission denied".into(),
        io::ErrorKind::AddrNotAvailable => "address not available".into(),
        _ => error.to_string().to_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};
    use wsw_test_support::prerequisites::Prerequisite;
    use wsw_test_support::require;

    fn port_of(socket: &Socket) -> u16 {
        socket.local_addr().unwrap().as_socket().unwrap().port()
    }

    #[test]
    fn accepts_ipv4_on_all_addresses() {
        let socket = bind(None, 0).unwrap();
        assert!(TcpStream::connect((Ipv4Addr::LOCALHOST, port_of(&socket))).is_ok());
    }

    #[test]
    fn accepts_ipv6_on_all_addresses() {
        let ipv6 = TcpListener::bind("[::1]:0").is_ok();
        require!(Prerequisite::Feature("ipv6", ipv6));
        let socket = bind(None, 0).unwrap();
        assert!(TcpStream::connect((Ipv6Addr::LOCALHOST, port_of(&socket))).is_ok());
    }

    #[test]
    fn reports_a_port_in_use() {
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = other.local_addr().unwrap().port();
        for address in [None, Some(Ipv4Addr::LOCALHOST.into())] {
            assert_eq!(
                reason(&bind(address, port).unwrap_err()),
                "address already in use"
            );
        }
    }
}
