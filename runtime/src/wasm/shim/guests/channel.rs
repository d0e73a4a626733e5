//! Channel on which a shim sends requests of its guests.
//!
//! ```text
//! daemon -> shim   GuestFrame::Serve, then one GuestFrame::Answer per request, in any order
//! shim -> daemon   GuestRequest, some with a connection as descriptor
//! ```
//! Owns: the socket. Connections that are handed over to the shim have a channel of their own, so
//! that they never wait behind requests.

use super::Guests;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use wsw_api::shim::{GuestFrame, GuestRequest, GuestResult, MAX_HANDOVER};
use wsw_shim_common::seqpacket::Seqpacket;

/// See the module's documentation.
pub(super) struct Channel(Seqpacket);

impl Channel {
    pub(super) fn connect(path: &Path) -> io::Result<Self> {
        Seqpacket::connect(path).map(Self)
    }

    /// Answers requests until the shim exits or closes the channel.
    pub(super) async fn serve(self: Arc<Self>, guests: Arc<Guests>) -> io::Result<()> {
        self.send(&GuestFrame::Serve).await?;
        while let Some(message) = self.0.receive_message(MAX_HANDOVER).await? {
            // Closes any further descriptors at once.
            let descriptor = message.descriptors.into_iter().next_back();
            match rmp_serde::from_slice::<GuestRequest>(&message.bytes) {
                Ok(request) => self.begin(request, descriptor, &guests).await?,
                Err(error) => tracing::warn!(%error, "invalid request of a shim"),
            }
        }
        Ok(())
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
        self.0.send(&message, &[]).await
    }
}
