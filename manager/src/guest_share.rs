//! The share of a manager that guests get for their key-value stores.
//!
//! Invariant: whatever the number of nodes, a round of the leader has at most [`MAX_PENDING_BYTES`] of
//! their writes from each manager. All others wait here, where they delay no decision.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;
use wsw_api::keyvalue::MAX_BATCH_BYTES;

/// Size of the batches that this manager has passed on and that have no answer yet.
const MAX_PENDING_BYTES: usize = MAX_BATCH_BYTES;
/// Least size that a batch counts for. So they take at most 80 places in the leader's queue.
const SMALLEST_BATCH: u32 = 8 << 10;
/// Bytes of batches that this manager passes on in a second: a part of what a slow disk writes.
const WRITE_RATE: u32 = 8 << 20;
/// Time for which writes may run ahead of that rate.
const BURST: Duration = Duration::from_millis(100);
/// Concurrent reads. Each asks the leader on the connection that votes take, too.
const MAX_READS: usize = 32;

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct GuestShare {
    reads: Semaphore,
    pending: Semaphore,
    /// Time at which the batches so far would be through at [`WRITE_RATE`].
    paid_until: Mutex<Option<Instant>>,
}

impl Default for GuestShare {
    fn default() -> Self {
        Self {
            reads: Semaphore::new(MAX_READS),
            pending: Semaphore::new(MAX_PENDING_BYTES),
            paid_until: Mutex::default(),
        }
    }
}

impl GuestShare {
    /// Waits until a read may begin.
    pub(crate) async fn read(&self) -> Option<SemaphorePermit<'_>> {
        self.reads.acquire().await.ok()
    }

    /// Waits until a batch of this size may be passed on.
    pub(crate) async fn write(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        let bytes = bytes.min(MAX_PENDING_BYTES) as u32;
        let permit = self.pending.acquire_many(bytes.max(SMALLEST_BATCH)).await;
        let delay = self.delay(bytes, Instant::now());
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        permit.ok()
    }

    /// Returns the time for which a batch of this size has to wait.
    fn delay(&self, bytes: u32, now: Instant) -> Duration {
        let mut paid_until = self.paid_until.lock();
        let begin = paid_until.map_or(now, |paid| paid.max(now));
        *paid_until = Some(begin + Duration::from_secs(1) * bytes / WRITE_RATE);
        begin.duration_since(now).saturating_sub(BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_wait_once_they_exceed_the_rate() {
        let (share, now) = (GuestShare::default(), Instant::now());
        assert_eq!(share.delay(WRITE_RATE, now), Duration::ZERO);
        assert_eq!(share.delay(1, now), Duration::from_secs(1) - BURST);
        assert_eq!(share.delay(1, now + Duration::from_secs(1)), Duration::ZERO);
    }
}
