//! The end of all tasks, when the node leaves the swarm or its machine powers off.

use super::{Completion, Tasks};
use crate::logs::paths;
use crate::standalone;
use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::time::Duration;
use wsw_api::spec::{Mount, MountKind};
use wsw_api::{DesiredState, TaskId};

impl Tasks {
    /// Stops all tasks without a grace period.
    pub fn kill_all(&mut self) {
        self.leaving = true;
        self.resolve_unlisted();
        self.disk.batch().start.clear();
        for (id, target) in &self.targets {
            self.board.set_wanted(*id, false);
            target.send_modify(|target| target.kill = true);
        }
    }

    /// Gives the tasks that write to a volume or a path their grace period.
    pub async fn stop_writers(&mut self) {
        let mut writers = Vec::new();
        for (id, target) in &self.targets {
            let template = (self.set.tasks.get(id)).and_then(|it| self.set.template(&it.task));
            let Some(container) = template.map(|it| &it.spec.container) else {
                continue;
            };
            let writes = |it: &Mount| !it.read_only && it.kind != MountKind::Tmpfs;
            // The image may declare volumes that the spec lacks.
            let has_volumes =
                || (self.executor.volume_store()).is_some_and(|it| !it.used_by(*id).is_empty());
            if container.mounts.iter().any(writes) || has_volumes() {
                self.board.set_wanted(*id, false);
                target.send_modify(|it| it.desired = it.desired.max(DesiredState::Shutdown));
                writers.push(*id);
            }
        }
        for id in writers {
            while self.is_live(id) {
                self.board.changed.notified().await;
            }
        }
    }

    /// Asks all tasks to stop, and returns the longest grace period. Their assignments stay as they are.
    pub fn stop_all(&mut self) -> Duration {
        self.leaving = true;
        self.disk.batch().start.clear();
        for (id, target) in &self.targets {
            self.board.set_wanted(*id, false);
            target
                .send_modify(|target| target.desired = target.desired.max(DesiredState::Shutdown));
        }
        self.longest_grace()
    }

    pub fn longest_grace(&self) -> Duration {
        let graces = self
            .set
            .templates
            .values()
            .map(|own| own.spec.container.stop_grace());
        Duration::from_nanos(graces.max().unwrap_or_default())
    }

    /// Waits for the exits after [`Self::stop_all`], stores them, and releases the containers.
    pub async fn store_exits(&mut self) {
        let ids: Vec<TaskId> = self.targets.keys().copied().collect();
        for id in ids {
            while self.is_live(id) {
                self.board.changed.notified().await;
            }
            self.store(id);
            self.disk.batch().release.push(id);
        }
        self.start_write();
        self.drivers_done().await;
    }

    /// Waits until no task has a driver, and nothing is being removed.
    pub async fn drivers_done(&mut self) {
        while !self.drivers.is_empty() {
            match self.next_completion().await {
                Completion::Driver(id) => self.driver_done(id),
                Completion::LogReaders(id) => self.log_readers_done(id),
                Completion::Write(written) => {
                    self.write_done(written);
                    self.start_write();
                }
            }
        }
        self.reaped().await;
    }

    /// Deletes the assignments and the tasks' logs after the node has left the swarm.
    pub async fn wipe(mut self) {
        let exited: Vec<TaskId> = self.set.tasks.keys().copied().collect();
        exited
            .into_iter()
            .for_each(|id| self.discard(id, Vec::new()));
        self.reaped().await;
        self.context.networks.clear();
        let (assignments, logs) = (self.disk.directory().to_owned(), self.context.logs.clone());
        drop(self);
        let removal = tokio::task::spawn_blocking(move || {
            let is_kept =
                |name: &OsStr| standalone::store::owns_log(&logs, name) || paths::is_of_audit(name);
            remove_dir_all(&assignments).and_then(|()| paths::remove_all(&logs, is_kept))
        });
        match removal.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!(%error, "cannot remove assignments or logs"),
            Err(error) => tracing::error!(%error, "cannot remove assignments or logs"),
        }
    }
}

fn remove_dir_all(directory: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
