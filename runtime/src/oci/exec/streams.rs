//! Streams of a command: FIFOs to the shim, channels to the client's connection.
//!
//! Owns: this side of the FIFOs, with one task each.
//! Invariants: at most [`PIECES`] chunks of [`PIECE`] bytes wait for a slow reader, then the
//! process blocks; without a reader the output is discarded and the process continues, as with
//! Docker; the output ends when all processes that hold it have closed it, or after [`LINGER_TIMEOUT`] of
//! silence once the command has exited (a child may hold it for ever).
//! Never: frames the output or interprets keys.

use crate::executor::Streams;
use crate::fifo;
use crate::oci::bundle;
use bytes::Bytes;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe::{OpenOptions, Receiver, Sender};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::exec::Command;
use wsw_api::log::Stream;
use wsw_api::runtime::{Error, Result};

/// Size of one read: the capacity of a pipe.
const PIECE: usize = 64 << 10;
/// Chunks that wait in a channel.
const PIECES: usize = 4;
/// Time that output held open by a child of an exited process is waited for, as in moby.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);

/// FIFOs that are open on this side, or about to be, before the shim opens them, so that neither side
/// blocks.
pub(crate) struct PendingStreams {
    stdin: Option<AbortOnDropHandle<io::Result<Sender>>>,
    /// Each with an additional descriptor that keeps it open until the shim has opened its end.
    outputs: Vec<(Stream, Receiver, Receiver)>,
}

/// This side of the streams while the command runs.
pub(crate) struct StreamEnds {
    exited: CancellationToken,
    readers: Vec<AbortOnDropHandle<()>>,
    _writer: Option<AbortOnDropHandle<()>>,
    /// Keeps the output channel open until the exit code is known: a client that reads to the end
    /// may ask for the code.
    _open: mpsc::Sender<(Stream, Bytes)>,
}

impl PendingStreams {
    pub(crate) fn open(directory: &Path, command: &Command) -> Result<Self> {
        let failed =
            |name: &str, e: io::Error| Error::io(format_args!("open {name} of a command"), &e);
        let stdin = if command.stdin {
            let path = bundle::fifo(directory, "stdin")?;
            let opening = tokio::spawn(fifo::once_read(path));
            Some(AbortOnDropHandle::new(opening))
        } else {
            None
        };
        let mut outputs = Vec::new();
        for (name, stream) in [("stdout", Stream::Stdout), ("stderr", Stream::Stderr)] {
            if stream == Stream::Stderr && command.tty {
                continue;
            }
            let path = bundle::fifo(directory, name)?;
            let holder = OpenOptions::new()
                .read_write(true)
                .open_receiver(&path)
                .map_err(|e| failed(name, e))?;
            let reader = OpenOptions::new()
                .open_receiver(&path)
                .map_err(|e| failed(name, e))?;
            outputs.push((stream, reader, holder));
        }
        Ok(Self { stdin, outputs })
    }

    /// Starts copying; called when the shim has opened its ends.
    pub(crate) fn pump(self) -> (StreamEnds, Streams) {
        let exited = CancellationToken::new();
        let input_over = CancellationToken::new();
        let (send, output) = mpsc::channel(PIECES);
        let mut readers = Vec::new();
        for (stream, reader, holder) in self.outputs {
            drop(holder);
            readers.push(AbortOnDropHandle::new(tokio::spawn(read(
                reader,
                stream,
                send.clone(),
                exited.clone(),
            ))));
        }
        let (input, writer) = match self.stdin {
            Some(pipe) => {
                let (input, pieces) = mpsc::channel(PIECES);
                (
                    Some(input),
                    Some(AbortOnDropHandle::new(tokio::spawn(write(
                        pipe,
                        pieces,
                        input_over.clone(),
                    )))),
                )
            }
            None => (None, None),
        };
        (
            StreamEnds {
                exited,
                readers,
                _writer: writer,
                _open: send,
            },
            Streams {
                input,
                output,
                input_over,
            },
        )
    }
}

impl StreamEnds {
    /// Reads the rest of the output of an exited process.
    pub(crate) async fn finish(self) {
        self.exited.cancel();
        for reader in self.readers {
            let _ = reader.await;
        }
    }
}

async fn write(
    pipe: AbortOnDropHandle<io::Result<Sender>>,
    mut pieces: mpsc::Receiver<Bytes>,
    over: CancellationToken,
) {
    if let Ok(Ok(mut pipe)) = pipe.await {
        while let Some(piece) = pieces.recv().await {
            if pipe.write_all(&piece).await.is_err() {
                break;
            }
        }
    }
    over.cancel();
}

async fn read(
    pipe: Receiver,
    stream: Stream,
    sink: mpsc::Sender<(Stream, Bytes)>,
    exited: CancellationToken,
) {
    let mut piece = vec![0_u8; PIECE];
    loop {
        match pipe.try_read(&mut piece) {
            Ok(0) => return,
            Ok(read) => {
                let bytes = Bytes::copy_from_slice(piece.get(..read).unwrap_or_default());
                // Without a reader the output is discarded and the process continues.
                let _ = sink.send((stream, bytes)).await;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let silence = async {
                    exited.cancelled().await;
                    tokio::time::sleep(LINGER_TIMEOUT).await;
                };
                tokio::select! {
                    ready = pipe.readable() => if ready.is_err() { return },
                    () = silence => return,
                }
            }
            Err(error) => return tracing::warn!(%error, "cannot read command output"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[tokio::test]
    async fn delivers_all_output_before_the_end() {
        let dir = tempfile::tempdir().unwrap();
        let command = Command {
            stdin: true,
            ..Command::default()
        };
        let pending = PendingStreams::open(dir.path(), &command).unwrap();
        let mut shim = std::fs::OpenOptions::new()
            .write(true)
            .open(dir.path().join("stdout"))
            .unwrap();
        let other = std::fs::OpenOptions::new()
            .write(true)
            .open(dir.path().join("stderr"))
            .unwrap();
        let (ends, mut streams) = pending.pump();
        shim.write_all(b"out").unwrap();
        assert_eq!(
            streams.output.recv().await,
            Some((Stream::Stdout, Bytes::from_static(b"out")))
        );
        streams
            .input
            .as_ref()
            .unwrap()
            .send(Bytes::from_static(b"in"))
            .await
            .unwrap();
        streams.input = None;
        // The shim opens its end after the client has closed its own.
        tokio::task::yield_now().await;
        assert!(!streams.input_over.is_cancelled(), "nobody has read it");
        let path = dir.path().join("stdin");
        let read = tokio::task::spawn_blocking(move || std::fs::read(path).unwrap());
        assert_eq!(read.await.unwrap(), b"in");
        streams.input_over.cancelled().await;
        shim.write_all(b"last").unwrap();
        drop((shim, other));
        ends.finish().await;
        assert_eq!(
            streams.output.recv().await,
            Some((Stream::Stdout, Bytes::from_static(b"last")))
        );
        assert_eq!(streams.output.recv().await, None);
    }
}
