//! Volumes of a node, as shared by its store and the Engine API.
//!
//! Owns: the shapes. `claim` has what the cluster knows of a volume, `settings` its labels,
//! and `copies` the rules for a disk that differs from the claims.

mod anonymous;
mod backup;
mod claim;
mod copies;
pub mod data;
pub mod keys;
pub mod lease;
mod moving;
pub mod project;
pub mod settings;
mod standby;
pub mod transfer;

pub use anonymous::{AnonymousVolume, SlotOfVolume};
pub use backup::{
    Backup, BackupProgress, Backups, CANCELLED, Hook, HookTasks, Repository, STATE_REPOSITORY,
    Snapshot, SwarmBackups, credentials, has_s3_keys, is_credential,
};
pub use claim::{
    ClaimState, ClaimedPath, CopyId, CopyState, MAX_CLAIMS, MAX_REPORTS, VolumeClaim, VolumeReport,
};
pub use copies::{AtHome, Kinship, MAX_STRAYS, OnDisk, StrayCopy, Survey, is_stray};
pub use moving::{Failure, MAX_MOVES, MAX_REASON, Move, MovePhase, MoveProgress, cut};
pub use standby::{MAX_STANDBYS, Promotion, Replication, Standby, StandbyProgress};

use crate::registry::RegistryAuth;
use crate::{TaskId, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Label of a volume that a release has named, in the place of an anonymous one.
pub const NAMED: &str = "wsw.anonymous";
/// Label of a volume that was created without a name: by default `volume prune` removes only these.
/// Docker's.
pub const ANONYMOUS: &str = "com.docker.volume.anonymous";
/// Label with the task that a volume is named after. Without a claim the volume is removed with this task.
pub const OWNER: &str = "wsw.task";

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
    /// This node is its home, or it has the stamp of any claim, even one that the swarm does not know.
    pub is_claimed: bool,
}

impl Volume {
    /// True if a command that does not name it may remove it. As in Docker, one with options stays: without
    /// them, its name would mean an empty directory.
    pub fn is_prunable(&self) -> bool {
        self.users.is_empty()
            && !self.is_claimed
            && self.driver == crate::mount::LOCAL_DRIVER
            && self.options.is_empty()
            && !self.labels.contains_key(DAMAGED)
    }
}

/// A copy of a volume that a node has made for a move, restore or backup, or has set aside.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnCopy {
    /// Name of its directory. It begins with a dot, which that of no volume does.
    pub name: String,
    pub path: PathBuf,
    pub created: Time,
    pub bytes: u64,
    /// Work in progress needs it.
    pub is_in_use: bool,
}

/// Image of a service whose volume moves, for the target to fetch before the tasks stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedImage {
    pub name: String,
    pub auth: Option<RegistryAuth>,
    /// The service, if the volume's home may say what the name means for it. The home has its data and secrets
    /// anyway, so that is safe unless the service reaches beyond its container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_home: Option<crate::ServiceId>,
    /// Files, directories and devices of the node that its tasks need.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prune_removes_plain_volumes_that_nothing_has_claimed() {
        let is_prunable = |change: fn(&mut Volume)| {
            let mut volume = Volume {
                name: "data".into(),
                created: Time(0),
                driver: "local".into(),
                labels: BTreeMap::new(),
                options: BTreeMap::new(),
                mountpoint: PathBuf::new(),
                users: Vec::new(),
                is_claimed: false,
            };
            change(&mut volume);
            volume.is_prunable()
        };
        assert!(is_prunable(|_| ()));
        assert!(!is_prunable(|it| it.is_claimed = true));
        assert!(!is_prunable(|it| it.users.push(TaskId::default())));
        assert!(!is_prunable(|it| it.driver = "plugin".into()));
        assert!(!is_prunable(
            |it| it.options = [("type".into(), "nfs".into())].into()
        ));
        assert!(!is_prunable(
            |it| it.labels = [(DAMAGED.into(), String::new())].into()
        ));
    }
}
