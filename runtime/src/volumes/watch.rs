//! Changes of volumes, reported for `docker events`.
//!
//! A watcher is called with the store locked: it only records the change and returns.

use std::sync::Arc;
use wsw_api::TaskId;

/// Change of one volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change<'a> {
    Created,
    /// A task that uses the volume starts.
    Mounted {
        task: TaskId,
        target: &'a str,
        read_only: bool,
    },
    /// The task has exited.
    Unmounted {
        task: TaskId,
    },
    Removed,
}

/// Receives the volume's name, its driver and the change.
pub type Watch = Arc<dyn Fn(&str, &str, Change<'_>) + Send + Sync>;
