//! Membership of the Raft group, adapted to the state one change at a time and beside the
//! proposals.
//!
//! Owns: the leader's view of the group and the change in progress.
//! Invariants: a change that cannot complete (no quorum) blocks only further changes; the order of
//! changes is decided by `planner::membership`.

use crate::managers::{manager_name, node_name};
use crate::raft::types::{RaftId, Types};
use crate::raft::{RaftOf, timing};
use openraft::async_runtime::WatchReceiver;
use openraft::impls::BasicNode;
use openraft::type_config::async_runtime::AsyncRuntime;
use openraft::{ChangeMembers, Instant, RaftMetrics};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::entry::Change;
use wsw_planner::Store;
use wsw_planner::membership::{self, RaftMembers, Step};

/// Time without an answer after which a manager counts as unreachable: several heartbeats and a
/// pause of a busy machine.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause after a failed change, which is then tried again.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Number of entries that a member may lack and still count as caught up; the next message brings
/// them.
const LAG: u64 = 64;
/// Longest leadership transfer: it takes one message and an election.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest wait of a leader that is stopping for its successor. The other managers do not need it.
const LAST_TRANSFER_TIMEOUT: Duration = Duration::from_millis(300);

/// Membership change in progress.
#[derive(Default)]
pub struct Members {
    running: Option<AbortOnDropHandle<()>>,
}

impl Members {
    /// Starts the next change, if one is due. Returns changes of the state that belong to it.
    pub fn step<RT: AsyncRuntime>(
        &mut self,
        raft: &RaftOf<RT>,
        view: &Store,
        full: bool,
    ) -> Vec<Change> {
        if self
            .running
            .as_ref()
            .is_some_and(|running| !running.is_finished())
        {
            return Vec::new();
        }
        self.running = None;
        let Some(step) = membership::next(view, &RaftMembers { full, ..seen(raft) }) else {
            return Vec::new();
        };
        tracing::info!(step = describe(&step, view), "changing raft membership");
        if let Step::Clear(node) = step {
            let cleared = view.node(&node).map(|node| {
                let mut node = (**node).clone();
                node.manager = None;
                Change::PutNode(Box::new(node))
            });
            return cleared.into_iter().collect();
        }
        let raft = raft.clone();
        self.running = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            if let Err(reason) = carry_out(&raft, step).await {
                tracing::info!(reason, "raft membership change failed; retrying");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        })));
        Vec::new()
    }

    /// Completes when the change in progress has finished; pending when there is none.
    pub async fn over(&mut self) {
        match &mut self.running {
            Some(running) => {
                let _result = running.await;
                self.running = None;
            }
            None => std::future::pending().await,
        }
    }
}

fn describe(step: &Step, view: &Store) -> String {
    let (action, id) = match step {
        Step::Settle => return "complete the previous change".into(),
        Step::Clear(node) => return format!("forget the manager {}", node_name(view, node)),
        Step::Learn(id, _) => ("add the learner", id),
        Step::Promote(id) => ("add the voter", id),
        Step::Dismiss(id) => ("remove the voter", id),
        Step::Forget(id) => ("remove the learner", id),
        Step::HandOver(id) => ("transfer leadership to", id),
    };
    format!("{action} {}", manager_name(view, *id))
}

async fn carry_out<RT: AsyncRuntime>(raft: &RaftOf<RT>, step: Step) -> Result<(), String> {
    let (change, retain) = match step {
        Step::Settle => (ChangeMembers::AddVoterIds(BTreeSet::new()), false),
        Step::Learn(id, addr) => (
            ChangeMembers::AddNodes(BTreeMap::from([(id, BasicNode { addr })])),
            true,
        ),
        Step::Promote(id) => (ChangeMembers::AddVoterIds(BTreeSet::from([id])), true),
        Step::Dismiss(id) => (ChangeMembers::RemoveVoters(BTreeSet::from([id])), false),
        Step::Forget(id) => (ChangeMembers::RemoveNodes(BTreeSet::from([id])), false),
        Step::HandOver(to) => return transfer(raft, to).await,
        Step::Clear(_) => return Ok(()),
    };
    raft.change_membership(change, retain)
        .await
        .map(drop)
        .map_err(|err| err.to_string())
}

/// Transfers leadership and waits until another manager leads, not necessarily the requested one.
async fn transfer<RT: AsyncRuntime>(raft: &RaftOf<RT>, to: RaftId) -> Result<(), String> {
    raft.trigger()
        .transfer_leader(to)
        .await
        .map_err(|err| err.to_string())?;
    tokio::time::timeout(TRANSFER_TIMEOUT + timing::slack(), succeeded(raft))
        .await
        .map_err(|_| "no other manager took over in time".to_owned())
}

/// Waits until another manager leads.
async fn succeeded<RT: AsyncRuntime>(raft: &RaftOf<RT>) {
    let (own, mut metrics) = (*raft.node_id(), raft.metrics());
    while raft.is_leader()
        || metrics
            .borrow_watched()
            .current_leader
            .is_none_or(|leader| leader == own)
    {
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// Transfers leadership to the best successor before this leader stops.
pub async fn hand_over<RT: AsyncRuntime>(raft: &RaftOf<RT>) {
    let Some(heir) = raft
        .is_leader()
        .then(|| membership::heir(&seen(raft), |_| true))
        .flatten()
    else {
        return;
    };
    match raft.trigger().transfer_leader(heir).await {
        Ok(()) => drop(tokio::time::timeout(LAST_TRANSFER_TIMEOUT, succeeded(raft)).await),
        Err(reason) => tracing::info!(%reason, "leadership transfer failed; an election follows"),
    }
}

/// Returns the leader's view of the group.
pub fn seen<RT: AsyncRuntime>(raft: &RaftOf<RT>) -> RaftMembers {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    let own = metrics.id;
    let heard = heard(&metrics);
    let replication = metrics.replication.as_ref();
    let matched = |id: &RaftId| {
        replication
            .and_then(|replication| replication.get(id))
            .and_then(Option::as_ref)
            .map_or(0, |matched| matched.index)
    };
    let last = metrics.last_log_index.unwrap_or(0);
    let all: BTreeSet<RaftId> = membership.nodes().map(|(id, _)| *id).collect();
    let voters: BTreeSet<RaftId> = membership.voter_ids().collect();
    RaftMembers {
        own,
        learners: all.difference(&voters).copied().collect(),
        joint: membership.get_joint_config().len() > 1,
        caught_up: all
            .iter()
            .filter(|id| **id == own || matched(id) + LAG >= last)
            .copied()
            .collect(),
        heard: all
            .iter()
            .filter(|id| **id == own || heard.contains(id))
            .copied()
            .collect(),
        voters,
        full: false,
    }
}

/// Lists managers that do not count towards the quorum: unreachable ones and those without a vote.
pub fn silent<RT: AsyncRuntime>(raft: &RaftOf<RT>, view: &Store) -> Vec<RaftId> {
    let seen = seen(raft);
    let managers = view
        .managers()
        .filter_map(|node| node.manager.as_ref())
        .map(|manager| manager.raft_id);
    managers
        .filter(|id| !seen.voters.contains(id) || !seen.heard.contains(id))
        .collect()
}

/// Reports whether a majority has answered this leader recently.
pub fn has_quorum<RT: AsyncRuntime>(metrics: &RaftMetrics<Types<RT>>) -> bool {
    metrics
        .last_quorum_acked
        .is_some_and(|at| is_recent(at.into_inner()))
}

fn is_recent(answer: impl Instant) -> bool {
    timing::real(answer.elapsed()) < UNREACHABLE_TIMEOUT + timing::slack()
}

fn heard<RT: AsyncRuntime>(metrics: &RaftMetrics<Types<RT>>) -> BTreeSet<RaftId> {
    let acknowledged = metrics.heartbeat.iter().flatten();
    acknowledged
        .filter(|(_, at)| at.as_ref().is_some_and(|at| is_recent(at.into_inner())))
        .map(|(id, _)| *id)
        .collect()
}
