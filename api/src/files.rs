//! Files copied out of and into a running task (`docker cp`).
//!
//! Owns: the shapes between the API, the worker and the runtime. Never stored in the cluster's
//! state; pure.

use crate::time::Time;

/// Reason why nothing can be copied out of a Wasm task.
pub const NO_FILES: &str = "a Wasm task has no file system of its own; docker inspect shows where its volumes are on the node";

/// Metadata of a path in a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PathStat {
    /// Last component of the requested path.
    pub name: String,
    pub size: u64,
    /// Linux's `st_mode`.
    pub mode: u32,
    pub modified: Time,
    /// Target of a symbolic link in the container, as far as it can be resolved; empty for other
    /// files.
    pub link_target: String,
}

/// Options for unpacking an archive in a container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Extract {
    /// Refuses to replace a directory by another kind of file, or the reverse.
    pub keeps_kinds: bool,
    /// Gives everything that is created to the container's user, if it has one.
    pub for_user: bool,
}
