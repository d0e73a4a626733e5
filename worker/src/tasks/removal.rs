//! What follows a task's exit: the release of its bundle, and the removal of its files, row and log.

use super::Tasks;
use crate::logs::paths::log_path;
use std::sync::Arc;
use tokio::sync::oneshot;
use wsw_api::TaskId;
use wsw_runtime::Controller;

/// Request of a user to remove an exited container.
#[derive(Debug)]
pub struct Removal {
    /// Also remove the volumes that were created for it alone.
    pub volumes: bool,
    pub done: oneshot::Sender<()>,
}

impl Tasks {
    /// Releases a bundle without a driver. With `stays` the exited container remains with its files
    /// and volumes.
    pub(super) fn reap(&mut self, task: TaskId, controller: Arc<dyn Controller>, stays: bool) {
        let (limits, executor) = (Arc::clone(&self.limits), Arc::clone(&self.executor));
        let access = self.writers.add_unknown(task);
        self.reapers.spawn(async move {
            limits.release(task, &*controller, stays).await;
            drop(access);
            if !stays {
                executor.forget(task, true).await;
            }
        });
    }

    /// Removes the files of an exited task, releases its volumes and notifies the waiting callers.
    pub(super) fn discard(&mut self, task: TaskId, removals: Vec<Removal>) {
        while self.reapers.try_join_next().is_some() {}
        let executor = Arc::clone(&self.executor);
        self.reapers.spawn(async move {
            if let Err(error) = executor.discard(task).await {
                tracing::warn!(%task, %error, "cannot remove the files of an exited task");
            }
            // Volumes created for the task alone are removed with its history, or on request of a
            // user.
            let with_own = removals.is_empty() || removals.iter().any(|removal| removal.volumes);
            executor.forget(task, with_own).await;
            for removal in removals {
                // The caller may have stopped waiting.
                let _ = removal.done.send(());
            }
        });
    }

    /// Removes an exited container on request of a user. `removal.done` is notified once its files
    /// are deleted and its volumes are free.
    pub fn remove_container(&mut self, id: TaskId, removal: Removal) {
        if !self.targets.contains_key(&id) {
            self.remove_container_now(id, vec![removal]);
        } else if self
            .board
            .get(id)
            .is_some_and(|row| !row.status.state.is_live())
        {
            // The driver releases the resources as soon as the exit status is on disk, even if the
            // leader has not received it.
            self.removals.entry(id).or_default().push(removal);
            self.store(id);
            self.disk.batch().release.push(id);
            self.start_write();
        }
    }

    pub(super) fn remove_container_now(&mut self, id: TaskId, removals: Vec<Removal>) {
        if self.board.remove_container(id) {
            self.discard(id, removals);
            self.store(id);
            self.start_write();
        }
    }

    /// Cleans up after a driver that has stopped.
    pub fn driver_done(&mut self, id: TaskId) {
        self.targets.remove(&id);
        self.board.controllers.take(id);
        self.board.execs.forget(id);
        while self.reapers.try_join_next().is_some() {}
        if let Some(removals) = self.removals.remove(&id) {
            self.remove_container_now(id, removals);
        }
        self.forget_after_reading(id);
        self.start_write();
    }

    /// Forgets an exited and removed task once all followers of its log have received the last line.
    pub(super) fn forget_after_reading(&mut self, id: TaskId) {
        let Some(entry) = self.set.tasks.get(&id).filter(|entry| entry.removed) else {
            return;
        };
        if self.board.holds.announce_removal(id, entry.task.service) {
            let board = Arc::clone(&self.board);
            self.read.spawn(async move {
                board.holds.released(id).await;
                id
            });
        } else {
            self.forget(id);
        }
    }

    /// Forgets a removed task whose log has been read.
    pub fn log_readers_done(&mut self, id: TaskId) {
        if !self.targets.contains_key(&id)
            && self.set.tasks.get(&id).is_some_and(|entry| entry.removed)
        {
            self.forget(id);
            self.start_write();
        }
    }

    pub(super) fn forget(&mut self, id: TaskId) {
        self.discard(id, Vec::new());
        self.set.forget(id);
        self.board.forget(id);
        let log = log_path(&self.context.logs, id);
        let batch = self.disk.batch();
        // The record may also contain the task itself: deletions are applied last.
        batch.record.forgotten.push(id);
        batch.delete.push(log);
    }

    /// Waits for removals in progress.
    pub async fn reaped(&mut self) {
        while self.reapers.join_next().await.is_some() {}
    }
}
