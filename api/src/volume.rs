//! Volumes of a node, as shared by its store and the Engine API.
//!
//! Owns: the shapes. `claim` has what the cluster knows of a volume, `settings` its labels.

mod backup;
mod claim;
pub mod data;
mod moving;
pub mod settings;

pub use backup::{Backup, BackupProgress, Backups, Repository, Snapshot, credentials};
pub use claim::{
    ClaimState, CopyId, CopyState, MAX_CLAIMS, MAX_REPORTS, VolumeClaim, VolumeReport,
};
pub use moving::{Failure, MAX_MOVES, MAX_REASON, Move, MovePhase, MoveProgress, cut};

use crate::{TaskId, Time};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Label of a volume that was created without a name: by default `volume prune` removes only these.
/// Docker's.
pub const ANONYMOUS: &str = "com.docker.volume.anonymous";

/// Label of a volume whose own labels and options cannot be read. `volume prune` leaves it alone.
pub const DAMAGED: &str = "wsw.damaged";

/// A volume of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volume {
    pub name: String,
    pub created: Time,
    /// `local`, or the name of a plugin.
    pub driver: String,
    pub labels: BTreeMap<String, String>,
    pub options: BTreeMap<String, String>,
    /// Directory of its content on the node.
    pub mountpoint: PathBuf,
    /// Tasks that use it.
    pub users: Vec<TaskId>,
    /// This node is its home in the swarm. `volume prune` leaves it alone.
    pub is_claimed: bool,
}

/// Settings of a volume to create.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewVolume {
    /// Empty for a generated name.
    pub name: String,
    /// Empty for `local`.
    pub driver: String,
    pub labels: BTreeMap<String, String>,
    pub options: BTreeMap<String, String>,
}
