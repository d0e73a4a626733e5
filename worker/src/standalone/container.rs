//! One standalone container: its record, its current activity, and the clients that wait for its
//! output.
//!
//! Owns: the state that all others observe, and how it appears on the board.
//! Invariants: the state and the board's row change together; the record on disk is never replaced
//! by an older one, and a write that fails is repeated. While the container starts, the record may
//! be written as if it ran.
//! Never: calls the runtime.

use super::attach::Clients;
use super::store;
use crate::board::Board;
use crate::clock;
use crate::row::TaskRecord;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use wsw_api::object::Template;
use wsw_api::spec::{Annotations, EndpointSpec};
pub use wsw_api::standalone::service_of;
use wsw_api::standalone::state::{Activity, ContainerState};
use wsw_api::standalone::{LastRun, Standalone};
use wsw_api::{TaskId, TaskStatus};

/// Pause before a record is written again after an error, for example because the disk is full.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Reason why a container does not start again after its current run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// None: its policy decides.
    No,
    /// A user stops it.
    Stopped,
    /// A user restarts it, so it is not removed although it removes itself.
    Restarted,
    /// The machine powers off. The policy decides at the next start of the daemon.
    Shutdown,
}

/// State of a container.
#[derive(Debug, Clone)]
pub struct State {
    pub record: Arc<Standalone>,
    /// Derived from the record, for events and lists.
    pub template: Arc<Template>,
    pub activity: Activity,
    pub ending: Ending,
    /// Runs that have exited since the daemon started.
    pub exits: u64,
    pub pid: Option<u32>,
    /// Error of a removal that failed.
    pub removal_error: String,
    status: TaskStatus,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Container {
    pub id: TaskId,
    pub state: watch::Sender<State>,
    pub clients: Clients,
    /// Held during a write, so that records are written in order.
    writing: tokio::sync::Mutex<()>,
    /// A task waits to write the record again.
    is_save_due: AtomicBool,
}

impl Container {
    /// Creates a container that does not run, with a row on the board.
    pub fn new(record: Standalone, board: &Board) -> Arc<Self> {
        let record = Arc::new(record);
        let state = State {
            template: template(&record),
            status: ContainerState::of(&record, Activity::None).status(&record, clock::now(), None),
            activity: Activity::None,
            ending: Ending::No,
            exits: 0,
            pid: None,
            removal_error: String::new(),
            record,
        };
        board.restore(state.row(), true);
        Arc::new(Self {
            id: state.record.id,
            state: watch::Sender::new(state),
            clients: Clients::default(),
            writing: tokio::sync::Mutex::default(),
            is_save_due: AtomicBool::default(),
        })
    }

    /// Returns the current record.
    pub fn record(&self) -> Arc<Standalone> {
        Arc::clone(&self.state.borrow().record)
    }

    /// Changes the state and the board's row.
    pub fn change<T: Default>(&self, board: &Board, change: impl FnOnce(&mut State) -> T) -> T {
        let mut result = T::default();
        self.state.send_modify(|state| {
            let record = Arc::clone(&state.record);
            let before = (state.activity, state.pid);
            result = change(state);
            let has_new_record = !Arc::ptr_eq(&record, &state.record);
            if has_new_record {
                state.template = template(&state.record);
            }
            // The row of a container that is being removed is the board's alone.
            let is_listed = !matches!(state.activity, Activity::Removing | Activity::Removed);
            let has_moved = before != (state.activity, state.pid);
            if has_moved || (has_new_record && is_listed) {
                let shown = ContainerState::of(&state.record, state.activity);
                state.status = shown.status(&state.record, clock::now(), state.pid);
                board.restore(state.row(), true);
            }
        });
        result
    }

    /// Writes the current record. The container goes on after an error, and the record is written
    /// again until it is on disk.
    pub async fn save(self: &Arc<Self>, directory: &Path) {
        if let Err(error) = self.try_save(directory).await {
            tracing::warn!(container = %self.id, %error, "cannot write the record of a container; trying again");
            self.save_later(directory.to_owned());
        }
    }

    /// Writes the current record.
    pub async fn try_save(self: &Arc<Self>, directory: &Path) -> io::Result<()> {
        // A task of its own: a write continues even if the request that caused it is cancelled.
        let write = tokio::spawn(Arc::clone(self).write(directory.to_owned()));
        write.await.unwrap_or_else(|error| Err(error.into()))
    }

    /// Writes the record as it will be once the container runs. Done during the start, so that the
    /// answer to the client does not wait for the disk. [`Self::save`] has to follow.
    pub async fn save_ahead(self: &Arc<Self>, directory: &Path) {
        // The record of a container that removes itself is not synced.
        if self.record().settings.auto_remove {
            return;
        }
        let write = tokio::spawn(Arc::clone(self).write_ahead(directory.to_owned()));
        // The write that follows reports an error, and is repeated.
        let _ = write.await;
    }

    async fn write_ahead(self: Arc<Self>, directory: PathBuf) -> io::Result<()> {
        let _permit = self.writing.lock().await;
        let mut record = self.record();
        Arc::make_mut(&mut record).last_run = Some(LastRun {
            started: Some(clock::now()),
            ..LastRun::default()
        });
        tokio::task::spawn_blocking(move || store::save(&directory, &record)).await?
    }

    fn save_later(self: &Arc<Self>, directory: PathBuf) {
        if self.is_save_due.swap(true, Ordering::AcqRel) {
            return;
        }
        let container = Arc::clone(self);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(SAVE_RETRY_DELAY).await;
                // Before the write: a change during it may need one more.
                container.is_save_due.store(false, Ordering::Release);
                let is_saved = container.try_save(&directory).await.is_ok();
                if is_saved || container.is_save_due.swap(true, Ordering::AcqRel) {
                    return;
                }
            }
        });
    }

    async fn write(self: Arc<Self>, directory: PathBuf) -> io::Result<()> {
        let _permit = self.writing.lock().await;
        let state = self.state.borrow().clone();
        if matches!(state.activity, Activity::Removing | Activity::Removed) {
            return Ok(());
        }
        let record = state.record;
        tokio::task::spawn_blocking(move || store::save(&directory, &record)).await?
    }

    /// Notes on disk that the removal has begun, so that a later daemon process completes it.
    pub async fn begin_removal(&self, directory: &Path, volumes: bool) {
        if self.record().settings.auto_remove {
            // It is removed after a restart anyway.
            return;
        }
        let (id, directory) = (self.id, directory.to_owned());
        let note = move || store::begin_removal(&directory, id, volumes);
        let noted = tokio::task::spawn_blocking(note).await;
        if let Err(error) = noted.unwrap_or_else(|error| Err(error.into())) {
            // A full disk must not prevent a removal.
            tracing::warn!(container = %id, %error, "cannot note the removal of a container");
        }
    }

    /// Deletes the record on disk. The container's activity is `Removing`, so none is written again.
    pub async fn delete_record(&self, directory: &Path) -> io::Result<()> {
        let _permit = self.writing.lock().await;
        let (id, directory) = (self.id, directory.to_owned());
        tokio::task::spawn_blocking(move || store::remove(&directory, id)).await?
    }
}

impl State {
    /// Returns the container's status for lists.
    pub fn status(&self) -> TaskStatus {
        self.status.clone()
    }

    /// Returns true while a process runs, or will run after a pause.
    pub fn is_up(&self) -> bool {
        matches!(self.activity, Activity::Running | Activity::Restarting)
    }

    /// Describes the container for the board, which answers queries about logs and events.
    fn row(&self) -> TaskRecord {
        let last = self.record.last_run.as_ref();
        TaskRecord {
            id: self.record.id,
            service: service_of(self.record.id),
            slot: 0,
            status: self.status.clone(),
            created: self.record.created,
            started: last.and_then(|run| run.started),
            finished: last.and_then(|run| run.finished),
            container_removed: false,
            template: Some(Arc::clone(&self.template)),
        }
    }
}

fn template(record: &Standalone) -> Arc<Template> {
    let spec = &record.settings.spec;
    Arc::new(Template {
        service: service_of(record.id),
        version: 0,
        annotations: Annotations {
            name: record.name.clone(),
            labels: spec.container.labels.clone(),
        },
        spec: Arc::new(spec.clone()),
        endpoint: EndpointSpec::default(),
    })
}
