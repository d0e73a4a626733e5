//! Bodies of requests that a thread writes while they are sent: archives of local files.

use std::io::{self, Write};

use bytes::Bytes;
use futures_util::TryStreamExt;
use http_body_util::{BodyExt, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::Frame;
use tokio::{io::AsyncRead, sync::mpsc, task::JoinHandle};
use tokio_util::io::ReaderStream;
use wsw_archive::ChunkWriter;

pub const TAR: &str = "application/x-tar";
/// Maximum number of archive chunks that wait for a slow daemon.
const MAX_QUEUED_CHUNKS: usize = 4;
/// Bytes read from a file or standard input at a time.
const CHUNK: usize = 256 << 10;

/// Body of a request.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Builds a body from what `write` writes in a thread of its own.
pub fn written<T: Send + 'static>(
    write: impl FnOnce(&mut dyn Write) -> io::Result<T> + Send + 'static,
) -> (JoinHandle<io::Result<T>>, Body) {
    let (send, mut chunks) = mpsc::channel(MAX_QUEUED_CHUNKS);
    let writing = tokio::task::spawn_blocking(move || {
        let mut out = ChunkWriter::new(|chunk| {
            let sent = send.blocking_send(Ok(Bytes::from(chunk)));
            sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
        });
        let done = write(&mut out).and_then(|result| out.flush().map(|()| result));
        if done.is_err() {
            // Without an error at the end of the body, the daemon would take the archive as
            // complete.
            let _ = send.blocking_send(Err(io::Error::other("the archive is not whole")));
        }
        done
    });
    let stream = futures_util::stream::poll_fn(move |context| chunks.poll_recv(context));
    let body = StreamBody::new(stream.map_ok(Frame::data)).boxed_unsync();
    (writing, body)
}

/// Builds a body from a file or standard input.
pub fn read(source: impl AsyncRead + Send + 'static) -> Body {
    StreamBody::new(ReaderStream::with_capacity(source, CHUNK).map_ok(Frame::data)).boxed_unsync()
}
