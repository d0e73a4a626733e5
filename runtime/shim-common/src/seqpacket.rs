//! `SOCK_SEQPACKET` connections between daemon and shims: whole messages, with file descriptors.
//!
//! Invariant: a message comes with all of its bytes and descriptors, or is marked as truncated.
//! Never: knows what a message means.

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags,
    SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketAddrUnix, SocketFlags, SocketType,
    sockopt,
};
use serde::{Serialize, de::DeserializeOwned};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use tokio::io::Interest;
use tokio::net::UnixStream;
use wsw_api::{gateway, overlay};

/// Size of the daemon's send buffer. A message may be short, but each counts as a whole page.
const BUFFER: usize = 1 << 20;
/// Descriptors in the largest message of any contract.
const MAX_DESCRIPTORS: usize = gateway::shim::MAX_LISTENERS;
const _: () = assert!(overlay::shim::MAX_DESCRIPTORS <= MAX_DESCRIPTORS);
/// The kernel's limit of descriptors in one message. A receiver takes only [`MAX_DESCRIPTORS`].
const SCM_MAX_FD: usize = 253;

/// Size of the messages into which a value is split, and the limit of a whole one.
const PART: usize = 32 << 10;
const MAX_VALUE: usize = 256 << 20;

/// One message.
#[derive(Debug)]
pub struct Message {
    pub bytes: Vec<u8>,
    pub descriptors: Vec<OwnedFd>,
    /// Bytes or descriptors were more than fit.
    pub is_truncated: bool,
}

/// One end of a connection. tokio's type for streams only registers it with the reactor.
#[derive(Debug)]
pub struct Seqpacket(UnixStream);

impl From<UnixStream> for Seqpacket {
    fn from(socket: UnixStream) -> Self {
        Self(socket)
    }
}

impl TryFrom<OwnedFd> for Seqpacket {
    type Error = io::Error;

    fn try_from(socket: OwnedFd) -> io::Result<Self> {
        UnixStream::from_std(socket.into()).map(Self)
    }
}

impl AsFd for Seqpacket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Seqpacket {
    /// Creates both ends of a connection.
    pub fn pair() -> io::Result<(Self, Self)> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let (one, other) =
            rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
        Ok((one.try_into()?, other.try_into()?))
    }

    /// Connects to a listening socket.
    pub fn connect(path: &Path) -> io::Result<Self> {
        let socket = socket()?;
        rustix::net::connect(&socket, &SocketAddrUnix::new(path)?)?;
        let _ = sockopt::set_socket_send_buffer_size(&socket, BUFFER);
        socket.try_into()
    }

    /// Process id of the other end; none if the kernel does not know it.
    pub fn peer(&self) -> Option<u32> {
        let pid = self.0.peer_cred().ok()?.pid()?;
        u32::try_from(pid).ok().filter(|pid| *pid > 0)
    }

    /// Sends one message.
    pub async fn send(&self, message: &[u8], descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
        let send = || send(&self.0, message, descriptors);
        self.0.async_io(Interest::WRITABLE, send).await
    }

    /// Receives the bytes of a message and returns their number; 0 once the connection is closed. The
    /// kernel closes descriptors that come with it.
    pub async fn receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        self.read(|| Ok(rustix::net::recv(&self.0, &mut *buffer, RecvFlags::empty())?.1))
            .await
    }

    /// Receives a message of at most `limit` bytes with its descriptors; none once the connection is closed.
    pub async fn receive_message(&self, limit: usize) -> io::Result<Option<Message>> {
        self.read(|| receive(&self.0, limit)).await
    }

    /// Sends a value of any size as MessagePack. All its messages but the last are full, and
    /// have the byte 1 in front. Nothing else may be sent meanwhile.
    pub async fn send_value(
        &self,
        value: &impl Serialize,
        descriptors: &[BorrowedFd<'_>],
    ) -> io::Result<()> {
        let bytes = rmp_serde::to_vec_named(value).map_err(io::Error::other)?;
        let mut parts = bytes.chunks(PART - 1);
        let last = parts.next_back().unwrap_or_default();
        for part in parts {
            self.send(&[&[1], part].concat(), &[]).await?;
        }
        self.send(&[&[0], last].concat(), descriptors).await
    }

    /// Receives such a value; none once the connection is closed. One that is not understood gives
    /// an error of the kind `InvalidData`, and the connection stays usable.
    pub async fn receive_value<T: DeserializeOwned>(
        &self,
    ) -> io::Result<Option<(T, Vec<OwnedFd>)>> {
        let mut bytes = Vec::new();
        while let Some(message) = self.receive_message(PART).await? {
            let is_within = !message.is_truncated && bytes.len() < MAX_VALUE;
            let Some((more, part)) = message.bytes.split_first().filter(|_| is_within) else {
                return Err(io::Error::other("the message is too large"));
            };
            bytes.extend_from_slice(part);
            if *more == 0 {
                let value = rmp_serde::from_slice(&bytes)
                    .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
                return Ok(Some((value, message.descriptors)));
            }
        }
        Ok(None)
    }

    async fn read<T>(&self, mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        match self.0.async_io(Interest::READABLE, &mut call).await {
            // If the peer exits with unread messages, the kernel reports a reset once, before the
            // messages that the peer has sent.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {
                self.0.async_io(Interest::READABLE, call).await
            }
            received => received,
        }
    }
}

pub(crate) fn socket() -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
    Ok(socket)
}

/// Sends one message, with a single system call.
pub fn send(socket: impl AsFd, message: &[u8], descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(SCM_MAX_FD))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !descriptors.is_empty() && !control.push(SendAncillaryMessage::ScmRights(descriptors)) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let buffers = [IoSlice::new(message)];
    rustix::net::sendmsg(socket, &buffers, &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Receives one message of at most `limit` bytes; none once the connection is closed.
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
        is_truncated: received.flags.intersects(cut),
    }))
}

/// Returns true for an error of a socket whose other end is closed: what was not sent was not
/// received.
pub fn is_closed(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset | io::ErrorKind::NotConnected
    )
}
