//! Listening sockets of the gateway. The daemon keeps them open, too, so that clients wait in the
//! backlog while a process is replaced.

use crate::ports::listener::{BACKLOG, bind, listed_addresses, no_ipv6, other_loopback, reason};
use socket2::{Domain, Socket, Type};
use std::io;
use std::net::{IpAddr, SocketAddr};
use wsw_api::gateway::settings::{DNS_PORT, Serving};
use wsw_api::gateway::shim::{Listener, MAX_DNS_ADDRESSES};
use wsw_api::problem::OTHER_PORT;
use wsw_api::spec::Protocol;

/// Ports for a daemon that may not bind those of the settings. Services often publish 8080.
const UNPRIVILEGED_HTTP: u16 = 8_880;
const UNPRIVILEGED_HTTPS: u16 = 8_443;

#[derive(Default)]
pub(super) struct Listeners {
    pub open: Vec<(Listener, Socket)>,
    /// The process has other sockets than these.
    pub are_new: bool,
    /// Some port could not be bound.
    pub are_incomplete: bool,
}

impl Listeners {
    /// Closes the sockets that the settings do not name.
    pub(super) fn close_unwanted(&mut self, wanted: &[Listener]) {
        let before = self.open.len();
        self.open.retain(|(own, _)| wanted.contains(own));
        self.are_new |= self.open.len() != before;
    }

    /// Opens the missing sockets; returns the problems.
    pub(super) fn open_missing(
        &mut self,
        wanted: &[Listener],
        address: Option<IpAddr>,
    ) -> Vec<String> {
        let mut problems = Vec::new();
        for listener in wanted.iter().copied() {
            if self.open.iter().any(|(own, _)| *own == listener) {
                continue;
            }
            match open(listener) {
                Ok(socket) => {
                    self.open.push((listener, socket));
                    self.are_new = true;
                }
                Err(error) if listener.address != address && no_ipv6(&error) => {}
                Err(error) if let Some((protocol, own)) = listener.dns.zip(listener.address) => {
                    problems.push(format!(
                        "port {DNS_PORT}/{}: {} on {own}",
                        protocol.as_str(),
                        reason(&error)
                    ));
                }
                Err(error) => {
                    problems.push(format!("port {}/tcp: {}", listener.port, reason(&error)))
                }
            }
        }
        self.are_incomplete = !problems.is_empty();
        problems.extend(
            self.open
                .iter()
                .filter_map(|(Listener { port, .. }, socket)| {
                    let bound = socket.local_addr().ok()?.as_socket()?.port();
                    (bound != *port).then(|| format!("port {port}/tcp: {OTHER_PORT} {bound}"))
                }),
        );
        problems.dedup();
        problems
    }
}

pub(super) fn wanted(
    settings: &Serving,
    address: Option<IpAddr>,
    floating: &[IpAddr],
) -> Vec<Listener> {
    let addresses = [Some(address), other_loopback(address).map(Some)];
    let mut wanted = Vec::new();
    for (is_tls, port) in [(false, settings.http_port), (true, settings.https_port)] {
        wanted.extend(addresses.into_iter().filter_map(|address| {
            Some(Listener {
                is_tls,
                address: address?,
                port: port?,
                dns: None,
            })
        }));
    }
    if settings.zones.is_empty() {
        return wanted;
    }
    let mut all = address.map_or_else(|| [floating, &outer_addresses()].concat(), |own| vec![own]);
    all.sort_unstable();
    all.dedup();
    for address in all.into_iter().take(MAX_DNS_ADDRESSES) {
        wanted.extend([Protocol::Udp, Protocol::Tcp].map(|protocol| Listener {
            is_tls: false,
            address: Some(address),
            port: DNS_PORT,
            dns: Some(protocol),
        }));
    }
    wanted
}

/// Returns the addresses at which other machines may ask for a challenge. On the others, port 53 often belongs
/// to systemd-resolved or dnsmasq.
fn outer_addresses() -> Vec<IpAddr> {
    const INNER: [&str; 8] = [
        "wsw", "docker", "virbr", "lxcbr", "lxdbr", "incusbr", "podman", "cni",
    ];
    // A router calls its own bridge `br-lan`, and Docker those of its networks `br-` with 12 digits.
    let is_id = |rest: &str| rest.len() == 12 && rest.bytes().all(|it| it.is_ascii_hexdigit());
    let is_outer = |name: &str| {
        !INNER.iter().any(|prefix| name.starts_with(prefix))
            && !name.strip_prefix("br-").is_some_and(is_id)
    };
    let all = listed_addresses().filter(|(name, address)| is_outer(name) && !address.is_loopback());
    all.map(|(_, address)| address).collect()
}

/// A floating address is bound before the node has it. UDP is bound without `SO_REUSEADDR`, so that it takes no
/// queries from a server on all addresses.
fn open_dns(address: SocketAddr, protocol: Protocol) -> io::Result<Socket> {
    let is_tcp = protocol == Protocol::Tcp;
    let socket = Socket::new(
        Domain::for_address(address),
        if is_tcp { Type::STREAM } else { Type::DGRAM },
        None,
    )?;
    socket.set_reuse_address(is_tcp)?;
    // The option of IPv4 counts for both families.
    socket.set_freebind_v4(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    if is_tcp {
        socket.listen(BACKLOG)?;
    }
    Ok(socket)
}

fn open(own: Listener) -> io::Result<Socket> {
    if let Some((protocol, address)) = own.dns.zip(own.address) {
        return open_dns((address, own.port).into(), protocol);
    }
    let other = match own.is_tls {
        true => UNPRIVILEGED_HTTPS,
        false => UNPRIVILEGED_HTTP,
    };
    match bind(own.address, own.port) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            bind(own.address, other).map_err(|_| error)
        }
        result => result,
    }
}
