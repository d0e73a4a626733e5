//! UDP endpoint: accepts connections for this node's handlers and connects to other nodes.
//!
//! Invariant: control and bulk traffic use separate endpoints, so image data never delays a
//! heartbeat. Only connections through NAT all use the node's port, for which the routers are open.

use crate::accept::{Acceptor, Gate, Handlers};
use crate::connection::{Connection, identity};
use crate::credentials::Credentials;
use crate::error::{Close, Error};
use crate::nat::{self, Members, Reach, Side, Traversal};
use crate::port::Port;
use crate::protocol::Protocol;
use crate::shared_port::{self, ListenAddr};
use crate::{tls, transport};
use parking_lot::RwLock;
use quinn::{ClientConfig, ServerConfig, TokioRuntime};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use wsw_api::NodeId;

/// Longest time for sending the last packets on close. They leave at once, but quinn would answer
/// late packets for three more round trips.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(100);
/// Initial packets waiting for a handshake. Further ones are dropped, and their senders retry.
const MAX_INCOMING: usize = 1_024;
/// Memory limit of all these packets.
const MAX_INCOMING_BYTES: u64 = 4 << 20;

/// Expected identity of the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpectedPeer {
    /// Any manager of the cluster.
    Manager,
    /// Exactly this node.
    Node(NodeId),
}

impl ExpectedPeer {
    /// Host name that the certificate must be valid for.
    fn name(self) -> String {
        match self {
            Self::Manager => "swarm-manager".to_owned(),
            Self::Node(node) => node.to_string(),
        }
    }
}

/// Endpoint of this node. See the module's documentation. Clones share it.
#[derive(Clone)]
pub struct Endpoint {
    inner: quinn::Endpoint,
    port: Arc<Port>,
    /// Credentials for new connections. Open ones keep those of their handshake.
    credentials: Arc<RwLock<Credentials>>,
    accepting: Option<Arc<Acceptor>>,
    /// Accepts certificates that are not valid now.
    is_timeless: bool,
    traversal: nat::Shared,
}

impl std::fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Endpoint")
            .field(&self.inner.local_addr().ok())
            .finish()
    }
}

impl Endpoint {
    /// Listens on an address and connects from the same port.
    pub fn listen(
        at: impl Into<ListenAddr>,
        credentials: Credentials,
        handlers: Handlers,
        gate: Arc<dyn Gate>,
    ) -> Result<Self, Error> {
        let at = at.into();
        let socket = shared_port::listening(at)?;
        let (inner, port) = Self::open(at.addr, socket, &credentials, Some(server(&credentials)?))?;
        let traversal = nat::Shared::default();
        let accepting = Arc::new(Acceptor::new(
            credentials.own().cluster,
            traversal.clone(),
            handlers,
            gate,
        ));
        tokio::spawn(Arc::clone(&accepting).run(inner.clone()));
        Ok(Self {
            inner,
            port,
            credentials: Arc::new(RwLock::new(credentials)),
            accepting: Some(accepting),
            is_timeless: false,
            traversal,
        })
    }

    /// Creates an endpoint for outgoing connections only, from any port.
    pub fn dialler(from: SocketAddr, credentials: Credentials) -> Result<Self, Error> {
        let from = SocketAddr::new(from.ip(), 0);
        let (inner, port) = Self::open(from, transport::socket(from)?, &credentials, None)?;
        Ok(Self {
            inner,
            port,
            credentials: Arc::new(RwLock::new(credentials)),
            accepting: None,
            is_timeless: false,
            traversal: Arc::default(),
        })
    }

    /// Creates another [`Self::dialler`] that follows this endpoint's renewals. The caller's runtime reads
    /// its socket.
    pub fn sibling(&self) -> Result<Self, Error> {
        Ok(Self {
            credentials: self.credentials.clone(),
            ..Self::dialler(self.port.addr(), self.credentials())?
        })
    }

    /// Creates an endpoint for outgoing connections that ignores the validity period of
    /// certificates. Only for checking whether this node's clock is wrong.
    pub fn timeless(from: SocketAddr, credentials: Credentials) -> Result<Self, Error> {
        Ok(Self {
            is_timeless: true,
            ..Self::dialler(from, credentials)?
        })
    }

    fn open(
        addr: SocketAddr,
        socket: UdpSocket,
        credentials: &Credentials,
        config: Option<ServerConfig>,
    ) -> Result<(quinn::Endpoint, Arc<Port>), Error> {
        let open = || {
            let port = Port::new(socket)?;
            let endpoint = quinn::Endpoint::new_with_abstract_socket(
                transport::endpoint(credentials),
                config,
                port.clone(),
                Arc::new(TokioRuntime),
            )?;
            Ok((endpoint, port))
        };
        open().map_err(|error: std::io::Error| Error::Bind(addr, error.to_string()))
    }

    /// Local address.
    pub fn addr(&self) -> Result<SocketAddr, Error> {
        self.inner
            .local_addr()
            .map_err(|error| Error::Lost(error.to_string()))
    }

    /// Replaces the credentials for new connections.
    pub fn renew(&self, credentials: Credentials) -> Result<(), Error> {
        if self.accepting.is_some() {
            self.inner.set_server_config(Some(server(&credentials)?));
        }
        *self.credentials.write() = credentials;
        Ok(())
    }

    /// Replaces handlers and gate, and closes connections that are no longer served.
    pub fn serve(&self, handlers: Handlers, gate: Arc<dyn Gate>) {
        if let Some(accepting) = &self.accepting {
            accepting.serve(handlers, gate);
        }
    }

    fn credentials(&self) -> Credentials {
        self.credentials.read().clone()
    }

    /// Lets this listening endpoint and the node's other one reach members behind NAT.
    pub fn traverse_nat(&self, bulk: &Self, members: Members) {
        let own = self.credentials.read().own().node;
        let traversal = Traversal::new(own, self.inner.clone(), self.port.clone(), members);
        // Only the first call has an effect.
        let _ = self
            .port
            .filter
            .set(Arc::<Traversal>::downgrade(&traversal));
        for endpoint in [self, bulk] {
            let _ = endpoint.traversal.set(traversal.clone());
        }
    }

    /// Subscribes to the worst path from this node to another one; none while all are reached at
    /// their advertised addresses.
    pub fn reach(&self) -> Option<watch::Receiver<Option<Reach>>> {
        Some(self.traversal.get()?.reach.subscribe())
    }

    /// Reaches nodes through the leader at the other end of a session, until that has closed.
    pub async fn use_leader(&self, session: &Connection) {
        nat::serve_session(&self.traversal, session, Side::Worker).await;
    }

    /// Connects to a member of the cluster. A refusal by the peer only shows with the first answer
    /// on a stream. A node that is not at its address is looked for behind NAT, except by Raft.
    pub async fn dial(
        &self,
        addr: SocketAddr,
        expected: ExpectedPeer,
        protocol: Protocol,
    ) -> Result<Connection, Error> {
        let mut direct = std::pin::pin!(self.dial_direct(addr, expected, protocol));
        let traversal = self.traversal.get().filter(|_| protocol != Protocol::Raft);
        let (Some(traversal), ExpectedPeer::Node(node)) = (traversal, expected) else {
            return direct.await;
        };
        let early = tokio::time::timeout(traversal.head_start(node), &mut direct).await;
        // A private address may belong to another machine here.
        if let Ok(done @ (Ok(_) | Err(Error::Busy(_) | Error::Refused(_)))) = early {
            return done;
        }
        let direct = async {
            match early {
                Ok(failed) => failed,
                Err(_) => direct.await,
            }
        };
        let proxied = async {
            let dialled = self.connect(
                &traversal.endpoint,
                traversal.proxy(node)?,
                expected,
                protocol,
            );
            dialled.await.ok()
        };
        let mut proxied = std::pin::pin!(proxied);
        let mut direct = std::pin::pin!(direct);
        let (connection, needs_proxy) = tokio::select! {
            biased;
            dialled = &mut direct => match dialled {
                Ok(connection) => (connection, false),
                Err(error) => (proxied.await.ok_or(error)?, true),
            },
            dialled = &mut proxied => match dialled {
                Some(connection) => (connection, true),
                None => (direct.await?, false),
            },
        };
        traversal.set_needs_proxy(node, needs_proxy);
        Ok(connection)
    }

    /// Connects to a member at exactly this address.
    pub async fn dial_direct(
        &self,
        addr: SocketAddr,
        expected: ExpectedPeer,
        protocol: Protocol,
    ) -> Result<Connection, Error> {
        self.connect(&self.inner, addr, expected, protocol).await
    }

    async fn connect(
        &self,
        from: &quinn::Endpoint,
        addr: SocketAddr,
        expected: ExpectedPeer,
        protocol: Protocol,
    ) -> Result<Connection, Error> {
        let credentials = self.credentials();
        let mut config = ClientConfig::new(Arc::new(if self.is_timeless {
            tls::timeless(&credentials, protocol)?
        } else {
            tls::client(&credentials, protocol)?
        }));
        config.transport_config(Arc::new(transport::dialling(protocol)));
        let connecting = from
            .connect_with(config, addr, &expected.name())
            .map_err(|error| Error::Unreachable(addr, error.to_string()))?;
        let connection = connecting
            .await
            .map_err(|cause| Error::of_dial(addr, &cause))?;
        let peer = identity(&connection)?
            .ok_or_else(|| Error::Untrusted(addr, "it shows no certificate".into()))?;
        if peer.cluster != credentials.own().cluster {
            return Err(Error::Untrusted(addr, "it is of another cluster".into()));
        }
        let connection = Connection::new(connection, Some(Arc::new(peer)));
        if protocol.is_mutual() {
            connection.allow(protocol);
        }
        Ok(connection)
    }

    /// Checks all accepted connections with the gate again, and closes those that it no longer
    /// permits.
    pub fn recheck(&self) {
        if let Some(accepting) = &self.accepting {
            accepting.recheck();
        }
        if let Some(traversal) = self.traversal.get() {
            traversal.recheck();
        }
    }

    /// Number of accepted connections that are open.
    pub fn accepted(&self) -> usize {
        self.accepting
            .as_ref()
            .map_or(0, |accepting| accepting.count())
    }

    /// Closes all connections and releases the port, even if clones of the endpoint, connections or
    /// streams still exist.
    pub async fn close(&self) {
        self.inner.close(Close::Stopping.code(), b"");
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.inner.wait_idle()).await;
        self.port.release();
    }
}

/// Configures incoming connections.
fn server(credentials: &Credentials) -> Result<ServerConfig, Error> {
    let mut config = ServerConfig::with_crypto(Arc::new(tls::server(credentials)?));
    config
        .transport_config(Arc::new(transport::accepting()))
        .max_incoming(MAX_INCOMING)
        .incoming_buffer_size_total(MAX_INCOMING_BYTES);
    Ok(config)
}
