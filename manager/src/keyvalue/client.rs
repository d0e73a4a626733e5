//! A node's client for the key-value stores of the swarm.
//!
//! Owns: the batches, their serial numbers, and the retries.
//! Invariants: one batch is in flight, and the writes that arrive meanwhile form the next. A batch keeps
//! its id for all attempts, whichever manager they reach.

use async_trait::async_trait;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::keyvalue::{Batch, BatchId, Call, MAX_BATCH_BYTES, Reply, Request, Response};
use wsw_api::{Error, Result};

/// Time for which a request is repeated while no leader answers. Elections take far less.
const KEYVALUE_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Writes that wait for a batch, and the most that one has. Further callers wait.
const MAX_QUEUED: usize = 256;
/// Serial numbers that a new daemon process skips. Its predecessor's last batches may still be on their
/// way, and are refused from then on.
const STRIDE: u64 = 1 << 20;

/// The way from a node to its managers.
#[async_trait]
pub trait ManagerLink: Send + Sync + 'static {
    /// Makes one attempt. After a retryable error the next one may take another manager.
    async fn ask(&self, request: &Request) -> Result<Response>;
}

type Queued = (Call, oneshot::Sender<Result<Reply>>);

/// See the module's documentation.
pub struct KeyValueClient {
    link: Arc<dyn ManagerLink>,
    writes: mpsc::Sender<Queued>,
    _writer: AbortOnDropHandle<()>,
}

impl KeyValueClient {
    /// Starts the client of a daemon process; `writer` is a random number.
    pub fn new(link: Arc<dyn ManagerLink>, writer: u64) -> Self {
        let (writes, queued) = mpsc::channel(MAX_QUEUED);
        let writing = write_all(link.clone(), BatchId { writer, serial: 0 }, queued);
        Self {
            link,
            writes,
            _writer: AbortOnDropHandle::new(tokio::spawn(writing)),
        }
    }

    /// Carries out a call. A write that fails for lack of a leader may have been applied.
    pub async fn call(&self, call: Call) -> Result<Reply> {
        call.operation.check()?;
        if !call.operation.is_write() {
            return match ask(&*self.link, &Request::Read(call)).await? {
                Response::Read(reply) => Ok(reply),
                Response::Written(_) => Err(mismatch()),
            };
        }
        let (reply, replied) = oneshot::channel();
        // Without a writer the reply is dropped, too.
        let _ = self.writes.send((call, reply)).await;
        (replied.await).unwrap_or_else(|_| Err(Error::unavailable("the daemon stops")))
    }
}

fn mismatch() -> Error {
    Error::internal("a manager answered another question")
}

async fn ask(link: &dyn ManagerLink, request: &Request) -> Result<Response> {
    let begun = Instant::now();
    loop {
        match link.ask(request).await {
            Err(error) if error.is_retryable() && begun.elapsed() < KEYVALUE_TIMEOUT => {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            answer => return answer,
        }
    }
}

async fn write_all(link: Arc<dyn ManagerLink>, mut id: BatchId, mut queue: mpsc::Receiver<Queued>) {
    let mut waiting: Vec<Queued> = Vec::new();
    loop {
        if waiting.is_empty() && queue.recv_many(&mut waiting, MAX_QUEUED).await == 0 {
            return;
        }
        waiting.retain(|(_, reply)| !reply.is_closed());
        let mut bytes = 0;
        let fitting = waiting.iter().take_while(|(call, _)| {
            bytes += call.size();
            bytes <= MAX_BATCH_BYTES
        });
        let count = fitting.count();
        let (calls, senders): (Vec<_>, Vec<_>) = waiting.drain(..count).unzip();
        let replies = write(&*link, &mut id, calls).await;
        for (at, sender) in senders.into_iter().enumerate() {
            let reply = replies.as_ref().map_err(Error::clone);
            let reply = reply.and_then(|all| all.get(at).cloned().ok_or_else(mismatch));
            // The guest may be gone.
            let _ = sender.send(reply.flatten());
        }
    }
}

/// Sends one batch. The first of a process has the serial number 0, and only learns the last one.
async fn write(
    link: &dyn ManagerLink,
    id: &mut BatchId,
    calls: Vec<Call>,
) -> Result<Vec<Result<Reply>>> {
    loop {
        let sent = *id;
        id.serial += u64::from(sent.serial > 0);
        let calls = calls.clone();
        match ask(link, &Request::Write(Batch { id: sent, calls })).await {
            Ok(Response::Written(receipt)) if sent.serial > 0 && receipt.batch == sent => {
                return Ok(receipt.replies.clone());
            }
            Ok(Response::Written(other)) => id.serial = other.batch.serial + STRIDE,
            Ok(Response::Read(_)) => return Err(mismatch()),
            Err(error) if error.is_retryable() => {
                return Err(Error::unavailable(format!(
                    "the write may or may not have happened: {error}"
                )));
            }
            Err(error) => return Err(error),
        }
    }
}
