//! Raft's requests of one manager to the others, over the simulated network.
//!
//! Invariants: a request without an answer blocks until the sender's time-out; a manager answers
//! only peers that it admits; the promise in an answer is compared with later ones (`promises`).

use crate::bugs::{self, Bug};
use crate::chance;
use crate::checks::Checks;
use crate::net::forms::{decode, encode};
use crate::net::{Door, Net};
use crate::pki::ShownIdentity;
use crate::promises;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::pending;
use std::io::Read;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};
use wsw_api::id::NodeId;
use wsw_manager::raft::machine::View;
use wsw_manager::raft::snapshot::Reader;
use wsw_manager::raft::stored::{StoredId, StoredVote};
use wsw_manager::raft::transport::{Failure, Lane, Ports, Transport};
use wsw_manager::raft::types::RaftId;
use wsw_manager::raft::wire::{AppendReply, Hello, PeerRequest, Reply};
use wsw_net::Protocol;

/// A manager that has answered within this time counts as reachable.
const REACHABLE_WINDOW: Duration = Duration::from_millis(800);
/// Bytes of a snapshot that are read at a time.
const PIECE: usize = 4 << 10;

/// Links of one manager, for one start of its host.
pub struct Ways {
    pub net: Arc<Net>,
    pub host: usize,
    pub node: NodeId,
    pub shown: ShownIdentity,
    pub view: Arc<View>,
    pub heard: Mutex<BTreeMap<RaftId, Instant>>,
    /// Last entry that each manager has confirmed to this one as the leader.
    pub acknowledged: Mutex<BTreeMap<RaftId, (StoredVote, Option<u64>)>>,
    pub checks: Arc<Checks>,
    pub bug: Option<Bug>,
}

impl Ways {
    /// Sends one request to a host, with the bytes of a snapshot.
    async fn exchange(
        &self,
        to: usize,
        raft: Option<RaftId>,
        ask: &PeerRequest,
        bytes: Vec<Bytes>,
        sent: &AtomicBool,
    ) -> Result<Reply, Failure> {
        let away = |why: String| Failure::Away(raft.unwrap_or(0), why);
        let encoded = match ask {
            PeerRequest::Append(append) if self.net.corrupts(to) => {
                encode(&PeerRequest::Append(bugs::corrupted(append.clone())))
            }
            _ => encode(ask),
        };
        sent.store(!self.net.is_cut(self.host, to), Ordering::Relaxed);
        if !self.net.leg(self.host, to).await {
            return pending().await;
        }
        let Some(door) = self.net.door(to) else {
            return if self.net.leg(to, self.host).await {
                Err(away("nobody is there".into()))
            } else {
                pending().await
            };
        };
        let incarnation = self
            .view
            .store()
            .cluster()
            .map(|cluster| cluster.incarnation);
        let admitted = match self.shown.claims() {
            Some(claims) => door
                .manager
                .check_admission(&claims, Protocol::Raft)
                .map_err(|error| error.to_string()),
            None => Err("it has no certificate".to_owned()),
        };
        let greeted = admitted.and_then(|()| {
            door.manager
                .greeting(&Hello {
                    incarnation,
                    to: raft,
                })
                .and_then(|(_, met)| met)
        });
        let answer = match greeted {
            Err(refused) => Err(away(refused)),
            Ok(()) => {
                let asked = self.put(&door, encoded, bytes);
                drop(door);
                match asked.await {
                    Ok(answer) => Ok(answer),
                    // The manager died meanwhile: there will be no answer.
                    Err(_) => return pending().await,
                }
            }
        };
        if !self.net.leg(to, self.host).await {
            return pending().await;
        }
        answer.map(|bytes| self.heard_as(raft, ask, decode(&bytes)))
    }

    /// Applies injected bugs to an answer, and records the acknowledged entry.
    fn heard_as(&self, from: Option<RaftId>, ask: &PeerRequest, reply: Reply) -> Reply {
        let (Some(from), PeerRequest::Append(append)) = (from, ask) else {
            return reply;
        };
        let mut acknowledged = self.acknowledged.lock();
        let (vote, last) = acknowledged.entry(from).or_insert((append.vote, None));
        if *vote != append.vote {
            (*vote, *last) = (append.vote, None);
        }
        if matches!(reply, Reply::Append(AppendReply::Success)) {
            let sent = append.entries.last().map(|(index, _)| *index);
            *last = (*last).max(sent.or(append.prev.map(StoredId::index)));
        }
        bugs::on_its_way_back(self.bug, append.prev, *last, reply)
    }

    /// Runs a request on the other manager.
    fn put(&self, door: &Door, encoded: Vec<u8>, bytes: Vec<Bytes>) -> JoinHandle<Vec<u8>> {
        let (manager, node, id) = (door.manager.clone(), self.node, door.raft);
        let (checks, bug) = (self.checks.clone(), self.bug);
        door.machine.spawn(async move {
            let (ask, before) = (decode(&encoded), checks.promises.of(id));
            let wanted = promises::wanted(&ask);
            let pieces = stream::iter(bytes.into_iter().map(Ok));
            let reply = manager
                .answer(node, bugs::on_its_way(bug, ask, before), pieces)
                .await;
            if let Err(broken) = checks.promises.answered(id, before, wanted, &reply) {
                checks.fail(broken);
            }
            encode(&reply)
        })
    }

    async fn within(
        &self,
        to: usize,
        raft: Option<RaftId>,
        ask: &PeerRequest,
        bytes: Vec<Bytes>,
        limit: Duration,
    ) -> Result<Reply, Failure> {
        let (until, sent) = (Instant::now() + limit, AtomicBool::new(false));
        let reply = timeout_at(until, self.exchange(to, raft, ask, bytes, &sent)).await;
        let id = raft.unwrap_or(0);
        let reply = reply.unwrap_or_else(|_| {
            let silent = format!("no answer within {limit:?}");
            Err(if sent.load(Ordering::Relaxed) {
                Failure::Lost(id, silent)
            } else {
                Failure::Away(id, silent)
            })
        });
        if reply.is_ok() {
            self.heard.lock().insert(id, Instant::now());
        }
        reply
    }
}

#[async_trait]
impl Transport for Ways {
    fn open(&self, _: Ports) {}

    async fn request(
        &self,
        to: RaftId,
        _: &str,
        _: Lane,
        ask: &PeerRequest,
        limit: Duration,
    ) -> Result<Reply, Failure> {
        match self.net.host_with(to) {
            Some(host) => self.within(host, Some(to), ask, Vec::new(), limit).await,
            None => {
                sleep(chance::millis(1, 20).min(limit)).await;
                Err(Failure::Away(to, "nobody answers".into()))
            }
        }
    }

    async fn send_snapshot(
        &self,
        to: RaftId,
        _: &str,
        ask: &PeerRequest,
        mut reader: Reader,
    ) -> Result<Reply, Failure> {
        let host = self
            .net
            .host_with(to)
            .ok_or_else(|| Failure::Away(to, "nobody answers".into()))?;
        let mut pieces = Vec::new();
        loop {
            let mut piece = vec![0; PIECE];
            let read = reader
                .read(&mut piece)
                .map_err(|error| Failure::Lost(to, error.to_string()))?;
            if read == 0 {
                break;
            }
            piece.truncate(read);
            pieces.push(Bytes::from(piece));
        }
        self.within(host, Some(to), ask, pieces, Duration::from_secs(10))
            .await
    }

    async fn request_at(
        &self,
        addr: SocketAddr,
        ask: &PeerRequest,
        limit: Duration,
    ) -> Result<Reply, Failure> {
        let host = self
            .net
            .host_at(&addr)
            .ok_or_else(|| Failure::Away(0, "nobody is at this address".into()))?;
        self.within(host, None, ask, Vec::new(), limit).await
    }

    fn is_reachable(&self, to: RaftId) -> bool {
        self.heard
            .lock()
            .get(&to)
            .is_some_and(|at| at.elapsed() < REACHABLE_WINDOW)
    }
}
