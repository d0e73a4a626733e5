//! Divergence: a manager whose applied state is not the leader's.
//!
//! Owns: whether that is so, the recent states that a checksum is compared with, and the exchange of
//! log and snapshot for the leader's state.
//! Invariants: the own files stay until the leader's state is complete on disk. From then on a crash
//! only delays the exchange. The vote is kept, and the directory counts as a copy (`origin`), because
//! it loses entries that it has acknowledged.
//! Never: talks to another manager (`crate::comparison`).

use super::disk::Directory;
use super::origin;
use super::segment::{EXTENSION, Segment};
use super::snapshot::{self, Reader, SnapshotFile};
use super::stored::{State, StoredId, StoredVote};
use parking_lot::Mutex;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;
use tracing::error;
use wsw_planner::Store;

/// File with the leader's state, until it has replaced the own.
const FILE: &str = "replacement";
/// Most states that are kept during a comparison. The leader's is among the first.
const MAX_RECORDED: usize = 256;
/// Reason for not serving, which clients of this manager receive too.
pub const DIFFERS: &str = "this manager's state differs from the leader's. It serves again once it has received the leader's state. If that does not happen, move raft/ out of its data root and restart its daemon";

/// What this manager knows about a difference to the leader.
#[derive(Default)]
pub struct Divergence {
    differs: AtomicBool,
    /// What the last replacement has dropped.
    report: Mutex<Option<String>>,
    /// States by index, while a comparison runs.
    recorded: Mutex<Option<Vec<(u64, Store)>>>,
    received: Notify,
}

impl Divergence {
    /// Reports whether this manager must neither serve nor lead.
    pub fn differs(&self) -> bool {
        self.differs.load(Ordering::SeqCst)
    }

    /// Records a difference at this index of the log.
    pub fn found(&self, index: u64, evidence: &str) {
        if !self.differs.swap(true, Ordering::SeqCst) {
            error!(index, evidence, "{DIFFERS}");
        }
    }

    /// Records that the state is the leader's again.
    pub fn clear(&self) {
        self.differs.store(false, Ordering::SeqCst);
    }

    /// Returns what the last replacement in this process has dropped.
    pub fn report(&self) -> Option<String> {
        self.report.lock().clone()
    }

    /// Keeps the states from now on.
    pub fn start_recording(&self) {
        *self.recorded.lock() = Some(Vec::new());
    }

    /// Keeps the state at an index, if a comparison runs.
    pub fn record(&self, index: u64, state: &Store) {
        if let Some(states) = &mut *self.recorded.lock()
            && states.len() < MAX_RECORDED
        {
            states.push((index, state.clone()));
        }
    }

    /// Stops keeping states, and returns those that were kept.
    pub fn stop_recording(&self) -> Vec<(u64, Store)> {
        self.recorded.lock().take().unwrap_or_default()
    }

    /// Stores the leader's state for the next opening of Raft, and reports what that drops. Blocks.
    pub fn receive(
        &self,
        directory: &Directory,
        own: &Store,
        leaders: &SnapshotFile,
    ) -> io::Result<()> {
        if !self.differs() {
            return Err(io::Error::other("this manager's state does not differ"));
        }
        let tables = Reader::open(directory, &leaders.path)?.state()?;
        let taken = Store::from_snapshot(tables).map_err(io::Error::other)?;
        let report = format!(
            "this manager's state differed from the leader's at index {}, and was dropped for it. Check these, whose acknowledged changes may be lost: {}",
            own.index(),
            own.describe_replacement(&taken)
        );
        directory.publish(&leaders.path, &directory.path.join(FILE))?;
        error!("{report}");
        *self.report.lock() = Some(report);
        self.received.notify_one();
        Ok(())
    }

    /// Waits until the leader's state has been received.
    pub async fn received(&self) {
        self.received.notified().await;
    }
}

/// Reports whether two entries cannot be in one log, in which later entries never have earlier
/// proposers.
pub fn contradicts(one: StoredId, other: StoredId) -> bool {
    let proposer = (one.0, one.1).cmp(&(other.0, other.1));
    proposer.is_ne() && proposer != one.index().cmp(&other.index())
}

/// Replaces log and snapshot with the leader's state, if one was received. Returns whether it was.
/// Raft must be closed.
pub fn install(directory: &Directory) -> io::Result<bool> {
    let path = directory.path.join(FILE);
    if !directory.disk.list(&directory.path)?.contains(&path) {
        return Ok(false);
    }
    let meta = Reader::open(directory, &path)?.meta;
    let last = meta.last_log_id.as_ref().map(StoredId::of);
    // A snapshot of the dropped state may still be written.
    directory.remove_temporary()?;
    origin::disown(directory)?;
    let segments = directory.with_extension(EXTENSION)?;
    let newest = (segments.last())
        .map(|path| Segment::open(directory, path, true, None))
        .transpose()?;
    let promised = newest.as_ref().and_then(|it| it.contents.state.vote);
    let implied = last.map(|last| StoredVote(last.0, last.1, true));
    let votes = promised.into_iter().chain(implied);
    let state = State {
        vote: votes.max_by_key(|vote| (vote.0, vote.1)),
        committed: last,
        purged: last,
    };
    let sequence = newest.map_or(0, |newest| newest.segment.sequence + 1);
    Segment::create(directory, sequence, &state)?;
    for old in segments {
        directory.disk.remove(&old)?;
    }
    snapshot::replace_all(directory, &meta, &path).map(|()| true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_history_contradicts() {
        let applied = StoredId(3, 7, 40);
        for (theirs, expected) in [
            (StoredId(3, 7, 39), false),
            (StoredId(3, 7, 40), false),
            (StoredId(3, 7, 41), false),
            (StoredId(2, 9, 39), false),
            (StoredId(4, 1, 41), false),
            (StoredId(4, 1, 40), true),
            (StoredId(3, 8, 12), true),
            (StoredId(2, 9, 40), true),
            (StoredId(2, 9, 41), true),
        ] {
            assert_eq!(contradicts(applied, theirs), expected, "{theirs:?}");
        }
    }
}
