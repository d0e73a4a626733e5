//! Openraft's type configuration, generic over the async runtime so that the simulation can use its
//! own.

use openraft::impls::{BasicNode, InlineBatch, ProgressResponder, leader_id_adv::LeaderId};
use openraft::type_config::async_runtime::AsyncRuntime;
use openraft::{OptionalSend, RaftTypeConfig};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use wsw_api::entry::{ApplyResult, Entry};
use wsw_planner::Encoding;

/// Id of a Raft member, created with its `raft/` directory and never reused: an id that returns with
/// an empty log can split the cluster.
pub type RaftId = u64;
/// Proposer of an entry. Candidates of the same term are ordered by id, so a split vote costs no
/// extra round.
pub type Leader = LeaderId<u64, RaftId>;
/// Position of an entry in the log.
pub type LogId = openraft::LogId<Leader>;
/// Vote of a member.
pub type Vote = openraft::Vote<Leader>;
/// Members and voters.
pub type Membership = openraft::Membership<RaftId, BasicNode>;
/// Membership with the entry that set it.
pub type StoredMembership = openraft::StoredMembership<Leader, RaftId, BasicNode>;
/// Content of an entry.
pub type Payload = openraft::EntryPayload<Command, RaftId, BasicNode>;
/// Entry as openraft handles it.
pub type RaftEntry = openraft::Entry<Leader, Payload>;
/// Metadata of a snapshot.
pub type SnapshotMeta = openraft::SnapshotMeta<Leader, RaftId, BasicNode>;

/// Type configuration.
pub struct Types<RT>(PhantomData<fn() -> RT>);

/// One proposal. Cheap to clone: log, cache and state machine share the entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    pub entry: Arc<Entry>,
    /// Chosen by the proposer, and kept by every manager that stores or sends the entry.
    pub encoding: Encoding,
}

impl Command {
    pub fn new(entry: Entry, encoding: Encoding) -> Self {
        let entry = Arc::new(entry);
        Self { entry, encoding }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} requests, {} guards, {} changes",
            self.entry.requests.len(),
            self.entry.guards.len(),
            self.entry.changes.len()
        )
    }
}

impl<RT> fmt::Debug for Types<RT> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Types")
    }
}
impl<RT> Clone for Types<RT> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<RT> Copy for Types<RT> {}
impl<RT> Default for Types<RT> {
    fn default() -> Self {
        Self(PhantomData)
    }
}
impl<RT> PartialEq for Types<RT> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
impl<RT> Eq for Types<RT> {}
impl<RT> PartialOrd for Types<RT> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl<RT> Ord for Types<RT> {
    fn cmp(&self, _: &Self) -> std::cmp::Ordering {
        std::cmp::Ordering::Equal
    }
}

impl<RT: AsyncRuntime> RaftTypeConfig for Types<RT> {
    type D = Command;
    type R = ApplyResult;
    type NodeId = RaftId;
    type Node = BasicNode;
    type Term = u64;
    type LeaderId = Leader;
    type Vote = Vote;
    type Payload = Payload;
    type Entry = RaftEntry;
    type AsyncRuntime = RT;
    type Responder<T>
        = ProgressResponder<Self, T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::AnyError;
}
