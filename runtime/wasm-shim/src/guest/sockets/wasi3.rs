//! `wasi:sockets` 0.3 for guests: wasmtime-wasi's implementation, with the same replacements as for
//! 0.2 (`sockets`, `connect`, `lookup`).
//!
//! Owns: the functions of 0.3 that rewrite an address, count a socket or resolve a name.
//! Invariants: as for 0.2. A socket stays counted until the guest has dropped it and both of its
//! streams have closed, because each of them keeps the descriptor open.
//! Never: connects or sends; wasmtime-wasi does, after a check by `TaskNet`.

use crate::{
    guest::ComponentGuest,
    held::{self, StreamEnd},
    net::{
        LookupError, TaskNet,
        overlay::{Dial, OutgoingConnection},
        sockets::BindRefusal,
    },
    quota::Permit,
};
use futures_util::FutureExt;
use std::{io, net::SocketAddr};
use wasmtime::{
    AsContextMut, StoreContextMut,
    component::{Access, Accessor, FutureReader, Linker, Resource, ResourceType, StreamReader},
};
use wasmtime_wasi::{
    p3::{
        bindings::sockets::{
            ip_name_lookup,
            types::{
                ErrorCode, HostTcpSocket, HostTcpSocketWithStore, HostUdpSocket, IpAddress,
                IpAddressFamily, IpSocketAddress,
            },
        },
        sockets::{SocketError, SocketResult},
    },
    sockets::{TcpSocket, UdpSocket, WasiSockets, WasiSocketsView},
};
use wsw_api::spec::Protocol;

/// Names under which wasmtime-wasi registers its interfaces; guests of any 0.3 link to them.
const TYPES: &str = "wasi:sockets/types@0.3.0";
const LOOKUP: &str = "wasi:sockets/ip-name-lookup@0.3.0";

type Store<'a> = StoreContextMut<'a, ComponentGuest>;
/// Result that the linker expects: an error code is returned to the guest, an outer error is a
/// trap.
type CallResult<T> = wasmtime::Result<(Result<T, ErrorCode>,)>;
type TransferResult = Result<(), ErrorCode>;

fn settle<T>(result: SocketResult<T>) -> CallResult<T> {
    match result {
        Ok(value) => Ok((Ok(value),)),
        Err(error) => error.downcast().map(|code| (Err(code),)),
    }
}

/// Reserves one socket. WASI 0.3 has no error code for a limit on sockets.
fn reserve(net: &TaskNet) -> SocketResult<Permit> {
    net.socket()
        .ok_or_else(|| ErrorCode::Other(Some("new-socket-limit".to_owned())).into())
}

fn refused(refusal: BindRefusal) -> SocketError {
    match refusal {
        BindRefusal::Denied => ErrorCode::AccessDenied.into(),
        BindRefusal::NotBindable => ErrorCode::AddressNotBindable.into(),
        BindRefusal::InUse => ErrorCode::AddressInUse.into(),
    }
}

fn connect_failed(error: &io::Error) -> SocketError {
    match error.kind() {
        io::ErrorKind::TimedOut => ErrorCode::Timeout.into(),
        io::ErrorKind::ConnectionRefused => ErrorCode::ConnectionRefused.into(),
        // The listener was not created: the task or the machine has no socket left.
        _ => ErrorCode::Other(Some("new-socket-limit".to_owned())).into(),
    }
}

/// Returns the address family to use. Without IPv6 on the machine a guest's IPv6 server is served
/// over IPv4.
fn family(net: &TaskNet, wanted: IpAddressFamily) -> IpAddressFamily {
    if net.has_ipv6() {
        wanted
    } else {
        IpAddressFamily::Ipv4
    }
}

fn access<'a>(store: &'a mut Store<'_>) -> Access<'a, ComponentGuest, WasiSockets> {
    Access::new(store.as_context_mut(), |guest| guest.sockets())
}

fn create_tcp(
    guest: &mut ComponentGuest,
    wanted: IpAddressFamily,
) -> SocketResult<Resource<TcpSocket>> {
    let permit = reserve(&guest.net)?;
    let family = family(&guest.net, wanted);
    let socket = HostTcpSocket::create(&mut guest.sockets(), family)?;
    guest.open.add(socket.rep(), permit, None);
    Ok(socket)
}

async fn bind_tcp(
    guest: &mut ComponentGuest,
    this: Resource<TcpSocket>,
    wanted: IpSocketAddress,
) -> SocketResult<()> {
    let (number, wanted) = (this.rep(), SocketAddr::from(wanted));
    guest.open.check_free(wanted).map_err(refused)?;
    let real = guest
        .net
        .real_address(Protocol::Tcp, wanted)
        .map_err(refused)?;
    HostTcpSocket::bind(&mut guest.sockets(), this, real.into()).await?;
    if wanted.port() != 0 {
        guest.open.bound(number, wanted);
    }
    Ok(())
}

async fn listen(
    store: &mut Store<'_>,
    this: Resource<TcpSocket>,
) -> SocketResult<StreamReader<Resource<TcpSocket>>> {
    let (number, same) = (this.rep(), Resource::new_borrow(this.rep()));
    let guest = store.data_mut();
    let real = SocketAddr::from(HostTcpSocket::get_local_address(
        &mut guest.sockets(),
        same,
    )?);
    if !real.ip().is_loopback() {
        guest.net.refused_to_listen(Protocol::Tcp, real);
        return Err(ErrorCode::AccessDenied.into());
    }
    guest.open.accept_by_stream();
    let accepted =
        <WasiSockets as HostTcpSocketWithStore<ComponentGuest>>::listen(access(store), this)
            .await?;
    let guest = store.data_mut();
    let entry = guest.open.announce(number, &guest.net, real);
    guest.open.listens_by_stream(number, real, entry);
    Ok(accepted)
}

/// Returns the real address if `target` is a port of the task itself, which then expects the socket.
fn prepare_own(
    guest: &mut ComponentGuest,
    number: u32,
    target: SocketAddr,
) -> SocketResult<Option<SocketAddr>> {
    let Some(real) = guest.net.own_port(target) else {
        return Ok(None);
    };
    let same = || Resource::<TcpSocket>::new_borrow(number);
    if HostTcpSocket::get_local_address(&mut guest.sockets(), same()).is_err() {
        let any = SocketAddr::new(real.ip(), 0);
        // A bind waits only for the check of its address, which answers at once.
        HostTcpSocket::bind(&mut guest.sockets(), same(), any.into())
            .now_or_never()
            .transpose()?;
    }
    let client = HostTcpSocket::get_local_address(&mut guest.sockets(), same())?;
    guest.net.expect_own(client.into());
    Ok(Some(real))
}

/// Connects a socket. A connection to the task's overlay networks goes through a loopback listener,
/// whose other end the daemon gets; see `connect`. If the daemon refuses it, that end is closed.
async fn connect(
    store: &Accessor<ComponentGuest>,
    this: Resource<TcpSocket>,
    remote: IpSocketAddress,
) -> SocketResult<()> {
    let sockets = store.with_getter::<WasiSockets>(ComponentGuest::sockets);
    let (number, target) = (this.rep(), SocketAddr::from(remote));
    if let Some(real) = store.with(|mut access| prepare_own(access.data_mut(), number, target))? {
        <WasiSockets as HostTcpSocketWithStore<ComponentGuest>>::connect(
            &sockets,
            this,
            real.into(),
        )
        .await?;
        let connected = OutgoingConnection::Connected(target);
        store.with(|mut access| access.data_mut().open.set_outgoing(number, connected));
        return Ok(());
    }
    let net = store.with(|mut access| {
        let guest = access.data_mut();
        let is_first = guest.open.outgoing(number).is_none();
        // wasmtime-wasi reports a port of zero and a second attempt.
        let is_own = target.port() != 0 && is_first && guest.net.is_in_networks(target.ip());
        is_own.then(|| guest.net.clone())
    });
    let Some(net) = net else {
        return <WasiSockets as HostTcpSocketWithStore<ComponentGuest>>::connect(
            &sockets, this, remote,
        )
        .await;
    };
    let dial = Dial::new(net, target)
        .await
        .map_err(|error| connect_failed(&error))?;
    let address = IpSocketAddress::from(dial.address);
    let outgoing = |outgoing| {
        store.with(|mut access| access.data_mut().open.set_outgoing(number, outgoing));
    };
    outgoing(OutgoingConnection::Failed);
    <WasiSockets as HostTcpSocketWithStore<ComponentGuest>>::connect(&sockets, this, address)
        .await?;
    let own = store.with(|mut access| {
        let same = Resource::new_borrow(number);
        HostTcpSocket::get_local_address(&mut access.data_mut().sockets(), same)
    })?;
    dial.deliver(own.into())
        .await
        .map_err(|error| connect_failed(&error))?;
    outgoing(OutgoingConnection::Connected(target));
    Ok(())
}

fn send(
    store: &mut Store<'_>,
    this: Resource<TcpSocket>,
    data: StreamReader<u8>,
) -> wasmtime::Result<FutureReader<TransferResult>> {
    let permit = store.data_mut().open.share(this.rep());
    let sent =
        <WasiSockets as HostTcpSocketWithStore<ComponentGuest>>::send(access(store), this, data)?;
    held::until_end(store, sent, permit)
}

fn receive(
    store: &mut Store<'_>,
    this: Resource<TcpSocket>,
) -> wasmtime::Result<(StreamReader<u8>, FutureReader<TransferResult>)> {
    let permit = store.data_mut().open.share(this.rep());
    let (data, received) =
        <WasiSockets as HostTcpSocketWithStore<ComponentGuest>>::receive(access(store), this)?;
    Ok((data, held::until_end(store, received, permit)?))
}

impl StreamEnd for TransferResult {
    fn interrupted() -> Self {
        Err(ErrorCode::ConnectionAborted)
    }
}

fn tcp_local(
    guest: &mut ComponentGuest,
    this: Resource<TcpSocket>,
) -> SocketResult<IpSocketAddress> {
    if let Some(own) = guest.open.local(this.rep()) {
        return Ok(own.into());
    }
    let real = HostTcpSocket::get_local_address(&mut guest.sockets(), this)?;
    Ok(guest
        .open
        .served_at(real.into())
        .map_or(real, IpSocketAddress::from))
}

fn tcp_remote(
    guest: &mut ComponentGuest,
    this: Resource<TcpSocket>,
) -> SocketResult<IpSocketAddress> {
    match guest.open.outgoing(this.rep()) {
        Some(OutgoingConnection::Connected(target)) => Ok((*target).into()),
        Some(_) => Err(ErrorCode::InvalidState.into()),
        None => HostTcpSocket::get_remote_address(&mut guest.sockets(), this),
    }
}

async fn create_udp(
    guest: &mut ComponentGuest,
    wanted: IpAddressFamily,
) -> SocketResult<Resource<UdpSocket>> {
    let permit = reserve(&guest.net)?;
    let family = family(&guest.net, wanted);
    let socket = HostUdpSocket::create(&mut guest.sockets(), family).await?;
    guest.open.add(socket.rep(), permit, None);
    Ok(socket)
}

async fn bind_udp(
    guest: &mut ComponentGuest,
    this: Resource<UdpSocket>,
    wanted: IpSocketAddress,
) -> SocketResult<()> {
    let (number, wanted) = (this.rep(), SocketAddr::from(wanted));
    let real = guest
        .net
        .real_address(Protocol::Udp, wanted)
        .map_err(refused)?;
    HostUdpSocket::bind(&mut guest.sockets(), this, real.into()).await?;
    if wanted.port() != 0 {
        let same = Resource::new_borrow(number);
        let real = HostUdpSocket::get_local_address(&mut guest.sockets(), same)?;
        let entry = guest
            .net
            .register(Protocol::Udp, wanted.port(), real.into());
        guest.open.bound(number, wanted);
        guest.open.listens(number, entry);
    }
    Ok(())
}

fn udp_local(
    guest: &mut ComponentGuest,
    this: Resource<UdpSocket>,
) -> SocketResult<IpSocketAddress> {
    match guest.open.local(this.rep()) {
        Some(own) => Ok(own.into()),
        None => HostUdpSocket::get_local_address(&mut guest.sockets(), this),
    }
}

/// Resolves a name that the task's list allows.
async fn resolve(
    store: &Accessor<ComponentGuest>,
    name: String,
) -> Result<Vec<IpAddress>, ip_name_lookup::ErrorCode> {
    let net = store.with(|mut access| access.data_mut().net.clone());
    let found = net.lookup(&name).await.map_err(|error| match error {
        LookupError::Denied => ip_name_lookup::ErrorCode::AccessDenied,
        LookupError::Invalid => ip_name_lookup::ErrorCode::InvalidArgument,
        LookupError::Busy | LookupError::Late => {
            ip_name_lookup::ErrorCode::TemporaryResolverFailure
        }
        LookupError::Failed(_) => ip_name_lookup::ErrorCode::NameUnresolvable,
    })?;
    Ok(found.into_iter().map(IpAddress::from).collect())
}

/// Replaces the functions above in a linker that contains wasmtime-wasi's.
pub(super) fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    add_tcp(linker)?;
    add_udp(linker)?;
    linker.instance(LOOKUP)?.func_wrap_concurrent(
        "resolve-addresses",
        |store: &Accessor<ComponentGuest>, (name,): (String,)| {
            Box::pin(async move { wasmtime::Result::Ok((resolve(store, name).await,)) })
        },
    )
}

fn add_tcp(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    let mut types = linker.instance(TYPES)?;
    types.func_wrap(
        "[static]tcp-socket.create",
        |mut store: Store<'_>, (family,): (IpAddressFamily,)| {
            settle(create_tcp(store.data_mut(), family))
        },
    )?;
    types.func_wrap_async(
        "[method]tcp-socket.bind",
        |mut store: Store<'_>, (this, wanted): (Resource<TcpSocket>, IpSocketAddress)| {
            Box::new(async move { settle(bind_tcp(store.data_mut(), this, wanted).await) })
        },
    )?;
    types.func_wrap_async(
        "[method]tcp-socket.listen",
        |mut store: Store<'_>, (this,): (Resource<TcpSocket>,)| {
            Box::new(async move { settle(listen(&mut store, this).await) })
        },
    )?;
    types.func_wrap_concurrent(
        "[method]tcp-socket.connect",
        |store: &Accessor<ComponentGuest>,
         (this, remote): (Resource<TcpSocket>, IpSocketAddress)| {
            Box::pin(async move { settle(connect(store, this, remote).await) })
        },
    )?;
    types.func_wrap(
        "[method]tcp-socket.send",
        |mut store: Store<'_>, (this, data): (Resource<TcpSocket>, StreamReader<u8>)| {
            Ok((send(&mut store, this, data)?,))
        },
    )?;
    types.func_wrap(
        "[method]tcp-socket.receive",
        |mut store: Store<'_>, (this,): (Resource<TcpSocket>,)| Ok((receive(&mut store, this)?,)),
    )?;
    types.func_wrap(
        "[method]tcp-socket.get-local-address",
        |mut store: Store<'_>, (this,): (Resource<TcpSocket>,)| {
            settle(tcp_local(store.data_mut(), this))
        },
    )?;
    types.func_wrap(
        "[method]tcp-socket.get-remote-address",
        |mut store: Store<'_>, (this,): (Resource<TcpSocket>,)| {
            settle(tcp_remote(store.data_mut(), this))
        },
    )?;
    types.resource(
        "tcp-socket",
        ResourceType::host::<TcpSocket>(),
        |mut store, number| {
            let guest = store.data_mut();
            HostTcpSocket::drop(&mut guest.sockets(), Resource::new_own(number))?;
            guest.open.forget(number);
            Ok(())
        },
    )
}

fn add_udp(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    let mut types = linker.instance(TYPES)?;
    types.func_wrap_async(
        "[static]udp-socket.create",
        |mut store: Store<'_>, (family,): (IpAddressFamily,)| {
            Box::new(async move { settle(create_udp(store.data_mut(), family).await) })
        },
    )?;
    types.func_wrap_async(
        "[method]udp-socket.bind",
        |mut store: Store<'_>, (this, wanted): (Resource<UdpSocket>, IpSocketAddress)| {
            Box::new(async move { settle(bind_udp(store.data_mut(), this, wanted).await) })
        },
    )?;
    types.func_wrap(
        "[method]udp-socket.get-local-address",
        |mut store: Store<'_>, (this,): (Resource<UdpSocket>,)| {
            settle(udp_local(store.data_mut(), this))
        },
    )?;
    types.resource(
        "udp-socket",
        ResourceType::host::<UdpSocket>(),
        |mut store, number| {
            store.data_mut().open.forget(number);
            HostUdpSocket::drop(&mut store.data_mut().sockets(), Resource::new_own(number))
        },
    )
}
