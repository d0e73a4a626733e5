//! Comparison of this manager with the others: its state with the leader's and, after a start, its
//! log with those of all voters.
//!
//! ```text
//!   follower: keeps its states ── Checksum ──> leader: index and checksum of its state
//!             differs at that index ── State ──> leader: writes a snapshot ── Replacement ──> follower
//! ```
//! Owns: the task that compares, and the leader's answers.
//! Invariants: checksums are compared only between equal versions, and for the same index. No entry is
//! written for a comparison, so an idle swarm stays idle.
//! A follower that is so far behind that Raft sends it a snapshot takes that without a comparison.
//! Never: changes the files of Raft (`raft::divergence`).

use crate::forward::Leadership;
use crate::manager::{Inner, Manager};
use crate::raft::RaftOf;
use crate::raft::divergence::DIFFERS;
use crate::raft::snapshot::{Meta, Reader};
use crate::raft::stored::StoredId;
use crate::raft::transport::Lane;
use crate::raft::types::{RaftId, Types};
use crate::raft::wire::{Ballot, PeerRequest, Reply};
use futures_util::future::join_all;
use openraft::type_config::TypeConfigExt;
use openraft::type_config::async_runtime::AsyncRuntime;
use std::io::{self, BufWriter, Write};
use std::sync::Weak;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};
use wsw_api::feature::{Feature, LATEST_LEVEL};
use wsw_api::id::NodeId;
use wsw_planner::Store;

/// Interval of the comparisons of checksums: a difference is found within a minute even if two fail.
const CHECKSUM_INTERVAL: Duration = Duration::from_secs(15);
/// Longest wait for the leader's checksum, and for the entries that it covers.
const CHECKSUM_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which a restored or differing manager asks again, and time-out of a request for a log's
/// end.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a manager asks after its start, which delays the first election.
const START_INTERVAL: Duration = Duration::from_millis(100);
/// Longest wait for the leader's state. Its transfer takes a fraction of it.
const STATE_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval at which the leader checks for its new snapshot.
const SNAPSHOT_INTERVAL: Duration = Duration::from_millis(200);

/// Compares until the manager stops.
pub async fn keep<RT: AsyncRuntime>(manager: Weak<Inner<RT>>) {
    let mut due = Instant::now();
    while let Some(manager) = manager.upgrade().map(Manager) {
        let stop = manager.0.stop.clone();
        let round = async {
            manager.compare(&mut due).await;
            let is_starting = manager.0.view.reversion.is_in_doubt();
            drop(manager);
            sleep(if is_starting {
                START_INTERVAL
            } else {
                RETRY_INTERVAL
            })
            .await;
        };
        tokio::select! { biased; () = stop.cancelled() => return, () = round => {} }
    }
}

impl<RT: AsyncRuntime> Manager<RT> {
    async fn compare(&self, due: &mut Instant) {
        let view = &self.0.view;
        if view.reversion.is_behind() || view.reversion.is_in_doubt() {
            self.compare_logs().await;
            view.reversion.expire();
            if let Some(raft) = self.raft() {
                raft.runtime_config().elect(view.may_lead());
            }
        }
        match self.leading() {
            Leadership::There(leader, addr) if self.store().knows(Feature::Checksums) => {
                if !view.divergence.differs() && Instant::now() >= *due {
                    *due = Instant::now() + CHECKSUM_INTERVAL;
                    self.compare_state(leader, &addr).await;
                }
                if view.divergence.differs() {
                    let (links, request) = (&self.0.links, PeerRequest::State);
                    let reply = links.request(leader, &addr, Lane::Bulk, &request, STATE_TIMEOUT);
                    match reply.await {
                        Ok(Reply::Replaced) => {}
                        reply => warn!(?reply, "the leader's state has not arrived; retrying"),
                    }
                }
            }
            // It was elected before the difference was found. The others take its state.
            Leadership::Here => view.divergence.clear(),
            _ => {}
        }
    }

    /// Asks all other voters where their logs end. An acknowledged entry is in one of them.
    async fn compare_logs(&self) -> Option<()> {
        let raft = self.raft()?;
        let own_id = self.raft_id();
        let read = raft.with_raft_state(move |state| {
            let members = state.membership_state.effective().membership();
            let others = members.voter_ids().filter(|id| *id != own_id);
            let addr = |id| members.get_node(&id).map(|node| node.addr.clone());
            let others = others.map(|id| (id, addr(id).unwrap_or_default()));
            others.collect::<Vec<_>>()
        });
        let others = read.await.ok()?;
        let request = PeerRequest::PreVote(Ballot::PROBE);
        let asked = others.iter().map(|(id, addr)| {
            (self.0.links).request(*id, addr, Lane::Control, &request, RETRY_INTERVAL)
        });
        let (mut longest, mut silent) = (None, Vec::new());
        for ((id, _), reply) in others.iter().zip(join_all(asked).await) {
            match reply {
                Ok(Reply::Vote { last, .. }) => longest = longest.max(last),
                _ => silent.push(*id),
            }
        }
        let own = raft.pre_vote(Ballot::PROBE.request()).await.ok()?;
        let own = own.last_log_id.as_ref().map(StoredId::of);

        let (reversion, store) = (&self.0.view.reversion, self.store());
        if silent.iter().all(|id| is_known_to_be_away(&store, *id)) {
            reversion.heard(own, longest);
        }
        if silent.is_empty() {
            reversion.surveyed(self.directory(), own, longest);
        }
        Some(())
    }

    /// Compares the leader's checksum with that of the own state at the same index.
    async fn compare_state(&self, leader: RaftId, addr: &str) -> Option<()> {
        let view = &self.0.view;
        // The leader's state is then at most a few entries ahead.
        self.read().await.ok()?;
        view.divergence.start_recording();
        let (last, state) = view.position();
        let current = last.map(|last| (last.index(), state));
        let theirs = self.leaders_checksum(leader, addr).await;
        let mut states = view.divergence.stop_recording().into_iter().chain(current);
        let (index, theirs) = theirs?;
        let (_, state) = states.find(|(at, _)| *at == index)?;
        drop(states);
        let own = checksum::<RT>(state).await.ok()?;
        debug!(index, own, theirs, "state compared with the leader's");
        if own != theirs {
            view.divergence.found(index, "another checksum");
            self.raft()?.runtime_config().elect(false);
        }
        Some(())
    }

    /// Returns an index and the leader's checksum for it, once that index is applied here.
    async fn leaders_checksum(&self, leader: RaftId, addr: &str) -> Option<(u64, u32)> {
        let request = PeerRequest::Checksum { version: version() };
        let reply = (self.0.links).request(leader, addr, Lane::Bulk, &request, CHECKSUM_TIMEOUT);
        let Ok(Reply::Checksum { index, checksum }) = reply.await else {
            return None;
        };
        let applied = self.0.view.applied_after(index.saturating_sub(1));
        timeout(CHECKSUM_TIMEOUT, applied).await.ok()?;
        Some((index, checksum))
    }

    /// Answers a request for the checksum of the state.
    pub(crate) async fn answer_checksum(&self, theirs: &str) -> io::Result<Reply> {
        if theirs != version() {
            return Err(io::Error::other("the versions differ"));
        }
        // A follower may have applied an entry before the leader has.
        self.read().await.map_err(io::Error::other)?;
        let (Some(last), state) = self.0.view.position() else {
            return Ok(Reply::NotLeader);
        };
        Ok(Reply::Checksum {
            index: last.index(),
            checksum: checksum::<RT>(state).await?,
        })
    }

    /// Sends the state to a manager that differs. This needs no quorum, which may depend on that one.
    pub(crate) async fn send_state(&self, raft: &RaftOf<RT>, node: NodeId) -> io::Result<Reply> {
        let (view, store) = (&self.0.view, self.store());
        let to = store.node(&node).and_then(|node| node.manager.clone());
        drop(store);
        let Some(to) = to.filter(|_| raft.is_leader()) else {
            return Ok(Reply::NotLeader);
        };
        let name = crate::managers::node_name(&self.store(), &node);
        warn!(
            manager = name,
            "a manager's state differs; sending this one"
        );
        let applied = Some(view.applied_index());
        let written = async {
            loop {
                let newest = view.snapshots.get();
                let index = |id: &Option<_>| id.as_ref().map(|id| StoredId::of(id).index());
                if let Some(found) = newest.filter(|(meta, _)| index(&meta.last_log_id) >= applied)
                {
                    return io::Result::Ok(found);
                }
                raft.trigger().snapshot().await.map_err(io::Error::other)?;
                sleep(SNAPSHOT_INTERVAL).await;
            }
        };
        let (meta, file) = timeout(STATE_TIMEOUT, written).await??;
        let reader = Reader::open(self.directory(), &file.path)?;
        let meta = Meta::of(&meta);
        let request = PeerRequest::Replacement { meta };
        let sent = (self.0.links).send_snapshot(to.raft_id, &to.addr, &request, reader);
        sent.await.map_err(io::Error::other)
    }

    /// Returns why this manager does not vote or serve, and what it has dropped.
    pub fn state_warnings(&self) -> Vec<String> {
        let view = &self.0.view;
        let differs = view.divergence.differs().then_some(DIFFERS);
        let reasons = differs.into_iter().chain(view.reversion.reason());
        let reasons = reasons.map(str::to_owned);
        reasons.chain(view.divergence.report()).collect()
    }

    /// Returns the applied state, unless it is known to differ from the leader's.
    pub(crate) fn served(&self) -> wsw_api::Result<Store> {
        if self.0.view.divergence.differs() {
            return Err(wsw_api::Error::unavailable(DIFFERS));
        }
        Ok(self.store())
    }
}

/// Reports whether the state says that a voter has failed or signed off.
fn is_known_to_be_away(store: &Store, voter: RaftId) -> bool {
    let mut nodes = store.managers();
    let node = nodes.find(|node| node.manager.as_ref().is_some_and(|it| it.raft_id == voter));
    node.is_some_and(|node| !store.answers(&node.id))
}

/// Version of this manager. Another one may encode or apply the same entries differently.
fn version() -> String {
    format!("{} level {LATEST_LEVEL}", env!("CARGO_PKG_VERSION"))
}

/// Computes the checksum of a state, beside Raft's threads.
async fn checksum<RT: AsyncRuntime>(state: Store) -> io::Result<u32> {
    let compute = move || {
        let mut out = BufWriter::new(Crc(crc32fast::Hasher::new()));
        state.write_tables(&mut out)?;
        out.flush()?;
        Ok(out.get_ref().0.clone().finalize())
    };
    Types::<RT>::spawn_blocking(compute).await?
}

/// Writer that only computes a checksum.
struct Crc(crc32fast::Hasher);

impl Write for Crc {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
