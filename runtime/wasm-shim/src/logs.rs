//! Log writer: a single thread that performs all disk writes of the shim.
//!
//! Owns: the queue, and the exit reports.
//! Invariants:
//! - The output of a task's guests is on disk before its exit report, and thus before its exit
//!   becomes visible. When the shim exits by itself, all queued records are written.
//! - A slow disk only delays guests: a full buffer stops their writes, unless their log is
//!   non-blocking.
//! - Records are collected in a buffer per log and written together. With thousands of guests that
//!   write occasionally, the thread wakes a few times per second instead of once per line.
//!
//! Never: blocks a caller, or accesses a log file itself (`log_files`).
//!
//! A shim that is killed loses the records of the last [`MAX_DELAY`]. The record that was being
//! written may be incomplete; readers ignore it.

use crate::log_files::LogFiles;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::{
    fs::OpenOptions,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};
use tokio::sync::{Notify, oneshot};
use wsw_api::log::LogLimits;
use wsw_shim_common::log::{LOG_MODE, Records};

/// Unwritten bytes of one task: enough for a burst, small enough that one task cannot fill the
/// queue.
const MAX_PENDING_PER_LOG: usize = 256 << 10;
/// Unwritten bytes of all tasks, which limits the shim's memory with thousands of tasks.
const MAX_PENDING: usize = 8 << 20;
/// Unwritten bytes of one task with a non-blocking log, however large a buffer it asks for.
const MAX_BUFFER: usize = 2 << 20;
/// Longest delay of the first record of a batch; readers poll ten times per second.
const MAX_DELAY: Duration = Duration::from_millis(50);
/// The batch is written at once when either limit is used to this fraction (1/2).
const FULL_FRACTION: usize = 2;
/// Buffers larger than this are freed after a burst.
const KEEP_BUFFER: usize = 4 << 10;

/// Log of one task.
#[derive(Debug)]
pub struct Log {
    id: u64,
    path: PathBuf,
    limits: LogLimits,
    buffer: Mutex<Records>,
    /// Bytes in the buffer or being written.
    pending: AtomicUsize,
    /// The buffer has reached the limit, so a guest may be waiting for room.
    was_full: AtomicBool,
}

impl Log {
    /// True if output without room is dropped, so that the guest never waits.
    pub const fn is_non_blocking(&self) -> bool {
        self.limits.buffer > 0
    }
}

enum Item {
    /// The log has records in its buffer.
    Records(Arc<Log>),
    /// Writes `text` to the file `path` and notifies the sender of the report.
    Report {
        path: PathBuf,
        text: Vec<u8>,
        done: oneshot::Sender<()>,
    },
    /// The log's task was deleted.
    Close(Arc<Log>),
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum WriterState {
    #[default]
    Working,
    /// Waits for the first item.
    Idle,
    /// Waits for further items.
    Collecting,
}

#[derive(Default)]
struct Queue {
    items: Vec<Item>,
    thread: WriterState,
    /// The batch must be written without further delay.
    urgent: bool,
    closed: bool,
}

/// Handle of the log writer.
pub struct Logs {
    queue: Mutex<Queue>,
    wake: Condvar,
    /// Unwritten bytes of all logs.
    pending: AtomicUsize,
    /// Notified after each batch that frees room.
    room: Notify,
    next_id: AtomicU64,
}

impl Logs {
    /// Starts the writer thread. It exits after [`Self::close`], when everything is written.
    pub fn start() -> io::Result<(Arc<Self>, JoinHandle<()>)> {
        let logs = Arc::new(Self {
            queue: Mutex::default(),
            wake: Condvar::new(),
            pending: AtomicUsize::new(0),
            room: Notify::new(),
            next_id: AtomicU64::new(0),
        });
        let own = logs.clone();
        let thread = std::thread::Builder::new()
            .name("logs".to_owned())
            .stack_size(256 << 10)
            .spawn(move || own.run())?;
        Ok((logs, thread))
    }

    /// Creates the log of a task; the file is opened for the first record.
    pub fn open(&self, path: PathBuf, limits: LogLimits) -> Arc<Log> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        Arc::new(Log {
            id,
            path,
            limits,
            buffer: Mutex::default(),
            pending: AtomicUsize::new(0),
            was_full: AtomicBool::new(false),
        })
    }

    /// Returns the number of bytes that may be appended to this log now.
    pub fn room(&self, log: &Log) -> usize {
        let most = (log.limits.buffer as usize).clamp(MAX_PENDING_PER_LOG, MAX_BUFFER);
        let own = most.saturating_sub(log.pending.load(Ordering::Relaxed));
        own.min(MAX_PENDING.saturating_sub(self.pending.load(Ordering::Relaxed)))
    }

    /// Completes when this log has room.
    pub async fn wait_for_room(&self, log: &Log) {
        loop {
            let notified = self.room.notified();
            if log.is_non_blocking() || self.room(log) > 0 {
                return;
            }
            notified.await;
        }
    }

    /// Appends the records that `write` produces to the log's buffer. The caller checks
    /// [`Self::room`] first; the additional bytes of timestamps and of a buffered line are accepted
    /// too. A log that keeps nothing ignores the records.
    pub fn append(&self, log: &Arc<Log>, write: impl FnOnce(&mut Records)) {
        if log.limits.keeps_nothing() {
            return;
        }
        let mut buffer = log.buffer.lock();
        let before = buffer.bytes.len();
        write(&mut buffer);
        let added = buffer.bytes.len() - before;
        if added == 0 {
            return;
        }
        // Keep the buffer locked: the thread must not subtract bytes that were not added yet.
        let own = log.pending.fetch_add(added, Ordering::Relaxed) + added;
        let all = self.pending.fetch_add(added, Ordering::Relaxed) + added;
        let full = own >= MAX_PENDING_PER_LOG / FULL_FRACTION || all >= MAX_PENDING / FULL_FRACTION;
        let newly_full = full && !log.was_full.swap(true, Ordering::Relaxed);
        if before == 0 {
            self.push(Item::Records(log.clone()), full);
        } else if newly_full {
            self.wake_now();
        }
    }

    /// Writes a small file after all records that were appended before. The receiver is notified
    /// when it is written, or could not be.
    pub fn report(&self, path: PathBuf, text: Vec<u8>) -> oneshot::Receiver<()> {
        let (done, written) = oneshot::channel();
        self.push(Item::Report { path, text, done }, true);
        written
    }

    /// Closes the file of a log whose task was deleted.
    pub fn close_log(&self, log: &Arc<Log>) {
        self.push(Item::Close(log.clone()), false);
    }

    /// Accepts no further items; the thread exits after writing the queued ones.
    pub fn close(&self) {
        self.lock().closed = true;
        self.wake.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    fn push(&self, item: Item, urgent: bool) {
        let mut queue = self.lock();
        queue.items.push(item);
        self.wake(queue, urgent);
    }

    fn wake_now(&self) {
        self.wake(self.lock(), true);
    }

    fn wake(&self, mut queue: MutexGuard<'_, Queue>, urgent: bool) {
        queue.urgent |= urgent;
        let waits = queue.thread == WriterState::Idle
            || (urgent && queue.thread == WriterState::Collecting);
        if waits {
            queue.thread = WriterState::Working;
        }
        drop(queue);
        if waits {
            self.wake.notify_one();
        }
    }

    fn next_batch(&self) -> Option<Vec<Item>> {
        let mut queue = self.lock();
        while queue.items.is_empty() {
            if queue.closed {
                return None;
            }
            queue.thread = WriterState::Idle;
            self.wake.wait(&mut queue);
        }
        if !queue.urgent && !queue.closed {
            queue.thread = WriterState::Collecting;
            self.wake.wait_while_for(
                &mut queue,
                |queue| !queue.urgent && !queue.closed,
                MAX_DELAY,
            );
        }
        queue.thread = WriterState::Working;
        queue.urgent = false;
        Some(std::mem::take(&mut queue.items))
    }

    /// Loop of the writer thread.
    fn run(&self) {
        let mut files = LogFiles::default();
        let mut spare = Vec::new();
        while let Some(batch) = self.next_batch() {
            // Writes reports after all records, because the records of a task were appended before
            // its report.
            let (records, others): (Vec<_>, Vec<_>) = batch
                .into_iter()
                .partition(|item| matches!(item, Item::Records(_)));
            let mut was_full = false;
            for item in records {
                if let Item::Records(log) = item {
                    was_full |= self.write(&log, &mut files, &mut spare);
                }
            }
            if was_full {
                self.room.notify_waiters();
            }
            for item in others {
                match item {
                    Item::Records(_) => {}
                    Item::Report { path, text, done } => {
                        if let Err(error) = write_whole(&path, &text) {
                            tracing::error!("{}: {error}", path.display());
                        }
                        let _ = done.send(());
                    }
                    Item::Close(log) => files.forget(log.id),
                }
            }
        }
    }

    /// Writes the log's buffer; returns true when a guest may have been waiting for room.
    fn write(&self, log: &Log, files: &mut LogFiles, spare: &mut Vec<u8>) -> bool {
        spare.clear();
        std::mem::swap(&mut log.buffer.lock().bytes, spare);
        files.append(log.id, &log.path, log.limits, spare);
        log.pending.fetch_sub(spare.len(), Ordering::Relaxed);
        self.pending.fetch_sub(spare.len(), Ordering::Relaxed);
        if spare.capacity() > KEEP_BUFFER {
            *spare = Vec::new();
        }
        log.was_full.swap(false, Ordering::Relaxed)
    }
}

fn write_whole(path: &Path, text: &[u8]) -> io::Result<()> {
    // Writes in place, because the shim may not create other files in this directory. Readers treat an
    // incomplete report as missing.
    OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(LOG_MODE)
        .custom_flags(libc::O_NOFOLLOW)
        .open(path)?
        .write_all(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_records_before_the_report() {
        let directory = tempfile::tempdir().unwrap();
        let (logs, thread) = Logs::start().unwrap();
        let all: Vec<_> = (0..300)
            .map(|n| {
                logs.open(
                    directory.path().join(format!("{n}.log")),
                    LogLimits::default(),
                )
            })
            .collect();
        for round in 0..3 {
            all.iter().for_each(|log| {
                logs.append(log, |buffer| {
                    buffer
                        .bytes
                        .extend_from_slice(format!("{round}\n").as_bytes())
                })
            });
        }
        logs.report(directory.path().join("exit.json"), b"{}".to_vec())
            .blocking_recv()
            .unwrap();
        for log in &all {
            assert_eq!(std::fs::read_to_string(&log.path).unwrap(), "0\n1\n2\n");
            assert_eq!(log.pending.load(Ordering::Relaxed), 0);
        }
        assert_eq!(
            std::fs::read_to_string(directory.path().join("exit.json")).unwrap(),
            "{}"
        );
        logs.close();
        thread.join().unwrap();
    }

    #[test]
    fn failed_writes_release_their_room() {
        let (logs, thread) = Logs::start().unwrap();
        let log = logs.open(
            PathBuf::from("/nonexistent/directory/x.log"),
            LogLimits::default(),
        );
        logs.append(&log, |buffer| {
            buffer.bytes.resize(MAX_PENDING_PER_LOG, b'x')
        });
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        runtime.block_on(logs.wait_for_room(&log));
        assert_eq!(logs.room(&log), MAX_PENDING_PER_LOG);
        logs.close();
        thread.join().unwrap();
    }

    #[test]
    fn writes_single_records_and_flushes_on_close() {
        let directory = tempfile::tempdir().unwrap();
        let (logs, thread) = Logs::start().unwrap();
        let log = logs.open(directory.path().join("x.log"), LogLimits::default());
        logs.append(&log, |buffer| buffer.bytes.extend_from_slice(b"one\n"));
        while log.pending.load(Ordering::Relaxed) > 0 {
            std::thread::yield_now();
        }
        assert_eq!(std::fs::read_to_string(&log.path).unwrap(), "one\n");
        logs.append(&log, |buffer| buffer.bytes.extend_from_slice(b"two\n"));
        logs.close();
        thread.join().unwrap();
        assert_eq!(std::fs::read_to_string(&log.path).unwrap(), "one\ntwo\n");
    }
}
