//! Incoming connections: handshake, checks, then the handler of the connection's protocol.
//!
//! ```text
//!   first packet ─> (many at once: Retry) ─> handshake ─> protocol ─> certificate? ─> cluster? ─> gate? ─> limits? ─> handler
//! ```
//! Invariants: under load a peer must prove its address before any work is done for it. A peer
//! without a certificate only reaches the join handler. A connection closes when the newest
//! certificate that its peer has shown expires, or when the gate no longer admits the peer.

use crate::connection::{Connection, identity};
use crate::error::{Close, Error};
use crate::nat::{self, Side};
use crate::peer::Peer;
use crate::protocol::Protocol;
use async_trait::async_trait;
use parking_lot::{Mutex, RwLock};
use quinn::crypto::rustls::HandshakeData;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wsw_api::volume::MAX_STANDBYS;
use wsw_api::{ClusterId, NodeId};

/// Concurrent handshakes: each costs about a millisecond of a core and a few packets of the
/// socket's buffer.
const MAX_HANDSHAKES: usize = 64;
/// Concurrent handshakes above which new peers have to prove their address first.
const RETRY_ABOVE: usize = 16;
/// Timeout of a handshake: two round trips, with room for a slow link and a busy machine.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Concurrent joins. Further nodes are asked to retry.
const MAX_JOINS: usize = 64;
/// Concurrent connections: a session and one other for each node of the largest cluster, with room.
const MAX_CONNECTIONS: usize = 32_768;
/// Concurrent connections of one node: a few of each protocol, and as many that are dead but not
/// detected yet.
const MAX_OF_NODE: usize = 64;
/// The same for standbys, which have one each. They count apart, or they would lock the node out.
const MAX_STANDBYS_OF_NODE: usize = 2 * MAX_STANDBYS + MAX_OF_NODE;
/// Nodes whose latest certificate expiry is remembered: as many as a cluster has.
const MAX_SHOWN: usize = 12_000;
/// Longest timer. Certificates are checked again at least this often, because a timer of years
/// would overflow.
const MAX_EXPIRY_DELAY: Duration = Duration::from_secs(24 * 3_600);

/// Handler for the connections of one protocol.
#[async_trait]
pub trait Handler: Send + Sync + 'static {
    /// Serves a connection. It is closed when this returns.
    async fn serve(&self, connection: Connection);
}

/// Access control for connections, based on the cluster's state.
pub trait Gate: Send + Sync + 'static {
    /// Decides whether to accept a connection. [`Error::Refused`] is final; [`Error::Busy`] means
    /// that this node cannot decide now.
    fn admit(&self, peer: &Peer, protocol: Protocol) -> Result<(), Error>;

    /// Decides whether an accepted connection may continue. A peer that this node used to know and
    /// no longer knows was removed.
    fn keep(&self, peer: &Peer, protocol: Protocol) -> Result<(), Error> {
        self.admit(peer, protocol)
    }
}

/// Handlers by protocol.
pub type Handlers = BTreeMap<Protocol, Arc<dyn Handler>>;

/// Node of an accepted connection, if it has shown a certificate; whether it is for a standby; its number.
type OpenKey = (Option<NodeId>, bool, u64);

/// Accepted connection that is open.
struct OpenConnection {
    connection: Connection,
    protocol: Protocol,
}

/// Handlers and access control, which change with the node's role.
#[derive(Clone)]
struct AcceptRules {
    handlers: Handlers,
    gate: Arc<dyn Gate>,
}

/// State shared by all accepted connections.
pub(crate) struct Acceptor {
    cluster: ClusterId,
    traversal: nat::Shared,
    serving: RwLock<AcceptRules>,
    handshakes: Arc<Semaphore>,
    joins: Arc<Semaphore>,
    open: Mutex<(u64, BTreeMap<OpenKey, OpenConnection>)>,
    /// Expiry of the latest certificate that each node has presented.
    shown: Mutex<BTreeMap<NodeId, SystemTime>>,
}

impl Acceptor {
    pub(crate) fn new(
        cluster: ClusterId,
        traversal: nat::Shared,
        handlers: Handlers,
        gate: Arc<dyn Gate>,
    ) -> Self {
        let (handshakes, joins) = (
            Arc::new(Semaphore::new(MAX_HANDSHAKES)),
            Arc::new(Semaphore::new(MAX_JOINS)),
        );
        Self {
            cluster,
            traversal,
            serving: RwLock::new(AcceptRules { handlers, gate }),
            handshakes,
            joins,
            open: Mutex::default(),
            shown: Mutex::default(),
        }
    }

    /// Replaces handlers and gate, and closes connections that are no longer served.
    pub(crate) fn serve(&self, handlers: Handlers, gate: Arc<dyn Gate>) {
        *self.serving.write() = AcceptRules { handlers, gate };
        self.recheck();
    }

    fn serving(&self) -> AcceptRules {
        self.serving.read().clone()
    }

    /// Accepts connections until the endpoint is closed.
    pub(crate) async fn run(self: Arc<Self>, endpoint: quinn::Endpoint) {
        while let Some(incoming) = endpoint.accept().await {
            let busy = MAX_HANDSHAKES - self.handshakes.available_permits();
            if busy >= RETRY_ABOVE && !incoming.remote_address_validated() && incoming.may_retry() {
                // Cannot fail after `may_retry`.
                let _ = incoming.retry();
                continue;
            }
            match Arc::clone(&self.handshakes).try_acquire_owned() {
                Ok(permit) => drop(tokio::spawn(Arc::clone(&self).admit(incoming, permit))),
                Err(_) => incoming.refuse(),
            }
        }
    }

    async fn admit(self: Arc<Self>, incoming: quinn::Incoming, permit: OwnedSemaphorePermit) {
        let remote = incoming.remote_address();
        let handshake = match incoming.accept() {
            Ok(connecting) => tokio::time::timeout(HANDSHAKE_TIMEOUT, connecting).await,
            Err(error) => return tracing::debug!(%remote, %error, "handshake refused"),
        };
        drop(permit);
        match handshake {
            Ok(Ok(connection)) => self.route(connection).await,
            Ok(Err(error)) => tracing::debug!(%remote, %error, "handshake failed"),
            Err(_) => tracing::debug!(%remote, "handshake timed out"),
        }
    }

    async fn route(&self, inner: quinn::Connection) {
        let (protocol, peer) = match (protocol(&inner), identity(&inner)) {
            (Some(protocol), Ok(peer)) => (protocol, peer.map(Arc::new)),
            (None, _) => return inner.close(Close::Fault.code(), b"unknown protocol"),
            (_, Err(error)) => {
                return inner.close(Close::Refused.code(), error.to_string().as_bytes());
            }
        };
        let connection = Connection::new(inner, peer.clone());
        let (id, join) = match self.check(&connection, protocol) {
            Ok(admitted) => admitted,
            Err(error) => {
                tracing::info!(remote = %connection.remote(), protocol = protocol.name(), %error, "connection refused");
                let (why, reason) = match error {
                    Error::Busy(reason) => (Close::Busy, reason),
                    other => (Close::Refused, other.to_string()),
                };
                return connection.close(why, &reason);
            }
        };
        if protocol != Protocol::Spare {
            connection.allow(protocol);
        }
        let paths = async {
            connection.allowed().await;
            nat::serve_session(&self.traversal, &connection, Side::Leader).await;
        };
        if let Some(handler) = self.serving().handlers.get(&protocol) {
            tokio::select! {
                () = handler.serve(connection.clone()) => {}
                _ = connection.closed() => {}
                () = paths, if protocol.is_session() => {}
                () = self.expired(peer.as_deref()) => connection.close(Close::Refused, "the certificate has expired"),
            }
        }
        connection.close(Close::Done, "");
        self.open.lock().1.remove(&id);
        drop(join);
    }

    /// Registers the connection, or returns why it is refused.
    fn check(
        &self,
        connection: &Connection,
        protocol: Protocol,
    ) -> Result<(OpenKey, Option<OwnedSemaphorePermit>), Error> {
        let serving = self.serving();
        serving.serves(protocol)?;
        let mut join = None;
        match (connection.peer(), protocol) {
            (_, Protocol::Join) => {
                let permit = Arc::clone(&self.joins).try_acquire_owned();
                join = Some(permit.map_err(|_| {
                    Error::Busy("many nodes join at this moment; try again".into())
                })?);
            }
            (None, _) => {
                return Err(Error::Refused(
                    "a certificate of this cluster is needed".into(),
                ));
            }
            (Some(peer), _) => self.admits(&serving, peer, protocol)?,
        }
        let node = connection.peer().map(|peer| peer.node);
        let is_standby = protocol == Protocol::Standby;
        let mut open = self.open.lock();
        if open.1.len() >= MAX_CONNECTIONS || (node.is_some() && is_full(&open.1, node, is_standby))
        {
            return Err(Error::Busy("too many connections".into()));
        }
        connection
            .peer()
            .filter(|_| protocol != Protocol::Join)
            .into_iter()
            .for_each(|peer| self.record_expiry(peer));
        open.0 += 1;
        let id = (node, is_standby, open.0);
        open.1.insert(
            id,
            OpenConnection {
                connection: connection.clone(),
                protocol,
            },
        );
        Ok((id, join))
    }

    fn admits(&self, serving: &AcceptRules, peer: &Peer, protocol: Protocol) -> Result<(), Error> {
        if peer.cluster != self.cluster {
            return Err(Error::Refused("this is another cluster".into()));
        }
        serving.gate.admit(peer, protocol)
    }

    /// Completes when the peer's certificate has expired; never for a peer without one. A
    /// certificate that the node has presented since then counts for older connections too, so a
    /// renewal interrupts no client.
    async fn expired(&self, peer: Option<&Peer>) {
        let Some(peer) = peer else {
            return std::future::pending().await;
        };
        loop {
            let expires = self
                .shown
                .lock()
                .get(&peer.node)
                .map_or(peer.expires, |shown| peer.expires.max(*shown));
            let Ok(left) = expires.duration_since(SystemTime::now()) else {
                return;
            };
            tokio::time::sleep(left.min(MAX_EXPIRY_DELAY)).await;
        }
    }

    /// Records the expiry of a node's certificate.
    fn record_expiry(&self, peer: &Peer) {
        let mut shown = self.shown.lock();
        if shown.len() >= MAX_SHOWN {
            let now = SystemTime::now();
            shown.retain(|_, until| *until > now);
        }
        if shown.len() < MAX_SHOWN || shown.contains_key(&peer.node) {
            let until = shown.entry(peer.node).or_insert(peer.expires);
            *until = peer.expires.max(*until);
        }
    }

    pub(crate) fn recheck(&self) {
        let serving = self.serving();
        let open = self.open.lock();
        for OpenConnection {
            connection,
            protocol,
        } in open.1.values()
        {
            // The join handler has its own checks.
            let peer = connection.peer().filter(|_| *protocol != Protocol::Join);
            let admitted = serving
                .serves(*protocol)
                .and_then(|()| peer.map_or(Ok(()), |peer| serving.gate.keep(peer, *protocol)));
            if let Err(Error::Refused(refusal)) = admitted {
                tracing::info!(remote = %connection.remote(), %refusal, "connection closed");
                connection.close(Close::Refused, &refusal);
            }
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.open.lock().1.len()
    }
}

impl AcceptRules {
    fn serves(&self, protocol: Protocol) -> Result<(), Error> {
        if self.handlers.contains_key(&protocol) {
            return Ok(());
        }
        Err(Error::Refused(match protocol {
            Protocol::Join
            | Protocol::Session
            | Protocol::Spare
            | Protocol::Attach
            | Protocol::KeyValue
            | Protocol::Raft => "this node is not a manager".into(),
            Protocol::Blob => "this node gives out no blobs".into(),
            Protocol::Logs => "this node gives out no logs".into(),
            Protocol::Relay => "this node takes no connections from others".into(),
            Protocol::Snapshots => "this node lists no snapshots".into(),
            Protocol::Build => "this node builds no images".into(),
            Protocol::Api => "this node serves no requests of others".into(),
            Protocol::Volume | Protocol::Standby => "this node takes no volumes".into(),
            Protocol::Frames => "this node has no overlay networks".into(),
        }))
    }
}

/// True if a node has as many connections of this kind as it may.
fn is_full<T>(open: &BTreeMap<OpenKey, T>, node: Option<NodeId>, is_standby: bool) -> bool {
    let limit = if is_standby {
        MAX_STANDBYS_OF_NODE
    } else {
        MAX_OF_NODE
    };
    open.range((node, is_standby, 0)..=(node, is_standby, u64::MAX))
        .count()
        >= limit
}

fn protocol(connection: &quinn::Connection) -> Option<Protocol> {
    let data = connection
        .handshake_data()?
        .downcast::<HandshakeData>()
        .ok()?;
    Protocol::of(data.protocol.as_deref()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_and_their_standbys_have_separate_limits() {
        let node = |number: u8| Some(NodeId::from_bytes([number; 16]));
        let mut open = BTreeMap::new();
        for (own, is_standby, count) in [
            (1, false, MAX_OF_NODE),
            (1, true, MAX_STANDBYS),
            (2, false, MAX_OF_NODE - 1),
            (2, true, MAX_STANDBYS_OF_NODE),
        ] {
            open.extend(
                (0..)
                    .take(count)
                    .map(|at| ((node(own), is_standby, at), ())),
            );
        }
        let full = |own| [false, true].map(|is_standby| is_full(&open, node(own), is_standby));
        assert_eq!(
            [1, 2, 3].map(full),
            [[true, false], [false, true], [false; 2]]
        );
    }
}
