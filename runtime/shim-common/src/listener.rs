//! The `SOCK_SEQPACKET` sockets on which shims listen for daemons.
//!
//! Invariant: only root and the shim's own user are accepted as peers, and each socket has a limited
//! number of connections.

use crate::seqpacket::{self, Seqpacket};
use rustix::net::SocketAddrUnix;
use std::fmt::Display;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;

/// Connections of one socket: one daemon, and briefly its predecessor.
const MAX_CONNECTIONS: usize = 16;
/// Connections that wait to be accepted.
const BACKLOG: i32 = 16;
/// Pause after a failure to accept, probably for want of descriptors: the listener stays readable,
/// so a retry without a pause would spin.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Binds a listening socket, which a shim does before it enters its sandbox. A file that a dead
/// process has left is replaced.
pub fn bind(path: &Path) -> io::Result<OwnedFd> {
    let address = SocketAddrUnix::new(path)?;
    let socket = seqpacket::socket()?;
    match rustix::net::bind(&socket, &address) {
        Err(rustix::io::Errno::ADDRINUSE) => {
            if rustix::net::connect(seqpacket::socket()?, &address)
                != Err(rustix::io::Errno::CONNREFUSED)
            {
                let message = format!("{}: in use by another process", path.display());
                return Err(io::Error::new(io::ErrorKind::AddrInUse, message));
            }
            std::fs::remove_file(path)?;
            rustix::net::bind(&socket, &address)?;
        }
        result => result?,
    }
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(socket)
}

/// Accepts connections, and serves each in a task of its own. `name` stands for the socket in the
/// log. Runs until it is dropped.
pub async fn serve<F, E>(listener: UnixListener, name: &'static str, serve: impl Fn(Seqpacket) -> F)
where
    F: Future<Output = Result<(), E>> + Send + 'static,
    E: Display,
{
    let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let connection = match listener.accept().await {
            Ok((connection, _)) => connection,
            Err(error) => {
                tracing::error!("{name}: accept: {error}");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        if !is_trusted(&connection) {
            tracing::warn!("{name}: connection of an untrusted peer refused");
            continue;
        }
        let Ok(permit) = connections.clone().try_acquire_owned() else {
            tracing::warn!("{name}: connection refused: {MAX_CONNECTIONS} are open");
            continue;
        };
        let served = serve(connection.into());
        tokio::spawn(async move {
            if let Err(error) = served.await {
                tracing::warn!("{name}: connection closed: {error}");
            }
            drop(permit);
        });
    }
}

/// Returns true if the peer is root or the shim's own user.
pub fn is_trusted(connection: &UnixStream) -> bool {
    let own = rustix::process::geteuid().as_raw();
    connection
        .peer_cred()
        .is_ok_and(|peer| [0, own].contains(&peer.uid()))
}
