//! Copies the bytes of a relayed connection in both directions.
//!
//! ```text
//!   socket ──up──> stream        an end of one side is passed on as an end; the other direction continues
//!   socket <─down─ stream        a reset of one side is passed on as a reset of both directions
//! ```
//! Invariants: a socket or stream that was not closed in an orderly way is reset, even when this
//! task is dropped. There is no idle time-out. When one side stops accepting bytes, only that
//! direction closes: bytes it sent before are still delivered.

use bytes::{Bytes, BytesMut};
use socket2::SockRef;
use std::io::{self, IoSlice};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use wsw_net::{RecvStream, SendStream};

/// Bytes read from a socket at a time; also the buffer's size per connection.
const CHUNK: usize = 32 << 10;
/// A buffer with less free space is replaced.
const LEAST_ROOM: usize = 4 << 10;
/// Maximum number of chunks (one packet each) written to a socket at a time.
const MAX_CHUNKS: usize = 32;
/// A socket that neither accepts nor sends bytes was reset. This is the time its last bytes have to
/// arrive at the other node.
const LAST_BYTES_TIMEOUT: Duration = Duration::from_millis(200);

/// End of a direction without a reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// All bytes were delivered.
    Whole,
    /// The receiving side accepts no more bytes.
    Stopped,
}

/// The connection is broken in both directions.
#[derive(Debug)]
struct Reset;

/// Copies until both directions have closed.
pub async fn copy_both_ways(mut socket: TcpStream, send: SendStream, receive: RecvStream) {
    // From here on closing the socket resets the connection, unless both directions closed in order.
    let _ = SockRef::from(&socket).set_linger(Some(Duration::ZERO));
    let write_failed = AtomicBool::new(false);
    let (reader, writer) = socket.split();
    let ends = tokio::try_join!(
        copy_to_stream(reader, send, &write_failed),
        copy_to_socket(receive, writer, &write_failed)
    );
    if let Ok((_, End::Whole)) = ends {
        let _ = SockRef::from(&socket).set_linger(None);
    }
}

async fn copy_to_stream(
    mut reader: ReadHalf<'_>,
    mut send: SendStream,
    write_failed: &AtomicBool,
) -> Result<End, Reset> {
    let mut buffer = BytesMut::with_capacity(CHUNK);
    loop {
        if buffer.capacity() < LEAST_ROOM {
            buffer = BytesMut::with_capacity(CHUNK);
        }
        match reader.read_buf(&mut buffer).await {
            Ok(0) if write_failed.load(Ordering::Relaxed) => {
                tokio::time::sleep(LAST_BYTES_TIMEOUT).await;
                return Err(Reset);
            }
            Ok(0) => return Ok(send.finish().await.map_or(End::Stopped, |()| End::Whole)),
            Ok(_) => {}
            Err(_) => return Err(Reset),
        }
        if send.write_chunk(buffer.split().freeze()).await.is_err() {
            return Ok(End::Stopped);
        }
    }
}

async fn copy_to_socket(
    mut receive: RecvStream,
    mut writer: WriteHalf<'_>,
    write_failed: &AtomicBool,
) -> Result<End, Reset> {
    let mut pieces: [Bytes; MAX_CHUNKS] = std::array::from_fn(|_| Bytes::new());
    loop {
        let count = match receive.read_pieces(&mut pieces).await {
            Ok(Some(count)) => count,
            Ok(None) => {
                return Ok(writer
                    .shutdown()
                    .await
                    .map_or(End::Stopped, |()| End::Whole));
            }
            Err(_) => return Err(Reset),
        };
        if write(&mut writer, pieces.get_mut(..count).unwrap_or_default())
            .await
            .is_err()
        {
            write_failed.store(true, Ordering::Relaxed);
            return Ok(End::Stopped);
        }
    }
}

/// Writes all chunks and releases them.
async fn write(writer: &mut WriteHalf<'_>, pieces: &mut [Bytes]) -> io::Result<()> {
    let mut slices = [IoSlice::new(&[]); MAX_CHUNKS];
    let mut used = 0;
    for (slice, piece) in slices.iter_mut().zip(pieces.iter()) {
        *slice = IoSlice::new(piece);
        used += 1;
    }
    let mut left = slices.get_mut(..used).unwrap_or_default();
    while !left.is_empty() {
        match writer.write_vectored(left).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => IoSlice::advance_slices(&mut left, written),
        }
    }
    pieces.iter_mut().for_each(|piece| *piece = Bytes::new());
    Ok(())
}
