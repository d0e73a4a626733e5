//! Raft's promises between managers: a granted vote is never taken back, not by a restart either.
//!
//! Owns: the latest vote that each Raft id has answered with. After a vote for one leader, a
//! manager votes for no earlier one and acknowledges none of its entries. A request that arrived
//! before the promise may still be answered after it. Ids are never reused.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use wsw_manager::raft::stored::StoredVote;
use wsw_manager::raft::types::RaftId;
use wsw_manager::raft::wire::{AppendReply, PeerRequest, Reply};

/// All promises of a run.
#[derive(Debug, Default)]
pub struct Promises(Mutex<BTreeMap<RaftId, StoredVote>>);

/// Returns the leader (term, Raft id) that a request wants a promise for.
pub fn wanted(ask: &PeerRequest) -> Option<StoredVote> {
    match ask {
        PeerRequest::Vote(ballot) => Some(ballot.vote),
        PeerRequest::Append(append) => Some(append.vote),
        _ => None,
    }
}

fn order(vote: &StoredVote) -> (u64, RaftId) {
    (vote.0, vote.1)
}

impl Promises {
    /// Latest promise of a manager; read it when a request arrives.
    pub fn of(&self, id: RaftId) -> Option<StoredVote> {
        self.0.lock().get(&id).copied()
    }

    /// Checks an answer of a manager that had promised `before` when the request arrived. The error
    /// describes the promise that it breaks.
    pub fn answered(
        &self,
        id: RaftId,
        before: Option<StoredVote>,
        wanted: Option<StoredVote>,
        reply: &Reply,
    ) -> Result<(), String> {
        let agreed = matches!(
            reply,
            Reply::Vote { granted: true, .. }
                | Reply::Append(AppendReply::Success | AppendReply::Partial(_))
        );
        let Some(wanted) = wanted.filter(|_| agreed) else {
            return Ok(());
        };
        if let Some(before) = before.filter(|before| order(before) > order(&wanted)) {
            return Err(format!(
                "manager {id:x} takes back its vote for {before:x?}: it agrees to {wanted:x?} ({reply:x?})"
            ));
        }
        let mut promises = self.0.lock();
        let promise = promises.entry(id).or_insert(wanted);
        if order(&wanted) > order(promise) {
            *promise = wanted;
        }
        Ok(())
    }
}
