//! Client's end of a `SOCK_SEQPACKET` socket: whole messages with descriptors.
//!
//! Owns: connecting, sending, receiving.
//! Never: knows what a message means.

use crate::reactor::register;
use rustix::net::{
    AddressFamily, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketAddrUnix,
    SocketFlags, SocketType, sockopt,
};
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Maximum number of descriptors of one message.
pub const MAX_DESCRIPTORS: usize = wsw_api::overlay::shim::MAX_DESCRIPTORS;
/// Size of the send buffer. A message may be short, but each counts as a whole page.
const BUFFER: usize = 1 << 20;

/// See the module's documentation.
pub struct Seqpacket(AsyncFd<OwnedFd>);

/// Connects to a listening socket.
pub fn connect(path: &Path) -> io::Result<AsyncFd<OwnedFd>> {
    let socket = rustix::net::socket_with(
        AddressFamily::UNIX,
        SocketType::SEQPACKET,
        SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
        None,
    )?;
    rustix::net::connect(&socket, &SocketAddrUnix::new(path)?)?;
    let _ = sockopt::set_socket_send_buffer_size(&socket, BUFFER);
    register(socket, Interest::READABLE | Interest::WRITABLE)
}

impl Seqpacket {
    pub fn connect(path: &Path) -> io::Result<Self> {
        connect(path).map(Self)
    }

    /// Process id of the other end; none if the kernel does not know it.
    pub fn peer(&self) -> Option<u32> {
        let peer = sockopt::socket_peercred(self.0.get_ref()).ok()?;
        u32::try_from(peer.pid.as_raw_nonzero().get()).ok()
    }

    pub async fn send(&self, message: &[u8], descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
        loop {
            let mut ready = self.0.writable().await?;
            let sent = ready.try_io(|socket| {
                let mut space =
                    [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
                let mut control = SendAncillaryBuffer::new(&mut space);
                let has_room = descriptors.is_empty()
                    || control.push(SendAncillaryMessage::ScmRights(descriptors));
                if !has_room {
                    return Err(io::ErrorKind::InvalidInput.into());
                }
                Ok(rustix::net::sendmsg(
                    socket.as_fd(),
                    &[IoSlice::new(message)],
                    &mut control,
                    SendFlags::NOSIGNAL,
                )?)
            });
            match sent {
                Ok(result) => return result.map(drop),
                Err(_would_block) => {}
            }
        }
    }

    /// Receives a message and returns its length; 0 at the end.
    pub async fn receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let mut ready = self.0.readable().await?;
            let received = ready.try_io(|socket| {
                Ok(rustix::net::recv(
                    socket.as_fd(),
                    &mut *buffer,
                    RecvFlags::empty(),
                )?)
            });
            if let Ok(result) = received {
                return result.map(|(_, length)| length);
            }
        }
    }
}

/// Returns true for an error of a socket whose other end is closed: what was not sent was not
/// received.
pub fn is_closed(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset | io::ErrorKind::NotConnected
    )
}
