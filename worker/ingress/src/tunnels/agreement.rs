//! Agreement of two nodes on keys for their tunnel packets (`wsw_api::overlay::tunnel`).
//!
//! ```text
//!   dialling node                       other node
//!   Offer ─────────────────────────────> adds its receive keys
//!   adds its receive keys <───────────── Answer
//!   adds its send keys
//!   Confirm ───────────────────────────> adds its send keys
//! ```
//! Afterwards both keep the connection open until the packet size of the path is known.
//!
//! Invariants: every step has a time limit. Keys that are in use stay valid if an agreement fails.

use super::plan::{Dial, Failure};
use super::{Tunnels, ciphers};
use async_trait::async_trait;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use wsw_api::NodeId;
use wsw_api::overlay::tunnel::{
    Answer, Confirm, MAX_TUNNEL_FRAME, Offer, ReceiveKeys, Secret, SendKeys, TO_ACCEPTOR,
    TO_DIALLER,
};
use wsw_net::{
    Close, Connection, Endpoint, ExpectedPeer, FrameReceiver, FrameSender, Handler, Protocol,
};

/// Time limit for an agreement, on both sides: a handshake and two round trips, with room for a busy
/// machine.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of the failure in a row that is logged as a warning, after about 15 s.
const REPORTED_FAILURE: u32 = 6;
/// Interval at which the packet size is read.
const SIZE_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Time without a change after which the packet size is final. A lost probe is noticed with the next
/// keep-alive packet, and each size is tried three times.
const SIZE_SETTLE_PERIOD: Duration = Duration::from_secs(2);
/// Longest search for the packet size.
const SIZE_SEARCH_TIMEOUT: Duration = Duration::from_secs(15);

/// Cause of a failed agreement.
#[derive(Debug, thiserror::Error)]
enum AgreementError {
    #[error(transparent)]
    Net(#[from] wsw_net::Error),
    #[error("the keys cannot be used: {0}")]
    Overlay(#[from] wsw_runtime::Error),
    #[error("this node does not know the other one")]
    NotMember,
    #[error("the nodes have no cipher in common")]
    NoCipher,
    #[error("the other node ended the agreement")]
    Closed,
    #[error("the other node did not answer in time")]
    Silent,
}

impl AgreementError {
    fn failure(&self) -> Failure {
        match self {
            // Earlier versions refuse the protocol in the TLS handshake.
            Self::Net(wsw_net::Error::Untrusted(..)) | Self::NoCipher => Failure::Lasting,
            _ => Failure::Temporary,
        }
    }
}

/// Agreement on the dialling side.
struct Agreement {
    connection: Connection,
    keys: SendKeys,
    /// Ends when the other node knows the packet size.
    answers: FrameReceiver<Answer>,
}

impl Tunnels {
    /// Dials a node, and replaces the keys for tunnel packets from and to it.
    pub(super) async fn dial(self: Arc<Self>, endpoint: Endpoint, dial: Dial) {
        let agreed = timeout(AGREEMENT_TIMEOUT, self.offer(&endpoint, &dial)).await;
        let agreed = agreed.unwrap_or(Err(AgreementError::Silent));
        let result = agreed.as_ref().map(|_| ()).map_err(AgreementError::failure);
        self.plan().end(&dial, result, Instant::now());
        self.replanned.notify_one();
        match agreed {
            Ok(mut agreed) => {
                self.follow_size(&agreed.connection, agreed.keys).await;
                let _result = timeout(SIZE_SEARCH_TIMEOUT, agreed.answers.next()).await;
                agreed.connection.close(Close::Done, "");
            }
            Err(error) if self.plan().failures(dial.node) == REPORTED_FAILURE => {
                tracing::warn!(node = %dial.node, addr = %dial.addr, %error, "cannot agree on keys with a node, so its containers are out of reach; retrying");
            }
            Err(error) => {
                tracing::debug!(node = %dial.node, addr = %dial.addr, %error, "cannot agree on keys with a node");
            }
        }
    }

    async fn offer(&self, endpoint: &Endpoint, dial: &Dial) -> Result<Agreement, AgreementError> {
        let expected = ExpectedPeer::Node(dial.node);
        let connection = endpoint.dial(dial.addr, expected, Protocol::Frames).await?;
        let (send, receive) = connection.open().await?;
        let offer = Offer {
            index: self.new_index(),
            ciphers: ciphers::own(),
        };
        let mut offers = FrameSender::<Offer>::new(send, MAX_TUNNEL_FRAME);
        offers.send(&offer).await?;
        let mut answers = FrameReceiver::<Answer>::new(receive, MAX_TUNNEL_FRAME);
        let answer = answers.next().await?.ok_or(AgreementError::Closed)?;
        let receive_keys = ReceiveKeys {
            peer: dial.node,
            index: offer.index,
            cipher: answer.cipher,
            secret: secret(&connection, TO_DIALLER)?,
        };
        self.receive(receive_keys).await?;
        let keys = SendKeys {
            peer: dial.node,
            addr: connection.remote(),
            max_datagram: connection.max_datagram(),
            index: answer.index,
            cipher: answer.cipher,
            secret: secret(&connection, TO_ACCEPTOR)?,
            known: false,
        };
        self.send(&keys).await?;
        let mut confirms = FrameSender::<Confirm>::new(offers.into_stream(), MAX_TUNNEL_FRAME);
        confirms.send(&Confirm {}).await?;
        // Waits until it has arrived: otherwise the other node would keep its earlier keys.
        confirms.finish().await?;
        Ok(Agreement {
            connection,
            keys,
            answers,
        })
    }

    /// Serves the dial of another node.
    async fn accept(self: Arc<Self>, connection: Connection) {
        let Some(node) = connection.peer().map(|peer| peer.node) else {
            return;
        };
        let process = *self.overlay.process().borrow();
        let agreed = timeout(AGREEMENT_TIMEOUT, self.answer(&connection, node)).await;
        let (keys, answers) = match agreed.unwrap_or(Err(AgreementError::Silent)) {
            Ok(agreed) => agreed,
            Err(error) => {
                tracing::debug!(%node, %error, "a node could not agree on keys");
                self.plan().reject(node, Instant::now());
                self.replanned.notify_one();
                return connection.close(Close::Busy, &error.to_string());
            }
        };
        if let Some(member) = self.relay.routes().peer(node) {
            self.plan()
                .accept(node, member.addr, process, Instant::now());
            self.replanned.notify_one();
        }
        self.follow_size(&connection, keys).await;
        let closed = async {
            // Fails if the connection has closed already.
            let _sent = answers.finish().await;
            connection.closed().await
        };
        let _result = timeout(SIZE_SEARCH_TIMEOUT, closed).await;
    }

    async fn answer(
        &self,
        connection: &Connection,
        node: NodeId,
    ) -> Result<(SendKeys, FrameSender<Answer>), AgreementError> {
        let (send, receive) = connection.accept().await?;
        let mut offers = FrameReceiver::<Offer>::new(receive, MAX_TUNNEL_FRAME);
        let offer = offers.next().await?.ok_or(AgreementError::Closed)?;
        let cipher = ciphers::choose(&ciphers::own(), &offer.ciphers);
        let cipher = cipher.ok_or(AgreementError::NoCipher)?;
        let answer = Answer {
            index: self.new_index(),
            cipher,
        };
        let receive_keys = ReceiveKeys {
            peer: node,
            index: answer.index,
            cipher,
            secret: secret(connection, TO_ACCEPTOR)?,
        };
        self.receive(receive_keys).await?;
        let mut answers = FrameSender::<Answer>::new(send, MAX_TUNNEL_FRAME);
        answers.send(&answer).await?;
        let mut confirms = FrameReceiver::<Confirm>::new(offers.into_stream(), MAX_TUNNEL_FRAME);
        confirms.next().await?.ok_or(AgreementError::Closed)?;
        let keys = SendKeys {
            peer: node,
            addr: connection.remote(),
            max_datagram: connection.max_datagram(),
            index: offer.index,
            cipher,
            secret: secret(connection, TO_DIALLER)?,
            known: false,
        };
        self.send(&keys).await?;
        // The dialling node waits until the end of its stream was received.
        confirms.next().await?;
        Ok((keys, answers))
    }

    fn new_index(&self) -> u32 {
        self.next_index.fetch_add(1, Ordering::Relaxed)
    }

    fn check_member(&self, node: NodeId) -> Result<(), AgreementError> {
        let member = self.relay.routes().peer(node);
        member.map(drop).ok_or(AgreementError::NotMember)
    }

    async fn receive(&self, keys: ReceiveKeys) -> Result<(), AgreementError> {
        let _current = self.current.lock().await;
        self.check_member(keys.peer)?;
        Ok(self.overlay.receive(keys).await?)
    }

    async fn send(&self, keys: &SendKeys) -> Result<(), AgreementError> {
        let mut current = self.current.lock().await;
        self.check_member(keys.peer)?;
        self.overlay.send(keys.clone()).await?;
        current.insert(keys.peer, keys.index);
        Ok(())
    }

    /// Passes on the packet size of the path until it has settled, or the keys were replaced.
    async fn follow_size(&self, connection: &Connection, mut keys: SendKeys) {
        keys.known = true;
        let start = Instant::now();
        let mut changed = start;
        while changed.elapsed() < SIZE_SETTLE_PERIOD
            && start.elapsed() < SIZE_SEARCH_TIMEOUT
            && !connection.is_closed()
        {
            sleep(SIZE_CHECK_INTERVAL).await;
            let size = connection.max_datagram();
            if size == keys.max_datagram {
                continue;
            }
            keys.max_datagram = size;
            changed = Instant::now();
            let current = self.current.lock().await;
            if current.get(&keys.peer) != Some(&keys.index) {
                return;
            }
            if let Err(error) = self.overlay.send(keys.clone()).await {
                return tracing::debug!(node = %keys.peer, %error, "packet size not passed on");
            }
        }
    }
}

fn secret(connection: &Connection, direction: &[u8]) -> Result<Secret, wsw_net::Error> {
    connection.export_secret(direction).map(Secret::new)
}

/// Handler of the connections on which other nodes agree on keys.
pub struct Server(pub Option<Arc<Tunnels>>);

#[async_trait]
impl Handler for Server {
    async fn serve(&self, connection: Connection) {
        let Some(tunnels) = &self.0 else {
            return connection.close(Close::Refused, "this node has no overlay networks");
        };
        // A task of its own: the end of the connection does not interrupt it between two keys.
        let accepted = tokio::spawn(tunnels.clone().accept(connection));
        if let Err(error) = accepted.await {
            tracing::error!(%error, "agreement on keys");
        }
    }
}
