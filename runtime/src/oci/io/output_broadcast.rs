//! Broadcasts a container's output to attached clients (`docker attach`), in addition to its log.
//!
//! Owns: the list of clients.
//! Invariants: each client receives all bytes in order; a slow client slows the container down, as
//! with Docker; one that accepts nothing for [`SEND_TIMEOUT`] is disconnected, so that a suspended
//! client does not block a container for ever.
//! Never: buffers output without clients.

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::mpsc;
use wsw_api::log::Stream;

/// Queued chunks per client, each at most the capacity of a pipe.
const CHUNKS: usize = 4;
/// Time limit for a client to accept output: one on a bad connection is back within seconds.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

type Client = mpsc::Sender<(Stream, Bytes)>;

/// Clients of one container. Dropping this closes all their streams.
#[derive(Debug, Default)]
pub(crate) struct OutputBroadcast(Mutex<Vec<Client>>);

impl OutputBroadcast {
    fn lock(&self) -> MutexGuard<'_, Vec<Client>> {
        self.0.lock()
    }

    /// Adds a client; it receives the output from now on.
    pub(crate) fn subscribe(&self) -> mpsc::Receiver<(Stream, Bytes)> {
        let (send, output) = mpsc::channel(CHUNKS);
        self.lock().push(send);
        output
    }

    pub(crate) async fn send(&self, stream: Stream, bytes: &[u8]) {
        let clients = self.lock().clone();
        if clients.is_empty() {
            return;
        }
        let chunk = Bytes::copy_from_slice(bytes);
        let sends = clients
            .iter()
            .map(|client| client.send_timeout((stream, chunk.clone()), SEND_TIMEOUT));
        let done = futures_util::future::join_all(sends).await;
        let lost: Vec<_> = clients
            .iter()
            .zip(done)
            .filter(|(_, sent)| sent.is_err())
            .map(|(client, _)| client)
            .collect();
        self.lock()
            .retain(|client| !lost.iter().any(|lost| lost.same_channel(client)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn disconnects_only_the_client_that_hangs() {
        let broadcast = OutputBroadcast::default();
        let mut one = broadcast.subscribe();
        let stuck = broadcast.subscribe();
        drop(broadcast.subscribe());
        for n in 0..=CHUNKS {
            broadcast.send(Stream::Stdout, &[n as u8]).await;
            assert_eq!(
                one.recv().await,
                Some((Stream::Stdout, Bytes::copy_from_slice(&[n as u8])))
            );
        }
        assert_eq!(broadcast.lock().len(), 1);
        drop((broadcast, stuck));
        assert_eq!(one.recv().await, None);
    }
}
