//! Limits on the open files and the concurrent file operations of a task.
//!
//! Owns: the open files of a task and its share of the blocking threads.
//! Invariants: a file is counted before it is opened and until the guest has dropped all references
//! to it, including streams. Calls of one task queue for its permits before they can delay those of
//! other tasks. Opening a FIFO fails, because it would wait for the other end.

use crate::{
    quota::{LimitReached, Permit, TaskQuota},
    stdio::Sink,
    target::INTERPRETS,
};
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Blocking calls of one task at a time. On a file system that hangs each occupies one of the
/// shim's [`BLOCKING_THREADS`]; the limit leaves threads for other tasks.
const MAX_CALLS: usize = 16;
/// Threads for blocking calls, started on demand and stopped when idle. Each reserves 2 MiB of
/// address space for its stack, which 32-bit processes need for guests.
pub const BLOCKING_THREADS: usize = if INTERPRETS { 64 } else { 512 };

/// File limits of one task.
pub struct TaskFiles {
    quota: TaskQuota,
    calls: Arc<Semaphore>,
    sink: Sink,
    logged: AtomicBool,
}

impl TaskFiles {
    pub fn new(quota: TaskQuota, sink: Sink) -> Arc<Self> {
        Arc::new(Self {
            quota,
            calls: Arc::new(Semaphore::new(MAX_CALLS)),
            sink,
            logged: AtomicBool::new(false),
        })
    }

    /// Reserves one open file. The first refusal is written to the task's log.
    pub fn open(&self) -> Result<Arc<Permit>, LimitReached> {
        self.quota.file().map(Arc::new).inspect_err(|full| {
            if !self.logged.swap(true, Ordering::Relaxed) {
                self.sink
                    .note(&format!("wsw: a file was not opened: {full}"));
            }
        })
    }

    /// Makes a blocking call of the host for the task.
    pub async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let permit = self.call_permit().await;
        // The call finishes by itself even if the guest is dropped, so it keeps the permit.
        let work = move || {
            let _permit = permit;
            call()
        };
        let done = tokio::task::spawn_blocking(work).await;
        done.map_err(io::Error::other)
    }

    /// Returns true if a further blocking call would have to wait.
    pub fn is_busy(&self) -> bool {
        self.calls.available_permits() == 0
    }

    /// Takes the permit for one blocking call, if one is free.
    pub fn try_call_permit(&self) -> Option<OwnedSemaphorePermit> {
        self.calls.clone().try_acquire_owned().ok()
    }

    /// Waits for the permit to make one blocking call.
    pub async fn call_permit(&self) -> Option<OwnedSemaphorePermit> {
        self.calls.clone().acquire_owned().await.ok()
    }
}
