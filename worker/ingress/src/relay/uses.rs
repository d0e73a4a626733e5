//! Streams in use on a connection between two nodes.
//!
//! Owns: when a connection counts as unused. It is closed then, because its keep-alive packets would
//! cost traffic for as long as both nodes run.
//! Invariant: a stream is in use from before its opening until its [`Permit`] is dropped, so neither
//! node closes the connection while it waits for the other one's answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;

/// Interval of the checks. A connection without a stream between two of them is unused. The next
/// stream then waits for a handshake, so rare requests should not cause one each.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);

/// Streams of a connection, of both nodes.
#[derive(Debug, Default)]
pub struct Uses {
    begun: AtomicU64,
    finished: AtomicU64,
}

impl Uses {
    /// Waits until no stream was in use for a whole interval.
    pub async fn unused(&self) {
        let mut before = None;
        loop {
            let finished = self.finished.load(Ordering::SeqCst);
            let begun = self.begun.load(Ordering::SeqCst);
            if begun == finished && before == Some((begun, finished)) {
                return;
            }
            before = Some((begun, finished));
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Stream that counts as in use until it is dropped.
#[derive(Debug)]
pub struct StreamUse(Arc<Uses>);

impl StreamUse {
    pub fn new(uses: &Arc<Uses>) -> Self {
        uses.begun.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(uses))
    }
}

impl Drop for StreamUse {
    fn drop(&mut self) {
        self.0.finished.fetch_add(1, Ordering::SeqCst);
    }
}

/// Permit of a relayed connection. It keeps the connection between the nodes open.
#[derive(Debug)]
pub struct Permit {
    _relayed: OwnedSemaphorePermit,
    _stream: StreamUse,
}

impl Permit {
    pub fn new(relayed: OwnedSemaphorePermit, uses: &Arc<Uses>) -> Self {
        Self {
            _relayed: relayed,
            _stream: StreamUse::new(uses),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::Semaphore;
    use tokio::time::{Instant, sleep};

    #[tokio::test(start_paused = true)]
    async fn open_stream_keeps_its_connection() {
        let (uses, relayed) = (Arc::new(Uses::default()), Arc::new(Semaphore::new(1)));
        let begun = Instant::now();
        let permit = Permit::new(relayed.try_acquire_owned().unwrap(), &uses);
        let (watched, hour) = (Arc::clone(&uses), Duration::from_secs(3_600));
        let unused = tokio::spawn(async move {
            watched.unused().await;
            begun.elapsed()
        });
        sleep(hour).await;
        assert!(!unused.is_finished());
        drop(permit);
        let after = unused.await.unwrap();
        let expected = hour + CHECK_INTERVAL..=hour + 2 * CHECK_INTERVAL;
        assert!(expected.contains(&after), "{after:?}");
    }
}
