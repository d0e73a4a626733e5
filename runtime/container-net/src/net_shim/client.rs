//! Commands to a running net shim.
//!
//! Owns: the control socket, the assignment of answers to commands.
//! Invariants: commands are sent in the order of the calls; at most [`MAX_PENDING`] wait for their
//! answers; a slow process is waited for; a call to one that hangs is a temporary error and closes the
//! connection, so that the process is replaced.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::overlay::shim::{Answer, Command, MAX_MESSAGE, Request, Response, State};
use wsw_api::runtime::{Error, Result};
use wsw_shim_common::liveness;
use wsw_shim_common::seqpacket::Seqpacket;

/// Commands without an answer, above the number of a node's containers: each may drain for half a
/// minute. Further ones wait.
const MAX_PENDING: usize = 4_096;
/// Time after which a missing answer is a reason to look at the process: it only changes its tables.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Pending(Mutex<BTreeMap<u64, oneshot::Sender<Answer>>>);

impl Pending {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, oneshot::Sender<Answer>>> {
        self.0.lock()
    }

    /// Closes the connection for all callers.
    fn close(&self, closed: &CancellationToken) {
        let mut pending = self.lock();
        closed.cancel();
        pending.clear();
    }
}

/// Connection to a net shim.
pub(super) struct Control {
    socket: Arc<Seqpacket>,
    pending: Arc<Pending>,
    room: Semaphore,
    /// Number of the next command; locked while one is sent.
    next: tokio::sync::Mutex<u64>,
    /// Cancelled when the socket has closed, or is not used any more.
    closed: CancellationToken,
    /// Time limit of an answer.
    limit: Duration,
    _receiving: AbortOnDropHandle<()>,
}

impl Drop for Control {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

impl Control {
    pub(super) fn connect(path: &Path) -> io::Result<Self> {
        let socket = Arc::new(Seqpacket::connect(path)?);
        let pending = Arc::new(Pending::default());
        let closed = CancellationToken::new();
        let receiving = receive(socket.clone(), pending.clone(), closed.clone());
        Ok(Self {
            _receiving: AbortOnDropHandle::new(tokio::spawn(receiving)),
            socket,
            pending,
            room: Semaphore::new(MAX_PENDING),
            next: tokio::sync::Mutex::new(1),
            closed,
            limit: ANSWER_TIMEOUT,
        })
    }

    /// Process id of the shim; none if it is this process, as in tests.
    pub(super) fn pid(&self) -> Option<u32> {
        self.socket.peer().filter(|pid| *pid != std::process::id())
    }

    /// Token that is cancelled when the connection has closed.
    pub(super) fn closed(&self) -> &CancellationToken {
        &self.closed
    }

    /// Closes the connection. The process may still run and accept a new one.
    pub(super) fn close(&self) {
        self.pending.close(&self.closed);
    }

    /// Sends a command and returns its answer.
    pub(super) async fn call(&self, command: Command, descriptors: &[OwnedFd]) -> Result<Answer> {
        let limit = match &command {
            Command::Drain { limit_ms, .. } | Command::Bypass { limit_ms, .. } => {
                self.limit + Duration::from_millis(*limit_ms)
            }
            _ => self.limit,
        };
        let hung = async {
            tokio::time::sleep(limit).await;
            if let Some(pid) = self.pid() {
                Box::pin(liveness::hung(pid)).await;
            }
        };
        tokio::select! {
            biased;
            answer = self.exchange(command, descriptors) => answer,
            () = hung => {
                self.close();
                Err(Error::Temporary("the net shim hangs".into()))
            }
        }
    }

    async fn exchange(&self, command: Command, descriptors: &[OwnedFd]) -> Result<Answer> {
        let exited = || Error::Temporary("the net shim has ended".into());
        let _room = self.room.acquire().await.map_err(|_| exited())?;
        let (answer, answered) = oneshot::channel();
        let mut next = self.next.lock().await;
        let seq = *next;
        let message = rmp_serde::to_vec_named(&Request { seq, command });
        let message = message.map_err(|error| Error::Invalid(format!("net shim: {error}")))?;
        if message.len() > MAX_MESSAGE {
            return Err(Error::Invalid(format!(
                "net shim: a command of {} bytes is too long",
                message.len()
            )));
        }
        *next += 1;
        {
            let mut pending = self.pending.lock();
            // The table is cleared once at the end, under this lock.
            if self.closed.is_cancelled() {
                return Err(exited());
            }
            pending.insert(seq, answer);
        }
        let _entry = PendingEntry {
            pending: &self.pending,
            seq,
        };
        let descriptors = descriptors.iter().map(AsFd::as_fd).collect::<Vec<_>>();
        let sent = self.socket.send(&message, &descriptors).await;
        sent.map_err(|e| Error::io("send a command to the net shim", &e))?;
        drop(next);
        answered.await.map_err(|_| exited())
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

/// Passes each answer to its caller until the socket closes.
async fn receive(socket: Arc<Seqpacket>, pending: Arc<Pending>, closed: CancellationToken) {
    let mut buffer = vec![0; MAX_MESSAGE];
    // Parts of one state follow each other.
    let mut state = State::default();
    while let Ok(length @ 1..) = socket.receive(&mut buffer).await {
        let bytes = buffer.get(..length).unwrap_or_default();
        match rmp_serde::from_slice::<Response>(bytes) {
            Ok(Response { seq, answer }) => {
                let answer = match answer {
                    Answer::StatePart(part) => {
                        state.extend(part);
                        continue;
                    }
                    Answer::State(last) => {
                        state.extend(last);
                        Answer::State(std::mem::take(&mut state))
                    }
                    answer => answer,
                };
                let waiting = pending.lock().remove(&seq);
                if let Some(waiting) = waiting {
                    // The caller may have timed out.
                    let _ = waiting.send(answer);
                }
            }
            Err(error) => tracing::warn!(%error, "invalid answer of the net shim"),
        }
    }
    pending.close(&closed);
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::net::{AddressFamily, SocketAddrUnix, SocketType};

    #[tokio::test]
    async fn a_missing_answer_ends_the_connection() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("shim.sock");
        let kind = SocketType::SEQPACKET;
        let silent = rustix::net::socket(AddressFamily::UNIX, kind, None).unwrap();
        rustix::net::bind(&silent, &SocketAddrUnix::new(&path).unwrap()).unwrap();
        rustix::net::listen(&silent, 1).unwrap();
        let mut control = Control::connect(&path).unwrap();
        control.limit = Duration::from_millis(1);
        let error = control.call(Command::State, &[]).await.unwrap_err();
        assert!(error.is_temporary(), "{error}");
        assert!(control.closed().is_cancelled());
    }
}
