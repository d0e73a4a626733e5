//! Accepts the connections of a stream socket.
//!
//! Owns: the limit on open connections, and the pause after a failed accept.
//! Invariant: no error of `accept` stops a server.
//! Never: reads or writes.

use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::net::Listener;

/// Pause after a failed accept, usually for lack of descriptors: an immediate retry would spin.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// Accepts connections until `shutdown` completes, and runs `connection` for each in a task of its
/// own. Returns the tasks that still run; dropping the set or the future aborts them.
///
/// At most `limit` connections are open. Others wait in the socket's backlog. `name` stands for the
/// socket in the log.
pub async fn serve<L, F>(
    mut listener: L,
    name: &str,
    limit: usize,
    shutdown: impl Future<Output = ()>,
    mut connection: impl FnMut(L::Io) -> F,
) -> JoinSet<()>
where
    L: Listener,
    F: Future<Output = ()> + Send + 'static,
{
    let mut connections = JoinSet::new();
    let mut shutdown = std::pin::pin!(shutdown);
    loop {
        let stream = tokio::select! {
            () = &mut shutdown => return connections,
            stream = accept(&mut listener, name), if connections.len() < limit => stream,
            Some(_) = connections.join_next() => continue,
        };
        connections.spawn(connection(stream));
    }
}

async fn accept<L: Listener>(listener: &mut L, name: &str) -> L::Io {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            Err(error) => {
                tracing::warn!(%error, "accept failed on {name}");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;
    use std::future::pending;
    use std::io;
    use std::task::{Context, Poll};
    use tokio::io::{AsyncReadExt, DuplexStream, duplex};
    use tokio::sync::mpsc;
    use tokio::time::{Instant, timeout};

    /// Limit of each wait. The clock is paused, so it passes as soon as all tasks wait.
    const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

    /// Listener that returns these results and then waits for ever.
    struct Prepared(VecDeque<io::Result<DuplexStream>>);

    impl Listener for Prepared {
        type Io = DuplexStream;
        type Addr = ();

        fn poll_accept(&mut self, _: &mut Context<'_>) -> Poll<io::Result<(DuplexStream, ())>> {
            match self.0.pop_front() {
                Some(result) => Poll::Ready(result.map(|stream| (stream, ()))),
                None => Poll::Pending,
            }
        }

        fn local_addr(&self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Reports the connection, and keeps it until its client closes it.
    async fn connection(mut stream: DuplexStream, accepted: mpsc::UnboundedSender<()>) {
        accepted.send(()).unwrap();
        stream.read_u8().await.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn continues_after_failed_accepts() {
        let (_client, server) = duplex(1);
        let results = [
            Err(io::ErrorKind::ConnectionAborted.into()),
            Err(io::Error::other("too many open files")),
            Ok(server),
        ];
        let (sender, mut accepted) = mpsc::unbounded_channel();
        let shutdown = async { accepted.recv().await.unwrap() };
        let start = Instant::now();
        let serving = serve(Prepared(results.into()), "a test", 1, shutdown, |stream| {
            connection(stream, sender.clone())
        });
        let open = timeout(IDLE_TIMEOUT, serving).await.unwrap();
        assert!(start.elapsed() >= 2 * ACCEPT_BACKOFF);
        assert_eq!(open.len(), 1, "the connection outlives the listener");
    }

    #[tokio::test(start_paused = true)]
    async fn accepts_at_the_limit_when_a_connection_ends() {
        let pairs = (0..3).map(|_| duplex(1));
        let (mut clients, servers): (Vec<_>, VecDeque<_>) =
            pairs.map(|(client, server)| (client, Ok(server))).unzip();
        let (sender, mut accepted) = mpsc::unbounded_channel();
        let report = move |stream| connection(stream, sender.clone());
        tokio::spawn(serve(Prepared(servers), "a test", 2, pending(), report));
        for _ in 0..2 {
            timeout(IDLE_TIMEOUT, accepted.recv())
                .await
                .unwrap()
                .unwrap();
        }
        timeout(IDLE_TIMEOUT, accepted.recv()).await.unwrap_err();
        drop(clients.remove(0));
        timeout(IDLE_TIMEOUT, accepted.recv())
            .await
            .unwrap()
            .unwrap();
    }
}
