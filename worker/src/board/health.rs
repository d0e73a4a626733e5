//! Results of the health checks of this node's tasks.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use wsw_api::health::{Check, Health, Probe, State};
use wsw_api::{TaskId, Time};

/// Latest results of the tasks that have a health check.
#[derive(Debug, Default)]
pub struct HealthResults(Mutex<BTreeMap<TaskId, Health>>);

impl HealthResults {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, Health>> {
        self.0.lock()
    }

    /// Returns the result of a task; none for a task without a check.
    pub fn of(&self, task: TaskId) -> Option<Health> {
        self.lock().get(&task).cloned()
    }

    /// Gives a task an empty result.
    pub fn reset(&self, task: TaskId) {
        self.lock().insert(task, Health::default());
    }

    /// Adds the result of a probe. Returns the task's state if it has changed.
    pub fn record(
        &self,
        task: TaskId,
        check: &Check,
        started: Time,
        probe: Probe,
    ) -> Option<State> {
        self.lock().get_mut(&task)?.take(check, started, probe)
    }

    pub fn forget(&self, task: TaskId) {
        self.lock().remove(&task);
    }
}
