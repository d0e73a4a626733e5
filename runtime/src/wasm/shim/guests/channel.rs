//! Channel on which a shim sends requests of its guests.
//!
//! ```text
//! daemon -> shim   GuestFrame::Serve, then one GuestFrame::Answer per request, in any order
//! shim -> daemon   GuestRequest, some with a connection as descriptor
//! ```
//! Owns: the socket. Connections that are handed over to the shim have a channel of their own, so
//! that they never wait behind requests.

use super::Guests;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendFlags};
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use wsw_api::shim::{GuestFrame, GuestRequest, GuestResult, MAX_HANDOVER};
use wsw_shim_common::seqpacket;

/// See the module's documentation.
pub(super) struct Channel(AsyncFd<OwnedFd>);

impl Channel {
    pub(super) fn connect(path: &Path) -> io::Result<Self> {
        seqpacket::connect(path).map(Self)
    }

    /// Answers requests until the shim ends or closes the channel.
    pub(super) async fn serve(self: Arc<Self>, guests: Arc<Guests>) -> io::Result<()> {
        self.send(&GuestFrame::Serve).await?;
        loop {
            let received = self.0.async_io(Interest::READABLE, receive).await?;
            let Some((message, descriptor)) = received else {
                return Ok(());
            };
            match rmp_serde::from_slice::<GuestRequest>(&message) {
                Ok(request) => self.begin(request, descriptor, &guests).await?,
                Err(error) => tracing::warn!(%error, "invalid request of a shim"),
            }
        }
    }

    /// Starts a request. Beyond the limit it is refused at once.
    async fn begin(
        self: &Arc<Self>,
        request: GuestRequest,
        descriptor: Option<OwnedFd>,
        guests: &Arc<Guests>,
    ) -> io::Result<()> {
        let seq = request.seq;
        let Some(permit) = guests.reserve() else {
            let result = GuestResult::Busy;
            return self.send(&GuestFrame::Answer { seq, result }).await;
        };
        let (channel, guests) = (self.clone(), guests.clone());
        tokio::spawn(async move {
            let result = guests.answer(request, descriptor).await;
            // An error means that the shim is gone.
            let _ = channel.send(&GuestFrame::Answer { seq, result }).await;
            drop(permit);
        });
        Ok(())
    }

    async fn send(&self, frame: &GuestFrame) -> io::Result<()> {
        let message = rmp_serde::to_vec_named(frame).map_err(io::Error::other)?;
        self.0
            .async_io(Interest::WRITABLE, |socket| {
                rustix::net::send(socket, &message, SendFlags::NOSIGNAL)?;
                Ok(())
            })
            .await
    }
}

/// Receives one message with its descriptor; none at the end.
fn receive(socket: &OwnedFd) -> io::Result<Option<(Vec<u8>, Option<OwnedFd>)>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut bytes = vec![0; MAX_HANDOVER];
    let message = rustix::net::recvmsg(
        socket,
        &mut [IoSliceMut::new(&mut bytes)],
        &mut control,
        RecvFlags::CMSG_CLOEXEC,
    )?;
    let mut descriptors: Vec<OwnedFd> = Vec::new();
    for part in control.drain() {
        if let RecvAncillaryMessage::ScmRights(rights) = part {
            descriptors.extend(rights);
        }
    }
    bytes.truncate(message.bytes);
    Ok((!bytes.is_empty()).then(|| (bytes, descriptors.pop())))
}
