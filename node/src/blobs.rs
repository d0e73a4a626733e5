//! Server for parts of images, for the names of images and for compiled code.
//!
//! Owns: the server side of a `blob` stream (one request, one answer, then the bytes).
//! Invariants: only blobs that an image of this node needs, and code of its cache, are sent; large
//! blobs go to a few nodes at a time, and those pass them on, so that many nodes do not all load the
//! same blob from here; only a manager compiles for other nodes and names the digest of code.

use async_trait::async_trait;
use bytes::Bytes;
use std::io::{self, SeekFrom};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncSeekExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use wsw_api::code::CodeRequest;
use wsw_api::join::{BlobAnswer, BlobRequest, MAX_BLOB_FRAME};
use wsw_api::worker_only::IS_WORKER_ONLY;
use wsw_api::{NodeId, ServiceId};
use wsw_images::{CodeAnswer, Images};
use wsw_manager::Manager;
use wsw_net::{Connection, Error, FrameReceiver, FrameSender, Handler, RecvStream, SendStream};

/// Longest wait for the request on a new stream.
const FIRST_FRAME_TIMEOUT: Duration = Duration::from_secs(5);
/// Large blobs that are sent at a time: two nodes at full speed have it sooner than eight at a
/// quarter of it, and then there are three that can send it.
const UPLOADS: usize = 2;
/// Smaller blobs are sent without a permit.
const SMALL_BLOB: u64 = 256 << 10;
/// A permit is released so long after its blob was sent: by then the receiving node can send it,
/// too, and other nodes query both.
const PERMIT_RELEASE_DELAY: Duration = Duration::from_secs(1);
/// Bytes that are read from the disk at a time.
const CHUNK: usize = 64 << 10;

/// Length limit of the reason why a module does not compile, in bytes: half a frame.
const REFUSAL: usize = MAX_BLOB_FRAME / 2;

/// Sends parts of this node's images to other nodes.
#[derive(Clone)]
pub struct BlobServer {
    images: Arc<Images>,
    uploads: Arc<Semaphore>,
    manager: Option<Manager>,
}

impl BlobServer {
    /// Makes the server. On a manager it also compiles modules for other nodes.
    pub fn new(images: Arc<Images>, manager: Option<Manager>) -> Self {
        Self {
            images,
            uploads: Arc::new(Semaphore::new(UPLOADS)),
            manager,
        }
    }
}

#[async_trait]
impl Handler for BlobServer {
    async fn serve(&self, connection: Connection) {
        // The protocol limits the number of streams; all of them end with the connection.
        let mut running = JoinSet::new();
        let from = connection.peer().map(|peer| peer.node);
        while let Ok((send, receive)) = connection.accept().await {
            while running.try_join_next().is_some() {}
            let server = self.clone();
            running.spawn(async move {
                if let Err(error) = give(&server, from, send, receive).await {
                    tracing::debug!(%error, "blob transfer failed");
                }
            });
        }
    }
}

async fn give(
    server: &BlobServer,
    from: Option<NodeId>,
    send: SendStream,
    receive: RecvStream,
) -> Result<(), Error> {
    let asked = tokio::time::timeout(
        FIRST_FRAME_TIMEOUT,
        FrameReceiver::<BlobRequest>::new(receive, MAX_BLOB_FRAME).only(),
    )
    .await;
    let request = asked.map_err(|_| Error::Frame("no request came in time".into()))??;
    if !request.name.is_empty() {
        return name(server, send, &request.name).await;
    }
    if let Some(code) = &request.code {
        return self::code(server, from, send, code.clone(), request.look).await;
    }
    if let Some(service) = request.service {
        return Box::pin(self::service(server, send, service)).await;
    }
    let found = server
        .images
        .open_blob(&request.digest)
        .await
        .map_err(|error| Error::Lost(error.message))?;
    let mut answer = FrameSender::<BlobAnswer>::new(send, MAX_BLOB_FRAME);
    let Some((file, size)) = found else {
        answer.send(&BlobAnswer::Missing).await?;
        return answer.finish().await;
    };
    let permit = if size.saturating_sub(request.offset) > SMALL_BLOB {
        server.uploads.clone().try_acquire_owned().map(Some)
    } else {
        Ok(None)
    };
    let Ok(permit) = permit else {
        answer.send(&BlobAnswer::Busy).await?;
        return answer.finish().await;
    };
    answer.send(&BlobAnswer::Found { size }).await?;
    if request.look {
        return answer.finish().await;
    }
    let mut upload = Upload {
        blob: request.digest.clone(),
        sent: 0,
        permit,
    };
    copy(&request, file, answer.into_stream(), &mut upload.sent).await
}

/// Answers with the digest of the image that has this name here.
async fn name(server: &BlobServer, send: SendStream, name: &str) -> Result<(), Error> {
    let found = server
        .images
        .named(name)
        .map(|(digest, tagged_at)| BlobAnswer::Named {
            digest,
            tagged_at,
            provenance: server.images.provenance(name),
            is_renamed: server.images.is_renamed(name),
            is_own: server.images.decides_tag(name),
        });
    let mut answer = FrameSender::<BlobAnswer>::new(send, MAX_BLOB_FRAME);
    answer.send(&found.unwrap_or(BlobAnswer::Missing)).await?;
    answer.finish().await
}

/// Says that a service is gone, if this node is a manager that knows the current state.
async fn service(server: &BlobServer, send: SendStream, service: ServiceId) -> Result<(), Error> {
    let is_removed = match &server.manager {
        Some(manager) if !IS_WORKER_ONLY => {
            (manager.read().await).is_ok_and(|view| view.service(&service).is_none())
        }
        _ => false,
    };
    let found = match is_removed {
        true => BlobAnswer::Removed,
        false => BlobAnswer::Missing,
    };
    let mut answer = FrameSender::<BlobAnswer>::new(send, MAX_BLOB_FRAME);
    answer.send(&found).await?;
    answer.finish().await
}

/// Answers a request for compiled code. The code itself is requested by its digest.
async fn code(
    server: &BlobServer,
    from: Option<NodeId>,
    send: SendStream,
    request: CodeRequest,
    look: bool,
) -> Result<(), Error> {
    let found = if server.manager.is_some() && from.is_some() {
        let images = server.images.clone();
        // In a task of its own: other nodes may wait for the same code when this one is gone.
        tokio::spawn(async move { images.code_for(&request, look, from).await })
            .await
            .unwrap_or(CodeAnswer::Missing)
    } else {
        CodeAnswer::Missing
    };
    let mut answer = FrameSender::<BlobAnswer>::new(send, MAX_BLOB_FRAME);
    answer.send(&frame(found)).await?;
    answer.finish().await
}

fn frame(answer: CodeAnswer) -> BlobAnswer {
    match answer {
        CodeAnswer::Offer(offer) => BlobAnswer::Code(offer),
        CodeAnswer::Refused(mut why) => {
            why.truncate(why.floor_char_boundary(REFUSAL));
            BlobAnswer::Refused(why)
        }
        CodeAnswer::Busy => BlobAnswer::Busy,
        CodeAnswer::Missing => BlobAnswer::Missing,
    }
}

/// One blob that is being sent. It ends with its connection, which the receiver closes as soon as
/// it has everything.
struct Upload {
    blob: String,
    sent: u64,
    permit: Option<OwnedSemaphorePermit>,
}

impl Drop for Upload {
    fn drop(&mut self) {
        let Some(permit) = self.permit.take() else {
            return;
        };
        tracing::info!(
            blob = self.blob,
            sent = self.sent,
            "gave a part of an image to another node"
        );
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                tokio::time::sleep(PERMIT_RELEASE_DELAY).await;
                drop(permit);
            });
        }
    }
}

async fn copy(
    request: &BlobRequest,
    file: std::fs::File,
    mut stream: SendStream,
    sent: &mut u64,
) -> Result<(), Error> {
    let mut file = tokio::fs::File::from_std(file);
    let local = |error: io::Error| Error::Lost(format!("blob {}: {error}", request.digest));
    file.seek(SeekFrom::Start(request.offset))
        .await
        .map_err(local)?;
    loop {
        let mut piece = Vec::with_capacity(CHUNK);
        let read = (&mut file)
            .take(CHUNK as u64)
            .read_to_end(&mut piece)
            .await
            .map_err(local)?;
        if read == 0 {
            return stream.finish().await;
        }
        stream.write_chunk(Bytes::from(piece)).await?;
        *sent += read as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cuts_a_long_refusal_to_the_frame() {
        let BlobAnswer::Refused(why) = frame(CodeAnswer::Refused("é".repeat(MAX_BLOB_FRAME)))
        else {
            panic!("another answer");
        };
        assert_eq!(why.len(), REFUSAL);
        let odd = frame(CodeAnswer::Refused(format!("a{}", "é".repeat(REFUSAL))));
        assert!(matches!(odd, BlobAnswer::Refused(why) if why.len() == REFUSAL - 1));
    }
}
