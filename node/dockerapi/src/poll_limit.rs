//! Limit on the threads that API requests occupy at the same time.
//!
//! Owns: the permits. Converting thousands of objects takes a while without an await. If all
//! threads of the runtime did that, heartbeats between nodes would be delayed and the leader would
//! consider this node dead, so one thread always stays free. The API has no runtime of its own,
//! because a request may start work that outlives it (joining a swarm, a pull) and belongs to the
//! node.
//! Invariant: a request holds a permit while it computes, never while it waits.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio_util::sync::PollSemaphore;

/// Permits of this process, shared by its servers (Unix socket, TCP port).
static SHARED: OnceLock<PollLimit> = OnceLock::new();

/// See the module's documentation.
pub struct PollLimit(Arc<Semaphore>);

impl PollLimit {
    /// Returns the shared limit: all threads of the current runtime except one, but at least one.
    pub fn shared() -> &'static Self {
        SHARED.get_or_init(|| {
            let threads = Handle::current().metrics().num_workers();
            Self(Arc::new(Semaphore::new(threads.saturating_sub(1).max(1))))
        })
    }

    /// Wraps a future so that it is polled only with a permit.
    pub fn limit<F: Future>(&self, future: F) -> LimitedFuture<F> {
        LimitedFuture {
            permits: PollSemaphore::new(self.0.clone()),
            future: Box::pin(future),
        }
    }
}

/// Future with limited polling; see [`PollLimit::limit`].
pub struct LimitedFuture<F> {
    permits: PollSemaphore,
    future: Pin<Box<F>>,
}

impl<F: Future> Future for LimitedFuture<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        // The semaphore is never closed, so `poll_acquire` always returns a permit.
        let _permit = ready!(self.permits.poll_acquire(context));
        let mut poll = || self.future.as_mut().poll(context);
        match Handle::current().runtime_flavor() {
            // A free thread alone is not enough: this one may be responsible for timers and
            // sockets. `block_in_place` hands them to another thread.
            RuntimeFlavor::MultiThread => tokio::task::block_in_place(poll),
            _ => poll(),
        }
    }
}
