//! Streams that only end cleanly on purpose.
//!
//! Invariant: dropping a [`SendStream`] resets it, so the reader sees an error. Only
//! [`SendStream::finish`] is a clean end. quinn's own stream finishes when it is dropped: data of a
//! task that panicked would look complete.

use crate::error::{Close, Error};
use bytes::Bytes;
use quinn::{ReadError, WriteError};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Sending half of a stream.
#[derive(Debug)]
pub struct SendStream {
    inner: quinn::SendStream,
    finished: bool,
}

impl SendStream {
    pub(crate) fn new(inner: quinn::SendStream) -> Self {
        Self {
            inner,
            finished: false,
        }
    }

    /// Number of the stream, the same on both sides and unique within the connection.
    pub fn number(&self) -> u64 {
        quinn::VarInt::from(self.inner.id()).into_inner()
    }

    /// Sends all bytes. Waits while the peer does not read.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.inner
            .write_all(bytes)
            .await
            .map_err(|error| of_write(&error))
    }

    /// Sends all bytes without copying them.
    pub async fn write_chunk(&mut self, bytes: Bytes) -> Result<(), Error> {
        self.inner
            .write_chunk(bytes)
            .await
            .map_err(|error| of_write(&error))
    }

    /// Finishes the stream cleanly and waits until the peer has received everything.
    pub async fn finish(self) -> Result<(), Error> {
        match self.end().await? {
            None => Ok(()),
            Some(_) => Err(Error::Lost("the other side stopped reading".into())),
        }
    }

    /// Finishes the stream. Returns the code of a peer that has stopped reading before it acknowledged the end.
    pub(crate) async fn end(mut self) -> Result<Option<quinn::VarInt>, Error> {
        self.finished = true;
        self.inner
            .finish()
            .map_err(|_| Error::Lost("the stream was closed".into()))?;
        let stopped = self.inner.stopped().await;
        stopped.map_err(|error| Error::Lost(error.to_string()))
    }
}

impl Drop for SendStream {
    fn drop(&mut self) {
        if !self.finished {
            // Fails if the stream is already closed; then nothing is left to reset.
            let _ = self.inner.reset(Close::Fault.code());
        }
    }
}

fn of_write(error: &WriteError) -> Error {
    match error {
        WriteError::ConnectionLost(cause) => Error::of(cause),
        other => Error::Lost(other.to_string()),
    }
}

/// Receiving half of a stream.
#[derive(Debug)]
pub struct RecvStream(pub(crate) quinn::RecvStream);

impl RecvStream {
    /// Receives up to `max` bytes, or `None` at a clean end.
    pub async fn read(&mut self, max: usize) -> Result<Option<Bytes>, Error> {
        let chunk = self
            .0
            .read_chunk(max, true)
            .await
            .map_err(|error| of_read(&error))?;
        Ok(chunk.map(|chunk| chunk.bytes))
    }
}

impl RecvStream {
    /// Fills `pieces` with received data, in order and without copying. Returns the number of
    /// pieces, or `None` at a clean end.
    pub async fn read_pieces(&mut self, pieces: &mut [Bytes]) -> Result<Option<usize>, Error> {
        self.0
            .read_chunks(pieces)
            .await
            .map_err(|error| of_read(&error))
    }
}

impl AsyncRead for RecvStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        AsyncRead::poll_read(Pin::new(&mut self.0), context, buffer)
    }
}

fn of_read(error: &ReadError) -> Error {
    match error {
        ReadError::ConnectionLost(cause) => Error::of(cause),
        ReadError::Reset(_) => Error::Lost("the other side broke the stream off".into()),
        other => Error::Lost(other.to_string()),
    }
}

/// Both halves of a stream, as a socket: `shutdown` is the clean end of its sending direction.
#[derive(Debug)]
pub struct Duplex {
    send: SendStream,
    /// None only while it is dropped.
    receive: Option<RecvStream>,
    lingers: bool,
}

impl Duplex {
    pub fn new(send: SendStream, receive: RecvStream) -> Self {
        Self {
            send,
            receive: Some(receive),
            lingers: false,
        }
    }

    /// Discards what still arrives after a clean end. Otherwise a client that is still sending would
    /// fail before it has read the answer.
    #[must_use]
    pub fn lingering(mut self) -> Self {
        self.lingers = true;
        self
    }
}

impl Drop for Duplex {
    fn drop(&mut self) {
        if let Some(mut receive) = self
            .receive
            .take()
            .filter(|_| self.lingers && self.send.finished)
        {
            tokio::spawn(async move { while let Ok(Some(_)) = receive.read(usize::MAX).await {} });
        }
    }
}

impl AsyncRead for Duplex {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        match &mut self.receive {
            Some(receive) => Pin::new(receive).poll_read(context, buffer),
            None => Poll::Ready(Ok(())),
        }
    }
}

impl AsyncWrite for Duplex {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        AsyncWrite::poll_write(Pin::new(&mut self.send.inner), context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        self.send.finished = true;
        // Fails if it is finished already.
        let _ = self.send.inner.finish();
        Poll::Ready(Ok(()))
    }
}
