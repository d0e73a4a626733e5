//! Controllers of the tasks that have a driver, for the operations that users request.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;
use tokio_util::sync::CancellationToken;
use wsw_api::{Error, Result, TaskId};
use wsw_runtime::Controller;

/// Controller of a task that has a driver.
struct ControllerEntry {
    controller: Arc<dyn Controller>,
    /// Held while a signal is sent and reported.
    signalling: Arc<tokio::sync::Mutex<()>>,
    /// Cancelled by the client that starts a one-off task.
    start_signal: std::sync::OnceLock<CancellationToken>,
}

/// Controllers of the tasks that have a driver.
#[derive(Default)]
pub struct Controllers(Mutex<BTreeMap<TaskId, ControllerEntry>>);

impl std::fmt::Debug for Controllers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.lock().keys()).finish()
    }
}

impl Controllers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, ControllerEntry>> {
        self.0.lock()
    }

    /// Adds a task whose driver starts.
    pub fn put(&self, task: TaskId, controller: Arc<dyn Controller>) {
        self.lock().insert(
            task,
            ControllerEntry {
                controller,
                signalling: Arc::default(),
                start_signal: Default::default(),
            },
        );
    }

    /// Removes a task whose driver has finished.
    pub fn take(&self, task: TaskId) {
        self.lock().remove(&task);
    }

    /// Controller of a task that has a driver.
    pub fn of(&self, task: TaskId) -> Result<Arc<dyn Controller>> {
        self.lock()
            .get(&task)
            .map(|driven| Arc::clone(&driven.controller))
            .ok_or_else(|| Error::conflict(format!("task {task} is not running")))
    }

    /// Returns the token whose cancellation lets a one-off task start.
    pub fn start_signal(&self, task: TaskId) -> Option<CancellationToken> {
        let all = self.lock();
        let signal = all.get(&task)?.start_signal.get_or_init(Default::default);
        Some(signal.clone())
    }

    /// Waits until no signal to the task is in progress; none starts while the guard is held.
    pub async fn quiet(&self, task: TaskId) -> Option<OwnedMutexGuard<()>> {
        let signalling = self
            .lock()
            .get(&task)
            .map(|driven| Arc::clone(&driven.signalling))?;
        Some(signalling.lock_owned().await)
    }

    /// True while the task's processes are frozen.
    pub fn is_paused(&self, task: TaskId) -> bool {
        self.of(task)
            .ok()
            .and_then(|controller| Some(controller.interactive().ok()??.run_state()))
            .is_some_and(|state| state.borrow().paused)
    }
}
