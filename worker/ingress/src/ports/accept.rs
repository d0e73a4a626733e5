//! Acceptor of one published TCP port: accepts connections and offers them to the service's tasks.
//!
//! Owns: a connection until a task has taken it.
//! Invariants: at most [`MAX_CONNECTIONS`] connections of the node and [`MAX_OF_A_PORT`] of a port
//! are being handed off; more wait in the kernel's backlog, and one of each port here. A connection
//! that no task takes in time is reset and counted. One for a service that sleeps waits for its
//! start without attempts meanwhile (`crate::waking`); if that takes too long, HTTP clients get an
//! answer. When a shim is full, waiting connections are queued and only the first one retries, so
//! that a flood causes no more requests than there are free slots.
//! Never: reads from a connection before a task has taken it. A connection taken by a task of this
//! node, or through the bypass, no longer passes through this process.

use super::refusal;
use super::table::PublishedPort;
use crate::choice;
use crate::handover::Handover;
use crate::relay::{Delivery, Relay, RelayedConnection, copy_both_ways};
use crate::routes::ServiceNodes;
use crate::waking::Waking;
use socket2::{SockRef, Socket, TcpKeepalive};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout_at};
use wsw_api::budget::Budget;
use wsw_api::metrics::Histogram;
use wsw_api::relay::Opening;
use wsw_api::shim::HandoverOutcome;
use wsw_api::spec::Protocol;
use wsw_api::{NodeId, ServiceId};

/// Maximum number of connections being handed off on the node. Each holds a file descriptor, of
/// which a daemon typically has some ten thousand.
const MAX_CONNECTIONS: usize = 4_096;
/// Share of the daemon's file descriptors that these connections may use (a quarter).
const DESCRIPTORS_PART: u64 = 4;
/// Maximum number of connections of one port being handed off, so that a flood on one port leaves
/// room for the others.
const MAX_OF_A_PORT: usize = 1_024;
/// Time a connection waits for a task that is starting, or that is being adopted after a restart of
/// the daemon.
const NO_TASK_TIMEOUT: Duration = Duration::from_secs(3);
/// Time a connection waits for a service that sleeps: the node may have to pull its image, and its
/// program takes its time to start. Clients wait for a minute and longer.
const WAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time a connection waits for a free slot in a full shim: long enough for a burst, short enough
/// for a client to try elsewhere.
const BUSY_TIMEOUT: Duration = Duration::from_secs(1);
/// Shortest and longest pause between attempts.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));
/// Pause after an error of `accept` that the client did not cause, such as a lack of descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Keep-alive settings: detect vanished clients after 30 s of silence and 3 unanswered probes at
/// intervals of 10 s.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);

/// State of this node's tasks, which decides whether a client waits.
pub trait LocalTasks: Send + Sync + 'static {
    /// Returns true when the service has a task on this node that accepts connections, now or soon.
    fn may_serve(&self, service: ServiceId) -> bool;
    /// Returns the connections that are notified when a task starts.
    fn waking(&self) -> &Arc<Waking>;
}

/// State shared by all published ports of the node.
pub struct Shared {
    pub(super) handover: Arc<dyn Handover>,
    pub(super) tasks: Arc<dyn LocalTasks>,
    /// Other nodes; none for ports that lead to containers of this node only.
    pub(super) relay: Option<Arc<Relay>>,
    pub counters: Arc<Counters>,
    connections: Arc<Semaphore>,
    /// Limits on flows of datagrams and on the bytes queued in them.
    pub(super) flows: Arc<Semaphore>,
    pub(super) waiting: Arc<Semaphore>,
}

/// Counters of connections and flows since the worker started.
#[derive(Debug, Default)]
pub struct Counters {
    /// Taken by a task of this node.
    pub taken: AtomicU64,
    /// Taken by a task of another node.
    pub relayed: AtomicU64,
    /// Reset: the service has no ready task.
    pub none: AtomicU64,
    /// Refused: the service was asleep, and did not start in time or had too many waiting clients.
    pub asleep: AtomicU64,
    /// Reset: the service's shims were full for too long.
    pub full: AtomicU64,
    /// Closed: the handover failed.
    pub failed: AtomicU64,
    /// Datagrams dropped because a limit on flows was reached.
    pub dropped: AtomicU64,
    /// Times until a task took a TCP connection.
    pub handovers: Histogram,
}

impl Shared {
    /// Creates the state shared by all ports.
    pub fn new(
        handover: Arc<dyn Handover>,
        tasks: Arc<dyn LocalTasks>,
        relay: Option<Arc<Relay>>,
        budget: &Budget,
    ) -> Self {
        let semaphore = |permits| Arc::new(Semaphore::new(permits));
        let descriptors = rustix::process::getrlimit(rustix::process::Resource::Nofile)
            .current
            .unwrap_or(u64::MAX)
            / DESCRIPTORS_PART;
        let connections = usize::try_from(descriptors)
            .unwrap_or(usize::MAX)
            .clamp(1, MAX_CONNECTIONS);
        let (connections, flows, waiting) = (
            semaphore(connections),
            semaphore(budget.flows),
            semaphore(budget.datagrams),
        );
        Self {
            handover,
            tasks,
            relay,
            counters: Arc::default(),
            connections,
            flows,
            waiting,
        }
    }

    /// Returns the nodes that share a client's connections to the listener: without this one if the
    /// kernel has taken its share already.
    pub(super) fn nodes(
        &self,
        relay: &Relay,
        port: &PublishedPort,
        protocol: Protocol,
        client: SocketAddr,
    ) -> ServiceNodes {
        let (row, target) = (relay.routes().nodes(port.service), (protocol, port.target));
        if !self.handover.forwards(port.service, target, client.ip()) {
            return row;
        }
        let others = row.iter().filter(|(node, _)| *node != relay.node());
        others.copied().collect()
    }
}

/// Accepts connections until the future is dropped.
pub async fn serve(socket: Socket, target: PublishedPort, shared: Arc<Shared>) {
    let listener = match TcpListener::from_std(socket.into()) {
        Ok(listener) => listener,
        Err(error) => {
            return tracing::error!(%error, service = %target.name, "cannot serve published port");
        }
    };
    let port = Arc::new(Port {
        target,
        shared: Arc::clone(&shared),
        full_queue: Mutex::const_new(()),
        request_count: AtomicU64::new(rand::random()),
    });
    let port_permits = Arc::new(Semaphore::new(MAX_OF_A_PORT));
    loop {
        let Ok(port_permit) = Arc::clone(&port_permits).acquire_owned().await else {
            return;
        };
        match accept(&listener).await {
            Ok((connection, client)) => {
                // Not before: ports without connections would use up the node's limit.
                let Ok(permit) = Arc::clone(&shared.connections).acquire_owned().await else {
                    return;
                };
                let port = Arc::clone(&port);
                tokio::spawn(async move {
                    let relayed = port.deliver(connection, client).await;
                    drop((permit, port_permit));
                    if let Some((socket, relayed)) = relayed {
                        copy_both_ways(socket, relayed.send, relayed.receive).await;
                        drop(relayed.permit);
                    }
                });
            }
            Err(error) if is_clients(&error) => {}
            Err(error) => {
                tracing::warn!(%error, service = %port.target.name, "accept failed");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

fn is_clients(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::Interrupted
            | io::ErrorKind::ConnectionReset
    )
}

/// Accepts a connection and removes it from our event loop at once: the task that takes it polls it
/// itself.
async fn accept(listener: &TcpListener) -> io::Result<(OwnedFd, SocketAddr)> {
    let (connection, client) = listener.accept().await?;
    let client = SocketAddr::new(client.ip().to_canonical(), client.port());
    Ok((connection.into_std()?.into(), client))
}

/// Published port.
struct Port {
    target: PublishedPort,
    shared: Arc<Shared>,
    /// Queue of connections that wait for a free slot in a full shim, in order of arrival.
    full_queue: Mutex<()>,
    /// Counter that selects the node to ask first.
    request_count: AtomicU64,
}

/// Result of offering a connection once.
enum OfferOutcome {
    /// A task of this node took it.
    Taken,
    /// Another node took it.
    Relayed(RelayedConnection),
    /// Another node took it, and the net shim copies its bytes.
    Bypassed,
    None,
    Full,
    /// Unknown: a shim may have it, so it is closed without a reset.
    Lost,
}

impl Port {
    /// Offers the connection until it is taken or the time is over. Returns it when its bytes must
    /// be relayed to another node.
    async fn deliver(
        &self,
        connection: OwnedFd,
        client: SocketAddr,
    ) -> Option<(TcpStream, RelayedConnection)> {
        let counters = &self.shared.counters;
        let socket = SockRef::from(&connection);
        // Setting options fails if the client has already disconnected; the handover detects that.
        let _ = socket
            .set_tcp_nodelay(true)
            .and_then(|()| socket.set_tcp_keepalive(&KEEPALIVE));
        let accepted = Instant::now();
        let mut begun = accepted;
        let asleep_until = begun + WAKE_TIMEOUT;
        let (mut pause, mut first, mut held) = (RETRY_BACKOFF.0, None, None);
        let counter = loop {
            match self.offer(&connection, client).await {
                OfferOutcome::Taken => {
                    counters.taken.fetch_add(1, Ordering::Relaxed);
                    counters.handovers.observe(accepted.elapsed());
                    return None;
                }
                OfferOutcome::Bypassed => {
                    counters.relayed.fetch_add(1, Ordering::Relaxed);
                    counters.handovers.observe(accepted.elapsed());
                    return None;
                }
                OfferOutcome::Relayed(relayed) => match TcpStream::from_std(connection.into()) {
                    Ok(socket) => {
                        counters.relayed.fetch_add(1, Ordering::Relaxed);
                        counters.handovers.observe(accepted.elapsed());
                        return Some((socket, relayed));
                    }
                    Err(error) => {
                        tracing::warn!(%error, service = %self.target.name, "cannot relay connection");
                        counters.failed.fetch_add(1, Ordering::Relaxed);
                        return None;
                    }
                },
                OfferOutcome::Lost => {
                    counters.failed.fetch_add(1, Ordering::Relaxed);
                    return None;
                }
                OfferOutcome::None if held.is_some() || self.is_waking() => {
                    let (waking, service) = (self.shared.tasks.waking(), self.target.service);
                    let is_awake = waking.next_offer(&mut held, service, asleep_until).await;
                    // The other limits begin when a task runs.
                    begun = Instant::now();
                    if !is_awake {
                        counters.asleep.fetch_add(1, Ordering::Relaxed);
                        drop(held);
                        refusal::refuse(connection).await;
                        return None;
                    }
                }
                OfferOutcome::None
                    if begun.elapsed() >= NO_TASK_TIMEOUT || !self.may_be_served() =>
                {
                    break &counters.none;
                }
                OfferOutcome::Full if begun.elapsed() >= BUSY_TIMEOUT => break &counters.full,
                OfferOutcome::Full if first.is_none() => {
                    match timeout_at(begun + BUSY_TIMEOUT, self.full_queue.lock()).await {
                        Ok(guard) => first = Some(guard),
                        Err(_) => break &counters.full,
                    }
                }
                OfferOutcome::None | OfferOutcome::Full => {
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(RETRY_BACKOFF.1);
                }
            }
        };
        counter.fetch_add(1, Ordering::Relaxed);
        // Close with a reset, so that the client learns at once that its request was not read.
        let _ = SockRef::from(&connection).set_linger(Some(Duration::ZERO));
        None
    }

    /// Returns true when the service sleeps, or wakes and has no running task yet.
    fn is_waking(&self) -> bool {
        let relay = self.shared.relay.as_ref();
        let relay = relay.filter(|_| !self.target.is_host);
        relay.is_some_and(|relay| relay.routes().is_waking(self.target.service))
    }

    /// Returns true when some node has a task that may accept the connection, now or soon.
    fn may_be_served(&self) -> bool {
        let Shared { tasks, relay, .. } = &*self.shared;
        let service = self.target.service;
        let elsewhere = || {
            let relay = relay.as_ref();
            relay.is_some_and(|relay| relay.routes().may_serve(service, relay.node()))
        };
        tasks.may_serve(service) || (!self.target.is_host && elsewhere())
    }

    /// Offers the connection to one node after the other.
    async fn offer(&self, connection: &OwnedFd, client: SocketAddr) -> OfferOutcome {
        let relay = self.shared.relay.as_ref();
        let Some(relay) = relay.filter(|_| !self.target.is_host) else {
            return self.offer_locally(connection, client).await;
        };
        let row = self
            .shared
            .nodes(relay, &self.target, Protocol::Tcp, client);
        let request_count = self.request_count.fetch_add(1, Ordering::Relaxed);
        let mut answer = OfferOutcome::None;
        for node in choice::order(&row, relay.node(), request_count, |node| {
            relay.is_unresponsive(node)
        }) {
            let offered = if node == relay.node() {
                self.offer_locally(connection, client).await
            } else {
                self.offer_remotely(relay, node, connection, client).await
            };
            match offered {
                OfferOutcome::None => {}
                OfferOutcome::Full => answer = OfferOutcome::Full,
                over => return over,
            }
        }
        answer
    }

    async fn offer_locally(&self, connection: &OwnedFd, client: SocketAddr) -> OfferOutcome {
        match self
            .shared
            .handover
            .handover(
                self.target.service,
                self.target.target,
                client,
                connection.as_fd(),
            )
            .await
        {
            Ok(HandoverOutcome::Taken) => OfferOutcome::Taken,
            Ok(HandoverOutcome::None) => OfferOutcome::None,
            Ok(HandoverOutcome::Full) => OfferOutcome::Full,
            Err(error) => {
                tracing::debug!(%error, service = %self.target.name, "handover failed");
                OfferOutcome::Lost
            }
        }
    }

    async fn offer_remotely(
        &self,
        relay: &Arc<Relay>,
        node: NodeId,
        connection: &OwnedFd,
        client: SocketAddr,
    ) -> OfferOutcome {
        let hit = SockRef::from(connection)
            .local_addr()
            .ok()
            .and_then(|addr| addr.as_socket())
            .unwrap_or(client);
        let hit = SocketAddr::new(hit.ip().to_canonical(), hit.port());
        let opening = Opening {
            service: self.target.service,
            port: self.target.target,
            protocol: Protocol::Tcp,
            client,
            hit,
            task: None,
            may_bypass: false,
        };
        match relay.deliver(node, &opening, connection.as_fd()).await {
            Ok(Delivery::Relayed(relayed)) => OfferOutcome::Relayed(relayed),
            Ok(Delivery::Final(HandoverOutcome::Taken)) => OfferOutcome::Bypassed,
            Ok(Delivery::Final(HandoverOutcome::Full)) => OfferOutcome::Full,
            Ok(Delivery::Final(HandoverOutcome::None)) => OfferOutcome::None,
            Err(error) => {
                tracing::debug!(%error, service = %self.target.name, "handover failed");
                OfferOutcome::Lost
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::NoTasks;
    use crate::ports::listener;
    use async_trait::async_trait;
    use std::net::Ipv4Addr;
    use std::os::fd::BorrowedFd;
    use tokio::sync::mpsc;

    /// Takes all connections and reports their ports.
    struct Taker(mpsc::UnboundedSender<u16>);

    #[async_trait]
    impl Handover for Taker {
        async fn handover(
            &self,
            _: ServiceId,
            port: u16,
            _: SocketAddr,
            _: BorrowedFd<'_>,
        ) -> wsw_runtime::Result<HandoverOutcome> {
            self.0.send(port).unwrap();
            Ok(HandoverOutcome::Taken)
        }

        async fn flow(
            &self,
            _: ServiceId,
            _: u16,
            _: SocketAddr,
            _: BorrowedFd<'_>,
        ) -> wsw_runtime::Result<HandoverOutcome> {
            Ok(HandoverOutcome::None)
        }
    }

    #[tokio::test]
    async fn idle_ports_take_no_share_of_the_limit() {
        let (sender, mut taken) = mpsc::unbounded_channel();
        let (taker, tasks) = (Arc::new(Taker(sender)), Arc::new(NoTasks::default()));
        let shared = Arc::new(Shared {
            connections: Arc::new(Semaphore::new(1)),
            ..Shared::new(taker, tasks, None, &Budget::of(1 << 30, usize::BITS))
        });
        let mut addresses = Vec::new();
        for target in [1, 2] {
            let socket = listener::bind(Some(Ipv4Addr::LOCALHOST.into()), 0).unwrap();
            addresses.push(socket.local_addr().unwrap().as_socket().unwrap());
            let port = PublishedPort {
                within: None,
                service: ServiceId::default(),
                name: String::new(),
                target,
                is_host: true,
            };
            tokio::spawn(serve(socket, port, Arc::clone(&shared)));
        }
        let _client = TcpStream::connect(addresses[1]).await.unwrap();
        assert_eq!(taken.recv().await, Some(2));
    }
}
