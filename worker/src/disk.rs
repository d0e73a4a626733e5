//! Writer of the assignments file: one write at a time, and everything that accumulates meanwhile
//! forms the next write (group commit).
//!
//! Owns: the open store between writes, and the next batch.
//! Invariants: a task starts after the batch that contains it was written, or after the write
//! failed: a full disk does not stop the worker. A bundle or a log is deleted only after the record
//! of its task was written. A failed write is repaired by rewriting the whole file, attempted once
//! per second.
//! Never: blocks the agent's loop.

use crate::kept::{Dependencies, KeptFile};
use crate::logs::paths;
use crate::store::{Error, Record, Store};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use wsw_api::{NodeId, ServiceId, TaskId};
use wsw_ingress::RouteChange;

/// Interval between attempts while writing fails.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Records of one write, and the actions that follow it.
#[derive(Debug, Default)]
pub struct Batch {
    pub record: Record,
    /// Tasks to start after the write.
    pub start: Vec<TaskId>,
    /// Exited tasks whose resources may be released after the write.
    pub release: Vec<TaskId>,
    /// Log files of forgotten tasks, deleted after the write.
    pub delete: Vec<PathBuf>,
    /// New content of the file for starts without a manager.
    kept: Option<(KeptFile, Arc<Dependencies>)>,
    kept_error: Option<String>,
}

impl Batch {
    /// Returns false for a batch that only says that tasks are running: after a crash of the daemon
    /// their shims report it again, and no task survives a power failure. The leader sends changes of
    /// other nodes' tasks again.
    fn must_sync(&self) -> bool {
        let record = &self.record;
        let statuses_only = record.templates.is_empty()
            && record.forgotten.is_empty()
            && record.endpoints.is_empty()
            && record.removed_endpoints.is_empty();
        !(statuses_only
            && self.start.is_empty()
            && self.release.is_empty()
            && record
                .tasks
                .iter()
                .all(|row| row.status.is_some() && row.finished.is_none()))
    }

    /// Takes the changed rows of services and nodes. They replace earlier ones of this batch, because
    /// a record's removals and changes are applied after its rows.
    pub fn add_rows(&mut self, change: &mut RouteChange) {
        let record = &mut self.record;
        let is_new = |id: &ServiceId| change.endpoints.iter().any(|row| row.service == *id);
        record.removed_endpoints.retain(|id| !is_new(id));
        record
            .endpoint_changes
            .retain(|changed| !is_new(&changed.service));
        let removed = &change.removed_endpoints;
        record
            .endpoints
            .retain(|row| !removed.contains(&row.service));
        record.endpoints.append(&mut change.endpoints);
        record
            .removed_endpoints
            .append(&mut change.removed_endpoints);
        record.endpoint_changes.append(&mut change.endpoint_changes);

        let is_new = |id: &NodeId| change.peers.iter().any(|row| row.node == *id);
        record.removed_peers.retain(|id| !is_new(id));
        let removed = &change.removed_peers;
        record.peers.retain(|row| !removed.contains(&row.node));
        record.peers.append(&mut change.peers);
        record.removed_peers.append(&mut change.removed_peers);
    }

    fn is_empty(&self) -> bool {
        self.record.is_empty()
            && self.start.is_empty()
            && self.release.is_empty()
            && self.delete.is_empty()
            && self.kept.is_none()
    }
}

/// Result of a write.
#[derive(Debug)]
pub struct WriteResult {
    pub start: Vec<TaskId>,
    pub release: Vec<TaskId>,
    /// Error message if the write failed.
    pub error: Option<String>,
}

type WriteOutcome = (Option<Store>, Batch, Result<(), Error>);

/// See the module's documentation.
#[derive(Debug)]
pub struct Disk {
    directory: PathBuf,
    store: Option<Store>,
    next: Batch,
    running: Option<JoinHandle<WriteOutcome>>,
    retry_at: Option<Instant>,
    /// The file for starts without a manager, with its content as of the next write.
    kept: Option<(KeptFile, Arc<Dependencies>)>,
    /// Why its last write has failed. The next call of [`Self::keep`] tries again.
    kept_error: Option<String>,
}

impl Disk {
    /// Creates a writer for an open store.
    pub fn new(directory: &Path, store: Store) -> Self {
        Self {
            directory: directory.to_owned(),
            store: Some(store),
            next: Batch::default(),
            running: None,
            retry_at: None,
            kept: None,
            kept_error: None,
        }
    }

    /// Reads the file for starts without a manager, and writes it from now on. Blocks.
    pub fn with_kept(mut self, key: PathBuf) -> Self {
        let file = KeptFile::new(&self.directory, key);
        let dependencies = Arc::new(file.read());
        self.kept = Some((file, dependencies));
        self
    }

    /// Content of that file.
    pub fn kept(&self) -> Option<Arc<Dependencies>> {
        self.kept
            .as_ref()
            .map(|(_, dependencies)| dependencies.clone())
    }

    /// Replaces its content with the next batch.
    pub fn keep(&mut self, new: Dependencies) {
        if let Some((_, known)) = &mut self.kept
            && (**known != new || self.kept_error.is_some())
        {
            *known = Arc::new(new);
            self.next.kept.clone_from(&self.kept);
        }
    }

    /// Returns the batch that is being collected.
    pub fn batch(&mut self) -> &mut Batch {
        &mut self.next
    }

    /// Returns the time of the next attempt after a failed write.
    pub fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Starts writing the collected batch unless a write is in progress. Calls `everything` for the
    /// full content when the file has to be rewritten.
    pub fn start_write(&mut self, everything: impl FnOnce() -> Record) {
        let resting = self.retry_at.is_some_and(|at| at > Instant::now());
        if self.running.is_some() || (self.next.is_empty() && self.retry_at.is_none()) || resting {
            return;
        }
        let whole = self
            .store
            .as_ref()
            .is_none_or(Store::wants_rewrite)
            .then(everything);
        let (directory, store, batch) = (
            self.directory.clone(),
            self.store.take(),
            std::mem::take(&mut self.next),
        );
        self.running = Some(tokio::task::spawn_blocking(move || {
            write(&directory, store, batch, whole)
        }));
    }

    /// Waits for the write in progress; pending for ever when there is none.
    pub async fn write_done(&mut self) -> WriteResult {
        let Some(handle) = self.running.as_mut() else {
            return std::future::pending().await;
        };
        let answer = handle.await;
        self.running = None;
        match answer {
            Ok((store, batch, result)) => {
                self.store = store;
                self.finish(batch, result)
            }
            Err(error) => {
                self.retry_at = Some(Instant::now() + RETRY_INTERVAL);
                WriteResult {
                    start: Vec::new(),
                    release: Vec::new(),
                    error: Some(error.to_string()),
                }
            }
        }
    }

    fn finish(&mut self, mut batch: Batch, result: Result<(), Error>) -> WriteResult {
        let start = std::mem::take(&mut batch.start);
        if batch.kept.is_some() {
            self.kept_error = batch.kept_error;
        }
        match result {
            Ok(()) => {
                self.retry_at = None;
                WriteResult {
                    start,
                    release: batch.release,
                    error: self.kept_error.clone(),
                }
            }
            Err(error) => {
                self.retry_at = Some(Instant::now() + RETRY_INTERVAL);
                // The record is not kept: the rewrite that repairs the file contains everything.
                self.next.release.append(&mut batch.release);
                self.next.delete.append(&mut batch.delete);
                WriteResult {
                    start,
                    release: Vec::new(),
                    error: Some(error.to_string()),
                }
            }
        }
    }

    /// Returns true while a write is in progress.
    pub fn is_writing(&self) -> bool {
        self.running.is_some()
    }

    /// Returns the directory of the file.
    pub fn directory(&self) -> &Path {
        &self.directory
    }
}

fn write(
    directory: &Path,
    store: Option<Store>,
    mut batch: Batch,
    everything: Option<Record>,
) -> WriteOutcome {
    // First, so that no stored task lacks what it needs.
    batch.kept_error = (batch.kept.as_ref()).and_then(|(file, content)| file.write(content).err());
    let mut store = match store.map_or_else(|| Store::open(directory).map(|(store, _)| store), Ok) {
        Ok(store) => store,
        Err(error) => return (None, batch, Err(error)),
    };
    let result = match everything {
        Some(record) => store.rewrite(&record),
        None if batch.record.is_empty() => Ok(()),
        None => store.append(&batch.record, batch.must_sync()),
    };
    if result.is_ok() {
        paths::remove(&batch.delete);
    }
    (Some(store), batch, result)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::StoredTask;
    use crate::tests::fake::{assigned, endpoint, service_id, task_id};
    use wsw_api::session::tables::EndpointChange;
    use wsw_api::{DesiredState, Time};

    fn record() -> Record {
        let task = assigned(1, DesiredState::Running);
        Record {
            tasks: vec![StoredTask {
                task,
                removed: false,
                status: None,
                created: Time(1),
                started: None,
                finished: None,
                container_removed: false,
                restarts: Default::default(),
            }],
            ..Record::default()
        }
    }

    #[test]
    fn whole_rows_replace_earlier_changes() {
        let changed = |service| EndpointChange {
            service: service_id(service),
            nodes: Vec::new(),
        };
        let mut batch = Batch::default();
        batch.add_rows(&mut RouteChange {
            endpoint_changes: vec![changed(1), changed(2)],
            removed_endpoints: vec![service_id(3)],
            ..RouteChange::default()
        });
        batch.add_rows(&mut RouteChange {
            endpoints: vec![endpoint(1, 80), endpoint(3, 81)],
            ..RouteChange::default()
        });
        assert_eq!(batch.record.endpoint_changes, [changed(2)]);
        assert!(batch.record.removed_endpoints.is_empty());
        assert_eq!(batch.record.endpoints.len(), 2);
    }

    #[test]
    fn changes_of_other_nodes_are_not_synced() {
        let mut batch = Batch::default();
        batch.record.endpoint_changes.push(EndpointChange {
            service: service_id(1),
            nodes: Vec::new(),
        });
        assert!(!batch.is_empty() && !batch.must_sync());
        batch.record.endpoints.push(endpoint(1, 80));
        assert!(batch.must_sync());
    }

    #[tokio::test]
    async fn writes_nothing_without_a_change() {
        let directory = tempfile::tempdir().unwrap();
        let mut disk = Disk::new(directory.path(), Store::open(directory.path()).unwrap().0);
        disk.batch().record = record();
        disk.start_write(Record::default);
        assert_eq!(disk.write_done().await.error, None);
        for _ in 0..3 {
            disk.start_write(|| unreachable!("no rewrite is due"));
            assert!(!disk.is_writing());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn starts_tasks_on_a_full_disk() {
        let directory = tempfile::tempdir().unwrap();
        let full = std::fs::File::options()
            .write(true)
            .open("/dev/full")
            .unwrap();
        let mut disk = Disk::new(
            directory.path(),
            Store::open(directory.path()).unwrap().0.with_file(full),
        );
        let log = directory.path().join("log");
        std::fs::write(&log, "x").unwrap();
        *disk.batch() = Batch {
            record: record(),
            start: vec![task_id(1)],
            release: vec![task_id(2)],
            delete: vec![log.clone()],
            ..Batch::default()
        };
        disk.start_write(|| unreachable!("nothing is broken yet"));
        let written = disk.write_done().await;
        assert!(written.error.unwrap().contains("No space left"));
        assert_eq!((written.start, written.release), (vec![task_id(1)], vec![]));
        assert!(log.exists());
        disk.start_write(record);
        assert!(!disk.is_writing(), "it is not tried again at once");
        tokio::time::sleep_until(disk.retry_at().unwrap()).await;
        disk.start_write(record);
        let written = disk.write_done().await;
        assert_eq!(
            (written.error, written.release, log.exists()),
            (None, vec![task_id(2)], false)
        );
        assert_eq!(Store::open(directory.path()).unwrap().1.tasks.len(), 1);
    }
}
