//! Moves of volumes to another node. The volumes of one task move together.
//!
//! ```text
//!   phase (planner)   Copying ──────> Stopping ──────> Finishing ─────> the target is the home
//!                            all copied       no task left       all transferred
//! ```
//! Owns: the shapes. Each volume of a move has the phase, and the progress that its home reports.
//! A restore is a move whose files come from a snapshot. Its target reports, and may be the home.
//! Invariant: until the last step, the old home has all data, so a move can end at any time.

use super::Repository;
use crate::id::{JobId, NodeId};
use crate::time::Time;
use serde::{Deserialize, Serialize};

/// Volumes that move at a time in a swarm: each takes a thread on both nodes. More than one task can
/// have.
pub const MAX_MOVES: usize = 100;
/// Length of the reason for a failure, in bytes.
pub const MAX_REASON: usize = 512;

/// Move of one volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// Shared by the volumes that move together.
    pub id: JobId,
    pub to: NodeId,
    pub phase: MovePhase,
    pub progress: MoveProgress,
    /// Repository and snapshot of a restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<(Repository, String)>,
    /// Set if the target is this standby, and needs only a last pass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<JobId>,
}

/// See the module's documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MovePhase {
    /// The files are copied while tasks run.
    Copying,
    /// Tasks stop, and no new one starts.
    Stopping,
    /// The last changes are copied.
    Finishing,
}

/// Progress of the old home. A later variant replaces an earlier one, never the reverse.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MoveProgress {
    /// Number of bytes that are sent.
    Sending(u64),
    /// The target has all but the latest changes.
    Copied,
    /// The target has verified and synced its copy.
    Transferred,
    Failed(String),
}

/// End of a move or backup that did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub reason: String,
    pub at: Time,
}

impl MoveProgress {
    /// Creates a failure, with a reason that is cut to [`MAX_REASON`].
    pub fn failed(reason: &str) -> Self {
        Self::Failed(cut(reason))
    }
}

/// Cuts a text of a node to [`MAX_REASON`].
pub fn cut(text: &str) -> String {
    let end = text.floor_char_boundary(MAX_REASON);
    text.get(..end).unwrap_or_default().to_owned()
}
