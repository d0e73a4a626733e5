//! The containers that write to volumes, and the moment in which all of them stand still.
//!
//! Owns: the choice of the containers to pause.
//! Invariant: no container starts on a volume while its other users are paused.

use super::Volumes;
use super::pause::{Freezer, Hold};
use async_trait::async_trait;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};
use wsw_api::TaskId;
use wsw_api::volume::HookTasks;

/// Wait of a pause for a container that is starting or exiting.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Wait for a container that restarts, after which the pauses of other volumes get their turn.
const HOLD_TIMEOUT: Duration = Duration::from_secs(1);
const SETTLE_INTERVAL: Duration = Duration::from_millis(100);

/// Containers of the node.
#[async_trait]
pub trait Writers: Send + Sync {
    /// Runs a shell command in one of these that is a running task of a service, and that `allowed` includes if given.
    async fn run(
        &self,
        tasks: &[TaskId],
        allowed: Option<&[HookTasks]>,
        command: &str,
    ) -> Result<(), String>;
    /// Returns the running containers that write to a path of the node.
    fn of_path(&self, _path: &Path) -> Vec<TaskId> {
        Vec::new()
    }
    /// Returns a container once it is started.
    async fn started(&self, task: TaskId) -> Option<Box<dyn Writer>>;
}

/// A container or Wasm task that has a volume mounted.
#[async_trait]
pub trait Writer: Send + Sync {
    /// Prepares it for a pause.
    async fn hold(&self) -> crate::Result<Hold<'_>>;
}

/// Lets containers start again when it is dropped.
struct Gate<'a>(&'a Volumes);

impl Drop for Gate<'_> {
    fn drop(&mut self) {
        self.0.lock().paused.clear();
        self.0.signals.changed.notify_all();
    }
}

async fn hold_all(users: &[Box<dyn Writer>]) -> crate::Result<Vec<Hold<'_>>> {
    let mut holds = Vec::new();
    for user in users {
        holds.push(user.hold().await?);
    }
    Ok(holds)
}

impl Volumes {
    /// Calls `work` with the means to pause all users of some volumes. A node has one such call at a time.
    pub(super) async fn with_freezers<T, F: Future<Output = T>>(
        &self,
        names: &[String],
        writers: &dyn Writers,
        work: impl FnOnce(Vec<Freezer>) -> F,
    ) -> Result<T, String> {
        let begun = Instant::now();
        while begun.elapsed() < SETTLE_TIMEOUT {
            {
                let _turn = self.signals.pause.lock().await;
                let _gate = Gate(self);
                if let Some(users) = self.started_users(names, writers).await
                    && let Ok(holds) = tokio::time::timeout(HOLD_TIMEOUT, hold_all(&users)).await
                {
                    let holds = holds.map_err(|error| error.to_string())?;
                    let freezers =
                        Vec::from_iter(holds.iter().filter_map(|hold| hold.freezer.clone()));
                    return Ok(work(freezers).await);
                }
            }
            tokio::time::sleep(SETTLE_INTERVAL).await;
        }
        Err("a container that uses it does not start or stop".into())
    }

    /// Closes the gate, and returns the containers that have passed it; none while one of them is not started.
    async fn started_users(
        &self,
        names: &[String],
        writers: &dyn Writers,
    ) -> Option<Vec<Box<dyn Writer>>> {
        let mut tasks = {
            let mut state = self.lock();
            state.paused = names.to_vec();
            state.running_users(names)
        };
        let paths = names.iter().filter_map(|name| self.claimed_path(name));
        tasks.extend(paths.flat_map(|path| writers.of_path(&path)));
        let mut users = Vec::new();
        for task in BTreeSet::from_iter(tasks) {
            users.push(writers.started(task).await?);
        }
        Some(users)
    }
}
