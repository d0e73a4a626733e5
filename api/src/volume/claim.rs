//! Claims: the cluster's record of the one node that has a volume's data, its *home*.
//!
//! ```text
//!   a task is placed ──> reserved ────┐                  ┌──> lost ──┐
//!   data is found,                    ├─> confirmed <────┴───────────┘
//!   `volume claim` ────> unconfirmed ─┘   (the home has reported its copy)
//! ```
//! A move leaves a claim confirmed. Its new home has reported once `is_arriving` is false.
//!
//! Owns: the shapes, and the effect of a node's report.
//! Invariant: no task starts on a reserved volume, so it has no data and can get another home.

use super::lease::Request;
use super::{BackupProgress, Backups, Failure, Move, MovePhase, MoveProgress, Repository};
use super::{Replication, SlotOfVolume, StandbyProgress};
use crate::id::{JobId, NodeId, VolumeId};
use serde::{Deserialize, Serialize};

/// Claims of a swarm. They outlive their services, and are in every manager's memory.
pub const MAX_CLAIMS: usize = 100_000;
/// Reports in one frame of a worker: with texts of maximum length, less than half of a log entry.
pub const MAX_REPORTS: usize = 500;

/// Identity of a volume's current copy. The home stores it beside the files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CopyId {
    pub volume: VolumeId,
    /// Raised whenever another copy becomes the current one.
    pub epoch: u64,
}

impl CopyId {
    /// Identity of the copy that replaces this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self {
            epoch: self.epoch.saturating_add(1),
            ..self
        }
    }

    /// True if this is a later copy of the same volume.
    pub fn follows(self, other: Self) -> bool {
        self.volume == other.volume && self.epoch > other.epoch
    }
}

/// See the module's documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimState {
    /// The first task is placed. The claim is dropped if that task terminates before it starts.
    Reserved,
    /// The home takes the volume of this name as it is, or creates it. Stays on a node with an
    /// earlier version.
    Unconfirmed,
    /// The home has the current copy, and never creates the volume again.
    Confirmed,
    /// The home has lost the current copy.
    Lost,
    /// Each node has a volume of its own by this name, as in Swarm: the claim binds no task.
    PerNode,
}

/// Claim of one volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeClaim {
    pub name: String,
    pub copy: CopyId,
    /// Its home. The claim stays when that node is removed.
    pub node: NodeId,
    pub state: ClaimState,
    /// Disk space of its files, as the home last reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<Move>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_move: Option<Failure>,
    /// Its previous home, until that has set its copy aside and the volume has arrived. That node then
    /// hears of the arrival, and asks at once whether it may delete its copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_from: Option<NodeId>,
    #[serde(default, skip_serializing_if = "Backups::is_empty")]
    pub backups: Box<Backups>,
    #[serde(default, skip_serializing_if = "Replication::is_empty")]
    pub replication: Box<Replication>,
    /// True until a new home reports. Until then it may not know that it is the home, and would delete the
    /// received copy if it left the swarm or the swarm were restored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_arriving: bool,
    /// Epoch of the copy that its last restore has replaced; 0 without one.
    #[serde(default, skip_serializing_if = "super::backup::is_zero")]
    pub restored_over: u64,
    /// Set if its files are in a directory of the node instead of a volume. Only backups concern such a claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<Box<ClaimedPath>>,
    /// Set for an anonymous volume, which no spec names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anonymous: Option<Box<SlotOfVolume>>,
    /// A person has chosen its home since the swarm was restored, so it waits for no other node's copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_chosen: bool,
}

/// Source of a bind mount that is backed up.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClaimedPath {
    /// The node that the constraint of its services names. After a restore the claim may have another home.
    pub pinned: NodeId,
    pub source: String,
}

impl VolumeClaim {
    /// Creates the first claim of a volume.
    pub fn new(name: String, volume: VolumeId, node: NodeId, state: ClaimState) -> Self {
        Self {
            name,
            copy: CopyId { volume, epoch: 1 },
            node,
            state,
            bytes: None,
            moving: None,
            failed_move: None,
            moved_from: None,
            backups: Box::default(),
            replication: Box::default(),
            is_arriving: false,
            restored_over: 0,
            path: None,
            anonymous: None,
            is_chosen: false,
        }
    }

    /// Nodes that have to know the claim.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        let target = self.moving.as_ref().map(|moving| moving.to);
        let dismissed = self.replication.dismissed.map(|(_, node)| node);
        let others = [target, self.moved_from, self.replication.node(), dismissed];
        [self.node].into_iter().chain(others.into_iter().flatten())
    }

    /// True while a move keeps tasks from using the volume.
    pub fn is_fenced(&self) -> bool {
        (self.moving.as_ref()).is_some_and(|moving| moving.phase != MovePhase::Copying)
    }

    /// Node that reports the progress of its move.
    pub fn mover(&self) -> NodeId {
        let restore = (self.moving.as_ref()).filter(|moving| moving.restore.is_some());
        restore.map_or(self.node, |restore| restore.to)
    }

    /// Repository that a node has to open now, for a restore or a backup.
    pub fn repository_of(&self, node: NodeId) -> Option<&Repository> {
        let restore = (self.moving.as_ref()).and_then(|moving| moving.restore.as_ref());
        match (restore, &self.backups.running) {
            (Some((repository, _)), _) => (self.mover() == node).then_some(repository),
            (None, Some(backup)) => (self.node == node).then_some(&backup.repository),
            (None, None) => None,
        }
    }

    /// True if this report of this node concerns the claim.
    pub fn accepts(&self, node: NodeId, report: &VolumeReport) -> bool {
        let reporter = match report.found {
            CopyState::SetAside => self.moved_from,
            CopyState::Moving(..) => Some(self.mover()),
            CopyState::Dismissed(_) => self.replication.dismissed.map(|(_, node)| node),
            CopyState::Lease(_, Request::Protect) => Some(self.node),
            CopyState::Lease(_, Request::Release(_)) if node == self.node => Some(node),
            CopyState::Lease(..) => self.replication.node(),
            _ => Some(self.node),
        };
        reporter == Some(node) && report.copy == self.copy
    }

    /// True if tasks that name the volume run on its home only.
    pub fn binds(&self) -> bool {
        self.state != ClaimState::PerNode
    }

    /// True if the home may have data that tasks wrote.
    pub fn has_data(&self) -> bool {
        matches!(self.state, ClaimState::Unconfirmed | ClaimState::Confirmed)
    }

    /// Returns the claim after a report; none if it ends.
    pub fn after(&self, found: &CopyState) -> Option<Self> {
        let mut claim = self.clone();
        match found {
            CopyState::Removed => return None,
            CopyState::SetAside if self.is_arriving => {}
            CopyState::SetAside => claim.moved_from = None,
            CopyState::Dismissed(id) => {
                (claim.replication.dismissed).take_if(|(own, _)| own == id);
            }
            _ if self.state == ClaimState::PerNode => {}
            CopyState::PerNode => (claim.state, claim.bytes) = (ClaimState::PerNode, None),
            CopyState::Present { bytes } => {
                (claim.state, claim.bytes) = (ClaimState::Confirmed, bytes.or(self.bytes));
                claim.is_arriving = false;
            }
            CopyState::Missing if self.state == ClaimState::Confirmed => {
                (claim.state, claim.is_arriving) = (ClaimState::Lost, false);
            }
            CopyState::Missing => {}
            CopyState::Moving(id, progress) => {
                let is_later = |moving: &&mut Move| moving.id == *id && moving.progress < *progress;
                if let Some(moving) = claim.moving.as_mut().filter(is_later) {
                    moving.progress = progress.clone();
                }
            }
            CopyState::Backup(id, progress) => claim.backups.apply(*id, progress),
            CopyState::Standby(id, progress) => claim.replication.report(*id, progress),
            CopyState::Lease(round, request) => claim.replication.ask(*round, *request),
        }
        Some(claim)
    }

    /// Returns the report of this finding, unless the claim reflects it already.
    pub fn report(&self, found: CopyState) -> Option<VolumeReport> {
        (self.after(&found).as_ref() != Some(self)).then(|| VolumeReport {
            name: self.name.clone(),
            copy: self.copy,
            found,
        })
    }
}

/// What a node finds on its disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyState {
    /// The current copy, with its size once that is measured.
    Present { bytes: Option<u64> },
    /// No volume of this name, or another copy.
    Missing,
    /// A user has removed the volume.
    Removed,
    /// A volume that needs no claim: shared storage, or one with the scope `node`.
    PerNode,
    /// The current copy, which is being sent.
    Moving(JobId, MoveProgress),
    /// From the previous home: its copy cannot be mounted any more.
    SetAside,
    /// The current copy, which is being backed up.
    Backup(JobId, BackupProgress),
    /// The current copy, which is sent to this standby.
    Standby(JobId, StandbyProgress),
    /// From the home or the standby: a request in this round.
    Lease(u64, Request),
    /// From an earlier standby: it has deleted its copy.
    Dismissed(JobId),
}

/// Report about one volume. The node repeats it until the claim has changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeReport {
    pub name: String,
    /// The report counts only while this is the claim's current copy.
    pub copy: CopyId,
    pub found: CopyState,
}
