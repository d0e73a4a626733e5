//! `wasi:sockets` 0.2 for guests: wasmtime-wasi's implementation, with replaced functions where an
//! address is rewritten or a socket is counted. `wasi3` has those of 0.3, and shares the table of an
//! instance's sockets.
//!
//! ```text
//! guest binds 0.0.0.0:8080 or [::]:8080, a published target port      → 127.0.0.1:0 or [::1]:0; the guest still sees its own address
//! guest in an overlay network binds any TCP port                      → the same
//! guest binds port 0                                                  → unchanged: a client's socket, or one for the task itself (`loopback`)
//! anything else                                                       → access-denied, logged
//! ```
//! Owns: the mapping from the address that a guest knows to the real one, and the socket's permit.
//! Invariant: a listening socket is registered as long as it exists, and listens on loopback only.
//! Never: connects or sends; wasmtime-wasi does, after a check by `TaskNet` (to overlay networks:
//! `connect`).

use super::{
    TaskNet, listeners, lock,
    loopback::OwnPort,
    overlay::{Dial, OutgoingConnection},
};
use crate::{guest::ComponentGuest, quota::Permit};
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
};
use wasmtime::{
    StoreContextMut,
    component::{Linker, Resource, ResourceType},
};
use wasmtime_wasi::{
    p2::{
        DynInputStream, DynOutputStream, Network, SocketError, SocketResult, TcpSocket, UdpSocket,
        bindings::sockets::{
            network::{ErrorCode, IpAddressFamily, IpSocketAddress},
            tcp::HostTcpSocket,
            tcp_create_socket::Host as _,
            udp::HostUdpSocket,
            udp_create_socket::Host as _,
        },
    },
    sockets::WasiSocketsView,
};
use wsw_api::spec::Protocol;

/// Version under which wasmtime-wasi registers its interfaces; guests of any 0.2 link to it.
pub const VERSION: &str = "0.2.12";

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
        lock(&self.permits).extend(permit);
        is_reserved
    }
}

impl Sockets {
    /// Returns the permits that the check of addresses fills.
    pub fn accepted(&self) -> Arc<AcceptedSockets> {
        self.accepted.clone()
    }

    pub(super) fn accept_by_stream(&self) {
        self.accepted.has_stream.store(true, Ordering::SeqCst);
    }

    /// Returns the permit of a socket, for a stream that uses it.
    pub(super) fn share(&mut self, number: u32) -> Option<Arc<Permit>> {
        if let Some(socket) = self.known.get(&number) {
            return Some(socket.permit.clone());
        }
        let permit = lock(&self.accepted.permits).pop()?;
        self.add(number, permit, None);
        self.known.get(&number).map(|socket| socket.permit.clone())
    }

    pub(super) fn add(&mut self, number: u32, permit: Permit, local: Option<SocketAddr>) {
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
    pub(super) fn forget(&mut self, number: u32) {
        match self.known.remove(&number) {
            Some(mut socket) if socket.stream.is_some() => {
                socket.own_port = None;
                self.streams.push(socket);
                self.streams.retain(Socket::is_open);
            }
            Some(_) => {}
            None => {
                lock(&self.accepted.permits).pop();
            }
        }
    }

    pub(super) fn local(&self, number: u32) -> Option<SocketAddr> {
        self.known.get(&number)?.local
    }

    /// Returns the guest's own address of a listening socket, by the real one.
    pub(super) fn served_at(&self, real: SocketAddr) -> Option<SocketAddr> {
        let mut sockets = self.known.values().chain(&self.streams);
        let socket = sockets.find(|socket| {
            let entry = socket.listening.as_ref();
            entry.is_some_and(|entry| entry.address() == real)
        })?;
        socket.local.map(reached_at)
    }

    pub(super) fn bound(&mut self, number: u32, local: SocketAddr) {
        if let Some(socket) = self.known.get_mut(&number) {
            socket.local = Some(local);
        }
    }

    pub(super) fn outgoing(&self, number: u32) -> Option<&OutgoingConnection> {
        self.known.get(&number)?.outgoing.as_ref()
    }

    pub(super) fn set_outgoing(&mut self, number: u32, outgoing: OutgoingConnection) {
        if let Some(socket) = self.known.get_mut(&number) {
            socket.outgoing = Some(outgoing);
        }
    }

    /// Takes a connection on its way, to complete it. Until then it counts as failed.
    pub(super) fn take_dial(&mut self, number: u32) -> Option<Dial> {
        let outgoing = self.known.get_mut(&number)?.outgoing.as_mut()?;
        if !matches!(outgoing, OutgoingConnection::Connecting(_)) {
            return None;
        }
        match std::mem::replace(outgoing, OutgoingConnection::Failed) {
            OutgoingConnection::Connecting(dial) => Some(dial),
            OutgoingConnection::Connected(_) | OutgoingConnection::Failed => None,
        }
    }

    pub(super) fn listens(&mut self, number: u32, entry: Option<listeners::Entry>) {
        if let Some(socket) = self.known.get_mut(&number) {
            socket.listening = entry;
        }
    }

    /// Makes a listening TCP socket reachable for its own task. Returns the entry for other clients if
    /// the guest has chosen the port.
    pub(super) fn announce(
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
    pub(super) fn listens_by_stream(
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
pub(super) fn reached_at(own: SocketAddr) -> SocketAddr {
    match own.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => (Ipv4Addr::LOCALHOST, own.port()).into(),
        IpAddr::V6(ip) if ip.is_unspecified() => (Ipv6Addr::LOCALHOST, own.port()).into(),
        _ => own,
    }
}

/// Reason why a guest cannot bind an address.
pub(super) enum BindRefusal {
    /// The port is not published.
    Denied,
    /// The address belongs to none of the task's networks.
    NotBindable,
}

impl TaskNet {
    fn reserve_socket(&self) -> SocketResult<Permit> {
        self.socket()
            .ok_or_else(|| ErrorCode::NewSocketLimit.into())
    }

    /// Returns the address family to use. Without IPv6 on the machine a guest's IPv6 server is
    /// served over IPv4.
    fn family(&self, wanted: IpAddressFamily) -> IpAddressFamily {
        if self.shared.ipv6 {
            wanted
        } else {
            IpAddressFamily::Ipv4
        }
    }

    fn bind(&self, protocol: Protocol, wanted: SocketAddr) -> SocketResult<SocketAddr> {
        let refused = |refusal| match refusal {
            BindRefusal::Denied => ErrorCode::AccessDenied.into(),
            BindRefusal::NotBindable => ErrorCode::AddressNotBindable.into(),
        };
        self.real_address(protocol, wanted).map_err(refused)
    }

    /// Returns the real address for a bind.
    pub(super) fn real_address(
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

    pub(super) fn register(
        self: &Arc<Self>,
        protocol: Protocol,
        port: u16,
        real: SocketAddr,
    ) -> Option<listeners::Entry> {
        let key = (self.spec.service?, protocol, port);
        Some(self.shared.listeners.add(key, real, self.clone()))
    }
}

impl ComponentGuest {
    fn create_tcp(&mut self, family: IpAddressFamily) -> SocketResult<Resource<TcpSocket>> {
        let (permit, family) = (self.net.reserve_socket()?, self.net.family(family));
        let socket = self.sockets().create_tcp_socket(family)?;
        self.open.add(socket.rep(), permit, None);
        Ok(socket)
    }

    async fn bind_tcp(
        &mut self,
        this: Resource<TcpSocket>,
        network: Resource<Network>,
        wanted: IpSocketAddress,
    ) -> SocketResult<()> {
        let (number, wanted) = (this.rep(), SocketAddr::from(wanted));
        let real = self.net.bind(Protocol::Tcp, wanted)?;
        HostTcpSocket::start_bind(&mut self.sockets(), this, network, real.into()).await?;
        if wanted.port() != 0 {
            self.open.bound(number, wanted);
        }
        Ok(())
    }

    async fn listen(&mut self, this: Resource<TcpSocket>) -> SocketResult<()> {
        let (number, same) = (this.rep(), Resource::new_borrow(this.rep()));
        let real = SocketAddr::from(HostTcpSocket::local_address(&mut self.sockets(), same)?);
        if !real.ip().is_loopback() {
            self.net.refused_to_listen(Protocol::Tcp, real);
            return Err(ErrorCode::AccessDenied.into());
        }
        HostTcpSocket::start_listen(&mut self.sockets(), this).await?;
        let entry = self.open.announce(number, &self.net, real);
        self.open.listens(number, entry);
        Ok(())
    }

    fn accept(&mut self, this: Resource<TcpSocket>) -> SocketResult<AcceptedSocket> {
        let (permit, own) = (self.net.reserve_socket()?, self.open.local(this.rep()));
        let accepted = HostTcpSocket::accept(&mut self.sockets(), this)?;
        // The check of the client's address may have reserved a second permit.
        lock(&self.open.accepted.permits).pop();
        self.open.add(accepted.0.rep(), permit, own.map(reached_at));
        Ok(accepted)
    }

    fn tcp_local(&mut self, this: Resource<TcpSocket>) -> SocketResult<IpSocketAddress> {
        match self.open.local(this.rep()) {
            Some(own) => Ok(own.into()),
            None => HostTcpSocket::local_address(&mut self.sockets(), this),
        }
    }

    async fn create_udp(&mut self, family: IpAddressFamily) -> SocketResult<Resource<UdpSocket>> {
        let (permit, family) = (self.net.reserve_socket()?, self.net.family(family));
        let socket = self.sockets().create_udp_socket(family).await?;
        self.open.add(socket.rep(), permit, None);
        Ok(socket)
    }

    async fn bind_udp(
        &mut self,
        this: Resource<UdpSocket>,
        network: Resource<Network>,
        wanted: IpSocketAddress,
    ) -> SocketResult<()> {
        let (number, wanted) = (this.rep(), SocketAddr::from(wanted));
        let real = self.net.bind(Protocol::Udp, wanted)?;
        HostUdpSocket::start_bind(&mut self.sockets(), this, network, real.into()).await?;
        if wanted.port() != 0 {
            let real =
                HostUdpSocket::local_address(&mut self.sockets(), Resource::new_borrow(number))?;
            let entry = self.net.register(Protocol::Udp, wanted.port(), real.into());
            self.open.bound(number, wanted);
            self.open.listens(number, entry);
        }
        Ok(())
    }

    fn udp_local(&mut self, this: Resource<UdpSocket>) -> SocketResult<IpSocketAddress> {
        match self.open.local(this.rep()) {
            Some(own) => Ok(own.into()),
            None => HostUdpSocket::local_address(&mut self.sockets(), this),
        }
    }
}

type AcceptedSocket = (
    Resource<TcpSocket>,
    Resource<DynInputStream>,
    Resource<DynOutputStream>,
);
type Store<'a> = StoreContextMut<'a, ComponentGuest>;
/// Result that the linker expects: an error code is returned to the guest, an outer error is a
/// trap.
pub(super) type CallResult<T> = wasmtime::Result<(Result<T, ErrorCode>,)>;

pub(super) fn settle<T>(result: Result<T, SocketError>) -> CallResult<T> {
    match result {
        Ok(value) => Ok((Ok(value),)),
        Err(error) => error.downcast().map(|code| (Err(code),)),
    }
}

pub(super) fn interface(name: &str) -> String {
    format!("wasi:sockets/{name}@{VERSION}")
}

/// Replaces the functions above in a linker that contains wasmtime-wasi's.
pub fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    linker.allow_shadowing(true);
    linker
        .instance(&interface("tcp-create-socket"))?
        .func_wrap("create-tcp-socket", |mut store: Store<'_>, (family,)| {
            settle(store.data_mut().create_tcp(family))
        })?;
    let mut tcp = linker.instance(&interface("tcp"))?;
    tcp.func_wrap_async(
        "[method]tcp-socket.start-bind",
        |mut store: Store<'_>, (this, network, wanted)| {
            Box::new(async move { settle(store.data_mut().bind_tcp(this, network, wanted).await) })
        },
    )?;
    tcp.func_wrap_async(
        "[method]tcp-socket.start-listen",
        |mut store: Store<'_>, (this,)| {
            Box::new(async move { settle(store.data_mut().listen(this).await) })
        },
    )?;
    tcp.func_wrap(
        "[method]tcp-socket.accept",
        |mut store: Store<'_>, (this,)| settle(store.data_mut().accept(this)),
    )?;
    tcp.func_wrap(
        "[method]tcp-socket.local-address",
        |mut store: Store<'_>, (this,)| settle(store.data_mut().tcp_local(this)),
    )?;
    tcp.resource(
        "tcp-socket",
        ResourceType::host::<TcpSocket>(),
        |mut store, number| {
            store.data_mut().open.forget(number);
            HostTcpSocket::drop(&mut store.data_mut().sockets(), Resource::new_own(number))
        },
    )?;
    linker
        .instance(&interface("udp-create-socket"))?
        .func_wrap_async("create-udp-socket", |mut store: Store<'_>, (family,)| {
            Box::new(async move { settle(store.data_mut().create_udp(family).await) })
        })?;
    let mut udp = linker.instance(&interface("udp"))?;
    udp.func_wrap_async(
        "[method]udp-socket.start-bind",
        |mut store: Store<'_>, (this, network, wanted)| {
            Box::new(async move { settle(store.data_mut().bind_udp(this, network, wanted).await) })
        },
    )?;
    udp.func_wrap(
        "[method]udp-socket.local-address",
        |mut store: Store<'_>, (this,)| settle(store.data_mut().udp_local(this)),
    )?;
    udp.resource(
        "udp-socket",
        ResourceType::host::<UdpSocket>(),
        |mut store, number| {
            store.data_mut().open.forget(number);
            HostUdpSocket::drop(&mut store.data_mut().sockets(), Resource::new_own(number))
        },
    )?;
    super::lookup::add_to_linker(linker)?;
    super::connect::add_to_linker(linker)?;
    super::wasi3::add_to_linker(linker)?;
    linker.allow_shadowing(false);
    Ok(())
}
