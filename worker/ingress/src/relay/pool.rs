//! Connections from this node to the others, normally one per pair of nodes.
//!
//! Owns: the choice of the connection to use; a node is dialled only once at a time.
//! Invariants: a dial continues when its caller stops waiting, so that the next caller can use the
//! result. A closed connection is never returned.
//! Never: opens a stream.

use super::flow::Path;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use wsw_api::NodeId;
use wsw_net::{Endpoint, Error, ExpectedPeer, Protocol};

/// Time limit for dialling a node.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Result of a dial, once it is known.
type DialResult = Option<Result<Path, Error>>;

enum Link {
    Open(Path),
    Dialling(watch::Receiver<DialResult>),
}

/// Pool of connections.
#[derive(Default)]
pub struct Pool {
    endpoint: Mutex<Option<Endpoint>>,
    links: Mutex<BTreeMap<NodeId, Link>>,
}

impl Pool {
    /// Sets the endpoint to dial from. Without it only incoming connections are used.
    pub fn dial_from(&self, endpoint: Option<Endpoint>) {
        *self.endpoint.lock() = endpoint;
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Link>> {
        self.links.lock()
    }

    /// Adds an incoming connection, unless there is an open one.
    pub fn add_incoming(&self, node: NodeId, path: &Path) {
        let mut links = self.lock();
        if !matches!(links.get(&node), Some(Link::Open(open)) if !open.connection.is_closed()) {
            links.insert(node, Link::Open(path.clone()));
        }
    }

    /// Removes the connection to a node if it is closed.
    pub fn remove_closed(&self, node: NodeId) {
        let mut links = self.lock();
        if matches!(links.get(&node), Some(Link::Open(open)) if open.connection.is_closed()) {
            links.remove(&node);
        }
    }

    /// Returns the open connection to a node.
    pub fn open(&self, node: NodeId) -> Option<Path> {
        match self.lock().get(&node) {
            Some(Link::Open(open)) if !open.connection.is_closed() => Some(open.clone()),
            _ => None,
        }
    }

    /// Returns the open connection or dials a new one. `serve` handles the incoming streams of a
    /// new connection.
    pub async fn connection<S>(
        self: &Arc<Self>,
        node: NodeId,
        addr: SocketAddr,
        serve: S,
    ) -> Result<Path, Error>
    where
        S: FnOnce(Path) + Send + 'static,
    {
        let mut waiting = match self.find_or_dial(node, addr, serve)? {
            Link::Open(open) => return Ok(open),
            Link::Dialling(waiting) => waiting,
        };
        let dialled = waiting
            .wait_for(Option::is_some)
            .await
            .map_err(|_| Error::Lost("the dial was cancelled".into()))?;
        dialled
            .clone()
            .unwrap_or_else(|| Err(Error::Lost("the dial was cancelled".into())))
    }

    fn find_or_dial<S>(
        self: &Arc<Self>,
        node: NodeId,
        addr: SocketAddr,
        serve: S,
    ) -> Result<Link, Error>
    where
        S: FnOnce(Path) + Send + 'static,
    {
        let mut links = self.lock();
        match links.get(&node) {
            Some(Link::Open(open)) if !open.connection.is_closed() => {
                return Ok(Link::Open(open.clone()));
            }
            Some(Link::Dialling(waiting))
                if waiting.borrow().is_none() && waiting.has_changed().is_ok() =>
            {
                return Ok(Link::Dialling(waiting.clone()));
            }
            _ => {}
        }
        let endpoint = self.endpoint.lock().clone();
        let endpoint = endpoint.ok_or_else(|| Error::Lost("this node cannot dial".into()))?;
        let (done, waiting) = watch::channel(None);
        links.insert(node, Link::Dialling(waiting.clone()));
        let pool = self.clone();
        tokio::spawn(async move {
            let dialled = tokio::time::timeout(
                DIAL_TIMEOUT,
                endpoint.dial(addr, ExpectedPeer::Node(node), Protocol::Relay),
            )
            .await;
            let dialled = dialled
                .unwrap_or_else(|_| Err(Error::Unreachable(addr, "nobody answers".into())))
                .map(Path::new);
            match &dialled {
                Ok(path) => {
                    pool.lock().insert(node, Link::Open(path.clone()));
                    serve(path.clone());
                }
                Err(error) => {
                    tracing::debug!(%node, %error, "cannot connect to node");
                    pool.lock().remove(&node);
                }
            }
            done.send_replace(Some(dialled));
        });
        Ok(Link::Dialling(waiting))
    }
}
