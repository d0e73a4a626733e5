//! Handover socket: receives connections from the daemon as file descriptors.
//!
//! ```text
//! daemon -> shim   a SOCK_SEQPACKET message: Handover (MessagePack) and exactly one descriptor
//! shim -> daemon   HandoverAnswer: taken | none | full
//! daemon -> shim   GuestFrame, without a descriptor: the channel is for requests of guests (`net::daemon`)
//! ```
//! Owns: the frames.
//! Invariants: only root and the shim's own user are accepted as peers. Nothing is read from a
//! connection that is not taken. A connection is served only after the daemon has received the
//! answer. An invalid frame closes its channel and is logged.

use crate::{
    net::{self, listeners::Receiver, relay, transport::Transport},
    server::{
        connection::{self, ConnectionContext},
        connections::Connections,
        forwarded::ForwardedHeaders,
        replica::Services,
    },
};
use std::{io, os::fd::OwnedFd, sync::Arc};
use tokio::{net::UnixListener, sync::Semaphore};
use tokio_util::task::AbortOnDropHandle;
use wsw_api::shim::{
    CONTRACT, GuestFrame, Handover, HandoverAnswer, HandoverOutcome, MAX_HANDOVER, OLDEST_HANDOVER,
};
use wsw_api::spec::Protocol;
use wsw_shim_common::{listener, seqpacket::Seqpacket};

/// A relay needs a socket for each of its two sides.
const DESCRIPTORS_OF_A_RELAY: u32 = 2;
/// Relays get this fraction of the descriptors reserved for connections.
const RELAYS_FRACTION: usize = 2;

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
    #[error("{0}")]
    Encode(#[from] rmp_serde::encode::Error),
}

/// Listener for channels of the daemon.
pub struct Listener {
    services: Arc<Services>,
    net: Arc<net::Shared>,
    guests: tokio::runtime::Handle,
    connections: Arc<Connections>,
    /// Descriptors for relays, counted apart from HTTP connections: a relayed stream may be idle
    /// for any length of time, so none is closed to make room for another.
    relays: Arc<Semaphore>,
}

impl Listener {
    /// `connections` is the limit on connections served at once.
    pub fn new(
        services: Arc<Services>,
        net: Arc<net::Shared>,
        guests: tokio::runtime::Handle,
        connections: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            services,
            net,
            guests,
            connections: Connections::new(connections),
            relays: Arc::new(Semaphore::new(connections / RELAYS_FRACTION)),
        })
    }

    /// Accepts channels until the future is dropped.
    pub async fn run(self: Arc<Self>, socket: UnixListener) {
        let _sweeper = AbortOnDropHandle::new(tokio::spawn(self.connections.clone().sweep()));
        let disconnects = self.connections.clone().close_disconnected();
        let _watcher = AbortOnDropHandle::new(tokio::spawn(async move {
            if let Err(error) = disconnects.await {
                tracing::error!("disconnect detection failed: {error}");
            }
        }));
        listener::serve(socket, "handover", |channel| self.clone().serve(channel)).await;
    }

    async fn serve(self: Arc<Self>, channel: Seqpacket) -> Result<(), Error> {
        let channel = Arc::new(channel);
        let mut attached = None;
        while let Some(message) = channel.receive_message(MAX_HANDOVER).await? {
            if message.is_truncated {
                return Err(Error::Truncated);
            }
            let (message, descriptors) = (message.bytes, message.descriptors);
            if descriptors.is_empty() {
                match rmp_serde::from_slice(&message)? {
                    GuestFrame::Serve => {
                        attached.get_or_insert_with(|| self.net.daemon.attach(channel.clone()));
                    }
                    GuestFrame::Answer { seq, result } => self.net.daemon.answer(seq, result),
                }
                continue;
            }
            let count = descriptors.len();
            let Ok([descriptor]) = <[OwnedFd; 1]>::try_from(descriptors) else {
                return Err(Error::Descriptors(count));
            };
            self.take(&channel, rmp_serde::from_slice(&message)?, descriptor)
                .await?;
        }
        Ok(())
    }

    async fn take(
        &self,
        channel: &Seqpacket,
        handover: Handover,
        descriptor: OwnedFd,
    ) -> Result<(), Error> {
        let is_known = (OLDEST_HANDOVER..=CONTRACT).contains(&handover.contract);
        let (outcome, work) = if is_known {
            self.choose(&handover, descriptor)?
        } else {
            (HandoverOutcome::None, None)
        };
        let answer = rmp_serde::to_vec_named(&HandoverAnswer {
            seq: handover.seq,
            outcome,
        })?;
        channel.send(&answer, &[]).await?;
        if let Some(work) = work {
            self.guests.spawn(work);
        }
        Ok(())
    }

    /// Decides about a descriptor; returns the outcome and the work to start once the daemon has
    /// received it. Reads nothing from a descriptor that is not taken.
    fn choose(
        &self,
        handover: &Handover,
        descriptor: OwnedFd,
    ) -> Result<(HandoverOutcome, Option<Work>), Error> {
        // The gateway counts its requests itself.
        let is_load = !handover.is_probe && handover.client != wsw_api::gateway::CLIENT;
        let receiver = Receiver {
            key: (handover.service, handover.protocol, handover.port),
            task: handover.task,
            is_load,
        };
        let task = handover.task.map(|task| task.to_string());
        if handover.protocol == Protocol::Udp {
            let taken = relay::udp(&descriptor, receiver, &self.net.listeners)?;
            return Ok((
                if taken {
                    HandoverOutcome::Taken
                } else {
                    HandoverOutcome::None
                },
                None,
            ));
        }
        let connection = match task.as_ref().filter(|_| handover.is_probe) {
            Some(task) => self.services.probe(task),
            None => self.services.connect(&handover.service),
        };
        let connection = connection.filter(|connection| {
            let is_ready = |task: &String| connection.service().is_ready(task);
            task.as_ref().is_none_or(is_ready)
        });
        if let Some(connection) = connection {
            let Some(permit) = self.connections.enter(handover.service) else {
                return Ok((HandoverOutcome::Full, None));
            };
            let client = ForwardedHeaders::new(handover.client);
            let context = ConnectionContext {
                services: self.services.clone(),
                id: handover.service,
                connection,
                task,
                is_load,
                client,
            };
            let work = connection::serve(Transport::new(descriptor)?, context, permit);
            return Ok((HandoverOutcome::Taken, Some(Box::pin(work))));
        }
        let Some(assigned) = self.net.listeners.pick(receiver, &[]) else {
            return Ok((HandoverOutcome::None, None));
        };
        let Ok(permit) = self
            .relays
            .clone()
            .try_acquire_many_owned(DESCRIPTORS_OF_A_RELAY)
        else {
            return Ok((HandoverOutcome::Full, None));
        };
        let (transport, client, listeners) = (
            Transport::new(descriptor)?,
            handover.client,
            self.net.listeners.clone(),
        );
        let work = async move {
            relay::tcp(transport, client, receiver, listeners, assigned).await;
            drop(permit);
        };
        Ok((HandoverOutcome::Taken, Some(Box::pin(work))))
    }
}

/// Future that serves a connection.
type Work = std::pin::Pin<Box<dyn Future<Output = ()> + Send>>;
