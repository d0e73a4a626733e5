//! Anonymous volumes that outlast their task, because the next task of its slot takes them over.
//!
//! Such a volume is named after its target and its *origin*: the first task that had it.

use crate::id::{ServiceId, TaskId};
use serde::{Deserialize, Serialize};

/// A node's report of an anonymous volume without a claim, on which a task has started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnonymousVolume {
    pub name: String,
    pub task: TaskId,
    pub origin: TaskId,
}

/// The slot whose tasks get a claimed anonymous volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotOfVolume {
    pub service: ServiceId,
    pub slot: u32,
    pub origin: TaskId,
    /// The service is removed, so the home deletes the volume if it is empty.
    pub is_orphan: bool,
    /// A task that was placed before the volume was reported. It lacks the volume, and has to be replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outdated_task: Option<TaskId>,
}
