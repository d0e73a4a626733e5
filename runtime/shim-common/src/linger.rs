//! Lingering close: the end of a connection whose client may still be sending a request's body.
//!
//! The kernel resets a connection that is closed with unread data. The client then fails to send the
//! rest, and may never read the response that was sent already.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// Silence of the client that ends the wait.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time for which its data is discarded, as in nginx.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);
const BUFFER_BYTES: usize = 16 << 10;

/// Stream whose shutdown also discards incoming data until the client closes its side.
pub struct Lingering<S, F> {
    stream: S,
    may_send: F,
    /// Time of the shutdown, and the timer of the client's silence.
    since: Option<(Instant, Pin<Box<Sleep>>)>,
}

impl<S, F: Fn() -> bool> Lingering<S, F> {
    /// `may_send` is asked at the shutdown. If it returns false, that completes at once.
    pub const fn new(stream: S, may_send: F) -> Self {
        Self {
            stream,
            may_send,
            since: None,
        }
    }
}

impl<S: AsyncRead + Unpin, F: Unpin> AsyncRead for Lingering<S, F> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin, F: Fn() -> bool + Unpin> AsyncWrite for Lingering<S, F> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.since.is_none() {
            ready!(Pin::new(&mut this.stream).poll_shutdown(cx))?;
            if !(this.may_send)() {
                return Poll::Ready(Ok(()));
            }
        }
        let (since, silence) =
            (this.since).get_or_insert_with(|| (Instant::now(), Box::pin(sleep(SILENCE_TIMEOUT))));
        let mut space = [MaybeUninit::uninit(); BUFFER_BYTES];
        loop {
            let mut buffer = ReadBuf::uninit(&mut space);
            let Poll::Ready(read) = Pin::new(&mut this.stream).poll_read(cx, &mut buffer) else {
                return silence.as_mut().poll(cx).map(Ok);
            };
            if read.is_err() || buffer.filled().is_empty() || since.elapsed() >= LINGER_TIMEOUT {
                return Poll::Ready(Ok(()));
            }
            silence.as_mut().reset(Instant::now() + SILENCE_TIMEOUT);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    /// Returns the seconds that a shutdown takes while the client sends once a second, and then closes
    /// its side or stays silent.
    async fn shutdown(may_send: bool, seconds: u32, closes: bool) -> u64 {
        let (mut client, server) = duplex(64);
        let client = tokio::spawn(async move {
            assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
            for _ in 0..seconds {
                sleep(Duration::from_secs(1)).await;
                client.write_all(&[0; 1_000]).await.ok()?;
            }
            (!closes).then_some(client)
        });
        let begun = Instant::now();
        let mut server = Lingering::new(server, || may_send);
        server.shutdown().await.unwrap();
        let took = begun.elapsed().as_secs();
        drop(server);
        client.await.unwrap();
        took
    }

    #[tokio::test(start_paused = true)]
    async fn lasts_while_the_client_sends() {
        assert_eq!(shutdown(false, 5, true).await, 0);
        assert_eq!(shutdown(true, 5, true).await, 5);
        assert_eq!(shutdown(true, 5, false).await, 7);
        assert_eq!(shutdown(true, 100, false).await, 30);
    }
}
