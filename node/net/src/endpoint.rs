//! UDP endpoint: accepts connections for this node's handlers and connects to other nodes.
//!
//! Invariant: control and bulk traffic use separate endpoints, so image data never delays a
//! heartbeat.

use crate::accept::{Acceptor, Gate, Handlers};
use crate::connection::{Connection, identity};
use crate::credentials::Credentials;
use crate::error::{Close, Error};
use crate::port::Port;
use crate::protocol::Protocol;
use crate::shared_port::{self, ListenAddr};
use crate::{tls, transport};
use parking_lot::RwLock;
use quinn::{ClientConfig, ServerConfig, TokioRuntime};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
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
        let accepting = Arc::new(Acceptor::new(credentials.own().cluster, handlers, gate));
        tokio::spawn(Arc::clone(&accepting).run(inner.clone()));
        Ok(Self {
            inner,
            port,
            credentials: Arc::new(RwLock::new(credentials)),
            accepting: Some(accepting),
            is_timeless: false,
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

    /// Connects to a member of the cluster. A refusal by the peer only shows with the first answer
    /// on a stream.
    pub async fn dial(
        &self,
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
        let connecting = self
            .inner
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
            let limits = protocol.limits();
            connection.grant(limits.streams, limits.window);
        }
        Ok(connection)
    }

    /// Checks all accepted connections with the gate again, and closes those that it no longer
    /// permits.
    pub fn recheck(&self) {
        if let Some(accepting) = &self.accepting {
            accepting.recheck();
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
