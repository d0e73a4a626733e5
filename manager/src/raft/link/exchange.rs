//! One request or snapshot and its reply, on a stream of an open connection.

use crate::raft::snapshot::Reader;
use crate::raft::transport::Failure;
use crate::raft::types::RaftId;
use crate::raft::wire::{MAX_REPLY, MAX_REQUEST, PeerRequest, Reply};
use bytes::Bytes;
use std::time::Duration;
use tokio::time::timeout;
use wsw_net::{Connection, Error, FrameReceiver, FrameSender, RecvStream};

/// Size of the pieces in which a snapshot is sent.
const PIECE: usize = 256 << 10;
/// Longest pause while sending a snapshot. Its size does not matter.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for installing a snapshot after its last byte. A gigabyte takes a fraction of it.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(120);

/// Sends one request on a new stream and waits for the answer.
pub(super) async fn request(
    connection: &Connection,
    request: &PeerRequest,
) -> Result<Reply, Error> {
    let (send, receive) = connection.open().await?;
    let mut sender = FrameSender::<PeerRequest>::new(send, MAX_REQUEST);
    sender.send(request).await?;
    answered(sender, receive).await
}

/// Closes the request's stream without waiting for its acknowledgement.
async fn answered(sender: FrameSender<PeerRequest>, receive: RecvStream) -> Result<Reply, Error> {
    let finish = sender.finish();
    let answer = FrameReceiver::<Reply>::new(receive, MAX_REPLY).only();
    tokio::pin!(finish, answer);
    tokio::select! {
        biased;
        _ = &mut finish => {}
        reply = &mut answer => return reply,
    }
    answer.await
}

/// Sends a snapshot after its request, and waits until it is installed.
pub(super) async fn snapshot(
    connection: &Connection,
    to: RaftId,
    request: &PeerRequest,
    mut reader: Reader,
) -> Result<Reply, Failure> {
    let away = |error: Error| Failure::Away(to, error.to_string());
    let lost = |error: Error| Failure::Lost(to, error.to_string());
    let (send, receive) = connection.open().await.map_err(away)?;
    let mut sender = FrameSender::<PeerRequest>::new(send, MAX_REQUEST);
    sender.send(request).await.map_err(lost)?;
    let mut stream = sender.into_stream();
    loop {
        let (next, piece) = tokio::task::spawn_blocking(move || read_piece(reader))
            .await
            .map_err(|err| Failure::Lost(to, err.to_string()))?;
        reader = next;
        let piece = piece.map_err(|err| Failure::Lost(to, err.to_string()))?;
        if piece.is_empty() {
            break;
        }
        let sent = timeout(PROGRESS_TIMEOUT, stream.write_chunk(piece)).await;
        sent.unwrap_or_else(|_| {
            Err(Error::Lost(format!(
                "nothing of the snapshot was taken for {PROGRESS_TIMEOUT:?}"
            )))
        })
        .map_err(lost)?;
    }
    let answer = async {
        stream.finish().await?;
        FrameReceiver::<Reply>::new(receive, MAX_REPLY).only().await
    };
    timeout(INSTALL_TIMEOUT, answer)
        .await
        .unwrap_or_else(|_| Err(Error::Lost("the snapshot was not installed in time".into())))
        .map_err(lost)
}

fn read_piece(mut reader: Reader) -> (Reader, std::io::Result<Bytes>) {
    let mut piece = vec![0; PIECE];
    let read = std::io::Read::read(&mut reader, &mut piece).map(|count| {
        piece.truncate(count);
        Bytes::from(piece)
    });
    (reader, read)
}
