//! Connections to addresses without an interface: Wasm tasks, and tasks on nodes without a router
//! namespace.
//!
//! Owns: the transparent listener to which the rules lead such connections, whatever their address
//! and port.
//! Invariants: a connection that nobody takes is reset; at most [`MAX_DELIVERIES`] look for their
//! task at once, further ones wait in the backlog.

use super::router::Router;
use crate::kernel::namespace as namespaces;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener as StdListener};
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::runtime::Error;
use wsw_api::shim::HandoverOutcome;

/// Port of the listener in the router namespace, and of the socket for datagrams.
pub(super) const PORT: u16 = 41_054;
/// Connections whose task is being looked for. Each holds one descriptor.
const MAX_DELIVERIES: usize = 1_024;
/// Connections that wait to be accepted.
const BACKLOG: i32 = 4_096;
/// Pause after a failed accept, for example for lack of descriptors.
const ERROR_DELAY: Duration = Duration::from_millis(100);

/// Listens in the router namespace until the handles are dropped.
pub(super) async fn serve(
    namespace: &Path,
    router: Weak<Router>,
) -> io::Result<Vec<AbortOnDropHandle<()>>> {
    let namespace = namespace.to_owned();
    let opened = tokio::task::spawn_blocking(move || namespaces::enter(&namespace, listeners));
    let permits = Arc::new(Semaphore::new(MAX_DELIVERIES));
    let mut served = Vec::new();
    for listener in opened.await.map_err(io::Error::other)?? {
        let listener = TcpListener::from_std(listener)?;
        let accepting = accept(listener, router.clone(), permits.clone());
        served.push(AbortOnDropHandle::new(tokio::spawn(accepting)));
    }
    Ok(served)
}

/// Opens the listeners in the calling thread's namespace.
pub(super) fn listeners() -> io::Result<Vec<StdListener>> {
    let four = listener(Ipv4Addr::LOCALHOST.into())?;
    // Nodes without IPv6 have no such connections.
    let six = listener(Ipv6Addr::LOCALHOST.into()).ok();
    Ok(std::iter::once(four).chain(six).collect())
}

fn listener(address: IpAddr) -> io::Result<StdListener> {
    let socket = transparent(SocketType::STREAM, SocketAddr::new(address, PORT))?;
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(socket.into())
}

/// Opens a socket with an address that need not be one of the calling thread's namespace.
pub(super) fn transparent(kind: SocketType, address: SocketAddr) -> io::Result<OwnedFd> {
    let (family, level, option) = match address.ip() {
        IpAddr::V4(_) => (AddressFamily::INET, libc::SOL_IP, libc::IP_TRANSPARENT),
        IpAddr::V6(_) => (AddressFamily::INET6, libc::SOL_IPV6, libc::IPV6_TRANSPARENT),
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(family, kind, flags, None)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    crate::kernel::socket_option(socket.as_fd(), level, option, &1_i32)?;
    rustix::net::bind(&socket, &address)?;
    Ok(socket)
}

async fn accept(listener: TcpListener, router: Weak<Router>, permits: Arc<Semaphore>) {
    while let Ok(permit) = permits.clone().acquire_owned().await {
        match listener.accept().await {
            Ok((connection, client)) => {
                let router = router.clone();
                tokio::spawn(async move {
                    deliver(&router, client, connection).await;
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection between tasks");
                tokio::time::sleep(ERROR_DELAY).await;
            }
        }
    }
}

async fn deliver(router: &Weak<Router>, client: SocketAddr, connection: TcpStream) {
    let dialer = router
        .upgrade()
        .and_then(|router| router.lock().dialer.clone());
    let outcome = match (dialer, connection.local_addr()) {
        (Some(dialer), Ok(target)) => dialer.deliver(client, target, connection.as_fd()).await,
        (None, _) => Ok(HandoverOutcome::None),
        (_, Err(error)) => Err(Error::io("read a connection's address", &error)),
    };
    match outcome {
        Ok(HandoverOutcome::Taken) => return,
        Ok(other) => tracing::debug!(%client, ?other, "no task takes a connection"),
        Err(error) => tracing::debug!(%client, %error, "cannot deliver a connection"),
    }
    // Closing it now sends a reset.
    let _ = sockopt::set_socket_linger(&connection, Some(Duration::ZERO));
}
