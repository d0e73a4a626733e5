//! Connections to the other managers.
//!
//! ```text
//!   request ─> connected? ──yes──> stream, answer ── none in time, and silent for long ─> closed, dialled again
//!                 └──no─> wanted ─> dial (with timeout) ─> hello ─> connected
//! ```
//! Owns: one connection for each manager and lane.
//! Invariants: a silent connection is replaced, never waited for. Every wait has a timeout. The
//! connections have sockets of their own and run on Raft's threads, so a leader's messages and their
//! answers never queue behind the packets of its workers.
//! Never: interprets a request.

mod dialer;
mod exchange;

use super::machine::View;
use super::timing;
use super::transport::{Failure, Lane, Ports, Transport};
use super::types::RaftId;
use super::wire::{PeerRequest, Reply};
use crate::managers::manager_name;
use crate::raft::snapshot::Reader;
use async_trait::async_trait;
use dialer::Dialer;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;
use wsw_net::{Close, Connection, Error};

/// Pause between attempts to reach a manager: initial and longest.
const DIAL_BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));
/// Time without any answer after which a connection is closed: longer than a slow disk takes for a
/// sync.
const SILENCE_TIMEOUT: Duration = Duration::from_millis(800);

/// Connections to all other managers. Clones share them.
#[derive(Clone)]
pub struct Links(Arc<Inner>);

struct Inner {
    dialer: Dialer,
    /// None where Raft runs on the caller's runtime.
    threads: Option<Handle>,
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

impl Links {
    /// Starts without endpoints; requests wait until [`Transport::open`] provides them.
    pub fn new(view: Arc<View>, threads: Option<Handle>) -> Self {
        Self(Arc::new(Inner {
            dialer: Dialer {
                view,
                ports: watch::Sender::new(None),
            },
            threads,
            links: Mutex::default(),
        }))
    }

    /// Returns the round-trip time to the most distant manager that is connected.
    pub fn round_trip(&self) -> Duration {
        let links = self.0.links.lock();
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
        let mut links = self.0.links.lock();
        links
            .entry((to, lane))
            .or_insert_with(|| {
                let _threads = self.0.threads.as_ref().map(Handle::enter);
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
        let _threads = self.0.threads.as_ref().map(Handle::enter);
        let [control, bulk] = [ports.control, ports.bulk].map(|shared| {
            shared.sibling().unwrap_or_else(|error| {
                tracing::warn!(%error, "Raft shares a socket with other traffic");
                shared
            })
        });
        (self.0.dialer.ports).send_replace(Some(Ports { control, bulk }));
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
        let asked = tokio::time::timeout_at(until, exchange::request(&connection, request)).await;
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
        let dialled = self.0.dialer.dial(to, fallback, Lane::Bulk).await;
        let connection = dialled.map_err(|error| Failure::Away(to, error.to_string()))?;
        let reply = exchange::snapshot(&connection, to, request, reader).await?;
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
            let connection = self.0.dialer.dial_at(addr).await?;
            let reply = exchange::request(&connection, request).await;
            connection.close(Close::Done, "");
            reply
        };
        let reply = timeout(limit, asked)
            .await
            .unwrap_or_else(|_| Err(Error::Lost(format!("no answer within {limit:?}"))));
        reply.map_err(|error| Failure::Lost(0, format!("{addr}: {error}")))
    }

    fn is_reachable(&self, to: RaftId) -> bool {
        let links = self.0.links.lock();
        links
            .get(&(to, Lane::Control))
            .is_some_and(|link| link.open.borrow().connection.is_some() && link.is_answering())
    }
}

impl Link {
    fn keep(inner: std::sync::Weak<Inner>, to: RaftId, fallback: String, lane: Lane) -> Self {
        let (state, open) = watch::channel(State::default());
        let (wanted, suspect) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let (connect_wanted, silent) = (wanted.clone(), suspect.clone());
        let keeper = tokio::spawn(async move {
            let (mut pause, mut was_unreachable) = (DIAL_BACKOFF.0, None);
            loop {
                connect_wanted.notified().await;
                let Some(inner) = inner.upgrade() else { return };
                let dialled = inner.dialer.dial(to, &fallback, lane).await;
                let view = inner.dialer.view.clone();
                let name = || manager_name(&view.store(), to);
                drop(inner);
                let why = match dialled {
                    Ok(connection) => {
                        pause = DIAL_BACKOFF.0;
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
                pause = (pause * 2).min(DIAL_BACKOFF.1);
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
        self.answers.lock()
    }

    fn is_answering(&self) -> bool {
        let heard = *self.answers();
        heard.last.is_some()
            && heard
                .asked
                .is_none_or(|asked| asked.elapsed() < SILENCE_TIMEOUT + timing::slack())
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
            .is_some_and(|asked| asked.elapsed() >= SILENCE_TIMEOUT + timing::slack())
        {
            heard.asked = None;
            heard.last = None;
            self.suspect.notify_waiters();
        }
    }
}
