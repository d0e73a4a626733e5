//! Connections to the other managers.
//!
//! ```text
//!   request ─> connected? ──yes──> stream, answer ── none in time, and silent for long ─> closed, dialled again
//!                 └──no─> wanted ─> dial (with timeout) ─> hello ─> connected
//! ```
//! Owns: one connection for each manager and lane.
//! Invariants: a silent connection is replaced, never waited for. The peer must be the node that
//! the state names, with a manager's certificate. Every wait has a timeout.
//! Never: interprets a request.

use super::machine::View;
use super::timing;
use super::types::RaftId;
use super::wire::{Hello, MAX_REPLY, MAX_REQUEST, PeerRequest, Reply};
use crate::managers::manager_name;
use crate::raft::snapshot::Reader;
use async_trait::async_trait;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;
use wsw_api::spec::NodeRole;
use wsw_net::{
    Close, Connection, Endpoint, Error, ExpectedPeer, FrameReceiver, FrameSender, Protocol,
    RecvStream,
};

/// Timeout of one connection attempt: a handshake takes two round trips, and a lost first packet is
/// sent again within this time.
const DIAL: Duration = Duration::from_secs(1);
/// Pause between attempts to reach a manager: initial and longest.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));
/// Time without any answer after which a connection is closed: longer than a slow disk takes for a
/// sync.
const SILENT: Duration = Duration::from_millis(800);
/// Size of the pieces in which a snapshot is sent.
const PIECE: usize = 256 << 10;
/// Longest pause while sending a snapshot. Its size does not matter.
const PROGRESS: Duration = Duration::from_secs(10);
/// Timeout for installing a snapshot after its last byte. A gigabyte takes a fraction of it.
const INSTALL: Duration = Duration::from_secs(120);

/// Class of a request. Lanes have separate connections, so a large message never delays a vote or a
/// heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Votes, heartbeats, reads.
    Control,
    /// Entries and writes. Snapshots have connections of their own.
    Bulk,
}

/// Local endpoints for outgoing connections.
#[derive(Debug, Clone)]
pub struct Ports {
    pub control: Endpoint,
    pub bulk: Endpoint,
}

/// Reason for a missing answer.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Failure {
    /// The request was not sent.
    #[error("manager {0} is not connected: {1}")]
    Away(RaftId, String),
    /// The request may have arrived.
    #[error("manager {0}: {1}")]
    Lost(RaftId, String),
}

/// Transport of requests to other managers. [`Links`] is the real one; the simulation has its own.
#[async_trait]
pub trait Transport: Send + Sync {
    /// Provides the network endpoints.
    fn open(&self, ports: Ports);
    /// Sends a request to a manager. `fallback` is its address if the state does not contain one.
    /// Must be called on a runtime that outlives the answer.
    async fn request(
        &self,
        to: RaftId,
        fallback: &str,
        lane: Lane,
        request: &PeerRequest,
        limit: Duration,
    ) -> Result<Reply, Failure>;
    /// Sends a snapshot.
    async fn send_snapshot(
        &self,
        to: RaftId,
        fallback: &str,
        request: &PeerRequest,
        reader: Reader,
    ) -> Result<Reply, Failure>;
    /// Sends a request to whichever manager has this address.
    async fn request_at(
        &self,
        addr: SocketAddr,
        request: &PeerRequest,
        limit: Duration,
    ) -> Result<Reply, Failure>;
    /// Reports whether a manager has answered recently.
    fn is_reachable(&self, to: RaftId) -> bool;
}

/// Connections to all other managers. Clones share them.
#[derive(Clone)]
pub struct Links(Arc<Inner>);

struct Inner {
    view: Arc<View>,
    ports: watch::Sender<Option<Ports>>,
    links: Mutex<BTreeMap<(RaftId, Lane), Arc<Link>>>,
}

/// One connection and the task that maintains it.
struct Link {
    open: watch::Receiver<State>,
    wanted: Arc<Notify>,
    suspect: Arc<Notify>,
    /// Time of the last answer, and of the oldest request without one.
    answers: Mutex<AnswerTimes>,
    _keeper: AbortOnDropHandle<()>,
}

#[derive(Clone, Copy, Default)]
struct AnswerTimes {
    last: Option<Instant>,
    asked: Option<Instant>,
}

#[derive(Clone, Default)]
struct State {
    connection: Option<Connection>,
    /// Reason for a missing connection.
    why: String,
}

/// Address and expected identity of a manager.
#[derive(Debug, Clone, Copy)]
struct Target {
    addr: SocketAddr,
    expected: ExpectedPeer,
}

impl Links {
    /// Starts without endpoints; requests wait until [`Transport::open`] provides them.
    pub fn new(view: Arc<View>) -> Self {
        Self(Arc::new(Inner {
            view,
            ports: watch::Sender::new(None),
            links: Mutex::default(),
        }))
    }

    /// Returns the round-trip time to the most distant manager that is connected.
    pub fn round_trip(&self) -> Duration {
        let links = self.0.links.lock().unwrap_or_else(PoisonError::into_inner);
        let of = |link: &Arc<Link>| {
            link.open
                .borrow()
                .connection
                .as_ref()
                .map(Connection::min_rtt)
        };
        links.values().filter_map(of).max().unwrap_or_default()
    }

    fn link(&self, to: RaftId, fallback: &str, lane: Lane) -> Arc<Link> {
        let mut links = self.0.links.lock().unwrap_or_else(PoisonError::into_inner);
        links
            .entry((to, lane))
            .or_insert_with(|| {
                Arc::new(Link::keep(
                    Arc::downgrade(&self.0),
                    to,
                    fallback.to_owned(),
                    lane,
                ))
            })
            .clone()
    }
}

#[async_trait]
impl Transport for Links {
    fn open(&self, ports: Ports) {
        self.0.ports.send_replace(Some(ports));
    }

    async fn request(
        &self,
        to: RaftId,
        fallback: &str,
        lane: Lane,
        request: &PeerRequest,
        limit: Duration,
    ) -> Result<Reply, Failure> {
        let link = self.link(to, fallback, lane);
        let until = Instant::now() + limit;
        let connection = link.connection(to, until).await?;
        link.request_sent();
        let asked = tokio::time::timeout_at(until, exchange(&connection, request)).await;
        let answer =
            asked.unwrap_or_else(|_| Err(Error::Lost(format!("no answer within {limit:?}"))));
        match answer {
            Ok(reply) => {
                link.answer_received();
                if let (PeerRequest::Append(append), Reply::Append(_)) = (request, &reply) {
                    timing::contact(append.vote.0);
                }
                Ok(reply)
            }
            Err(error) => {
                link.close_if_silent();
                Err(Failure::Lost(to, error.to_string()))
            }
        }
    }

    async fn send_snapshot(
        &self,
        to: RaftId,
        fallback: &str,
        request: &PeerRequest,
        reader: Reader,
    ) -> Result<Reply, Failure> {
        let away = |error: Error| Failure::Away(to, error.to_string());
        let lost = |error: Error| Failure::Lost(to, error.to_string());
        let connection = timeout(
            DIAL + timing::slack(),
            self.0.dial(to, fallback, Lane::Bulk),
        )
        .await
        .unwrap_or_else(|_| Err(Error::Lost("nobody answers".into())))
        .map_err(away)?;
        let (send, receive) = connection.open().await.map_err(away)?;
        let mut sender = FrameSender::<PeerRequest>::new(send, MAX_REQUEST);
        sender.send(request).await.map_err(lost)?;
        let mut stream = sender.into_stream();
        let mut reader = reader;
        loop {
            let (next, piece) = tokio::task::spawn_blocking(move || read_piece(reader))
                .await
                .map_err(|err| Failure::Lost(to, err.to_string()))?;
            reader = next;
            let piece = piece.map_err(|err| Failure::Lost(to, err.to_string()))?;
            if piece.is_empty() {
                break;
            }
            let sent = timeout(PROGRESS, stream.write_chunk(piece)).await;
            sent.unwrap_or_else(|_| {
                Err(Error::Lost(format!(
                    "nothing of the snapshot was taken for {PROGRESS:?}"
                )))
            })
            .map_err(lost)?;
        }
        let answer = async {
            stream.finish().await?;
            FrameReceiver::<Reply>::new(receive, MAX_REPLY).only().await
        };
        let reply = timeout(INSTALL, answer)
            .await
            .unwrap_or_else(|_| Err(Error::Lost("the snapshot was not installed in time".into())))
            .map_err(lost)?;
        connection.close(Close::Done, "");
        Ok(reply)
    }

    async fn request_at(
        &self,
        addr: SocketAddr,
        request: &PeerRequest,
        limit: Duration,
    ) -> Result<Reply, Failure> {
        let asked = async {
            let place = Target {
                addr,
                expected: ExpectedPeer::Manager,
            };
            let connection = self.0.hello(place, None, Lane::Bulk).await?;
            let reply = exchange(&connection, request).await;
            connection.close(Close::Done, "");
            reply
        };
        let reply = timeout(limit, asked)
            .await
            .unwrap_or_else(|_| Err(Error::Lost(format!("no answer within {limit:?}"))));
        reply.map_err(|error| Failure::Lost(0, format!("{addr}: {error}")))
    }

    fn is_reachable(&self, to: RaftId) -> bool {
        let links = self.0.links.lock().unwrap_or_else(PoisonError::into_inner);
        links
            .get(&(to, Lane::Control))
            .is_some_and(|link| link.open.borrow().connection.is_some() && link.is_answering())
    }
}

impl Inner {
    /// Looks up a manager's address and node id in the state.
    fn place(&self, to: RaftId, fallback: &str) -> Result<Target, Error> {
        let store = self.view.store();
        let known = store.managers().find_map(|node| {
            node.manager
                .as_ref()
                .filter(|manager| manager.raft_id == to)
                .map(|manager| (node.id, &manager.addr))
        });
        let (expected, addr) = known.map_or((ExpectedPeer::Manager, fallback), |(node, addr)| {
            (ExpectedPeer::Node(node), addr.as_str())
        });
        let addr = addr
            .parse()
            .map_err(|_| Error::Lost(format!("{addr:?} is not an address")))?;
        Ok(Target { addr, expected })
    }

    async fn dial(&self, to: RaftId, fallback: &str, lane: Lane) -> Result<Connection, Error> {
        self.hello(self.place(to, fallback)?, Some(to), lane).await
    }

    async fn hello(
        &self,
        place: Target,
        to: Option<RaftId>,
        lane: Lane,
    ) -> Result<Connection, Error> {
        let mut ports = self.ports.subscribe();
        let ports = ports
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|ports| ports.clone());
        let ports = ports.ok_or_else(|| Error::Lost("this node is not on the network".into()))?;
        let endpoint = if lane == Lane::Control {
            &ports.control
        } else {
            &ports.bulk
        };
        let connection = endpoint
            .dial(place.addr, place.expected, Protocol::Raft)
            .await?;
        if connection
            .peer()
            .is_none_or(|peer| peer.role != NodeRole::Manager)
        {
            connection.close(Close::Refused, "a manager's certificate is needed");
            return Err(Error::Untrusted(
                place.addr,
                "its certificate is not a manager's".into(),
            ));
        }
        let incarnation = self.view.incarnation();
        let (send, receive) = connection.open().await?;
        let mut sender = FrameSender::<Hello>::new(send, MAX_REQUEST);
        sender.send(&Hello { incarnation, to }).await?;
        let theirs = FrameReceiver::<Hello>::new(receive, MAX_REPLY)
            .only()
            .await?;
        if let Err(refusal) = self.view.meet(theirs.incarnation) {
            connection.close(Close::Refused, &refusal);
            return Err(Error::Refused(refusal));
        }
        Ok(connection)
    }
}

impl Link {
    fn keep(inner: std::sync::Weak<Inner>, to: RaftId, fallback: String, lane: Lane) -> Self {
        let (state, open) = watch::channel(State::default());
        let (wanted, suspect) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let (connect_wanted, silent) = (wanted.clone(), suspect.clone());
        let keeper = tokio::spawn(async move {
            let (mut pause, mut was_unreachable) = (PAUSE.0, None);
            loop {
                connect_wanted.notified().await;
                let Some(inner) = inner.upgrade() else { return };
                let dialled = timeout(DIAL + timing::slack(), inner.dial(to, &fallback, lane))
                    .await
                    .unwrap_or_else(|_| Err(Error::Lost("nobody answers".into())));
                let view = inner.view.clone();
                let name = || manager_name(&view.store(), to);
                drop(inner);
                let why = match dialled {
                    Ok(connection) => {
                        pause = PAUSE.0;
                        if lane == Lane::Control && was_unreachable.replace(false) == Some(true) {
                            tracing::info!(manager = name(), "manager reachable again");
                        }
                        state.send_replace(State {
                            connection: Some(connection.clone()),
                            why: String::new(),
                        });
                        // Ignores a notification that was meant for the previous connection.
                        tokio::select! {
                            error = connection.closed() => error.to_string(),
                            () = silent.notified() => {
                                connection.close(Close::Done, "");
                                "it was silent".to_owned()
                            }
                        }
                    }
                    Err(error) => error.to_string(),
                };
                if lane == Lane::Control && was_unreachable.replace(true) != Some(true) {
                    tracing::info!(manager = name(), why, "manager unreachable; retrying");
                }
                state.send_replace(State {
                    connection: None,
                    why,
                });
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(PAUSE.1);
            }
        });
        Self {
            open,
            wanted,
            suspect,
            answers: Mutex::default(),
            _keeper: AbortOnDropHandle::new(keeper),
        }
    }

    async fn connection(&self, to: RaftId, until: Instant) -> Result<Connection, Failure> {
        let mut open = self.open.clone();
        if let Some(connection) = open.borrow().connection.clone() {
            return Ok(connection);
        }
        self.wanted.notify_one();
        let found =
            tokio::time::timeout_at(until, open.wait_for(|state| state.connection.is_some())).await;
        let found = found
            .ok()
            .and_then(Result::ok)
            .and_then(|state| state.connection.clone());
        found.ok_or_else(|| Failure::Away(to, self.open.borrow().why.clone()))
    }

    fn answers(&self) -> MutexGuard<'_, AnswerTimes> {
        self.answers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_answering(&self) -> bool {
        let heard = *self.answers();
        heard.last.is_some()
            && heard
                .asked
                .is_none_or(|asked| asked.elapsed() < SILENT + timing::slack())
    }

    fn request_sent(&self) {
        self.answers().asked.get_or_insert_with(Instant::now);
    }

    fn answer_received(&self) {
        *self.answers() = AnswerTimes {
            last: Some(Instant::now()),
            asked: None,
        };
    }

    fn close_if_silent(&self) {
        let mut heard = self.answers();
        if heard
            .asked
            .is_some_and(|asked| asked.elapsed() >= SILENT + timing::slack())
        {
            heard.asked = None;
            heard.last = None;
            self.suspect.notify_waiters();
        }
    }
}

/// Sends one request on a new stream and waits for the answer.
async fn exchange(connection: &Connection, request: &PeerRequest) -> Result<Reply, Error> {
    let (send, receive) = connection.open().await?;
    let mut sender = FrameSender::<PeerRequest>::new(send, MAX_REQUEST);
    sender.send(request).await?;
    answered(sender, receive).await
}

/// Ends the request's stream without waiting for its acknowledgement.
async fn answered(sender: FrameSender<PeerRequest>, receive: RecvStream) -> Result<Reply, Error> {
    let finish = sender.finish();
    let answer = FrameReceiver::<Reply>::new(receive, MAX_REPLY).only();
    tokio::pin!(finish, answer);
    tokio::select! {
        biased;
        _ = &mut finish => {}
        reply = &mut answer => return reply,
    }
    answer.await
}

fn read_piece(mut reader: Reader) -> (Reader, std::io::Result<Bytes>) {
    let mut piece = vec![0; PIECE];
    let read = std::io::Read::read(&mut reader, &mut piece).map(|count| {
        piece.truncate(count);
        Bytes::from(piece)
    });
    (reader, read)
}
