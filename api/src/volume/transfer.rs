//! Imports and exports of volumes, and the volumes that stand for paths of a Compose project.

use std::collections::BTreeMap;
use std::path::PathBuf;

/// Label of a volume with the path of the project that it stands for.
pub const PROJECT_PATH: &str = "wsw.project.path";
/// Label of such a volume with a digest of the files that it was filled from.
pub const PROJECT_DIGEST: &str = "wsw.project.digest";

/// Request to copy the files of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transfer {
    pub volume: String,
    pub direction: Direction,
    /// The other side, on the volume's node; none if it is the client.
    pub path: Option<PathBuf>,
}

/// Direction of a [`Transfer`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Direction {
    Import {
        /// The volume may have files, which are then set aside.
        replaces: bool,
        /// Added to those of the volume.
        labels: BTreeMap<String, String>,
    },
    Export,
}
