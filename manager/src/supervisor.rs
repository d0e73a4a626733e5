//! Life cycle of the manager: opens Raft, runs the leader loop while elected, reopens Raft after a
//! storage error and with a state that replaces its own.
//!
//! Owns: the manager's thread and Raft's runtime.
//! Invariants: a storage error never stops the manager; while it cannot lead, writes are answered
//! with the reason; at the end everything is synced.
//! Never: decides (`leader`).

use crate::errors::{NO_LEADER, describe};
use crate::files;
use crate::leader::inbox::Inbox;
use crate::leader::{Exit, Leader, Settings, members};
use crate::raft::RaftOf;
use crate::raft::machine::View;
use crate::raft::network::Network;
use crate::raft::node::{Node, RaftConfig};
use crate::raft::types::Command;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::async_runtime::AsyncRuntime;
use parking_lot::RwLock;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};
use wsw_api::Error;
use wsw_api::entry::Entry;
use wsw_planner::Store;

/// Threads of Raft's runtime. With two, applying a large entry does not delay votes and heartbeats.
const RAFT_THREADS: usize = 2;
/// Pause between attempts to reopen Raft after a storage error: long enough to spare a failing
/// disk, short enough for a user who frees space.
const REOPEN_DELAY: Duration = Duration::from_secs(1);
/// Grace period for an election. It is longer than an election on a LAN with a majority; until it
/// ends, writes and workers wait instead of being refused.
const ELECTION_GRACE_PERIOD: Duration = Duration::from_millis(500);
/// Pause of a new leader between attempts to confirm its leadership.
const CONFIRM_RETRY_DELAY: Duration = Duration::from_millis(5);
/// Handle of the running Raft, shared with readers.
pub struct CurrentRaft<RT: AsyncRuntime>(Arc<RwLock<Option<RaftOf<RT>>>>);

impl<RT: AsyncRuntime> Clone for CurrentRaft<RT> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<RT: AsyncRuntime> Default for CurrentRaft<RT> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<RT: AsyncRuntime> CurrentRaft<RT> {
    /// Returns the running Raft, or `None` while it is being reopened.
    pub fn get(&self) -> Option<RaftOf<RT>> {
        self.0.read().clone()
    }

    fn set(&self, raft: Option<RaftOf<RT>>) {
        *self.0.write() = raft;
    }
}

/// Kind of a manager's first start.
pub enum Start {
    /// Creates a cluster with this first entry.
    New { addr: String, entry: Box<Entry> },
    /// Opens an existing `raft/` directory; it may be empty until a leader sends the state.
    Existing,
}

/// Result of a manager's first start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartOutcome {
    /// It is the only manager, leads, and has applied everything that was committed.
    Alone,
    /// There are other managers, and an election follows.
    WithOthers,
    /// The disk is full or does not respond; the manager keeps retrying.
    Delayed,
}

/// Runtime of Raft: threads of its own or, in a simulation, the manager's.
pub enum RaftRuntime {
    Own(Runtime),
    Caller,
}

impl RaftRuntime {
    async fn on<T: Send + 'static>(
        &self,
        future: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        match self {
            Self::Own(runtime) => runtime.spawn(future).await.map_err(io::Error::other)?,
            Self::Caller => future.await,
        }
    }
}

/// Starts Raft's own threads.
pub fn raft_threads() -> io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(RAFT_THREADS)
        .thread_name("raft")
        .enable_all()
        .build()
}

/// Everything that the manager's thread works with.
pub struct Supervisor<RT: AsyncRuntime> {
    pub raft_config: RaftConfig,
    pub settings: Settings,
    pub view: Arc<View>,
    pub current: CurrentRaft<RT>,
    pub network: Network,
    pub inbox: Inbox,
    pub stop: CancellationToken,
}

impl<RT: AsyncRuntime> Supervisor<RT> {
    /// Starts the thread. `ready` receives the result of the first start.
    pub fn spawn(
        self,
        raft: Runtime,
        start: Start,
        ready: oneshot::Sender<io::Result<StartOutcome>>,
    ) -> io::Result<(tokio::runtime::Handle, std::thread::JoinHandle<()>)> {
        let raft = RaftRuntime::Own(raft);
        let own = Builder::new_current_thread().enable_all().build()?;
        let handle = own.handle().clone();
        let thread = std::thread::Builder::new()
            .name("manager".into())
            .spawn(move || {
                own.block_on(self.run(&raft, start, ready));
                // Only timers are left of Raft here.
                if let RaftRuntime::Own(raft) = raft {
                    raft.shutdown_background();
                }
            })?;
        Ok((handle, thread))
    }

    /// Runs on the caller's runtime until the manager is stopped.
    pub async fn run(
        mut self,
        raft: &RaftRuntime,
        start: Start,
        ready: oneshot::Sender<io::Result<StartOutcome>>,
    ) {
        let again = matches!(start, Start::Existing);
        let node = match self.open(raft).await {
            Ok(node) => node,
            // Damage or a wrong key needs the user; a full disk is waited out.
            Err(err) if again && is_full(&err) => {
                let _gone = ready.send(Ok(StartOutcome::Delayed));
                if let Some(node) = self.open_again(raft, err.to_string()).await {
                    self.serve(raft, node).await;
                }
                return;
            }
            Err(err) => return drop(ready.send(Err(err))),
        };
        let begun = match begin(&node, &start).await {
            Ok(begun) => begun,
            Err(err) if again => {
                error!(%err, "Raft failed to start; reopening");
                StartOutcome::Delayed
            }
            Err(err) => {
                close(raft, node).await;
                return drop(ready.send(Err(err)));
            }
        };
        if begun == StartOutcome::Alone {
            self.view.has_led.store(true, Ordering::SeqCst);
        }
        self.current.set(Some(node.raft.clone()));
        let _gone = ready.send(Ok(begun));
        self.serve(raft, node).await;
    }

    async fn open(&self, raft: &RaftRuntime) -> io::Result<Node<RT>> {
        let (raft_config, view, network) = (
            self.raft_config.clone(),
            self.view.clone(),
            self.network.clone(),
        );
        raft.on(async move { Node::open(&raft_config, view, network).await })
            .await
    }

    async fn serve(&mut self, raft: &RaftRuntime, mut node: Node<RT>) {
        loop {
            self.current.set(Some(node.raft.clone()));
            self.view.storage_error.send_replace(None);
            let view = self.view.clone();
            let result = tokio::select! {
                biased;
                result = self.lead(&node) => Some(result),
                () = view.divergence.received() => None,
            };
            self.current.set(None);
            close(raft, node).await;
            let reason = match result {
                Some(Ok(())) => return,
                Some(Err(reason)) => reason,
                None => match self.open(raft).await {
                    Ok(opened) => {
                        node = opened;
                        continue;
                    }
                    Err(err) => describe(&err),
                },
            };
            error!(%reason, "Raft stopped; reopening");
            match self.open_again(raft, reason).await {
                Some(opened) => node = opened,
                None => return,
            }
            info!("Raft reopened");
        }
    }

    /// Reopens Raft, retrying until it succeeds. Returns `None` when the manager is stopped.
    async fn open_again(&mut self, raft: &RaftRuntime, mut reason: String) -> Option<Node<RT>> {
        loop {
            self.view.storage_error.send_replace(Some(reason.clone()));
            let refusal = Error::unavailable(format!(
                "this manager's state cannot be written: {reason}; it goes on by itself once that is over"
            ));
            let stop = self.stop.clone();
            let pause = async {
                tokio::select! { biased; () = stop.cancelled() => true, () = tokio::time::sleep(REOPEN_DELAY) => false }
            };
            if self.inbox.refuse(&refusal, pause).await {
                return None;
            }
            let err = match self.open(raft).await {
                Ok(node) => match node.stand_if_alone().await {
                    Ok(_) => return Some(node),
                    Err(err) => {
                        close(raft, node).await;
                        err
                    }
                },
                Err(err) => err,
            };
            reason = describe(&err);
            warn!(%reason, "reopening Raft failed");
        }
    }

    /// Runs the leader loop whenever this manager is elected. Returns `Ok` when stopped, otherwise
    /// the reason why Raft stopped.
    async fn lead(&mut self, node: &Node<RT>) -> Result<(), String> {
        loop {
            let (raft, stop) = (node.raft.clone(), self.stop.clone());
            let mut wait = Box::pin(async move {
                tokio::select! { biased; () = stop.cancelled() => None, elected = elected(&raft) => Some(elected) }
            });
            let patience = async {
                tokio::select! { biased; () = tokio::time::sleep(ELECTION_GRACE_PERIOD) => {}, () = follows(&node.raft) => {} }
            };
            let waited = tokio::select! {
                biased;
                waited = &mut wait => Some(waited),
                () = patience => None,
            };
            let waited = match waited {
                Some(waited) => waited,
                None => {
                    self.inbox
                        .refuse(&Error::unavailable(NO_LEADER), wait)
                        .await
                }
            };
            match waited {
                None => return Ok(()),
                Some(Err(reason)) => return Err(reason),
                Some(Ok(())) => self.view.has_led.store(true, Ordering::SeqCst),
            }
            info!("this manager is the leader now");
            let leader = Leader::new(node, &self.view, &self.settings, &mut self.inbox);
            match leader.run(&self.stop).await {
                Exit::Stopped => {
                    members::hand_over(&node.raft).await;
                    return Ok(());
                }
                Exit::Lost => info!("leadership lost"),
                Exit::Failed(reason) => return Err(reason),
            }
        }
    }
}

/// Waits until this manager leads and has applied everything committed before. Returns an error
/// when Raft has stopped.
async fn elected<RT: AsyncRuntime>(raft: &RaftOf<RT>) -> Result<(), String> {
    let mut metrics = raft.metrics();
    loop {
        let running = metrics.borrow_watched().running_state.clone();
        if let Err(fatal) = running {
            return Err(describe(&fatal));
        }
        if raft.is_leader() {
            if raft
                .ensure_linearizable(openraft::ReadPolicy::ReadIndex)
                .await
                .is_ok()
            {
                return Ok(());
            }
            // During a leadership transfer the check fails at once, and the attempt itself changes
            // the metrics: without a pause this loop would spin.
            tokio::time::sleep(CONFIRM_RETRY_DELAY).await;
            continue;
        }
        if metrics.changed().await.is_err() {
            return Err("Raft stopped".into());
        }
    }
}

/// Waits until another manager leads.
async fn follows<RT: AsyncRuntime>(raft: &RaftOf<RT>) {
    let mut metrics = raft.metrics();
    loop {
        let leader = metrics.borrow_watched().current_leader;
        if leader.is_some_and(|leader| leader != *raft.node_id())
            || metrics.changed().await.is_err()
        {
            return;
        }
    }
}

async fn begin<RT: AsyncRuntime>(node: &Node<RT>, start: &Start) -> io::Result<StartOutcome> {
    if let Start::New { addr, .. } = start {
        node.initialize(addr).await?;
    }
    if !node.stand_if_alone().await? {
        return Ok(StartOutcome::WithOthers);
    }
    node.lead().await?;
    if let Start::New { entry, .. } = start {
        // The first entry itself sets the feature level.
        let mut first = Store::default();
        first.apply(0, entry);
        node.raft
            .client_write(Command::new((**entry).clone(), first.encoding()))
            .await
            .map_err(io::Error::other)?;
    }
    Ok(StartOutcome::Alone)
}

/// Detects a full disk, including errors that openraft has wrapped into text.
fn is_full(err: &io::Error) -> bool {
    files::is_full(err)
        || describe(err).contains(&io::Error::from(rustix::io::Errno::NOSPC).to_string())
}

async fn close<RT: AsyncRuntime>(raft: &RaftRuntime, node: Node<RT>) {
    let closed = raft.on(node.close()).await;
    if let Err(err) = closed {
        warn!(%err, "log not closed cleanly; the next start repairs it");
    }
}
