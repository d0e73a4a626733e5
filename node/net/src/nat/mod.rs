//! NAT traversal: paths to nodes that cannot be dialled at their advertised address.
//!
//! ```text
//!   QUIC, net shim ──> proxy socket ──> port ─────────── direct ───────────> port ──> proxy socket ──> QUIC, net shim
//!                                         └──── Forward ──> leader ── Data ───┘
//! ```
//! Each such node gets a local *proxy* socket, whose address stands for it. Datagrams to it go through
//! the leader at first, and directly once pings pass both routers; connections notice neither.
//! Both paths pass the daemons at both ends. The leader forwards plain UDP datagrams, in its daemon too.
//!
//! Owns: the handling of all packets and offers.
//! Invariants: the leader forwards only between nodes with a session, and never has the keys of what it
//! forwards. An address counts only by a probe with a token, which travels in sessions alone.

mod packet;
mod path;
mod peer;
mod sessions;

pub use path::Reach;

use crate::connection::Connection;
use crate::port::{Filter, Port, Remote};
use crate::shared_port::QUIC_BIT;
use packet::{MAX_QUIC_DATAGRAM, Packet, Probe, Ticket};
use parking_lot::Mutex;
use peer::{Carrier, Peer};
use sessions::{Offer, Session, Sessions};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use wsw_api::NodeId;

/// Time for which a node is dialled at its advertised address alone. Most handshakes take less.
const HEAD_START: Duration = Duration::from_millis(250);
/// Age of a ping above which its pong does not count, in milliseconds.
const MAX_ROUND_TRIP: u64 = 3_000;
/// Length of a tunnel packet without content, which keeps the mappings of a direct path open.
const TUNNEL_KEEP_ALIVE: usize = 29;

/// Returns the advertised address of a member of the cluster.
pub type Members = Box<dyn Fn(NodeId) -> Option<SocketAddr> + Send + Sync>;

/// Side of a session that this node is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Worker,
    Leader,
}

#[derive(Default)]
struct State {
    /// Members only, so the size of the cluster is their limit.
    peers: HashMap<NodeId, Peer>,
    /// This node's session with another one as its leader.
    leader: Option<Session>,
    workers: Sessions,
}

impl State {
    /// Session through which a node is reached.
    fn session(&self, node: NodeId) -> Option<&Session> {
        self.workers.of(node).or(self.leader.as_ref())
    }
}

/// See the module's documentation.
pub(crate) struct Traversal {
    this: Weak<Self>,
    own: NodeId,
    /// Endpoint of the node's port, which alone can dial a proxy.
    pub endpoint: quinn::Endpoint,
    port: Arc<Port>,
    members: Members,
    state: Mutex<State>,
    /// The worst of all paths.
    pub reach: watch::Sender<Option<Reach>>,
    /// Zero of the times in pings.
    started: Instant,
}

/// Removes a session when its use ends.
struct Registered<'a>(&'a Traversal, Ticket);

impl Drop for Registered<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.workers.remove(&self.1);
        state.leader.take_if(|leader| leader.ticket == self.1);
    }
}

impl Traversal {
    pub(crate) fn new(
        own: NodeId,
        endpoint: quinn::Endpoint,
        port: Arc<Port>,
        members: Members,
    ) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            own,
            endpoint,
            port,
            members,
            state: Mutex::default(),
            reach: watch::Sender::default(),
            started: Instant::now(),
        })
    }

    /// Time after which a dial of a node also tries its proxy.
    pub(crate) fn head_start(&self, node: NodeId) -> Duration {
        match self.state.lock().peers.get(&node) {
            Some(peer) if peer.needs_proxy => Duration::ZERO,
            _ => HEAD_START,
        }
    }

    pub(crate) fn set_needs_proxy(&self, node: NodeId, needs_proxy: bool) {
        if let Some(peer) = self.state.lock().peers.get_mut(&node) {
            peer.needs_proxy = needs_proxy;
        }
    }

    /// Address of a node's proxy; none if nothing could carry its datagrams.
    pub(crate) fn proxy(&self, node: NodeId) -> Option<SocketAddr> {
        let state = &mut *self.state.lock();
        let has_session = state.session(node).is_some();
        match has_session {
            true => self.peer(&mut state.peers, node)?.proxy_addr(),
            false => state.peers.get(&node)?.proxy_addr(),
        }
    }

    /// Closes the proxies of nodes that have left the cluster.
    pub(crate) fn recheck(&self) {
        let mut state = self.state.lock();
        (state.peers).retain(|node, _| (self.members)(*node).is_some());
        self.report(&state);
    }

    fn report(&self, state: &State) {
        let all = state.peers.values().map(|peer| peer.path.reach());
        let worst = all.max().flatten();
        (self.reach).send_if_modified(|known| std::mem::replace(known, worst) != worst);
    }

    /// Finds or adds a member.
    fn peer<'a>(&self, peers: &'a mut HashMap<NodeId, Peer>, node: NodeId) -> Option<&'a mut Peer> {
        let entry = match peers.entry(node) {
            Entry::Occupied(entry) => return Some(entry.into_mut()),
            Entry::Vacant(entry) => entry,
        };
        let advertised = (self.members)(node).filter(|_| node != self.own)?;
        let peer = Peer::new(self.this.clone(), node, advertised, self.port.addr());
        let peer =
            peer.inspect_err(|error| tracing::debug!(%node, %error, "cannot open a proxy socket"));
        Some(entry.insert(peer.ok()?))
    }

    fn emit(&self, to: Remote, packet: &Packet<'_>) {
        self.port.send_to(to, &packet.encode());
    }

    /// Uses a session for offers and forwarded packets, until it has closed or the future is dropped.
    async fn serve(&self, connection: &Connection, side: Side) {
        let session = Session::new(connection, Instant::now());
        let Some((other, session)) = connection.peer().map(|peer| peer.node).zip(session) else {
            return;
        };
        let registered = Registered(self, session.ticket);
        match side {
            Side::Worker => self.state.lock().leader = Some(session),
            Side::Leader => self.state.lock().workers.add(other, session),
        }
        while let Ok(datagram) = connection.datagram().await {
            let Ok(offer) = rmp_serde::from_slice::<Offer>(&datagram) else {
                continue;
            };
            let observed = Remote::new(connection.remote(), None).addr;
            match side {
                Side::Worker => self.take_offer(&offer, offer.observed.unwrap_or(observed)),
                Side::Leader => self.pass_offer(&registered.1, offer, observed),
            };
        }
    }

    /// Takes an offer as the leader.
    fn pass_offer(&self, ticket: &Ticket, mut offer: Offer, observed: SocketAddr) -> Option<()> {
        let mut state = self.state.lock();
        let (from, session) = state.workers.with_ticket(ticket)?;
        session.admit(0, Instant::now()).then_some(())?;
        let to = std::mem::replace(&mut offer.node, from);
        if to == self.own {
            drop(state);
            return self.take_offer(&offer, observed);
        }
        offer.observed = Some(observed);
        state.workers.of(to).map(|session| session.send(&offer))
    }

    fn take_offer(&self, offer: &Offer, observed: SocketAddr) -> Option<()> {
        let state = &mut *self.state.lock();
        let peer = self.peer(&mut state.peers, offer.node)?;
        peer.token = Some(offer.token);
        let candidates = peer.path.on_offer(observed);
        self.ping(peer, &candidates);
        offer
            .is_call
            .then(|| self.offer(state, offer.node, false))?
    }

    fn offer(&self, state: &State, to: NodeId, is_call: bool) -> Option<()> {
        let is_leader = state.workers.of(to).is_some();
        state.session(to)?.send(&Offer {
            node: if is_leader { self.own } else { to },
            token: state.peers.get(&to)?.own_token,
            observed: None,
            is_call,
        });
        Some(())
    }

    fn clock(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    fn ping(&self, peer: &Peer, remotes: &[Remote]) {
        if let Some(token) = peer.token.filter(|_| !remotes.is_empty()) {
            let ping = Packet::Ping(Probe::new(self.own, self.clock(), &token));
            remotes.iter().for_each(|remote| self.emit(*remote, &ping));
        }
    }

    /// Takes a packet from the node's port. Returns none if it is dropped.
    fn receive(&self, datagram: &[u8], source: Remote) -> Option<()> {
        let (state, now) = (&mut *self.state.lock(), Instant::now());
        match Packet::parse(datagram)? {
            Packet::Forward(to, ticket, datagram) => {
                let (from, session) = state.workers.with_ticket(&ticket)?;
                let is_admitted =
                    session.remote().addr == source.addr && session.admit(datagram.len(), now);
                is_admitted.then_some(())?;
                match to == self.own {
                    true => self.peer(&mut state.peers, from)?.deliver(datagram, now),
                    false => self.emit(
                        state.workers.of(to)?.remote(),
                        &Packet::Data(from, datagram),
                    ),
                }
            }
            Packet::Data(from, datagram) => {
                let is_direct =
                    (state.peers.get(&from)).is_some_and(|peer| peer.path.is_source(source.addr));
                let is_forwarded = || {
                    (state.leader.as_ref())
                        .is_some_and(|leader| leader.remote().addr == source.addr)
                };
                (is_direct || is_forwarded()).then_some(())?;
                self.peer(&mut state.peers, from)?.deliver(datagram, now);
            }
            Packet::Ping(ping) => {
                let peer = state.peers.get_mut(&ping.from)?;
                ping.is_authentic(&peer.own_token).then_some(())?;
                self.emit(
                    source,
                    &Packet::Pong(Probe::new(self.own, ping.time, &peer.own_token)),
                );
                if peer.path.on_ping(source) {
                    self.ping(peer, &[source]);
                }
            }
            Packet::Pong(pong) => {
                let peer = state.peers.get_mut(&pong.from)?;
                let is_recent = self.clock().checked_sub(pong.time)? <= MAX_ROUND_TRIP;
                (is_recent && pong.is_authentic(&peer.token?)).then_some(())?;
                let before = peer.path.reach();
                peer.path.on_pong(source, now);
                if peer.path.reach() != before {
                    tracing::info!(node = %pong.from, addr = %source.addr, "found a direct path to a node");
                    self.report(state);
                }
            }
        }
        Some(())
    }
}

impl Carrier for Traversal {
    fn probe(&self, node: NodeId) -> Option<Instant> {
        let (state, now) = (&mut *self.state.lock(), Instant::now());
        let peer = state.peers.get_mut(&node)?;
        peer.path.advertised = (self.members)(node)?;
        let (before, due) = (peer.path.reach(), peer.path.due(now));
        self.ping(peer, &due.pings);
        let next = peer.path.next(now);
        if peer.path.reach() != before {
            tracing::info!(%node, "there is no direct path to a node; the leader forwards its traffic");
            self.report(state);
        }
        if due.call {
            self.offer(state, node, true);
        }
        next
    }

    fn send(&self, node: NodeId, datagram: &[u8]) {
        let (state, now) = (&mut *self.state.lock(), Instant::now());
        let is_quic = datagram.first().is_some_and(|first| first & QUIC_BIT != 0);
        let is_useless = match is_quic {
            true => datagram.len() > MAX_QUIC_DATAGRAM,
            false => datagram.len() <= TUNNEL_KEEP_ALIVE,
        };
        let Some(peer) = state.peers.get_mut(&node).filter(|_| !is_useless) else {
            return;
        };
        peer.on_data(now);
        let (path, data) = (&state.peers[&node].path, Packet::Data(self.own, datagram));
        match (path.direct(now), state.workers.of(node), &state.leader) {
            // The other net shim answers where it came from, and the tunnel leaves both daemons.
            (Some(to), ..) if !is_quic && to.addr == path.advertised => {
                self.port.send_to(to, datagram)
            }
            (Some(to), ..) => self.emit(to, &data),
            (None, Some(worker), _) => self.emit(worker.remote(), &data),
            (None, None, Some(leader)) => {
                self.emit(
                    leader.remote(),
                    &Packet::Forward(node, leader.ticket, datagram),
                );
            }
            (None, None, None) => path
                .last_direct()
                .into_iter()
                .for_each(|to| self.emit(to, &data)),
        }
    }
}

impl Filter for Traversal {
    fn take(&self, datagram: &[u8], source: Remote) -> bool {
        let is_own = packet::is_packet(datagram);
        if is_own {
            self.receive(datagram, source);
        }
        is_own
    }
}

/// The traversal of a node's endpoints, once it has one.
pub(crate) type Shared = Arc<OnceLock<Arc<Traversal>>>;

/// Waits until the connection of a session has closed, and uses it for NAT traversal meanwhile.
pub(crate) async fn serve_session(traversal: &Shared, connection: &Connection, side: Side) {
    if let Some(traversal) = traversal.get() {
        traversal.serve(connection, side).await;
    }
    connection.closed().await;
}
