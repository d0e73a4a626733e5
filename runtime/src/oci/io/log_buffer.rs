//! Buffer between a container's output and its log, for `mode=non-blocking`.
//!
//! Invariant: adding never waits. Output without room is dropped, and its lines are counted.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use tokio::sync::mpsc;
use wsw_api::log::Stream;

/// Memory of a queued chunk besides its bytes.
const OVERHEAD: usize = 64;

#[derive(Default)]
struct Counts {
    bytes: AtomicUsize,
    dropped: AtomicU64,
}

/// Sending end of the buffer.
#[derive(Clone)]
pub(super) struct LogBuffer {
    /// Limited by `size`.
    chunks: mpsc::UnboundedSender<(Stream, Vec<u8>)>,
    size: usize,
    counts: Arc<Counts>,
}

impl LogBuffer {
    /// Returns a buffer, and the future that empties it until all its clones are dropped. `write`
    /// may block; it gets each chunk and the number of lines dropped since its last call.
    pub(super) fn new(
        size: usize,
        write: impl Fn(Stream, &[u8], u64) + Clone + Send + 'static,
    ) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (chunks, mut queue) = mpsc::unbounded_channel::<(Stream, Vec<u8>)>();
        let counts = Arc::<Counts>::default();
        let buffer = Self {
            chunks,
            size,
            counts: counts.clone(),
        };
        let writer = async move {
            while let Some((stream, chunk)) = queue.recv().await {
                counts
                    .bytes
                    .fetch_sub(chunk.len() + OVERHEAD, Ordering::SeqCst);
                let (write, dropped) = (write.clone(), counts.dropped.swap(0, Ordering::SeqCst));
                // An error means that the daemon is exiting.
                let _ = wsw_archive::files::blocking(move || write(stream, &chunk, dropped)).await;
            }
        };
        (buffer, writer)
    }

    /// Queues a chunk, unless the buffer is full.
    pub(super) fn push(&self, stream: Stream, chunk: &[u8]) {
        let Counts { bytes, dropped } = &*self.counts;
        if bytes.load(Ordering::SeqCst) >= self.size {
            let lines = chunk.split_inclusive(|byte| *byte == b'\n').count();
            dropped.fetch_add(lines as u64, Ordering::SeqCst);
            return;
        }
        bytes.fetch_add(chunk.len() + OVERHEAD, Ordering::SeqCst);
        // The writer outlives all senders.
        let _ = self.chunks.send((stream, chunk.to_vec()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn drops_and_counts_what_the_disk_does_not_take() {
        let (disk, written) = std::sync::mpsc::channel();
        let (buffer, writer) = LogBuffer::new(100, move |_, chunk, dropped| {
            disk.send((chunk[0], dropped)).unwrap();
        });
        for chunk in ["a\n", "b\n", "c\nd\n", "e"] {
            buffer.push(Stream::Stdout, chunk.as_bytes());
        }
        drop(buffer);
        writer.await;
        assert_eq!(
            written.try_iter().collect::<Vec<_>>(),
            [(b'a', 3), (b'b', 0)]
        );
    }
}
