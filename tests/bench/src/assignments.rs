//! Executor of one node among several of a process, and the times at which tasks arrive at it.
//!
//! Owns: the record of assignments since the last request for them.
//! Invariants: the nodes of a process share the runtime's stores and shims, so nothing that belongs to
//! one machine passes through here: overlay networks, tasks of a previous process, containers. The
//! record is bounded.
//! Never: changes a task.

use async_trait::async_trait;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::{TaskId, Time};
use wsw_node::host::now;
use wsw_runtime::{
    AdoptedTask, Capabilities, Controller, Executor, Result as RuntimeResult, TaskRequest,
};

/// Assignments that are kept until they are asked for: more than one process gets between two
/// requests.
const MAX_KEPT: usize = 1_000_000;
/// Kind of the plugins for networks, which need a machine of their own.
const NETWORK: &str = "Network";

/// Assignments of all nodes of this process.
#[derive(Debug, Default)]
pub struct Assignments(Mutex<Vec<(TaskId, Time)>>);

impl Assignments {
    fn add(&self, task: TaskId, at: Time) {
        let mut kept = self.0.lock();
        if kept.len() < MAX_KEPT {
            kept.push((task, at));
        }
    }

    /// Returns the assignments since the last call.
    pub fn take(&self) -> Vec<(TaskId, Time)> {
        std::mem::take(&mut *self.0.lock())
    }
}

/// See the module's documentation.
pub struct SharedExecutor {
    pub executor: Arc<dyn Executor>,
    pub assignments: Arc<Assignments>,
}

#[async_trait]
impl Executor for SharedExecutor {
    fn describe(&self) -> Capabilities {
        let mut capabilities = self.executor.describe();
        capabilities.plugins.retain(|(kind, _)| kind != NETWORK);
        capabilities.routes.clear();
        capabilities
    }

    fn controller(&self, task: TaskRequest) -> Arc<dyn Controller> {
        self.assignments.add(task.task, now());
        self.executor.controller(task)
    }

    async fn adopt(&self, _exited: &BTreeSet<TaskId>) -> Vec<AdoptedTask> {
        Vec::new()
    }

    async fn discard(&self, task: TaskId) -> RuntimeResult<()> {
        self.executor.discard(task).await
    }

    async fn forget(&self, task: TaskId, volumes: bool) {
        self.executor.forget(task, volumes).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignments_are_reported_once() {
        let assignments = Assignments::default();
        let task = TaskId::from_bytes([1; 16]);
        assignments.add(task, Time(5));
        assert_eq!(assignments.take(), [(task, Time(5))]);
        assert!(assignments.take().is_empty());
    }
}
