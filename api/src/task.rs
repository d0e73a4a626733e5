//! Tasks: states, statuses and the record the store keeps.
//!
//! Owns: the order of states (SwarmKit's `types.proto`) and the rule for merging statuses.
//! Invariants: state and desired state only move forward; the planner writes the intent, the worker
//! the status.

use crate::generic::GenericResource;
use crate::id::{NodeId, ServiceId, TaskId};
use crate::object::Meta;
use crate::time::Time;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// State of a task; the numbers are SwarmKit's, with gaps between them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u16)]
pub enum TaskState {
    New = 0,
    /// Allocated, waiting for a node.
    Pending = 64,
    /// The scheduler chose a node.
    Assigned = 192,
    /// The worker has received it.
    Accepted = 256,
    Preparing = 320,
    /// Prepared, waiting for desired state running.
    Ready = 384,
    Starting = 448,
    Running = 512,
    /// Exited by itself with exit code 0.
    Complete = 576,
    /// Stopped on request.
    Shutdown = 640,
    /// Exited with an error after it was started.
    Failed = 704,
    /// Could not be started.
    Rejected = 768,
    /// Its node has been unreachable for too long.
    Orphaned = 832,
}

impl TaskState {
    /// All states in their order.
    pub const ALL: [Self; 13] = [
        Self::New,
        Self::Pending,
        Self::Assigned,
        Self::Accepted,
        Self::Preparing,
        Self::Ready,
        Self::Starting,
        Self::Running,
        Self::Complete,
        Self::Shutdown,
        Self::Failed,
        Self::Rejected,
        Self::Orphaned,
    ];
    /// True for states from which a task can still run.
    pub fn is_live(self) -> bool {
        self <= Self::Running
    }
    /// The word in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Pending => "pending",
            Self::Assigned => "assigned",
            Self::Accepted => "accepted",
            Self::Preparing => "preparing",
            Self::Ready => "ready",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Shutdown => "shutdown",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::Orphaned => "orphaned",
        }
    }
}

/// State that the planner wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u16)]
pub enum DesiredState {
    /// Prepare but do not start yet (a replacement that waits for its delay or its predecessor).
    Ready = 384,
    Running = 512,
    /// Jobs: run to completion.
    Complete = 576,
    Shutdown = 640,
    /// Stop, and delete the record once it has terminated.
    Remove = 800,
}

impl DesiredState {
    /// The word in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Shutdown => "shutdown",
            Self::Remove => "remove",
        }
    }
    /// True when the task should run.
    pub fn wants_run(self) -> bool {
        self <= Self::Complete
    }
}

/// Causes in [`TaskStatus::err`]: the kernel has killed a process for lack of memory, or the health
/// check has failed.
pub const OUT_OF_MEMORY: &str = "out of memory";
pub const UNHEALTHY: &str = "unhealthy container";

/// Status that a worker reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskStatus {
    pub state: TaskState,
    /// Time of the last change of state or text (the worker's clock, for display and for the
    /// merge).
    pub at: Time,
    /// Current step: "started", "preparing", "finished".
    pub message: Arc<str>,
    /// Reason of a failure, or a problem while running (a port that cannot be bound); otherwise
    /// empty.
    pub err: Arc<str>,
    pub exit_code: Option<u32>,
    /// Process id on the node (the shim's for Wasm).
    pub pid: Option<u32>,
}

impl TaskStatus {
    /// Creates a status with a state and a message only.
    pub fn new(state: TaskState, at: Time, message: &str) -> Self {
        Self {
            state,
            at,
            message: message.into(),
            err: "".into(),
            exit_code: None,
            pid: None,
        }
    }

    /// Merge rule: a later state always wins, an earlier one never; the same state wins if it is
    /// newer.
    pub fn supersedes(&self, old: &Self) -> bool {
        self.state > old.state || (self.state == old.state && self.at > old.at)
    }
}

/// One attempt to run one slot of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    pub id: TaskId,
    pub meta: Meta,
    pub service: ServiceId,
    /// From 1 for replicated services, from 0 for jobs, 0 for global ones.
    pub slot: u32,
    /// Version of the service's template that it runs.
    pub template: u64,
    pub node: Option<NodeId>,
    pub desired: DesiredState,
    /// Time at which a replacement with desired state ready starts, once its predecessor has terminated.
    pub restart_at: Option<Time>,
    /// The task of the slot that this one replaces.
    pub replaces: Option<TaskId>,
    /// The job's iteration; 0 for services.
    pub job_iteration: u64,
    pub status: TaskStatus,
    /// Number of restarts that count as attempts of the restart policy, since the slot runs this
    /// template.
    #[serde(default)]
    pub attempts: u32,
    /// Cluster time at which its termination was applied; the window of the restart policy is measured back
    /// from it.
    #[serde(default)]
    pub ended_at: Option<Time>,
    /// Generic resources of the node that are assigned to it; none if it reserves none.
    #[serde(default)]
    pub claims: Option<Arc<[GenericResource]>>,
    /// Cluster time at which its start was applied: updates monitor it from then on. None in a
    /// swarm whose managers do not all know the field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_at: Option<Time>,
}

impl Task {
    /// True when the scheduler has placed it. A task of a global service has its node before it is
    /// known to fit there.
    pub fn is_placed(&self) -> bool {
        self.node.is_some() && self.status.state >= TaskState::Assigned
    }
    /// True when the task is wanted and has not terminated.
    pub fn is_runnable(&self) -> bool {
        self.desired.wants_run() && self.status.state.is_live()
    }
    /// `<service>.<slot>.<id>`, or `<service>.<node>.<id>` for global services (SwarmKit's
    /// `api/naming`).
    pub fn name(&self, service_name: &str) -> String {
        container_name(service_name, self.slot, self.node, self.id)
    }
}

/// See [`Task::name`].
pub(crate) fn container_name(service: &str, slot: u32, node: Option<NodeId>, id: TaskId) -> String {
    match (slot, node) {
        (0, Some(node)) => format!("{service}.{node}.{id}"),
        (slot, _) => format!("{service}.{slot}.{id}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_merge_forward_only() {
        let running = TaskStatus::new(TaskState::Running, Time(5), "started");
        let failed = TaskStatus::new(TaskState::Failed, Time(1), "finished");
        assert!(failed.supersedes(&running));
        assert!(!running.supersedes(&failed));
        assert!(!running.supersedes(&running.clone()));
        assert!(TaskStatus::new(TaskState::Running, Time(6), "started").supersedes(&running));
    }
}
