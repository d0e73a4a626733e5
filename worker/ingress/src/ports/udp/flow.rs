//! UDP flow: the datagrams between one client and one local address, assigned to one task.
//!
//! Owns: the socket of the flow.
//! Invariants: all datagrams of a flow go to the same task until that is told to stop. Then, or when
//! it is gone, the next datagram and all later ones go to another task. A flow without datagrams in
//! either direction for [`IDLE_TIMEOUT`] is removed.

use super::super::Shared;
use super::super::table::PublishedPort;
use super::socket::{Local, PortSocket};
use crate::choice;
use crate::handover::flow_socket;
use crate::relay::{self, Relay, RelayOutcome};
use bytes::Bytes;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::Instant;
use wsw_api::NodeId;
use wsw_api::relay::Opening;
use wsw_api::shim::HandoverOutcome;

/// Time without datagrams after which a flow is removed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time a flow waits for a task that is starting, or that is being adopted after a restart of the
/// daemon.
const NO_TASK_TIMEOUT: Duration = Duration::from_secs(1);
/// Time a flow waits for a service that sleeps: clients of UDP repeat their datagrams for some seconds.
const WAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Shortest and longest pause between attempts.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));
/// Maximum size of a datagram.
const MAX_DATAGRAM: usize = 65_535;

/// Identity of a flow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Key {
    pub client: SocketAddr,
    pub local: Local,
}

/// Queued datagram with its share of the node's limit.
pub struct Datagram {
    pub bytes: Vec<u8>,
    pub _room: OwnedSemaphorePermit,
}

/// Parameters of a flow.
pub struct Flow {
    pub key: Key,
    pub published: Arc<PortSocket>,
    pub target: Arc<PublishedPort>,
    pub shared: Arc<Shared>,
    pub datagrams: mpsc::Receiver<Datagram>,
}

/// Connection to the task of a flow, on this node or another one.
enum TaskConnection {
    Local(UdpSocket),
    Remote(relay::Flow),
}

/// Event on the connection to the task.
enum Reply {
    /// The socket has datagrams to read.
    Ready,
    Datagram(Bytes),
    Gone,
}

impl TaskConnection {
    /// Sends a datagram to the task. Returns false when the task is gone.
    async fn deliver(&mut self, bytes: &[u8]) -> bool {
        match self {
            Self::Local(socket) => deliver(socket, bytes).await,
            Self::Remote(flow) => flow.send(bytes).await,
        }
    }

    async fn reply(&mut self) -> Reply {
        match self {
            Self::Local(socket) => socket
                .readable()
                .await
                .map_or(Reply::Gone, |()| Reply::Ready),
            Self::Remote(flow) => flow.next().await.map_or(Reply::Gone, Reply::Datagram),
        }
    }
}

impl Flow {
    /// Runs until the flow is idle for too long or no task is found.
    pub async fn run(mut self) {
        let Some(mut task) = self.connect().await else {
            return;
        };
        let mut deadline = Instant::now() + IDLE_TIMEOUT;
        loop {
            let is_alive = tokio::select! {
                datagram = self.datagrams.recv() => match datagram {
                    Some(datagram) => match self.is_served(&task) && task.deliver(&datagram.bytes).await {
                        true => true,
                        false => match self.connect().await {
                            Some(other) => {
                                task = other;
                                task.deliver(&datagram.bytes).await
                            }
                            None => return,
                        },
                    },
                    None => return,
                },
                reply = task.reply() => match (reply, &task) {
                    (Reply::Ready, TaskConnection::Local(socket)) => self.answer(socket).await,
                    (Reply::Datagram(bytes), _) => {
                        self.answer_with(&bytes).await;
                        true
                    }
                    _ => false,
                },
                () = tokio::time::sleep_until(deadline) => return,
            };
            if !is_alive {
                match self.connect().await {
                    Some(other) => task = other,
                    None => return,
                }
            }
            deadline = Instant::now() + IDLE_TIMEOUT;
        }
    }

    /// Returns false when a task of this node takes no more datagrams. Another node finds that out
    /// for its own tasks.
    fn is_served(&self, task: &TaskConnection) -> bool {
        let TaskConnection::Local(socket) = task else {
            return true;
        };
        let (handover, service) = (&self.shared.handover, self.target.service);
        socket
            .peer_addr()
            .is_ok_and(|peer| handover.accepts_flow(service, peer))
    }

    /// Connects to a task; none if there is none in time.
    async fn connect(&self) -> Option<TaskConnection> {
        let (begun, mut pause, mut held) = (Instant::now(), RETRY_BACKOFF.0, None);
        let (counters, service) = (&self.shared.counters, self.target.service);
        let relay = self.shared.relay.as_ref();
        let relay = relay.filter(|_| !self.target.is_host);
        let counter = loop {
            let task = match relay {
                Some(relay) => self.connect_to_any(relay).await,
                None => self.connect_locally().await,
            };
            let taken = match &task {
                Some(TaskConnection::Local(_)) => Some(&counters.taken),
                Some(TaskConnection::Remote(_)) => Some(&counters.relayed),
                None => None,
            };
            if let Some(taken) = taken {
                taken.fetch_add(1, Ordering::Relaxed);
                return task;
            }
            if held.is_some() || relay.is_some_and(|relay| relay.routes().is_waking(service)) {
                let (waking, until) = (self.shared.tasks.waking(), begun + WAKE_TIMEOUT);
                if waking.next_offer(&mut held, service, until).await {
                    continue;
                }
                break &counters.asleep;
            }
            let elsewhere = |relay: &Arc<Relay>| relay.routes().may_serve(service, relay.node());
            let may_come = self.shared.tasks.may_serve(service) || relay.is_some_and(elsewhere);
            if begun.elapsed() >= NO_TASK_TIMEOUT || !may_come {
                break &counters.none;
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_BACKOFF.1);
        };
        counter.fetch_add(1, Ordering::Relaxed);
        None
    }

    /// Connects to a task of one node after the other.
    async fn connect_to_any(&self, relay: &Arc<Relay>) -> Option<TaskConnection> {
        let (udp, client) = (wsw_api::spec::Protocol::Udp, self.key.client);
        let row = self.shared.nodes(relay, &self.target, udp, client);
        let nodes = choice::order(&row, relay.node(), rand::random(), |node| {
            relay.is_unresponsive(node)
        });
        for node in nodes {
            let task = if node == relay.node() {
                self.connect_locally().await
            } else {
                self.connect_remotely(relay, node).await
            };
            if task.is_some() {
                return task;
            }
        }
        None
    }

    /// Creates a socket connected to a task of this node.
    async fn connect_locally(&self) -> Option<TaskConnection> {
        let target = &self.target;
        let socket = flow_socket()
            .inspect_err(
                |error| tracing::warn!(%error, service = %target.name, "cannot open a socket for a UDP flow"),
            )
            .ok()?;
        match self
            .shared
            .handover
            .flow(
                target.service,
                target.target,
                self.key.client,
                socket.as_fd(),
            )
            .await
        {
            Ok(HandoverOutcome::Taken) => UdpSocket::from_std(socket.into())
                .ok()
                .map(TaskConnection::Local),
            Ok(_) => None,
            Err(error) => {
                // Not counted: the flow tries again, and is counted once by its result.
                tracing::debug!(%error, service = %target.name, "handover of a UDP flow failed");
                None
            }
        }
    }

    async fn connect_remotely(&self, relay: &Arc<Relay>, node: NodeId) -> Option<TaskConnection> {
        let hit = SocketAddr::new(self.key.local.address, 0);
        let (service, port, client) = (self.target.service, self.target.target, self.key.client);
        let opening = Opening {
            service,
            port,
            protocol: wsw_api::spec::Protocol::Udp,
            client,
            hit,
            task: None,
            may_bypass: false,
        };
        match relay.request(node, &opening).await {
            RelayOutcome::Taken(relayed) => Some(TaskConnection::Remote(relayed.into_flow())),
            RelayOutcome::Refused(_) | RelayOutcome::Bypass | RelayOutcome::NoResponse => None,
        }
    }

    /// Forwards the task's datagrams to the client. Returns false when the task is gone.
    async fn answer(&self, task: &UdpSocket) -> bool {
        loop {
            let mut bytes = Vec::with_capacity(MAX_DATAGRAM);
            match task.try_recv_buf(&mut bytes) {
                Ok(_) => self.answer_with(&bytes).await,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return true,
                Err(_) => return false,
            }
        }
    }

    /// Errors are only logged: an unreachable client does not end the flow.
    async fn answer_with(&self, bytes: &[u8]) {
        if let Err(error) = self
            .published
            .answer(self.key.client, self.key.local, bytes)
            .await
        {
            tracing::debug!(%error, client = %self.key.client, "cannot send reply");
        }
    }
}

/// Sends a datagram. Returns false when the task's port is closed, which loopback reports
/// immediately.
async fn deliver(task: &UdpSocket, bytes: &[u8]) -> bool {
    match task.send(bytes).await {
        Ok(_) => matches!(task.take_error(), Ok(None)),
        // A datagram that is too large for loopback is lost; the flow continues.
        Err(error) => error.kind() != io::ErrorKind::ConnectionRefused,
    }
}
