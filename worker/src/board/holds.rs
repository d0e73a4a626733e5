//! Logs kept for their readers: the log of a forgotten task is deleted only after its current
//! readers have reached its end.
//!
//! Owns: one entry per reader, and one per task that is about to be forgotten.
//! Invariants: only readers that existed when the task exited delay its deletion, and a reader that
//! makes no progress does so for [`HOLD_TIMEOUT`] at most.
//! Never: reads or deletes a log.

use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use wsw_api::log_stream::LogSelector;
use wsw_api::{ServiceId, TaskId};

/// Longest delay for a slow reader. Normal clients finish within a few rounds of 100 ms; a slow
/// connection may need seconds for a full channel.
const HOLD_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
struct Inner {
    next: u64,
    readers: BTreeMap<u64, LogSelector>,
    /// Tasks that are about to be forgotten, with the readers that have not finished.
    leaving: BTreeMap<TaskId, BTreeSet<u64>>,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct LogHolds {
    inner: Mutex<Inner>,
    changed: Notify,
}

/// Registration of a reader; dropped when the query ends.
#[derive(Debug)]
pub struct Hold {
    holds: Arc<LogHolds>,
    number: u64,
}

impl LogHolds {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Registers a reader of these logs.
    pub fn read(self: &Arc<Self>, selector: LogSelector) -> Hold {
        let mut inner = self.lock();
        let number = inner.next;
        inner.next += 1;
        inner.readers.insert(number, selector);
        Hold {
            holds: Arc::clone(self),
            number,
        }
    }

    /// Announces that a task is about to be forgotten. Returns true when its log is being read;
    /// [`Self::released`] then waits for the readers.
    pub fn announce_removal(&self, task: TaskId, service: ServiceId) -> bool {
        let mut inner = self.lock();
        let reads = |selector: &LogSelector| {
            *selector == LogSelector::Task(task) || *selector == LogSelector::Service(service)
        };
        let readers: BTreeSet<u64> = inner
            .readers
            .iter()
            .filter(|(_, selector)| reads(selector))
            .map(|(number, _)| *number)
            .collect();
        if readers.is_empty() {
            return false;
        }
        inner.leaving.insert(task, readers);
        true
    }

    /// Waits until all readers have finished the task's log.
    pub async fn released(&self, task: TaskId) {
        let through = async {
            loop {
                let mut changed = std::pin::pin!(self.changed.notified());
                changed.as_mut().enable();
                if self
                    .lock()
                    .leaving
                    .get(&task)
                    .is_none_or(BTreeSet::is_empty)
                {
                    return;
                }
                changed.await;
            }
        };
        if tokio::time::timeout(HOLD_TIMEOUT, through).await.is_err() {
            tracing::info!(%task, "log removed before a slow client had read it completely");
        }
        self.lock().leaving.remove(&task);
    }
}

impl Hold {
    /// Returns the tasks that wait for this reader. Their logs are complete: everything can be read
    /// after this call.
    pub fn pending_removals(&self) -> Vec<TaskId> {
        let inner = self.holds.lock();
        inner
            .leaving
            .iter()
            .filter(|(_, readers)| readers.contains(&self.number))
            .map(|(task, _)| *task)
            .collect()
    }

    /// Reports that the task's log was read to its end.
    pub fn finish(&self, task: TaskId) {
        if let Some(readers) = self.holds.lock().leaving.get_mut(&task) {
            readers.remove(&self.number);
        }
        self.holds.changed.notify_waiters();
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut inner = self.holds.lock();
        inner.readers.remove(&self.number);
        for readers in inner.leaving.values_mut() {
            readers.remove(&self.number);
        }
        drop(inner);
        self.holds.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fake::{service_id, task_id};
    use futures_util::FutureExt;

    #[tokio::test(start_paused = true)]
    async fn keeps_logs_for_readers_up_to_a_limit() {
        let holds = Arc::new(LogHolds::default());
        assert!(
            !holds.announce_removal(task_id(1), service_id(1)),
            "nobody reads it"
        );
        let (service, task, other) = (
            holds.read(LogSelector::Service(service_id(1))),
            holds.read(LogSelector::Task(task_id(1))),
            holds.read(LogSelector::Service(service_id(2))),
        );
        assert!(holds.announce_removal(task_id(1), service_id(1)));
        assert_eq!(
            (service.pending_removals(), other.pending_removals()),
            (vec![task_id(1)], Vec::new())
        );
        service.finish(task_id(1));
        assert_eq!(service.pending_removals(), []);
        assert!(
            holds.released(task_id(1)).now_or_never().is_none(),
            "the other one still reads"
        );
        drop(task);
        holds.released(task_id(1)).await;
        assert!(holds.announce_removal(task_id(2), service_id(1)));
        holds.released(task_id(2)).await;
        assert_eq!(service.pending_removals(), [], "it took too long");
    }
}
