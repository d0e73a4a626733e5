//! One round of the leader loop: drafts entries on the applied state, proposes them and answers the
//! writes.
//!
//! Invariants: a write is answered by the entry that contains its request id. When an entry is
//! refused or lost, the rest of the draft is discarded: worker statuses go into the next round, and
//! writes are evaluated again on the new state.

use super::inbox::{QueuedWrite, WriteOutcome};
use super::{Exit, Leader, decisions, members, pace};
use crate::errors::{NO_LEADER, describe};
use crate::raft::RaftOf;
use crate::raft::types::{Command, Types};
use openraft::async_runtime::WatchReceiver;
use openraft::error::{ClientWriteError, ForwardReason, RaftError};
use openraft::type_config::async_runtime::AsyncRuntime;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use wsw_api::Error;
use wsw_api::entry::{ApplyResult, Change, Entry, Outcome};
use wsw_api::id::RequestId;
use wsw_planner::control::check_demotion;
use wsw_planner::{Draft, Encoding, feature_level};

/// Pause between attempts to propose while the answers to heartbeats are late.
const LEASE_RETRY_DELAY: Duration = Duration::from_millis(20);
/// Time for which a manager that stops waits for the entry in progress.
const STOP_PATIENCE: Duration = Duration::from_secs(3);

/// Time after a removal on a full disk in which its tasks stop and report that.
const FREEING_PERIOD: std::time::Duration = std::time::Duration::from_secs(60);

/// Queued writes by request id. A client that retries has several under one id.
type QueuedWrites = BTreeMap<RequestId, Vec<QueuedWrite>>;
type ProposeError<RT> = RaftError<Types<RT>, ClientWriteError<Types<RT>>>;

impl<RT: AsyncRuntime> Leader<'_, RT> {
    /// Drafts and proposes everything that is due.
    pub(super) async fn round(&mut self, stop: &CancellationToken) -> Result<(), Exit> {
        if self.node.space.is_low() && !self.node.space.restore() {
            self.refuse_writes();
            if !self.writes.is_empty() {
                self.frees_until = Instant::now() + FREEING_PERIOD;
            }
            if !self.may_propose() {
                return Ok(());
            }
        }
        let now = self.clock.now();
        if self.writes.is_empty() && self.changes.is_empty() && !self.agenda.is_due(now) {
            return Ok(());
        }
        let begun = Instant::now();
        let applied = self.view.store();
        let mut draft = Draft::new(&applied, now);
        draft.change(self.changes.clone());
        let mut waiting = QueuedWrites::new();
        for queued in std::mem::take(&mut self.writes) {
            let answer = match applied.outcome(&queued.request.id) {
                Some(outcome) => Ok(outcome),
                None => match self.write(&mut draft, &queued) {
                    Ok(_) => {
                        waiting.entry(queued.request.id).or_default().push(queued);
                        continue;
                    }
                    Err(refused) => Err(refused),
                },
            };
            let _gone = queued.reply.send(WriteOutcome::Answer(answer));
        }
        // Computed on the draft in each round: what raises the level is always a change of a node.
        if let Some(cluster) = feature_level::raise(draft.view(), self.feature_level) {
            info!(level = cluster.feature_level, "raising the feature level");
            draft.change(vec![Change::PutCluster(cluster)]);
        }
        draft.plan(&mut self.agenda, &mut || self.ids.mint());
        // The plan may already use the features of a level that this draft raises.
        let encoding = draft.view().encoding();
        let entries = draft.finish();
        let planning = begun.elapsed();
        self.view.work.plans.observe(planning);
        if let Some(rest) = pace::rest(self.workers.sessions(), planning) {
            self.rests_until = Instant::now() + rest;
        }
        self.propose_all(entries, encoding, waiting, stop).await
    }

    fn write(&mut self, draft: &mut Draft, queued: &QueuedWrite) -> wsw_api::Result<Outcome> {
        check_demotion(
            draft.view(),
            &members::seen(&self.node.raft),
            &queued.request.write,
        )?;
        draft.write(&queued.request, &mut || self.ids.mint())
    }

    async fn propose_all(
        &mut self,
        entries: Vec<Entry>,
        encoding: Encoding,
        mut waiting: QueuedWrites,
        stop: &CancellationToken,
    ) -> Result<(), Exit> {
        for entry in entries {
            let requests: Vec<_> = entry.requests.clone();
            let begun = Instant::now();
            let (command, before) = (Command::new(entry, encoding), self.view.store());
            let write = Box::pin(propose(&self.node.raft, &command));
            let proposed = tokio::select! {
                biased;
                proposed = write => proposed,
                () = removed(&self.node.raft) => {
                    let requests: Vec<_> = requests.iter().map(|(id, _)| *id).collect();
                    let reason = "this manager was removed from the Raft group";
                    answer_lost(&requests, waiting, true, reason);
                    return Err(Exit::Lost);
                }
                () = Box::pin(stopped(stop)) => {
                    let requests: Vec<_> = requests.iter().map(|(id, _)| *id).collect();
                    answer_lost(&requests, waiting, true, "this manager has stopped");
                    return Err(Exit::Stopped);
                }
            };
            match proposed {
                Ok(ApplyResult::Done) => {
                    self.view.work.commits.observe(begun.elapsed());
                    decisions::log(&command.entry, &before, &self.view.store());
                    for (id, outcome) in requests {
                        for queued in waiting.remove(&id).into_iter().flatten() {
                            let _gone =
                                queued.reply.send(WriteOutcome::Answer(Ok(outcome.clone())));
                        }
                    }
                }
                Ok(ApplyResult::Refused(err)) => {
                    warn!(%err, "entry refused; planning again");
                    self.agenda.mark_all();
                    self.retry(requests.iter().map(|(id, _)| *id), waiting, &err);
                    self.applied();
                    return Ok(());
                }
                Err(err) => {
                    return Err(self.lost(
                        &requests.iter().map(|(id, _)| *id).collect::<Vec<_>>(),
                        waiting,
                        &err,
                    ));
                }
            }
        }
        self.changes.clear();
        self.workers.committed();
        self.applied();
        Ok(())
    }

    /// Passes the changes of applied entries to the agenda and the sessions.
    fn applied(&mut self) {
        let (store, touched) = (self.view.store(), self.view.take_touched());
        self.agenda.touch(&touched);
        self.workers.touched(&store, &touched);
        self.workers
            .set_heartbeat(super::heartbeat(&store), self.clock.now());
    }

    /// Returns the writes of a refused entry to their senders, who send them again, and queues
    /// those of later entries.
    fn retry(
        &mut self,
        refused: impl Iterator<Item = RequestId>,
        mut waiting: QueuedWrites,
        err: &Error,
    ) {
        for queued in refused.filter_map(|id| waiting.remove(&id)).flatten() {
            let _gone = queued.reply.send(WriteOutcome::NotYet(err.clone()));
        }
        self.writes.extend(waiting.into_values().flatten());
    }

    /// Answers all waiting writes after Raft has failed to commit an entry, and returns why the
    /// leadership ends.
    fn lost(
        &mut self,
        proposed: &[RequestId],
        waiting: QueuedWrites,
        err: &ProposeError<RT>,
    ) -> Exit {
        let unknown = !matches!(
            err,
            RaftError::APIError(ClientWriteError::ForwardToLeader(_))
        );
        let reason = describe(err);
        answer_lost(proposed, waiting, unknown, &reason);
        match err {
            RaftError::APIError(_) => Exit::Lost,
            RaftError::Fatal(_) => Exit::Failed(reason),
        }
    }

    /// False while the disk is full, unless a write is freeing space. That takes the room of the reserve.
    pub(super) fn may_propose(&self) -> bool {
        !self.node.space.is_low() || Instant::now() < self.frees_until
    }

    /// Rejects the queued writes because the disk is full, except for those that free space.
    fn refuse_writes(&mut self) {
        let all = std::mem::take(&mut self.writes).into_iter();
        let (freeing, refused): (Vec<_>, Vec<_>) =
            all.partition(|it| it.request.write.frees_space());
        self.writes.extend(freeing);
        for queued in refused {
            let full = Error::unavailable(
                "no space left on device: the manager's state cannot grow; free some space, writes then go on by themselves",
            );
            let _gone = queued.reply.send(WriteOutcome::Answer(Err(full)));
        }
    }
}

/// Proposes an entry and waits until it is applied. openraft takes none while the leader's lease has
/// expired. A few late heartbeats cause that, and are no reason to end the sessions of all workers.
async fn propose<RT: AsyncRuntime>(
    raft: &RaftOf<RT>,
    command: &Command,
) -> Result<ApplyResult, ProposeError<RT>> {
    let metrics = raft.metrics();
    let term = metrics.borrow_watched().current_term;
    loop {
        let err = match raft.client_write(command.clone()).await {
            Ok(response) => return Ok(response.data),
            Err(err) => err,
        };
        let RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) = &err else {
            return Err(err);
        };
        if forward.reason != ForwardReason::LeaseExpired {
            return Err(err);
        }
        tokio::time::sleep(LEASE_RETRY_DELAY).await;
        let seen = metrics.borrow_watched();
        if seen.current_term != term || !members::has_quorum(&seen) {
            return Err(err);
        }
    }
}

/// Completes when this manager does not lead any more and belongs to no group. A write in progress
/// would wait for ever then: the new leader sends this manager nothing that decides about it.
async fn removed<RT: AsyncRuntime>(raft: &RaftOf<RT>) {
    let mut metrics = raft.metrics();
    loop {
        let is_member = {
            let seen = metrics.borrow_watched();
            let mut voters = seen.membership_config.membership().voter_ids();
            voters.any(|id| id == seen.id)
        };
        if !is_member && !raft.is_leader() {
            return;
        }
        if metrics.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Completes some time after the manager was told to stop. An entry that was appended just before the
/// majority was lost is never committed.
async fn stopped(stop: &CancellationToken) {
    stop.cancelled().await;
    tokio::time::sleep(STOP_PATIENCE).await;
}

/// Answers all waiting writes after the leadership was lost. `unknown`: those in `proposed` may
/// still be applied.
fn answer_lost(proposed: &[RequestId], waiting: QueuedWrites, unknown: bool, reason: &str) {
    for (id, queued) in waiting
        .into_iter()
        .flat_map(|(id, queued)| queued.into_iter().map(move |queued| (id, queued)))
    {
        let reply = if unknown && proposed.contains(&id) {
            WriteOutcome::Unknown(reason.to_owned())
        } else {
            WriteOutcome::NotYet(Error::unavailable(NO_LEADER))
        };
        let _gone = queued.reply.send(reply);
    }
}
