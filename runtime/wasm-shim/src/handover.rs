//! Hand-off socket: receives connections from the daemon as file descriptors.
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
    connection::{self, ConnectionContext, Transport},
    connections::Connections,
    forwarded::ForwardedHeaders,
    net::{self, listeners::Receiver, relay},
    replica::Services,
};
use rustix::{
    cmsg_space,
    net::{
        AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags,
        SendFlags, SocketAddrUnix, SocketFlags, SocketType, sockopt,
    },
};
use std::{
    io::{self, IoSliceMut},
    mem::MaybeUninit,
    os::fd::{AsFd, OwnedFd},
    path::Path,
    sync::Arc,
};
use tokio::{
    io::{Interest, unix::AsyncFd},
    sync::Semaphore,
};
use tokio_util::task::AbortOnDropHandle;
use wsw_api::shim::{
    CONTRACT, GuestFrame, Handover, HandoverAnswer, HandoverOutcome, MAX_HANDOVER, OLDEST_HANDOVER,
};
use wsw_api::spec::Protocol;

/// Channels open at once: one daemon, and briefly its predecessor.
const MAX_CHANNELS: usize = 16;
const BACKLOG: i32 = 16;
/// Descriptors that fit into the control buffer. One is expected; more are detected and closed.
const MAX_DESCRIPTORS: usize = 4;
/// A relay needs a socket for each of its two sides.
const DESCRIPTORS_OF_A_RELAY: u32 = 2;
/// Relays get this fraction of the descriptors reserved for connections.
const RELAYS_FRACTION: usize = 2;

/// Reason for closing a channel.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("hand-off: {0}")]
    Io(#[from] io::Error),
    #[error("hand-off: message truncated")]
    Cut,
    #[error("hand-off: {0} descriptors instead of one")]
    Descriptors(usize),
    #[error("hand-off: {0}")]
    Decode(#[from] rmp_serde::decode::Error),
    #[error("hand-off: {0}")]
    Encode(#[from] rmp_serde::encode::Error),
}

/// Listener for channels of the daemon.
pub struct Listener {
    socket: AsyncFd<OwnedFd>,
    services: Arc<Services>,
    net: Arc<net::Shared>,
    guests: tokio::runtime::Handle,
    connections: Arc<Connections>,
    /// Descriptors for relays, counted apart from HTTP connections: a relayed stream may be idle
    /// for any length of time, so none is closed to make room for another.
    relays: Arc<Semaphore>,
    channels: Arc<Semaphore>,
}

/// Creates and binds the socket, which is impossible once the shim is in its sandbox.
pub fn bind(path: &Path) -> io::Result<OwnedFd> {
    let socket = rustix::net::socket_with(
        AddressFamily::UNIX,
        SocketType::SEQPACKET,
        SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
        None,
    )?;
    rustix::net::bind(&socket, &SocketAddrUnix::new(path)?)?;
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(socket)
}

impl Listener {
    /// `connections` is the limit on connections served at once.
    pub fn new(
        socket: OwnedFd,
        services: Arc<Services>,
        net: Arc<net::Shared>,
        guests: tokio::runtime::Handle,
        connections: usize,
    ) -> io::Result<Self> {
        let socket = register(socket)?;
        let relays = Arc::new(Semaphore::new(connections / RELAYS_FRACTION));
        let (connections, channels) = (
            Connections::new(connections),
            Arc::new(Semaphore::new(MAX_CHANNELS)),
        );
        Ok(Self {
            socket,
            services,
            net,
            guests,
            connections,
            relays,
            channels,
        })
    }

    /// Accepts channels until the future is dropped.
    pub async fn run(self) {
        let _sweeper = AbortOnDropHandle::new(tokio::spawn(self.connections.clone().sweep()));
        let disconnects = self.connections.clone().close_disconnected();
        let _watcher = AbortOnDropHandle::new(tokio::spawn(async move {
            if let Err(error) = disconnects.await {
                tracing::error!("disconnect detection failed: {error}");
            }
        }));
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        loop {
            let accepted = self
                .socket
                .async_io(Interest::READABLE, |socket| {
                    Ok(rustix::net::accept_with(socket, flags)?)
                })
                .await;
            let channel = match accepted {
                Ok(channel) => channel,
                Err(error) => {
                    // Probably out of descriptors. The listener stays readable, so a retry without
                    // a pause would spin.
                    tracing::error!("hand-off: accept: {error}");
                    tokio::time::sleep(std::time::Duration::from_millis(100)).await;
                    continue;
                }
            };
            if !is_trusted(&channel) {
                tracing::warn!("hand-off: connection from untrusted peer rejected");
                continue;
            }
            let Ok(permit) = self.channels.clone().try_acquire_owned() else {
                tracing::warn!("hand-off: too many channels");
                continue;
            };
            let serving = Channel {
                services: self.services.clone(),
                net: self.net.clone(),
                guests: self.guests.clone(),
                connections: self.connections.clone(),
                relays: self.relays.clone(),
            };
            tokio::spawn(async move {
                if let Err(error) = serving.run(channel).await {
                    tracing::warn!("{error}");
                }
                drop(permit);
            });
        }
    }
}

pub fn register(socket: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: `OwnedFd` always returns the same descriptor and keeps it open until it is dropped by
    // the `AsyncFd`, which owns it.
    #[allow(unsafe_code)]
    let registered = unsafe { AsyncFd::register(socket) };
    Ok(registered?)
}

/// Returns true when the peer is root or the shim's own user.
pub fn is_trusted(socket: impl AsFd) -> bool {
    sockopt::socket_peercred(socket)
        .is_ok_and(|peer| peer.uid.is_root() || peer.uid == rustix::process::geteuid())
}

struct Channel {
    services: Arc<Services>,
    net: Arc<net::Shared>,
    guests: tokio::runtime::Handle,
    connections: Arc<Connections>,
    relays: Arc<Semaphore>,
}

impl Channel {
    async fn run(&self, channel: OwnedFd) -> Result<(), Error> {
        let channel = Arc::new(register(channel)?);
        let mut attached = None;
        loop {
            let received = channel.async_io(Interest::READABLE, receive).await?;
            let Some((message, descriptors)) = received? else {
                return Ok(());
            };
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
    }

    async fn take(
        &self,
        channel: &AsyncFd<OwnedFd>,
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
        channel
            .async_io(Interest::WRITABLE, |socket| {
                Ok(rustix::net::send(socket, &answer, SendFlags::NOSIGNAL)?)
            })
            .await?;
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
        let receiver = Receiver {
            key: (handover.service, handover.protocol, handover.port),
            task: handover.task,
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
        let connection = self.services.connect(&handover.service);
        let connection = connection.filter(|connection| {
            let is_ready = |task: &String| connection.service().is_ready(task);
            task.as_ref().is_none_or(is_ready)
        });
        if let Some(connection) = connection {
            let Some(permit) = self.connections.enter(handover.service) else {
                return Ok((HandoverOutcome::Full, None));
            };
            let client = ForwardedHeaders::new(handover.client.ip());
            let context = ConnectionContext {
                services: self.services.clone(),
                id: handover.service,
                connection,
                task,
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

type ReceivedMessage = Result<Option<(Vec<u8>, Vec<OwnedFd>)>, Error>;

/// Receives one message with its descriptors; `None` at the end of the stream. The outer error is
/// the socket's own, including "would block".
fn receive(socket: &OwnedFd) -> io::Result<ReceivedMessage> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut bytes = vec![0; MAX_HANDOVER];
    let message = rustix::net::recvmsg(
        socket,
        &mut [IoSliceMut::new(&mut bytes)],
        &mut control,
        RecvFlags::CMSG_CLOEXEC,
    )?;
    let mut descriptors = Vec::new();
    for part in control.drain() {
        if let RecvAncillaryMessage::ScmRights(rights) = part {
            descriptors.extend(rights);
        }
    }
    if message
        .flags
        .intersects(ReturnFlags::TRUNC | ReturnFlags::CTRUNC)
    {
        return Ok(Err(Error::Cut));
    }
    if message.bytes == 0 && descriptors.is_empty() {
        return Ok(Ok(None));
    }
    bytes.truncate(message.bytes);
    Ok(Ok(Some((bytes, descriptors))))
}
