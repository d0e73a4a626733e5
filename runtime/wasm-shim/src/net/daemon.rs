//! Requests to the daemon for tasks that are in overlay networks or have a store of the swarm.
//!
//! ```text
//! guest ──► TaskNet ──► Daemon ──► newest channel for requests ──► daemon
//!                         ▲                     │ answers
//!                         '───── handover ◄─────'
//! ```
//! Owns: the requests that have no answer yet.
//! Invariants: their number is limited, and each has a time limit: that of a call to a store is the
//! daemon's. Without a channel a request waits for the next one, because a daemon that is restarted comes back.
//! Never: opens a channel; the daemon does, when a task starts.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    os::fd::BorrowedFd,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::{oneshot, watch};
use wsw_api::{
    id::TaskId,
    shim::{GuestCall, GuestRequest, GuestResult},
};
use wsw_shim_common::seqpacket::Seqpacket;

/// Requests of one shim without an answer; further ones are refused. The daemon runs as many.
const MAX_PENDING: usize = 512;
/// Time for the daemon to open a channel: longer than its restart, and short enough for clients that
/// look up public DNS names meanwhile.
const CHANNEL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit of an answer. The daemon may ask several nodes to take a connection.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Channel to a daemon that answers requests.
pub type Channel = Arc<Seqpacket>;

/// See the module's documentation.
#[derive(Default)]
pub struct Daemon {
    /// Open channels, the newest last.
    channels: watch::Sender<Vec<Channel>>,
    pending: Mutex<BTreeMap<u64, oneshot::Sender<GuestResult>>>,
    next: AtomicU64,
}

impl Daemon {
    /// Sends requests over this channel until the result is dropped.
    pub fn attach(self: &Arc<Self>, channel: Channel) -> AttachedChannel {
        self.channels.send_modify(|open| open.push(channel.clone()));
        AttachedChannel {
            daemon: self.clone(),
            channel,
        }
    }

    /// Passes an answer to its caller, which may have given up.
    pub fn answer(&self, seq: u64, result: GuestResult) {
        let waiting = self.pending.lock().remove(&seq);
        waiting.map(|waiting| waiting.send(result));
    }

    /// Sends a request; none if the daemon is away or does not answer in time. The caller keeps its
    /// copy of the connection until the answer.
    pub async fn ask(
        &self,
        task: TaskId,
        call: GuestCall,
        connection: Option<BorrowedFd<'_>>,
    ) -> Option<GuestResult> {
        let channel = tokio::time::timeout(CHANNEL_TIMEOUT, self.channel())
            .await
            .ok()??;
        let seq = self.next.fetch_add(1, Ordering::Relaxed);
        let is_timed = call != GuestCall::KeyValue;
        let message = rmp_serde::to_vec_named(&GuestRequest { seq, task, call }).ok()?;
        let (answer, answered) = oneshot::channel();
        {
            let mut pending = self.pending.lock();
            if pending.len() >= MAX_PENDING {
                return Some(GuestResult::Busy);
            }
            pending.insert(seq, answer);
        }
        let _entry = PendingEntry { daemon: self, seq };
        let asking = async {
            channel.send(&message, connection.as_slice()).await.ok()?;
            answered.await.ok()
        };
        let mut channels = self.channels.subscribe();
        tokio::select! {
            biased;
            answer = asking => answer,
            () = tokio::time::sleep(ANSWER_TIMEOUT), if is_timed => None,
            _ = channels.wait_for(|open| !open.iter().any(|it| Arc::ptr_eq(it, &channel))) => None,
        }
    }

    /// Waits for an open channel.
    async fn channel(&self) -> Option<Channel> {
        let mut channels = self.channels.subscribe();
        let open = channels.wait_for(|open| !open.is_empty()).await.ok()?;
        open.last().cloned()
    }
}

/// Channel in use; dropped when it has closed.
pub struct AttachedChannel {
    daemon: Arc<Daemon>,
    channel: Channel,
}

impl Drop for AttachedChannel {
    fn drop(&mut self) {
        self.daemon
            .channels
            .send_modify(|open| open.retain(|other| !Arc::ptr_eq(other, &self.channel)));
    }
}

/// Removes a request from the table when it is dropped.
struct PendingEntry<'a> {
    daemon: &'a Daemon,
    seq: u64,
}

impl Drop for PendingEntry<'_> {
    fn drop(&mut self) {
        self.daemon.pending.lock().remove(&self.seq);
    }
}
