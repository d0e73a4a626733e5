//! Runs small file operations in order on a single blocking thread.
//!
//! Owns: the queue. If ten thousand tasks start at once, a thread is woken once per batch instead
//! of once per file: an operation takes some 50 µs, and waking a thread takes as long on an idle
//! machine and many times that on a busy one.

use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::{Semaphore, oneshot};
use wsw_api::runtime::{Error, Result};

/// Maximum number of queued operations; beyond it callers wait. Each holds the bytes of a bundle (2
/// KiB).
const MAX_WAITING: usize = 4_096;

type Piece = Box<dyn FnOnce() + Send>;

/// Queue of operations.
#[derive(Clone)]
pub(crate) struct Batch {
    queue: Arc<Mutex<Queue>>,
    permits: Arc<Semaphore>,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Piece>,
    /// A thread is processing the queue and will see new entries.
    running: bool,
}

impl Default for Batch {
    fn default() -> Self {
        Self {
            queue: Arc::default(),
            permits: Arc::new(Semaphore::new(MAX_WAITING)),
        }
    }
}

impl Batch {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    /// Runs the operation after those queued before it, even if the caller is cancelled.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let closed = || Error::Temporary("file work was cut off".into());
        let _permit = self.permits.acquire().await.map_err(|_| closed())?;
        let (done, result) = oneshot::channel();
        let start = {
            let mut queue = self.lock();
            // The caller may have been cancelled.
            queue
                .waiting
                .push_back(Box::new(move || drop(done.send(work()))));
            !std::mem::replace(&mut queue.running, true)
        };
        if start {
            let own = self.clone();
            tokio::task::spawn_blocking(move || own.drain());
        }
        result.await.map_err(|_| closed())
    }

    fn drain(&self) {
        loop {
            let piece = {
                let mut queue = self.lock();
                let Some(piece) = queue.waiting.pop_front() else {
                    queue.running = false;
                    return;
                };
                piece
            };
            // A panicking operation drops its result channel, which its caller sees as an error;
            // the queue continues.
            let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(piece));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn runs_operations_in_order() {
        let batch = Batch::default();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let pieces = (0..10_000).map(|number| {
            let seen = seen.clone();
            batch.run(move || {
                seen.lock().push(number);
                number
            })
        });
        let answers = futures_util::future::join_all(pieces)
            .await
            .into_iter()
            .collect::<Result<Vec<_>>>()
            .unwrap();
        assert_eq!(answers, (0..10_000).collect::<Vec<_>>());
        assert_eq!(seen.lock().len(), 10_000);
    }

    #[tokio::test]
    async fn continues_after_a_panicking_operation() {
        let batch = Batch::default();
        assert!(batch.run(|| panic!("on purpose")).await.is_err());
        assert_eq!(batch.run(|| 1).await, Ok(1));
    }
}
