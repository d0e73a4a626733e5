//! Events for `GET /events`.
//!
//! Owns: the shapes. The manager derives them from applied entries, a worker from its tasks'
//! states; no decision depends on them.

use crate::exec::Size;
use crate::id::{NodeId, ServiceId, TaskId};
use crate::object::Template;
use crate::time::{Nanos, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Number of events that a slow reader may lag behind before some are dropped and reported as lost.
pub const MAX_BACKLOG: usize = 1_024;

/// One event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub time: Time,
    pub kind: Kind,
    pub action: Action,
    /// Id of the object.
    pub id: String,
    /// Text that Docker appends to the action: the command line of an exec, a health status.
    pub detail: String,
    /// `name`, `replicas.old`, `replicas.new`, …
    pub attributes: BTreeMap<String, String>,
    /// Stack of a service, task, network, secret or config, which may be gone when the event is read.
    pub stack: Option<String>,
}

/// Type of the object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    Service,
    Node,
    Network,
    Secret,
    Config,
    Image,
    Container,
    Volume,
    /// The cache of builds.
    Builder,
    Plugin,
}

/// Change of the object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Action {
    Create,
    Update,
    Remove,
    Load,
    Pull,
    Push,
    Tag,
    Untag,
    Delete,
    Start,
    Die,
    Import,
    Save,
    Kill,
    Stop,
    Destroy,
    Mount,
    Unmount,
    Prune,
    ExecCreate,
    ExecStart,
    ExecDie,
    ExecDetach,
    HealthStatus,
    ArchivePath,
    ExtractToDir,
    Attach,
    Detach,
    Pause,
    Unpause,
    Restart,
    Rename,
    Oom,
    Top,
    Resize,
    /// A container joined a network.
    Connect,
    Disconnect,
    Commit,
    Export,
    /// A backup of a volume has succeeded, has failed or is overdue.
    Backup,
    Enable,
    Disable,
    /// A move or restore of a volume has begun, has succeeded or has failed.
    Move,
}

/// One event of a task on this node.
#[derive(Debug, Clone)]
pub struct TaskEvent {
    pub at: Time,
    pub task: TaskId,
    pub service: ServiceId,
    pub slot: u32,
    pub node: NodeId,
    /// Template that it runs; unknown for a task that exited under a previous daemon process.
    pub template: Option<Arc<Template>>,
    pub what: What,
}

/// Event of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum What {
    Created,
    Started,
    Signalled(u32),
    Exited {
        code: u32,
        ran_for: Nanos,
    },
    /// It stopped at the request of the cluster or a user.
    Stopped,
    /// The kernel killed one of its processes because memory ran out.
    OutOfMemory,
    Paused,
    Unpaused,
    /// It exited and was started again in place.
    Restarted,
    /// Its processes were listed (`docker top`).
    Listed,
    /// Its terminal was resized.
    Resized(Size),
    /// A command in it: exec id, command line and step.
    Exec {
        id: String,
        line: String,
        step: ExecStep,
    },
    /// A client attached to it, or detached by the keys of its terminal.
    Attached,
    Detached,
    /// Files were copied out of it or into it.
    Copied(CopyStep),
    /// An image was made of it. The name is empty for an image without one.
    Committed {
        image: String,
        name: String,
        comment: String,
    },
    /// All its files were packed into an archive.
    Exported,
    /// New status of its health check, as Docker names it.
    Health(&'static str),
    /// A standalone container got another name.
    Renamed {
        old: String,
    },
    /// Settings of a standalone container changed.
    Updated,
    /// Its last remains were removed.
    Destroyed,
}

/// Direction of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyStep {
    Out,
    In,
}

/// One step of a command's life cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExecStep {
    Created,
    Started,
    /// Its client detached; the command continues.
    Detached,
    Exited {
        code: u32,
    },
}
