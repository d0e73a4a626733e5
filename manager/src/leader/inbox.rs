//! Queues of the leader loop: API writes and workers' frames.
//!
//! Invariant: a full queue blocks its senders, and nothing is dropped silently. Writes and frames
//! have separate queues, so many writes cannot delay a heartbeat.

use std::net::IpAddr;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::DropGuard;
use wsw_api::Error;
use wsw_api::control::Request;
use wsw_api::entry::Outcome;
use wsw_api::id::NodeId;
use wsw_api::session::{ManagerFrame, WorkerFrame};

/// Capacity of the write queue; one group commit takes all of it.
pub const MAX_WRITES: usize = 1_024;
/// Capacity of the queue for frames of all workers.
pub const MAX_ARRIVALS: usize = 1_024;

/// Id of a worker's connection, unique within this process.
pub type ConnectionId = u64;

/// API write with the channel for its answer.
#[derive(Debug)]
pub struct QueuedWrite {
    pub request: Request,
    pub reply: oneshot::Sender<WriteOutcome>,
}

/// Result of a queued write.
#[derive(Debug)]
pub enum WriteOutcome {
    /// Final: the write was applied or rejected.
    Answer(wsw_api::Result<Outcome>),
    /// The write was not proposed and may be sent again under the same id.
    NotYet(Error),
    /// The write was proposed, but its outcome is unknown. It must be sent again under the same id.
    Unknown(String),
}

/// Identity and address of a worker on another node.
pub struct Origin {
    pub node: NodeId,
    /// Returns the current source address of its packets.
    pub addr: Box<dyn Fn() -> IpAddr + Send + Sync>,
}

impl std::fmt::Debug for Origin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Origin")
            .field("node", &self.node)
            .field("addr", &(self.addr)())
            .finish()
    }
}

/// Event of a worker's connection.
#[derive(Debug)]
pub enum Arrival {
    Opened(ConnectionId, WorkerLink),
    Frame(ConnectionId, WorkerFrame),
    Closed(ConnectionId),
    /// The machine of a node has answered a knock.
    Answer(NodeId),
}

/// Channel to a worker. Dropping it closes the connection.
#[derive(Debug)]
pub struct WorkerLink {
    pub frames: mpsc::Sender<ManagerFrame>,
    /// Worker's node, or `None` for the worker in this process.
    pub from: Option<Origin>,
    /// Stops the task that carries the worker's frames.
    pub _open: DropGuard,
}

/// Receiving ends of the queues.
pub struct Inbox {
    pub writes: mpsc::Receiver<QueuedWrite>,
    pub arrivals: mpsc::Receiver<Arrival>,
}

/// Sending ends of the queues.
#[derive(Debug, Clone)]
pub struct Outbox {
    pub writes: mpsc::Sender<QueuedWrite>,
    pub arrivals: mpsc::Sender<Arrival>,
}

/// Creates both ends.
pub fn channels() -> (Outbox, Inbox) {
    let (writes, queued) = mpsc::channel(MAX_WRITES);
    let (arrivals, arrived) = mpsc::channel(MAX_ARRIVALS);
    (
        Outbox { writes, arrivals },
        Inbox {
            writes: queued,
            arrivals: arrived,
        },
    )
}

impl Inbox {
    /// Refuses writes and closes workers' connections until `until` completes. Used while this
    /// manager does not lead.
    pub async fn refuse<T>(&mut self, reason: &Error, until: impl Future<Output = T>) -> T {
        tokio::pin!(until);
        loop {
            tokio::select! {
                biased;
                done = &mut until => return done,
                Some(queued) = self.writes.recv() => drop(queued.reply.send(WriteOutcome::NotYet(reason.clone()))),
                // The dropped connection closes, and its worker connects again.
                Some(_) = self.arrivals.recv() => {}
            }
        }
    }
}
