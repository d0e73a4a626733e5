//! Tasks of one node, as that node reports them to its own clients.
//!
//! Owns: the shape that the worker produces and that the Engine API shows as a container.
//! Never: stored or sent to another node.

use crate::health::Health;
use crate::id::{ServiceId, TaskId};
use crate::object::Template;
use crate::standalone::Standalone;
use crate::standalone::state::ContainerState;
use crate::task::{TaskState, TaskStatus};
use crate::time::Time;
use std::sync::Arc;

/// Task of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalTask {
    pub id: TaskId,
    pub service: ServiceId,
    /// 0 for a task of a global service.
    pub slot: u32,
    /// Template that the task runs, once this node has received it.
    pub template: Option<Arc<Template>>,
    pub status: TaskStatus,
    /// Time at which this node created the task.
    pub created: Time,
    pub started: Option<Time>,
    pub finished: Option<Time>,
    /// Latest result of the health check; none without a check.
    pub health: Option<Health>,
    /// True while the task's processes are frozen.
    pub paused: bool,
    /// Set for a standalone container, which has no service. `service` and `template` are derived
    /// from it.
    pub standalone: Option<Arc<Standalone>>,
}

impl LocalTask {
    /// Returns true while the task's process runs. With a health check, the task is still `starting`
    /// until it is healthy.
    pub fn is_running(&self) -> bool {
        match self.status.state {
            TaskState::Running => true,
            TaskState::Starting => self.started.is_some(),
            _ => false,
        }
    }

    /// Returns true for a one-off task that is prepared, and that no client has started.
    pub fn awaits_client(&self) -> bool {
        let is_one_off = |template: &Arc<Template>| template.spec.container.is_one_off();
        self.status.state == TaskState::Starting
            && self.started.is_none()
            && self.template.as_ref().is_some_and(is_one_off)
    }
}

impl ContainerState {
    /// Returns the state of a container that [`Self::status`] describes; none for a service's task.
    pub fn of_task(task: &LocalTask) -> Option<Self> {
        task.standalone.as_ref()?;
        let state = Self::of_status(&task.status)?;
        let is_paused = state == Self::Running && task.paused;
        Some(if is_paused { Self::Paused } else { state })
    }
}
