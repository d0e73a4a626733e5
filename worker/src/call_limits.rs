//! Limits on the concurrent calls to this node's executors, and the pauses between attempts.

use crate::admission::Admission;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use wsw_api::TaskId;
use wsw_runtime::Controller;

/// Time for which an operation on a task waits for the adoption after a restart of the daemon. Shims
/// that do not answer delay it by some seconds.
pub const ADOPTION_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of preparations in progress, and of starts. The limits are separate, so that a
/// prepared task is not queued behind 10,000 preparations. 64 keeps every core and the shims'
/// sockets busy without 10,000 half-written bundles.
const MAX_CALLS: usize = 64;
/// Maximum number of stops in progress. Higher than for starts, because a stop also ends new
/// connections and must not be late.
const MAX_STOPS: usize = 256;
/// Attempts of a call that fails with a temporary error: half a minute with the pauses below. A call
/// that waits for other nodes is repeated without limit.
pub const MAX_ATTEMPTS: u32 = 8;
/// First pause between attempts; doubled up to [`MAX_BACKOFF`].
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(8);

/// Limits on concurrent executor calls, shared by all drivers of the node.
#[derive(Debug)]
pub struct CallLimits {
    pub preparations: Arc<Semaphore>,
    pub starts: Semaphore,
    pub stops: Semaphore,
    pub admission: Admission,
}

impl Default for CallLimits {
    fn default() -> Self {
        let (preparations, starts, stops) = (
            Arc::new(Semaphore::new(MAX_CALLS)),
            Semaphore::new(MAX_CALLS),
            Semaphore::new(MAX_STOPS),
        );
        Self {
            preparations,
            starts,
            stops,
            admission: Admission::default(),
        }
    }
}

impl CallLimits {
    /// Releases a task's resources and retries temporary errors. With `stays` the exited container
    /// remains with its files. A permanent error is logged; the runtime removes the rest at its
    /// next start.
    pub async fn release(&self, task: TaskId, controller: &dyn Controller, stays: bool) {
        for attempt in 1..=MAX_ATTEMPTS {
            let permit = self.stops.acquire().await;
            let result = controller.remove(stays).await;
            drop(permit);
            match result {
                Err(error) if error.is_temporary() && attempt < MAX_ATTEMPTS => {
                    tokio::time::sleep(pause(attempt)).await
                }
                Err(error) => {
                    return tracing::warn!(%task, %error, "cannot release the task's resources");
                }
                Ok(()) => return,
            }
        }
    }
}

pub fn pause(attempt: u32) -> Duration {
    FIRST_BACKOFF
        .saturating_mul(1 << attempt.saturating_sub(1).min(10))
        .min(MAX_BACKOFF)
}
