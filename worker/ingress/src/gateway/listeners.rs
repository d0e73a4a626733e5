//! Listening sockets of the gateway. The daemon keeps them open, too, so that clients wait in the
//! backlog while a process is replaced.

use crate::ports::listener::{bind, no_ipv6, other_loopback, reason};
use socket2::Socket;
use std::io;
use std::net::IpAddr;
use wsw_api::gateway::settings::Serving;
use wsw_api::gateway::shim::Listener;
use wsw_api::problem::OTHER_PORT;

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
    pub(super) fn close_unwanted(&mut self, settings: &Serving, address: Option<IpAddr>) {
        let (before, wanted) = (self.open.len(), wanted(settings, address));
        self.open.retain(|(own, _)| wanted.contains(own));
        self.are_new |= self.open.len() != before;
    }

    /// Opens the missing sockets; returns the problems.
    pub(super) fn open_missing(
        &mut self,
        settings: &Serving,
        address: Option<IpAddr>,
    ) -> Vec<String> {
        let mut problems = Vec::new();
        for listener in wanted(settings, address) {
            if self.open.iter().any(|(own, _)| *own == listener) {
                continue;
            }
            match open(listener) {
                Ok(socket) => {
                    self.open.push((listener, socket));
                    self.are_new = true;
                }
                Err(error) if listener.address != address && no_ipv6(&error) => {}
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

fn wanted(settings: &Serving, address: Option<IpAddr>) -> Vec<Listener> {
    let addresses = [Some(address), other_loopback(address).map(Some)];
    let mut wanted = Vec::new();
    for (is_tls, port) in [(false, settings.http_port), (true, settings.https_port)] {
        wanted.extend(addresses.into_iter().filter_map(|address| {
            Some(Listener {
                is_tls,
                address: address?,
                port: port?,
            })
        }));
    }
    wanted
}

fn open(own: Listener) -> io::Result<Socket> {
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
