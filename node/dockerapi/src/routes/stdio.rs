//! Copies data between an upgraded client connection and the streams of a command or container
//! (`exec`, `attach`).
//!
//! Owns: both directions, the frames, and the detach keys.
//! Invariants: a client that closes its sending direction only closes the input (except with
//! `ends_with_input`). A client that disconnects does not stop the command.
//! Never: knows what runs at the other end.

use crate::backend::RawStream;
use crate::stdcopy::{self, Channel};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use wsw_api::exec::Escape;
use wsw_api::log::Stream;

/// Maximum number of bytes read from a client at a time.
const PIECE: usize = 32 << 10;

/// Output for a client.
pub(super) type Output = BoxStream<'static, (Channel, Bytes)>;

/// Converts the output of a process.
pub(super) fn output(mut chunks: mpsc::Receiver<(Stream, Bytes)>) -> Output {
    let chunks = stream::poll_fn(move |context| chunks.poll_recv(context));
    chunks.map(|(stream, bytes)| (stream.into(), bytes)).boxed()
}

/// Reason why a client's connection closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Closed,
    Detached,
}

/// Settings of a connection.
pub(super) struct Stdio {
    /// With frames; without them all output is one stream.
    pub framed: bool,
    pub stdout: bool,
    pub stderr: bool,
    /// Detector for the detach keys.
    pub escape: Option<Escape>,
    /// The connection closes with the client's input. The process continues and sees no end of input.
    pub ends_with_input: bool,
}

impl Stdio {
    /// Sends a start error in place of the output.
    pub(super) async fn refuse(&self, mut client: RawStream, why: &str) {
        let text = format!("{why}\r\n");
        let bytes = if self.framed {
            stdcopy::frame(Channel::Stdout, &[text.as_bytes()])
        } else {
            Bytes::from(text)
        };
        let _ = client.write_all(&bytes).await;
        let _ = client.shutdown().await;
    }

    pub(super) async fn run(
        mut self,
        client: RawStream,
        input: Option<mpsc::Sender<Bytes>>,
        mut output: Output,
    ) -> End {
        let (mut reader, mut writer) = tokio::io::split(client);
        let mut input_copy = std::pin::pin!(copy_input(&mut reader, input, self.escape.take()));
        let mut reads_input = true;
        loop {
            tokio::select! {
                piece = output.next() => {
                    let Some((stream, bytes)) = piece else { break };
                    if self.includes(stream) && write(&mut writer, stream, &bytes, self.framed).await.is_err() {
                        return End::Closed;
                    }
                }
                end = &mut input_copy, if reads_input => {
                    if end == End::Detached {
                        let _ = writer.shutdown().await;
                        return End::Detached;
                    }
                    if self.ends_with_input {
                        break;
                    }
                    reads_input = false;
                }
            }
        }
        let _ = writer.shutdown().await;
        End::Closed
    }

    fn includes(&self, channel: Channel) -> bool {
        match channel {
            Channel::Stdout => self.stdout,
            Channel::Stderr => self.stderr,
            Channel::SystemError => true,
        }
    }
}

async fn write(
    writer: &mut (impl AsyncWriteExt + Unpin),
    channel: Channel,
    bytes: &[u8],
    framed: bool,
) -> std::io::Result<()> {
    if framed {
        writer.write_all(&stdcopy::frame(channel, &[bytes])).await
    } else {
        writer.write_all(bytes).await
    }
}

/// Copies the client's input until it closes. Without an input it still reads, to detect
/// that the client has disconnected.
async fn copy_input(
    reader: &mut (impl AsyncReadExt + Unpin),
    input: Option<mpsc::Sender<Bytes>>,
    mut escape: Option<Escape>,
) -> End {
    let mut piece = vec![0_u8; PIECE];
    loop {
        let Ok(read @ 1..) = reader.read(&mut piece).await else {
            return End::Closed;
        };
        let bytes = piece.get(..read).unwrap_or_default();
        let (bytes, left) = match &mut escape {
            Some(escape) => escape.pass(bytes),
            None => (bytes.to_vec(), false),
        };
        if let Some(input) = input.as_ref().filter(|_| !bytes.is_empty()) {
            // The process may have exited; the connection then ends with its output.
            let _ = input.send(Bytes::from(bytes)).await;
        }
        if left {
            return End::Detached;
        }
    }
}
