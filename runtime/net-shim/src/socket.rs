//! Sockets for daemons (`SOCK_SEQPACKET`): whole messages, with descriptors.
//!
//! Invariants: only root and the shim's own user are accepted as peers, and each socket has at most
//! [`MAX_CONNECTIONS`]. A message comes with all of its descriptors or is marked.
//! Never: knows what a message means.

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendFlags,
    SocketAddrUnix, SocketFlags, SocketType,
};
use std::fmt::Display;
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
// Types for streams, which also register sockets of this kind; only calls for messages are used.
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Semaphore;
use wsw_api::overlay::shim::MAX_DESCRIPTORS;

/// Connections of one socket: one daemon, and briefly its predecessor.
const MAX_CONNECTIONS: usize = 16;
/// Connections that wait to be accepted.
const BACKLOG: i32 = 16;
/// Pause after a failure to accept, probably for want of descriptors: the listener stays readable,
/// so a retry without a pause would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Binds a listening socket. A file that a dead process has left is replaced.
pub fn bind(path: &Path) -> io::Result<OwnedFd> {
    let address = SocketAddrUnix::new(path)?;
    let socket = new()?;
    match rustix::net::bind(&socket, &address) {
        Err(rustix::io::Errno::ADDRINUSE) => {
            if rustix::net::connect(new()?, &address) != Err(rustix::io::Errno::CONNREFUSED) {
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

fn new() -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
    Ok(socket)
}

/// Accepts connections, and serves each in a task of its own. `name` stands for the socket in the
/// log. Returns only if the socket cannot be used.
pub async fn serve<F, E>(
    listener: OwnedFd,
    name: &'static str,
    serve: impl Fn(Connection) -> F,
) -> io::Error
where
    F: Future<Output = Result<(), E>> + Send + 'static,
    E: Display,
{
    let listener = match UnixListener::from_std(listener.into()) {
        Ok(listener) => listener,
        Err(error) => return error,
    };
    let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let connection = match listener.accept().await {
            Ok((connection, _)) => connection,
            Err(error) => {
                tracing::error!("{name}: accept: {error}");
                tokio::time::sleep(ACCEPT_PAUSE).await;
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
fn is_trusted(connection: &UnixStream) -> bool {
    let own = rustix::process::geteuid().as_raw();
    connection
        .peer_cred()
        .is_ok_and(|peer| [0, own].contains(&peer.uid()))
}

/// One message.
#[derive(Debug)]
pub struct Message {
    pub bytes: Vec<u8>,
    pub descriptors: Vec<OwnedFd>,
    /// Bytes or descriptors were more than fit.
    pub is_cut: bool,
}

/// Connection of a daemon.
#[derive(Debug)]
pub struct Connection(UnixStream);

impl From<UnixStream> for Connection {
    fn from(socket: UnixStream) -> Self {
        Self(socket)
    }
}

impl Connection {
    /// Receives one message of at most `limit` bytes; none at the connection's end.
    pub async fn receive(&self, limit: usize) -> io::Result<Option<Message>> {
        let receive = || receive(&self.0, limit);
        match self.0.async_io(Interest::READABLE, receive).await {
            // Reported once if the daemon has exited with unread answers, before its last messages.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {
                self.0.async_io(Interest::READABLE, receive).await
            }
            received => received,
        }
    }

    /// Sends one message.
    pub async fn send(&self, message: &[u8]) -> io::Result<()> {
        let send = || Ok(rustix::net::send(&self.0, message, SendFlags::NOSIGNAL)?);
        self.0.async_io(Interest::WRITABLE, send).await?;
        Ok(())
    }
}

/// Receives one message of at most `limit` bytes; none at the connection's end.
pub fn receive(socket: impl AsFd, limit: usize) -> io::Result<Option<Message>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut bytes = vec![0; limit];
    let mut buffers = [IoSliceMut::new(&mut bytes)];
    let flags = RecvFlags::CMSG_CLOEXEC;
    let received = rustix::net::recvmsg(socket, &mut buffers, &mut control, flags)?;
    let mut descriptors = Vec::new();
    for part in control.drain() {
        if let RecvAncillaryMessage::ScmRights(rights) = part {
            descriptors.extend(rights);
        }
    }
    if received.bytes == 0 && descriptors.is_empty() {
        return Ok(None);
    }
    bytes.truncate(received.bytes);
    let cut = ReturnFlags::TRUNC | ReturnFlags::CTRUNC;
    Ok(Some(Message {
        bytes,
        descriptors,
        is_cut: received.flags.intersects(cut),
    }))
}
