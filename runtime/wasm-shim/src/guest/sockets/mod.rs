//! `wasi:sockets` 0.2 for guests: wasmtime-wasi's implementation, with replaced functions where an
//! address is rewritten or a socket is counted. `wasi3` has those of 0.3, and shares the table of an
//! instance's sockets.
//!
//! Never: connects or sends; wasmtime-wasi does, after a check by `TaskNet` (to overlay networks:
//! `connect`).

mod connect;
mod lookup;
mod wasi3;

use super::ComponentGuest;
use crate::{
    net::{
        TaskNet,
        sockets::{BindRefusal, reached_at},
    },
    quota::Permit,
};
use std::net::SocketAddr;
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

impl TaskNet {
    fn reserve_socket(&self) -> SocketResult<Permit> {
        self.socket()
            .ok_or_else(|| ErrorCode::NewSocketLimit.into())
    }

    /// Returns the address family to use. Without IPv6 on the machine a guest's IPv6 server is
    /// served over IPv4.
    fn family(&self, wanted: IpAddressFamily) -> IpAddressFamily {
        if self.has_ipv6() {
            wanted
        } else {
            IpAddressFamily::Ipv4
        }
    }
}

fn refused(refusal: BindRefusal) -> SocketError {
    match refusal {
        BindRefusal::Denied => ErrorCode::AccessDenied.into(),
        BindRefusal::NotBindable => ErrorCode::AddressNotBindable.into(),
        BindRefusal::InUse => ErrorCode::AddressInUse.into(),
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
        self.open.check_free(wanted).map_err(refused)?;
        let real = self
            .net
            .real_address(Protocol::Tcp, wanted)
            .map_err(refused)?;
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
        self.open.release_accepted();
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
        let real = self
            .net
            .real_address(Protocol::Udp, wanted)
            .map_err(refused)?;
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
type CallResult<T> = wasmtime::Result<(Result<T, ErrorCode>,)>;

fn settle<T>(result: Result<T, SocketError>) -> CallResult<T> {
    match result {
        Ok(value) => Ok((Ok(value),)),
        Err(error) => error.downcast().map(|code| (Err(code),)),
    }
}

fn interface(name: &str) -> String {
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
    lookup::add_to_linker(linker)?;
    connect::add_to_linker(linker)?;
    wasi3::add_to_linker(linker)?;
    linker.allow_shadowing(false);
    Ok(())
}
