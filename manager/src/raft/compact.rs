//! Log compaction: decides when to write a snapshot and purge the log, by bytes instead of entries
//! (an entry may have 60 bytes or a mebibyte).
//!
//! Invariants: the log after the last snapshot stays near [`limit`], which limits what a restart
//! applies; only entries that a stored snapshot contains are purged.

use super::RaftOf;
use super::disk::Sizes;
use super::log::LogStore;
use super::machine::View;
use super::space::Space;
use super::types::Types;
use openraft::type_config::TypeConfigExt;
use openraft::type_config::async_runtime::{AsyncRuntime, Select2};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Longest log without a new snapshot, unless the snapshot itself is larger: a longer one takes too
/// long to apply at start.
const MAX_LOG_BYTES: u64 = 64 * 1024 * 1024;
/// Length of the log, in snapshots, at which the next one is due: snapshots are then a fifth of all
/// bytes written.
const SNAPSHOTS_OF_LOG: u64 = 4;
/// Interval of the checks. The log grows by a few mebibytes in that time at most.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the bytes of log after which a snapshot of about `snapshot` bytes is due.
pub fn limit(snapshot: u64, least: u64) -> u64 {
    (snapshot * SNAPSHOTS_OF_LOG)
        .clamp(least, MAX_LOG_BYTES)
        .max(snapshot)
}

/// Compaction task of one running Raft.
pub struct Compactor<RT: AsyncRuntime> {
    pub raft: RaftOf<RT>,
    pub log: LogStore<RT>,
    pub view: Arc<View>,
    pub space: Arc<Space>,
    pub sizes: Sizes,
}

impl<RT: AsyncRuntime> Compactor<RT> {
    /// Runs until it is stopped or Raft stops.
    pub async fn run(self, stop: CancellationToken) {
        let applied = self.view.applied();
        let (mut tried, mut seen) = (None, None);
        loop {
            let waits = Types::<RT>::select2(stop.cancelled(), Types::<RT>::sleep(CHECK_INTERVAL));
            if matches!(waits.await, Select2::First(())) {
                return;
            }
            let now = *applied.borrow();
            // A finished snapshot allows a purge even when no entry has been applied since.
            let look = Some((now, self.view.snapshot()));
            if look == seen && !self.space.is_low() {
                continue;
            }
            seen = look;
            if self.step(Some(now), &mut tried).await.is_err() {
                return;
            }
        }
    }

    async fn step(
        &self,
        applied: Option<u64>,
        tried: &mut Option<u64>,
    ) -> Result<(), openraft::errors::Fatal<Types<RT>>> {
        let snapshot = self.view.snapshot();
        let (last, bytes) = snapshot.unwrap_or((None, 0));
        let low = self.space.is_low();
        let grown = self.log.bytes_after(last);
        if last < applied
            && (grown > limit(bytes, self.sizes.log) || (low && grown > bytes))
            && *tried != applied
        {
            *tried = applied;
            return self.raft.trigger().snapshot().await;
        }
        let kept = if low { 0 } else { self.sizes.kept };
        match self.log.before_newest(kept).min(last) {
            Some(upto) if self.log.purge_is_worth(upto) => {
                self.raft.trigger().purge_log(upto).await
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::disk::MIN_LOG_BYTES;
    use super::*;

    #[test]
    fn snapshots_keep_the_log_short() {
        let limit = |snapshot| limit(snapshot, MIN_LOG_BYTES);
        assert_eq!(limit(0), MIN_LOG_BYTES);
        assert_eq!(limit(10 << 20), 40 << 20);
        assert_eq!(limit(30 << 20), MAX_LOG_BYTES);
        assert_eq!(limit(200 << 20), 200 << 20);
    }
}
