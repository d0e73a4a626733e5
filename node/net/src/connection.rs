//! Connection to one peer with one protocol.
//!
//! Clones refer to the same connection. It closes when it is closed, when the peer is silent for too
//! long, or with its last clone.

use crate::error::{Close, Error};
use crate::peer::Peer;
use crate::protocol::Protocol;
use crate::silence::{POLL_INTERVAL, Silence, Traffic};
use crate::stream::{RecvStream, SendStream};
use bytes::Bytes;
use quinn::SendDatagramError;
use rustls::pki_types::CertificateDer;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use wsw_api::overlay::tunnel::EXPORT_LABEL;

/// Longest wait for permission to open a stream. After that the peer has reached its limit, and the
/// caller tries another one.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest wait for the peer to close, so that the last data can arrive.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);

/// Connection to one peer. See the module's documentation.
#[derive(Debug, Clone)]
pub struct Connection {
    inner: quinn::Connection,
    peer: Option<Arc<Peer>>,
    allowed: Arc<Notify>,
}

impl Connection {
    pub(crate) fn new(inner: quinn::Connection, peer: Option<Arc<Peer>>) -> Self {
        Self {
            inner,
            peer,
            allowed: Arc::default(),
        }
    }

    /// Identity of the peer. `None` without a client certificate, or when only the root's digest
    /// was known.
    pub fn peer(&self) -> Option<&Arc<Peer>> {
        self.peer.as_ref()
    }

    /// Current address of the peer, which may change.
    pub fn remote(&self) -> SocketAddr {
        self.inner.remote_address()
    }

    /// Own address that the peer sends to, if the socket has several.
    pub(crate) fn local_ip(&self) -> Option<IpAddr> {
        self.inner.local_ip()
    }

    /// Opens a stream. The peer is notified with the first byte.
    pub async fn open(&self) -> Result<(SendStream, RecvStream), Error> {
        let opened = tokio::time::timeout(OPEN_TIMEOUT, self.open_when_allowed()).await;
        opened.unwrap_or_else(|_| Err(Error::Busy("it grants no more streams".into())))
    }

    /// Opens a stream, however long the peer takes to allow it.
    pub async fn open_when_allowed(&self) -> Result<(SendStream, RecvStream), Error> {
        let opened = self.inner.open_bi().await;
        let (send, receive) = opened.map_err(|error| Error::of(&error))?;
        Ok((SendStream::new(send), RecvStream(receive)))
    }

    /// Accepts the next stream of the peer.
    pub async fn accept(&self) -> Result<(SendStream, RecvStream), Error> {
        let (send, receive) = self
            .inner
            .accept_bi()
            .await
            .map_err(|error| Error::of(&error))?;
        Ok((SendStream::new(send), RecvStream(receive)))
    }

    /// Estimated round-trip time.
    pub fn rtt(&self) -> Duration {
        self.inner.rtt()
    }

    /// Shortest round-trip time so far: that of the path, without queues.
    pub fn min_rtt(&self) -> Duration {
        self.inner.stats().path.min_rtt
    }

    /// Largest UDP payload that the path takes, as far as it is known: the search begins with the
    /// handshake and lasts for several round trips.
    pub fn max_datagram(&self) -> u16 {
        self.inner.stats().path.current_mtu
    }

    /// Derives a secret for frames from the TLS session. Both sides get the same one for the same
    /// context, and another one for each connection.
    pub fn export_secret(&self, context: &[u8]) -> Result<[u8; 32], Error> {
        let mut secret = [0; 32];
        self.inner
            .export_keying_material(&mut secret, EXPORT_LABEL, context)
            .map_err(|_| Error::Lost("its secrets cannot be exported".into()))?;
        Ok(secret)
    }

    /// Reports whether the connection has closed.
    pub fn is_closed(&self) -> bool {
        self.inner.close_reason().is_some()
    }

    /// Sends a datagram, which can be lost. Returns false if it does not fit into a packet.
    pub fn send_datagram(&self, bytes: Bytes) -> Result<bool, Error> {
        if self
            .inner
            .max_datagram_size()
            .is_none_or(|most| bytes.len() > most)
        {
            return Ok(false);
        }
        match self.inner.send_datagram(bytes) {
            Ok(()) => Ok(true),
            Err(SendDatagramError::ConnectionLost(error)) => Err(Error::of(&error)),
            // The path's packet size has just decreased.
            Err(_) => Ok(false),
        }
    }

    /// Receives the next datagram.
    pub async fn datagram(&self) -> Result<Bytes, Error> {
        self.inner
            .read_datagram()
            .await
            .map_err(|error| Error::of(&error))
    }

    /// Closes the connection at once. Data in transit is lost.
    pub fn close(&self, why: Close, reason: &str) {
        // Otherwise its streams would lose the peer's reason.
        if !self.is_closed() {
            self.inner.close(why.code(), reason.as_bytes());
        }
    }

    /// Waits until the peer closes, but only as long as the last data can take to arrive.
    pub async fn linger(&self) {
        let _ = tokio::time::timeout(LINGER_TIMEOUT, self.inner.closed()).await;
    }

    /// Waits for the end of the connection.
    pub async fn closed(&self) -> Error {
        Error::of(&self.inner.closed().await)
    }

    /// Waits until the peer has left something unacknowledged for two seconds, or `stretch` times as
    /// long, and closes the connection.
    pub async fn unanswered(&self, stretch: impl Fn() -> u32) -> Error {
        let mut silence = Silence::default();
        loop {
            let stats = self.inner.stats();
            let traffic = Traffic {
                asked: stats.frame_tx.stream + stats.frame_tx.ping,
                received: stats.udp_rx.datagrams,
            };
            if silence.look(traffic, stats.path.rtt) {
                self.close(Close::Done, "");
                return Error::of(&quinn::ConnectionError::TimedOut);
            }
            tokio::time::sleep(POLL_INTERVAL * stretch()).await;
        }
    }

    /// Lets the peer open the streams of a protocol. Only for [`Protocol::Spare`] is that left to the handler.
    pub fn allow(&self, protocol: Protocol) {
        let limits = protocol.limits();
        self.inner.set_receive_window(limits.window.into());
        self.inner
            .set_max_concurrent_bi_streams(limits.streams.into());
        self.allowed.notify_one();
    }

    /// Waits for [`Self::allow`].
    pub(crate) async fn allowed(&self) {
        self.allowed.notified().await;
    }
}

/// Reads the peer's identity after a handshake.
pub(crate) fn identity(connection: &quinn::Connection) -> Result<Option<Peer>, Error> {
    let shown = connection
        .peer_identity()
        .and_then(|identity| identity.downcast::<Vec<CertificateDer<'static>>>().ok());
    shown
        .as_ref()
        .and_then(|chain| chain.first())
        .map(Peer::of)
        .transpose()
}
