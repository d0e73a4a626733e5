//! Archive from the standard input of a client: `docker build - < context.tar`.

use crate::Directory;
use crate::grpc::{Channel, Code, Status};
use crate::messages::session::Piece;
use bytes::{Buf, Bytes};
use futures_util::stream;
use http::{HeaderMap, HeaderValue};
use std::io::{self, Read};
use std::path::PathBuf;
use tokio::sync::mpsc;
use wsw_builder::files::context;

const PULL: &str = "/moby.upload.v1.Upload/Pull";
/// Pieces that are not unpacked yet; clients send at most 3 MiB in each.
const QUEUE: usize = 4;

/// Unpacks an archive into the directory `target`, which is created below `parent`. Returns its size.
pub async fn unpack(
    channel: &Channel,
    path: &str,
    parent: &Directory,
    target: PathBuf,
) -> Result<u64, Status> {
    let invalid = |_| Status::failed("the name of the archive is not valid");
    let mut metadata = HeaderMap::new();
    metadata.insert("urlpath", HeaderValue::from_str(path).map_err(invalid)?);
    let (sender, receiver) = mpsc::channel(QUEUE);
    let parent = parent.clone();
    let writer = tokio::task::spawn_blocking(move || {
        // Keeps the directory as long as this thread writes to it.
        let _parent = parent;
        std::fs::create_dir(&target).map_err(|error| format!("build directory: {error}"))?;
        let archive = Archive {
            receiver,
            piece: Bytes::new(),
        };
        context::unpack(archive, &target).map_err(|error| error.to_string())
    });
    let read = read(channel, metadata, sender).await;
    let written = writer
        .await
        .map_err(|error| Status::new(Code::INTERNAL, format!("a fault in the daemon: {error}")))?;
    // An interrupted archive may look complete.
    let bytes = read?;
    written.map(|()| bytes).map_err(Status::failed)
}

/// Passes the archive on until the client has sent all or the writer has finished.
async fn read(
    channel: &Channel,
    metadata: HeaderMap,
    sender: mpsc::Sender<Bytes>,
) -> Result<u64, Status> {
    let mut bytes = 0;
    let mut answers = channel.stream(PULL, metadata, stream::empty()).await?;
    while let Some(Piece { data }) = answers.next().await? {
        bytes += data.len() as u64;
        if sender.send(data).await.is_err() {
            break;
        }
    }
    Ok(bytes)
}

/// Received pieces as one stream for a thread that blocks.
struct Archive {
    receiver: mpsc::Receiver<Bytes>,
    piece: Bytes,
}

impl Read for Archive {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            match self.receiver.blocking_recv() {
                Some(piece) => self.piece = piece,
                None => return Ok(0),
            }
        }
        let length = buffer.len().min(self.piece.len());
        if let Some(buffer) = buffer.get_mut(..length) {
            self.piece.copy_to_slice(buffer);
        }
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_the_pieces_of_an_archive() {
        let (sender, receiver) = mpsc::channel(3);
        for piece in ["first ", "", "second"] {
            sender
                .blocking_send(Bytes::from_static(piece.as_bytes()))
                .unwrap();
        }
        drop(sender);
        let mut archive = Archive {
            receiver,
            piece: Bytes::new(),
        };
        let mut text = String::new();
        archive.read_to_string(&mut text).unwrap();
        assert_eq!(text, "first second");
    }
}
