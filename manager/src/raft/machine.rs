//! State machine: openraft's `RaftStateMachine` around `planner::Store`.
//!
//! Owns: the applied state and the current snapshot.
//! Invariants: readers see the state before or after an entry, never in between. An entry of an
//! unknown form stops Raft with a clear error; it is never skipped.
//! Never: decides the effect of an entry (`Store::apply`).

use super::disk::Directory;
use super::divergence::Divergence;
use super::ordered::Ordered;
use super::reversion::Reversion;
use super::snapshot::{self, Newest, Reader, SnapshotFile};
use super::stored::StoredId;
use super::types::{LogId, Payload, SnapshotMeta, StoredMembership, Types};
use crate::events::{Events, PriorObjects};
use crate::leader_work::LeaderWork;
use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::async_runtime::AsyncRuntime;
use openraft::{OptionalSend, RaftSnapshotBuilder};
use parking_lot::{Mutex, RwLock};
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use tokio::sync::watch;
use tracing::{info, warn};
use wsw_api::entry::{ApplyResult, Entry};
use wsw_planner::{ChangeSet, Store};

/// Calls of webhooks that wait to be read. A lost one delays a commit until the source's next request.
const MAX_WEBHOOKS: usize = 256;

/// Room that a snapshot needs besides its estimated size.
const SNAPSHOT_MARGIN_BYTES: u64 = 1024 * 1024;

/// State after the last applied entry.
#[derive(Clone, Default)]
struct State {
    store: Store,
    last: Option<LogId>,
    membership: StoredMembership,
}

/// Applied state, shared with all readers.
pub struct View {
    /// Last published entry, and the state after it.
    shown: RwLock<(Option<StoredId>, Store)>,
    applied: Ordered<u64>,
    /// Set once this process has led. Before that, the last entries of the log may be committed and
    /// not applied.
    pub has_led: AtomicBool,
    /// True while the leader loop takes sessions.
    pub leads: Ordered<bool>,
    pub snapshots: Newest,
    pub reversion: Reversion,
    pub divergence: Divergence,
    /// Changes since the leader last read them. `None` while this manager does not lead.
    touched: Mutex<Option<ChangeSet>>,
    /// Later incarnation of the cluster that another manager has reported, or 0.
    later: watch::Sender<u64>,
    /// Reason why Raft is being reopened.
    pub storage_error: watch::Sender<Option<String>>,
    pub events: Events,
    /// Index up to which all gateways have the challenges of certificates, while this manager leads.
    pub confirmed: watch::Sender<u64>,
    /// Sources whose webhooks were called, while this manager leads.
    pub webhooks: tokio::sync::broadcast::Sender<wsw_api::id::SourceId>,
    /// Measurements of the leader loop.
    pub work: LeaderWork,
    /// Nanoseconds that the leader's wall clock is ahead of cluster time, as last known here.
    wall_ahead: AtomicI64,
    /// Observer of every new state, for the checks of a simulation.
    observer: Option<Box<dyn Observer>>,
}

/// Callbacks for each change of the applied state.
pub trait Observer: Send + Sync {
    /// Called after an entry was applied.
    fn applied(&self, index: u64, entry: &Entry, answer: &ApplyResult, after: &Store);
    /// Called after a snapshot has replaced the state.
    fn installed(&self, index: u64, state: &Store);
}

impl Default for View {
    fn default() -> Self {
        Self {
            shown: RwLock::default(),
            applied: Ordered::default(),
            has_led: AtomicBool::new(false),
            leads: Ordered::default(),
            snapshots: Newest::default(),
            reversion: Reversion::default(),
            divergence: Divergence::default(),
            touched: Mutex::default(),
            later: watch::Sender::new(0),
            storage_error: watch::Sender::new(None),
            events: Events::default(),
            confirmed: watch::Sender::new(0),
            webhooks: tokio::sync::broadcast::Sender::new(MAX_WEBHOOKS),
            work: LeaderWork::default(),
            wall_ahead: AtomicI64::new(0),
            observer: None,
        }
    }
}

impl View {
    /// Creates a view with an observer.
    pub fn observed(observer: Box<dyn Observer>) -> Self {
        Self {
            observer: Some(observer),
            ..Self::default()
        }
    }

    /// Returns the applied state, with the leader's wall clock for schedules of jobs.
    pub fn store(&self) -> Store {
        let shown = self.shown.read();
        let mut store = shown.1.clone();
        drop(shown);
        store.set_wall_ahead(self.wall_ahead());
        store
    }

    /// Returns the last applied entry, and the state after it.
    pub fn position(&self) -> (Option<StoredId>, Store) {
        self.shown.read().clone()
    }

    /// Returns the last applied entry.
    pub fn last_applied(&self) -> Option<StoredId> {
        self.shown.read().0
    }

    /// Lets the next state replace the applied one, even if its index is lower.
    pub fn rewind(&self) {
        self.shown.write().0 = None;
    }

    /// Reports whether this manager may stand for election.
    pub fn may_lead(&self) -> bool {
        !self.reversion.is_behind() && !self.divergence.differs()
    }

    /// Returns the nanoseconds that the leader's wall clock is ahead of cluster time.
    pub fn wall_ahead(&self) -> i64 {
        self.wall_ahead.load(Ordering::Relaxed)
    }

    /// Records the deviation of the leader's wall clock.
    pub fn set_wall_ahead(&self, nanos: i64) {
        self.wall_ahead.store(nanos, Ordering::Relaxed);
    }

    /// Returns the cluster's incarnation, once there is a state.
    pub fn incarnation(&self) -> Option<u64> {
        self.store().cluster().map(|cluster| cluster.incarnation)
    }

    /// Compares the incarnation reported by another manager with the own. Refuses a different one,
    /// and remembers a later one.
    pub fn meet(&self, theirs: Option<u64>) -> Result<(), String> {
        let Some((theirs, ours)) = theirs
            .zip(self.incarnation())
            .filter(|(theirs, ours)| theirs != ours)
        else {
            return Ok(());
        };
        if theirs > ours {
            self.later
                .send_if_modified(|later| std::mem::replace(later, theirs.max(*later)) < theirs);
        }
        Err(crate::errors::refusal(theirs.max(ours), theirs.min(ours)))
    }

    /// Watches for a later incarnation of the cluster; 0 means none.
    pub fn later(&self) -> watch::Receiver<u64> {
        self.later.subscribe()
    }

    /// Watches the index of the last applied entry.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Returns the index of the last applied entry.
    pub fn applied_index(&self) -> u64 {
        self.applied.get()
    }

    /// Waits until an entry after this index is applied, and returns its index.
    pub async fn applied_after(&self, index: u64) -> u64 {
        self.applied.wait_for(|applied| applied > index).await
    }

    /// Starts or stops collecting changes for the leader.
    pub fn collect(&self, collect: bool) {
        *self.touched.lock() = collect.then(ChangeSet::default);
    }

    /// Returns the changes since the last call.
    pub fn take_touched(&self) -> ChangeSet {
        self.touched
            .lock()
            .as_mut()
            .map(std::mem::take)
            .unwrap_or_default()
    }

    /// Returns the last entry and the size of the current snapshot.
    pub fn snapshot(&self) -> Option<(Option<u64>, u64)> {
        self.snapshots
            .get()
            .map(|(meta, file)| (meta.last_log_id.as_ref().map(|id| id.index), file.bytes))
    }

    /// Publishes a state. While a reopened log is applied again, readers keep the newer state.
    fn publish(&self, store: &Store, last: Option<&LogId>) {
        let Some(last) = last else { return };
        let mut shown = self.shown.write();
        if shown.0.is_some_and(|shown| shown.index() > last.index) {
            return;
        }
        let replaced = std::mem::replace(&mut *shown, (Some(StoredId::of(last)), store.clone()));
        drop(shown);
        if replaced.0.is_none() {
            self.divergence.clear();
        }
        self.applied.set(last.index);
        // Freeing the objects of a large entry takes a while, for which no reader waits.
        drop(replaced);
    }
}

/// State machine of one running Raft.
pub struct Machine<RT> {
    directory: Directory,
    view: Arc<View>,
    state: State,
    runtime: PhantomData<fn() -> RT>,
}

impl<RT: AsyncRuntime> Machine<RT> {
    /// Starts empty; openraft then installs the snapshot and applies the log after it.
    pub fn open(directory: Directory, view: Arc<View>) -> io::Result<Self> {
        view.snapshots.load(&directory)?;
        Ok(Self {
            directory,
            view,
            state: State::default(),
            runtime: PhantomData,
        })
    }

    fn apply_one(&mut self, id: LogId, payload: Payload) -> ApplyResult {
        self.state.last = Some(id);
        match payload {
            Payload::Blank => ApplyResult::Done,
            Payload::Membership(membership) => {
                self.state.membership = StoredMembership::new(Some(id), membership);
                ApplyResult::Done
            }
            Payload::Normal(command) => {
                let prior = PriorObjects::before(&self.state.store, &command.entry);
                let mut touched = ChangeSet::default();
                let applied =
                    self.state
                        .store
                        .apply_touching(id.index, &command.entry, &mut touched);
                if let Some(kept) = self.view.touched.lock().as_mut() {
                    kept.merge(touched);
                }
                if let Some(observer) = &self.view.observer {
                    observer.applied(id.index, &command.entry, &applied, &self.state.store);
                }
                if applied == ApplyResult::Done {
                    self.view
                        .events
                        .add(id.index, prior.events(&self.state.store, &command.entry));
                }
                applied
            }
        }
    }

    /// Checks the free space against the size of the last snapshot.
    fn has_room(&self) -> bool {
        let needed = self.view.snapshot().map_or(0, |(_, bytes)| bytes) + SNAPSHOT_MARGIN_BYTES;
        self.directory
            .disk
            .free(&self.directory.path)
            .is_ok_and(|free| free >= needed)
    }
}

impl<RT: AsyncRuntime> RaftStateMachine<Types<RT>> for Machine<RT> {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder<RT>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.state.last, self.state.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<Types<RT>>>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let applied = self.apply_one(entry.log_id, entry.payload);
            (self.view.divergence).record(entry.log_id.index, &self.state.store);
            // The writer may read as soon as it is answered, so the state is published first.
            if let Some(responder) = responder {
                self.view
                    .publish(&self.state.store, self.state.last.as_ref());
                responder.send(applied);
            }
        }
        self.view
            .publish(&self.state.store, self.state.last.as_ref());
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder<RT>> {
        if force || self.has_room() {
            return Some(self.get_snapshot_builder().await);
        }
        warn!("no disk space for a snapshot; the log keeps growing");
        None
    }

    async fn get_snapshot_builder(&mut self) -> Builder<RT> {
        Builder {
            directory: self.directory.clone(),
            view: self.view.clone(),
            state: self.state.clone(),
            runtime: PhantomData,
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> io::Result<()> {
        let (directory, view, published) =
            (self.directory.clone(), self.view.clone(), meta.clone());
        let install = move || {
            let name = snapshot.path.display().to_string();
            let tables = Reader::open(&directory, &snapshot.path)?.state()?;
            let store = Store::from_snapshot(tables).map_err(|err| {
                io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("snapshot {name}: {err}"),
                )
            })?;
            view.snapshots
                .publish(&directory, &published, snapshot)
                .map(|_| store)
        };
        let store = Types::<RT>::spawn_blocking(install).await??;
        self.state = State {
            store,
            last: meta.last_log_id,
            membership: meta.last_membership.clone(),
        };
        self.view
            .publish(&self.state.store, self.state.last.as_ref());
        if let (Some(observer), Some(last)) = (&self.view.observer, &self.state.last) {
            observer.installed(last.index, &self.state.store);
        }
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<Snapshot<super::types::Leader, u64, openraft::BasicNode, SnapshotFile>>>
    {
        Ok(self
            .view
            .snapshots
            .get()
            .map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Writes a snapshot of one state while the state machine continues.
pub struct Builder<RT> {
    directory: Directory,
    view: Arc<View>,
    state: State,
    runtime: PhantomData<fn() -> RT>,
}

impl<RT: AsyncRuntime> RaftSnapshotBuilder<Types<RT>> for Builder<RT> {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(
        &mut self,
    ) -> io::Result<Snapshot<super::types::Leader, u64, openraft::BasicNode, SnapshotFile>> {
        let meta = SnapshotMeta {
            last_log_id: self.state.last,
            last_membership: self.state.membership.clone(),
        };
        let (directory, written, store) = (
            self.directory.clone(),
            meta.clone(),
            self.state.store.clone(),
        );
        let write =
            move || snapshot::write(&directory, &written, &store.to_snapshot(), store.encoding());
        let snapshot = Types::<RT>::spawn_blocking(write).await??;
        info!(
            bytes = snapshot.bytes,
            last = meta.last_log_id.as_ref().map(|id| id.index),
            "snapshot written"
        );
        // A newer snapshot may have arrived from the leader in the meantime. That one is kept and
        // reported to openraft.
        let (directory, view) = (self.directory.clone(), self.view.clone());
        let publish = move || view.snapshots.publish(&directory, &meta, snapshot);
        let (meta, snapshot) = Types::<RT>::spawn_blocking(publish).await??;
        Ok(Snapshot { meta, snapshot })
    }
}
