//! Unix stream that signals when its other end is closed.
//!
//! Owns: that signal. ttrpc only fails the calls that it knows of; everything else that depends on
//! the shim waits for this.
//! Invariant: a write never waits. ttrpc closes the connection if a call is cancelled or times out while
//! its request is being written, and a busy shim would then count as dead, with all of its tasks.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, ReadBuf};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Writes that a shim may leave unread before its connection is closed. A request takes at most two.
const MAX_UNSENT: usize = 1_000_000;

/// The ttrpc connection to a shim.
pub(crate) struct MonitoredStream {
    /// Buffered, because ttrpc reads the header and the rest of each message separately, and
    /// answers often arrive together.
    reader: BufReader<OwnedReadHalf>,
    unsent: mpsc::Sender<Vec<u8>>,
    _writer: AbortOnDropHandle<()>,
    closed: CancellationToken,
}

impl MonitoredStream {
    /// `closed` is cancelled at the end of the stream and at the first error.
    pub(crate) fn new(stream: UnixStream, closed: CancellationToken) -> Self {
        let (reader, writer) = stream.into_split();
        let (unsent, queue) = mpsc::channel(MAX_UNSENT);
        let writer = tokio::spawn(send_all(queue, writer, closed.clone()));
        Self {
            reader: BufReader::new(reader),
            unsent,
            _writer: AbortOnDropHandle::new(writer),
            closed,
        }
    }

    fn seen<T>(&self, result: io::Result<T>) -> Poll<io::Result<T>> {
        if result.is_err() {
            self.closed.cancel();
        }
        Poll::Ready(result)
    }
}

async fn send_all(
    mut queue: mpsc::Receiver<Vec<u8>>,
    mut writer: OwnedWriteHalf,
    closed: CancellationToken,
) {
    while let Some(bytes) = queue.recv().await {
        if writer.write_all(&bytes).await.is_err() {
            break;
        }
    }
    closed.cancel();
}

impl Drop for MonitoredStream {
    fn drop(&mut self) {
        // ttrpc has closed the connection: the shim cannot be reached any more.
        self.closed.cancel();
    }
}

impl AsyncRead for MonitoredStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let room = buf.remaining();
        let result = ready!(Pin::new(&mut self.reader).poll_read(cx, buf));
        if result.is_ok() && room > 0 && buf.filled().len() == before {
            self.closed.cancel();
        }
        self.seen(result)
    }
}

impl AsyncWrite for MonitoredStream {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let queued = self.unsent.try_send(buf.to_vec());
        self.seen(queued.map(|()| buf.len()).map_err(io::Error::other))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;
    use ttrpc::asynchronous::Client;
    use ttrpc::asynchronous::transport::Socket;
    use ttrpc::proto::{Request, RequestInit};

    /// More than the buffer of a socket holds.
    const LARGE: usize = 2 << 20;

    #[tokio::test]
    async fn call_that_is_cancelled_before_the_shim_reads_it_keeps_the_connection() {
        let (own, mut shim) = UnixStream::pair().unwrap();
        let closed = CancellationToken::new();
        let client = Client::new(Socket::new(MonitoredStream::new(own, closed.clone())));
        let mut request = Request::init_request(String::new(), String::new(), 0, Vec::new());
        request.set_payload(vec![0; LARGE]);
        tokio::select! {
            _ = client.request(request) => panic!("nobody has answered"),
            first = shim.read_u8() => assert!(first.is_ok()),
        }
        shim.read_exact(&mut vec![0; LARGE]).await.unwrap();
        assert!(!closed.is_cancelled());
    }
}
