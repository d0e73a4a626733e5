//! Channels on which daemons hand published connections over.
//!
//! ```text
//! daemon → shim   one SOCK_SEQPACKET message each: Handover (MessagePack) and exactly one descriptor
//! shim → daemon   HandoverAnswer, in any order: taken | none | full
//! ```
//! Invariants: nothing is read from a connection before the answer is sent. A connection that a
//! container has accepted is served even if the daemon exits before the answer: the daemon keeps its
//! end open as long as it lives, so it can offer the connection to nobody else then. An invalid
//! message closes its channel and is logged.

use super::loan::{Ways, lend};
use super::services::Services;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use tokio::net::UnixListener;
use wsw_api::shim::{CONTRACT, Handover, HandoverOutcome, MAX_HANDOVER, OLDEST_HANDOVER};
use wsw_api::spec::Protocol;
use wsw_shim_common::handovers::answer;
use wsw_shim_common::listener;
use wsw_shim_common::seqpacket::Seqpacket;

/// Reason for closing a channel.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("message truncated")]
    Truncated,
    #[error("{0} descriptors instead of one")]
    Descriptors(usize),
    #[error("{0}")]
    Decode(#[from] rmp_serde::decode::Error),
}

impl Services {
    /// Serves channels. Returns only if the socket cannot be used.
    pub async fn serve(self: Arc<Self>, listener: OwnedFd, ways: Ways) -> io::Result<()> {
        let socket = UnixListener::from_std(listener.into())?;
        let receive = |channel| receive_all(self.clone(), ways.clone(), channel);
        listener::serve(socket, "published connections", receive).await;
        Ok(())
    }
}

/// Receives connections until the daemon closes the channel.
async fn receive_all(services: Arc<Services>, ways: Ways, channel: Seqpacket) -> Result<(), Error> {
    let channel = Arc::new(channel);
    while let Some(message) = channel.receive_message(MAX_HANDOVER).await? {
        if message.is_truncated {
            return Err(Error::Truncated);
        }
        let count = message.descriptors.len();
        let Ok([descriptor]) = <[OwnedFd; 1]>::try_from(message.descriptors) else {
            return Err(Error::Descriptors(count));
        };
        let handover = rmp_serde::from_slice::<Handover>(&message.bytes)?;
        // The daemon connects the sockets of UDP flows itself.
        let is_known = (OLDEST_HANDOVER..=CONTRACT).contains(&handover.contract);
        if !is_known || handover.protocol != Protocol::Tcp {
            answer(&channel, handover.seq, HandoverOutcome::None, None).await?;
            continue;
        }
        let Some(permit) = services.reserve() else {
            answer(&channel, handover.seq, HandoverOutcome::Full, None).await?;
            continue;
        };
        let (services, ways, channel) = (services.clone(), ways.clone(), channel.clone());
        tokio::spawn(async move {
            if handover.loan.is_some() {
                if let Err(error) = lend((&services, &ways), channel, &handover, descriptor).await {
                    tracing::warn!(%error, "cannot answer the gateway");
                }
                return;
            }
            let (outcome, connection) = services.connect(&handover, descriptor).await;
            if let Err(error) = answer(&channel, handover.seq, outcome, None).await {
                tracing::warn!(%error, "cannot answer the daemon");
                return;
            }
            // A connection does not keep the channel open.
            drop(channel);
            if let Some(connection) = connection {
                connection.run().await;
            }
            drop(permit);
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
