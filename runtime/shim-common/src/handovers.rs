//! Hands connections over to a shim: one message with one descriptor each, many concurrently.
//!
//! Owns: the channel to a shim, for Wasm tasks or for containers.
//! Invariants: the caller keeps its copy of the connection until the answer; a missing answer is an
//! error, never "none": the shim may have the connection, so no other shim may get it. A shim
//! answers before it reads a byte, so one that exits without an answer has not taken the
//! connection: all answers are read before the end of the socket counts.

use crate::seqpacket::{Seqpacket, is_closed};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::{
    CONTRACT, Handover, HandoverAnswer, HandoverOutcome, Loan, MAX_HANDOVER, OLDEST_HANDOVER,
};
use wsw_api::spec::Protocol;
use wsw_api::{ServiceId, TaskId};

/// Maximum number of unanswered handovers per shim; beyond it the shim counts as full.
const MAX_PENDING: usize = 1_024;
/// Time limit of an answer. A Wasm shim only reads its tables for it, the net shim connects to a
/// container for at most four seconds; a longer delay means that the shim hangs.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Outcome of a handover, with the socket of a loan.
pub type Reply = (HandoverOutcome, Option<OwnedFd>);
type Pending = Mutex<BTreeMap<u64, oneshot::Sender<Reply>>>;

/// Channel to one shim.
pub struct Handovers {
    socket: Arc<Seqpacket>,
    pending: Arc<Pending>,
    next: AtomicU64,
    /// Version of the contract that the shim accepts.
    contract: u32,
    /// Cancelled when the socket has closed.
    closed: CancellationToken,
}

impl Handovers {
    pub fn connect(path: &Path) -> Result<Self> {
        let socket = Seqpacket::connect(path)
            .map_err(|e| Error::io(format_args!("connect to {}", path.display()), &e))?;
        Ok(Self::new(socket))
    }

    pub fn new(socket: Seqpacket) -> Self {
        let socket = Arc::new(socket);
        let pending = Arc::new(Pending::default());
        let closed = CancellationToken::new();
        tokio::spawn(receive(socket.clone(), pending.clone(), closed.clone()));
        Self {
            socket,
            pending,
            next: AtomicU64::new(1),
            contract: CONTRACT,
            closed,
        }
    }

    /// Sets the version of the shim's contract.
    pub fn speaking(mut self, contract: u32) -> Self {
        self.contract = contract.max(OLDEST_HANDOVER);
        self
    }

    /// True if the channel has closed; the shim may still run and accept a new one.
    pub fn is_closed(&self) -> bool {
        self.closed.is_cancelled()
    }

    /// Offers a connection. Unless the answer is [`HandoverOutcome::Taken`] the caller still has
    /// it. None if the shim exited without taking it.
    pub async fn offer(
        &self,
        service: ServiceId,
        port: (Protocol, u16),
        client: SocketAddr,
        conn: BorrowedFd<'_>,
    ) -> Result<Option<HandoverOutcome>> {
        self.offer_to(service, None, port, client, conn).await
    }

    /// Offers a connection to one task of the service, under the same conditions.
    pub async fn offer_to(
        &self,
        service: ServiceId,
        task: Option<TaskId>,
        port: (Protocol, u16),
        client: SocketAddr,
        conn: BorrowedFd<'_>,
    ) -> Result<Option<HandoverOutcome>> {
        let reply = self.send(self.handover(service, task, port, client), conn);
        Ok(reply.await?.map(|(outcome, _)| outcome))
    }

    /// Offers the connection of a task's health check, which the task takes in standby, too.
    pub async fn offer_probe(
        &self,
        service: ServiceId,
        task: TaskId,
        port: u16,
        conn: BorrowedFd<'_>,
    ) -> Result<Option<HandoverOutcome>> {
        let client = (Ipv4Addr::LOCALHOST, 0).into();
        let handover = Handover {
            is_probe: true,
            ..self.handover(service, Some(task), (Protocol::Tcp, port), client)
        };
        Ok(self.send(handover, conn).await?.map(|(outcome, _)| outcome))
    }

    /// Offers a connection of the gateway, or [borrows](Handover::loan) a socket in its place.
    pub async fn borrow(
        &self,
        (service, task): (ServiceId, TaskId),
        port: u16,
        loan: Loan,
        conn: BorrowedFd<'_>,
    ) -> Result<Option<Reply>> {
        let client = wsw_api::gateway::CLIENT;
        let handover = Handover {
            loan: Some(loan),
            ..self.handover(service, Some(task), (Protocol::Tcp, port), client)
        };
        self.send(handover, conn).await
    }

    /// Sends a message that has no descriptor and gets no answer.
    pub async fn notify(&self, message: &impl serde::Serialize) -> std::io::Result<()> {
        let message = rmp_serde::to_vec_named(message).map_err(std::io::Error::other)?;
        self.socket.send(&message, &[]).await
    }

    fn handover(
        &self,
        service: ServiceId,
        task: Option<TaskId>,
        (protocol, port): (Protocol, u16),
        client: SocketAddr,
    ) -> Handover {
        Handover {
            contract: self.contract,
            seq: self.next.fetch_add(1, Ordering::Relaxed),
            service,
            port,
            protocol,
            client,
            task,
            is_probe: false,
            loan: None,
        }
    }

    async fn send(&self, handover: Handover, conn: BorrowedFd<'_>) -> Result<Option<Reply>> {
        let (seq, message) = (handover.seq, rmp_serde::to_vec_named(&handover));
        let message = message.map_err(|error| Error::Invalid(format!("handover: {error}")))?;
        let (answer, answered) = oneshot::channel();
        {
            let mut pending = self.pending.lock();
            if pending.len() >= MAX_PENDING {
                return Ok(Some((HandoverOutcome::Full, None)));
            }
            // The table is cleared once at the end, under this lock.
            if self.is_closed() {
                return Ok(None);
            }
            pending.insert(seq, answer);
        }
        let _cleanup = PendingEntry {
            pending: &self.pending,
            seq,
        };
        match self.socket.send(&message, &[conn]).await {
            Ok(()) => {}
            Err(error) if is_closed(&error) => return Ok(None),
            Err(error) => return Err(Error::io("hand over a connection", &error)),
        }
        match tokio::time::timeout(ANSWER_TIMEOUT, answered).await {
            Ok(answer) => Ok(answer.ok()),
            Err(_) => Err(Error::Temporary(
                "the shim does not answer a handover".into(),
            )),
        }
    }
}

/// The channel closes with its last user: the gateway replaces its channels.
impl Drop for Handovers {
    fn drop(&mut self) {
        let _ = rustix::net::shutdown(&*self.socket, rustix::net::Shutdown::Write);
    }
}

/// Removes an entry of the table when it is dropped.
struct PendingEntry<'a> {
    pending: &'a Pending,
    seq: u64,
}

impl Drop for PendingEntry<'_> {
    fn drop(&mut self) {
        self.pending.lock().remove(&self.seq);
    }
}

/// Passes each answer to its caller until the socket closes, which it does with the shim. Remaining
/// callers then learn that their connection was not taken.
async fn receive(socket: Arc<Seqpacket>, pending: Arc<Pending>, closed: CancellationToken) {
    while let Ok(Some(mut message)) = socket.receive_message(MAX_HANDOVER).await {
        match rmp_serde::from_slice::<HandoverAnswer>(&message.bytes) {
            // No descriptor was free for the lent socket.
            Ok(answer) if message.is_truncated => drop(pending.lock().remove(&answer.seq)),
            Ok(answer) => {
                let waiting = pending.lock().remove(&answer.seq);
                // The caller may have timed out: its connection is closed then.
                waiting.map(|waiting| waiting.send((answer.outcome, message.descriptors.pop())));
            }
            Err(error) => tracing::warn!(%error, "invalid handover answer"),
        }
    }
    let mut pending = pending.lock();
    closed.cancel();
    pending.clear();
}

/// Answers a handover, unless the other end has exited.
pub async fn answer(
    channel: &Seqpacket,
    seq: u64,
    outcome: HandoverOutcome,
    lent: Option<BorrowedFd<'_>>,
) -> std::io::Result<()> {
    let answer = HandoverAnswer { seq, outcome };
    let answer = rmp_serde::to_vec_named(&answer).map_err(std::io::Error::other)?;
    match channel.send(&answer, lent.as_slice()).await {
        Err(error) if !is_closed(&error) => Err(error),
        _ => Ok(()),
    }
}
