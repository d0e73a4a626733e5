//! The sockets of one instance, and the addresses that its guest may bind.
//!
//! ```text
//! guest binds 0.0.0.0:8080 or [::]:8080, a published target port      → 127.0.0.1:0 or [::1]:0; the guest still sees its own address
//! guest in an overlay network binds any TCP port                      → the same
//! guest binds port 0                                                  → unchanged: a client's socket, or one for the task itself (`loopback`)
//! anything else                                                       → access-denied, logged
//! ```
//! Owns: the mapping from the address that a guest knows to the real one, and the socket's permit.
//! Invariant: a listening socket is registered as long as it exists, and listens on loopback only.

use super::{
    TaskNet, listeners,
    loopback::OwnPort,
    overlay::{Dial, OutgoingConnection},
};
use crate::quota::Permit;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use wsw_api::spec::Protocol;

/// Sockets of one instance, by their index in its resource table.
#[derive(Default)]
pub struct Sockets {
    known: BTreeMap<u32, Socket>,
    /// Listening sockets of WASI 0.3 that the guest has dropped. Their streams accept on.
    streams: Vec<Socket>,
    /// Sockets that a stream of WASI 0.3 accepted, and that the guest has not used yet.
    accepted: Arc<AcceptedSockets>,
}

struct Socket {
    /// Address that the guest knows, when it differs from the real one.
    local: Option<SocketAddr>,
    listening: Option<listeners::Entry>,
    own_port: Option<OwnPort>,
    /// Real address, if a stream of WASI 0.3 accepts its connections.
    stream: Option<SocketAddr>,
    /// Set by the first connection to an overlay network.
    outgoing: Option<OutgoingConnection>,
    /// Shared with the streams of WASI 0.3, which keep the descriptor open.
    permit: Arc<Permit>,
}

impl Socket {
    /// Returns true while its stream listens: the address cannot be bound then.
    fn is_open(&self) -> bool {
        self.stream
            .is_some_and(|real| TcpListener::bind(real).is_err())
    }
}

/// Permits of accepted sockets. wasmtime-wasi accepts for a stream of WASI 0.3 by itself, so the
/// permit is reserved by the check of the client's address.
#[derive(Default)]
pub struct AcceptedSockets {
    /// A stream accepts connections. Sockets of WASI 0.2 have their permits beforehand.
    has_stream: AtomicBool,
    permits: Mutex<Vec<Permit>>,
}

impl AcceptedSockets {
    /// Reserves a socket for a connection that is being accepted; returns false at the limit.
    pub fn reserve(&self, net: &TaskNet) -> bool {
        if !self.has_stream.load(Ordering::SeqCst) {
            return true;
        }
        let permit = net.socket();
        let is_reserved = permit.is_some();
        self.permits.lock().extend(permit);
        is_reserved
    }
}

impl Sockets {
    /// Returns the permits that the check of addresses fills.
    pub fn accepted(&self) -> Arc<AcceptedSockets> {
        self.accepted.clone()
    }

    pub fn accept_by_stream(&self) {
        self.accepted.has_stream.store(true, Ordering::SeqCst);
    }

    /// Releases a permit that the check of a client's address has reserved.
    pub fn release_accepted(&self) {
        self.accepted.permits.lock().pop();
    }

    /// Returns the permit of a socket, for a stream that uses it.
    pub fn share(&mut self, number: u32) -> Option<Arc<Permit>> {
        if let Some(socket) = self.known.get(&number) {
            return Some(socket.permit.clone());
        }
        let permit = self.accepted.permits.lock().pop()?;
        self.add(number, permit, None);
        self.known.get(&number).map(|socket| socket.permit.clone())
    }

    pub fn add(&mut self, number: u32, permit: Permit, local: Option<SocketAddr>) {
        self.known.insert(
            number,
            Socket {
                local,
                listening: None,
                own_port: None,
                stream: None,
                outgoing: None,
                permit: Arc::new(permit),
            },
        );
    }

    /// Removes a socket that the guest has dropped. Call it after the socket was closed.
    pub fn forget(&mut self, number: u32) {
        match self.known.remove(&number) {
            Some(mut socket) if socket.stream.is_some() => {
                socket.own_port = None;
                self.streams.push(socket);
                self.streams.retain(Socket::is_open);
            }
            Some(_) => {}
            None => self.release_accepted(),
        }
    }

    pub fn local(&self, number: u32) -> Option<SocketAddr> {
        self.known.get(&number)?.local
    }

    /// Returns the guest's own address of a listening socket, by the real one.
    pub fn served_at(&self, real: SocketAddr) -> Option<SocketAddr> {
        let mut sockets = self.known.values().chain(&self.streams);
        let socket = sockets.find(|socket| {
            let entry = socket.listening.as_ref();
            entry.is_some_and(|entry| entry.address() == real)
        })?;
        socket.local.map(reached_at)
    }

    /// Refuses a TCP address at which the instance listens already. The kernel cannot, because each socket
    /// has a real port of its own.
    pub fn check_free(&self, wanted: SocketAddr) -> Result<(), BindRefusal> {
        let overlaps = |own: SocketAddr| {
            own.port() == wanted.port()
                && own.is_ipv4() == wanted.is_ipv4()
                && (own.ip() == wanted.ip()
                    || own.ip().is_unspecified()
                    || wanted.ip().is_unspecified())
        };
        let mut listening = self
            .known
            .values()
            .filter(|socket| socket.own_port.is_some());
        match listening.any(|socket| socket.local.is_some_and(overlaps)) {
            true => Err(BindRefusal::InUse),
            false => Ok(()),
        }
    }

    pub fn bound(&mut self, number: u32, local: SocketAddr) {
        if let Some(socket) = self.known.get_mut(&number) {
            socket.local = Some(local);
        }
    }

    pub fn outgoing(&self, number: u32) -> Option<&OutgoingConnection> {
        self.known.get(&number)?.outgoing.as_ref()
    }

    pub fn set_outgoing(&mut self, number: u32, outgoing: OutgoingConnection) {
        if let Some(socket) = self.known.get_mut(&number) {
            socket.outgoing = Some(outgoing);
        }
    }

    /// Takes a connection on its way, to complete it. Until then it counts as failed.
    pub fn take_dial(&mut self, number: u32) -> Option<Dial> {
        let outgoing = self.known.get_mut(&number)?.outgoing.as_mut()?;
        if !matches!(outgoing, OutgoingConnection::Connecting(_)) {
            return None;
        }
        match std::mem::replace(outgoing, OutgoingConnection::Failed) {
            OutgoingConnection::Connecting(dial) => Some(dial),
            OutgoingConnection::Connected(_) | OutgoingConnection::Failed => None,
        }
    }

    pub fn listens(&mut self, number: u32, entry: Option<listeners::Entry>) {
        if let Some(socket) = self.known.get_mut(&number) {
            socket.listening = entry;
        }
    }

    /// Makes a listening TCP socket reachable for its own task. Returns the entry for other clients if
    /// the guest has chosen the port.
    pub fn announce(
        &mut self,
        number: u32,
        net: &Arc<TaskNet>,
        real: SocketAddr,
    ) -> Option<listeners::Entry> {
        let socket = self.known.get_mut(&number)?;
        socket.own_port = Some(net.add_own_port(socket.local.unwrap_or(real).port(), real));
        net.register(Protocol::Tcp, socket.local?.port(), real)
    }

    /// Registers a socket whose connections a stream accepts.
    pub fn listens_by_stream(
        &mut self,
        number: u32,
        real: SocketAddr,
        entry: Option<listeners::Entry>,
    ) {
        if let Some(socket) = self.known.get_mut(&number) {
            socket.listening = entry;
            socket.stream = Some(real);
        }
    }
}

/// Returns the address at which a client reaches a socket. A client's destination address differs
/// from the real one; only the port of the guest's own address is certain.
pub fn reached_at(own: SocketAddr) -> SocketAddr {
    match own.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => (Ipv4Addr::LOCALHOST, own.port()).into(),
        IpAddr::V6(ip) if ip.is_unspecified() => (Ipv6Addr::LOCALHOST, own.port()).into(),
        _ => own,
    }
}

/// Reason why a guest cannot bind an address.
pub enum BindRefusal {
    /// The port is not published.
    Denied,
    /// The address belongs to none of the task's networks.
    NotBindable,
    /// Another socket of the instance listens there.
    InUse,
}

impl TaskNet {
    /// Returns true if the machine has IPv6.
    pub fn has_ipv6(&self) -> bool {
        self.shared.ipv6
    }

    /// Returns the real address for a bind.
    pub fn real_address(
        &self,
        protocol: Protocol,
        wanted: SocketAddr,
    ) -> Result<SocketAddr, BindRefusal> {
        if wanted.port() == 0 {
            return Ok(wanted);
        }
        if !self.spec.listen.allows(protocol, wanted.port()) {
            self.refused_to_listen(protocol, wanted);
            return Err(BindRefusal::Denied);
        }
        match wanted.ip() {
            ip if !ip.is_unspecified() && !ip.is_loopback() && !self.is_in_networks(ip) => {
                self.refused_to_listen(protocol, wanted);
                Err(BindRefusal::NotBindable)
            }
            IpAddr::V6(_) if self.shared.ipv6 => Ok((Ipv6Addr::LOCALHOST, 0).into()),
            _ => Ok((Ipv4Addr::LOCALHOST, 0).into()),
        }
    }

    pub fn register(
        self: &Arc<Self>,
        protocol: Protocol,
        port: u16,
        real: SocketAddr,
    ) -> Option<listeners::Entry> {
        let key = (self.spec.service?, protocol, port);
        Some(self.shared.listeners.add(key, real, self.clone()))
    }
}
