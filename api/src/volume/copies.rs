//! The copies on a node's disk, compared with the claims. Either may be the older one.
//!
//! A copy has the *stamp* of its last claim: a [`CopyId`]. It is a *stray* one unless the claim names
//! that stamp and that node. A copy that a move or restore has replaced is *set aside*. So is that of
//! a standby which the swarm has forgotten, with the epoch 0.
//!
//! Owns: what a home does with its copy, which copies a node reports, and which ones may be replaced or
//! deleted without a command that names them.

use super::{ClaimState, CopyId, VolumeClaim, VolumeReport};
use crate::NodeId;
use serde::{Deserialize, Serialize};

/// Stray copies that a node reports: with names of maximum length, a third of a log entry.
pub const MAX_STRAYS: usize = 500;

/// What a node has under a volume's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnDisk {
    Nothing,
    /// A volume, with its stamp if it was ever claimed.
    Volume(Option<CopyId>),
}

/// What the home of a claim does for a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AtHome {
    /// It has the current copy.
    Use,
    /// It gives the claim's stamp to the volume that it has.
    Stamp,
    /// It puts the copy back that it has set aside, and stamps that.
    Reinstate,
    /// It creates an empty volume, and stamps that.
    Create,
    /// It starts no task.
    Refuse,
}

impl VolumeClaim {
    /// Decides what its home does. `aside` is the latest stamp of this volume among the copies that the
    /// node has set aside.
    pub fn at_home(&self, disk: OnDisk, aside: Option<CopyId>) -> AtHome {
        let aside = aside.filter(|aside| aside.volume == self.copy.volume);
        match (disk, self.state, aside) {
            (OnDisk::Volume(stamp), ..) if stamp == Some(self.copy) => AtHome::Use,
            (_, ClaimState::Confirmed | ClaimState::Lost, _) => AtHome::Refuse,
            // Here and below, the swarm's state is older than the disk.
            (OnDisk::Volume(Some(stamp)), ..) if stamp.follows(self.copy) => AtHome::Refuse,
            (OnDisk::Volume(_), ..) => AtHome::Stamp,
            (OnDisk::Nothing, _, None) => AtHome::Create,
            (OnDisk::Nothing, _, Some(aside)) if !self.copy.follows(aside) => AtHome::Refuse,
            (OnDisk::Nothing, _, Some(_)) => AtHome::Reinstate,
        }
    }

    /// True if a node sets its copy with this stamp aside, because the volume has left it.
    pub fn has_left(&self, node: NodeId, stamp: CopyId) -> bool {
        self.moved_from == Some(node) && self.copy.follows(stamp)
    }

    /// True if its move or restore may take the place of a volume with this stamp on the target, which
    /// is then set aside.
    pub fn may_replace(&self, stamp: Option<CopyId>) -> bool {
        let is_restore = (self.moving.as_ref()).is_some_and(|moving| moving.restore.is_some());
        stamp.is_some_and(|stamp| {
            stamp.volume == self.copy.volume && (is_restore || !stamp.follows(self.copy))
        })
    }
}

/// True if a node reports its volume with this stamp as a stray copy.
pub fn is_stray(node: NodeId, stamp: CopyId, claim: Option<&VolumeClaim>) -> bool {
    !claim.is_some_and(|claim| claim.binds() && claim.node == node && claim.copy == stamp)
}

/// A copy with files that is not the current one of a claim on its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrayCopy {
    pub name: String,
    pub stamp: CopyId,
    /// Name of its directory, if it is set aside.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aside: Option<String>,
}

/// What a node has to tell the leader after it has compared claims and disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Survey {
    pub reports: Vec<VolumeReport>,
    /// All its stray copies; none if the leader knows that there are none.
    pub strays: Option<Vec<StrayCopy>>,
}

/// Relation of a stray copy to the claim of its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kinship {
    /// There is no claim, or one that began with other data.
    Unclaimed,
    Older,
    /// The claim names this copy, but another node: its node has a new ID.
    Same,
    /// The swarm's state is older than the copy. No task starts until a person has chosen.
    Newer,
}

impl StrayCopy {
    pub fn kinship(&self, claim: Option<&VolumeClaim>) -> Kinship {
        match claim.filter(|claim| claim.binds()).map(|claim| claim.copy) {
            Some(current) if self.stamp.follows(current) => Kinship::Newer,
            Some(current) if current.follows(self.stamp) => Kinship::Older,
            Some(current) if current == self.stamp && self.aside.is_some() => Kinship::Older,
            Some(current) if current == self.stamp => Kinship::Same,
            _ => Kinship::Unclaimed,
        }
    }

    /// True if it is set aside, and a home has reported a later copy. While that node is up, this one
    /// is deleted after a day, or when its space is needed. One from before a promotion or a restore never is:
    /// it may have writes that the current copy lacks.
    pub fn is_superseded_by(&self, claim: &VolumeClaim) -> bool {
        let promoted = claim.replication.promotion.as_ref();
        let last_kept = promoted
            .map_or(0, |last| last.epoch)
            .max(claim.restored_over);
        self.aside.is_some()
            && !(1..=last_kept).contains(&self.stamp.epoch)
            && claim.state == ClaimState::Confirmed
            && !claim.is_arriving
            && claim.copy.follows(self.stamp)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{JobId, VolumeId};
    use crate::volume::{Move, MovePhase, MoveProgress};
    use ClaimState::{Confirmed, Lost, Reserved, Unconfirmed};

    fn stamp(volume: u8, epoch: u64) -> CopyId {
        let volume = VolumeId::from_bytes([volume; 16]);
        CopyId { volume, epoch }
    }

    /// A claim with the stamp (1, 2).
    fn claim(state: ClaimState) -> VolumeClaim {
        let (copy, node) = (stamp(1, 2), NodeId::default());
        let first = VolumeClaim::new("data".into(), copy.volume, node, state);
        VolumeClaim { copy, ..first }
    }

    #[test]
    fn home_takes_another_copy_for_a_new_claim_only() {
        let has = |volume, epoch| OnDisk::Volume(Some(stamp(volume, epoch)));
        let nothing = OnDisk::Nothing;
        for (state, disk, aside, expected) in [
            (Lost, has(1, 2), None, AtHome::Use),
            (Confirmed, has(1, 1), None, AtHome::Refuse),
            (Confirmed, has(1, 3), None, AtHome::Refuse),
            (Confirmed, has(2, 2), None, AtHome::Refuse),
            (Confirmed, OnDisk::Volume(None), None, AtHome::Refuse),
            (Confirmed, nothing, Some(stamp(1, 1)), AtHome::Refuse),
            (Reserved, OnDisk::Volume(None), None, AtHome::Stamp),
            (Unconfirmed, has(2, 9), Some(stamp(1, 1)), AtHome::Stamp),
            (Unconfirmed, has(1, 3), None, AtHome::Refuse),
            (Reserved, nothing, None, AtHome::Create),
            (Unconfirmed, nothing, Some(stamp(2, 1)), AtHome::Create),
            (Unconfirmed, nothing, Some(stamp(1, 1)), AtHome::Reinstate),
            (Reserved, nothing, Some(stamp(1, 2)), AtHome::Refuse),
        ] {
            let found = claim(state).at_home(disk, aside);
            assert_eq!(found, expected, "{state:?} {disk:?} {aside:?}");
        }
    }

    #[test]
    fn only_earlier_copies_of_the_same_volume_give_way() {
        let (mut claim, node) = (claim(Confirmed), NodeId::from_bytes([5; 16]));
        claim.copy = stamp(1, 3);
        claim.moved_from = Some(node);
        claim.moving = Some(Move {
            id: JobId::default(),
            to: node,
            phase: MovePhase::Copying,
            progress: MoveProgress::Copied,
            restore: None,
            standby: None,
        });
        for (own, expected) in [((1, 1), true), ((1, 4), false), ((2, 1), false)] {
            let stamp = stamp(own.0, own.1);
            let stray = StrayCopy {
                name: "data".into(),
                stamp,
                aside: Some(".old-1".into()),
            };
            assert_eq!(claim.has_left(node, stamp), expected);
            assert_eq!(claim.may_replace(Some(stamp)), expected);
            assert_eq!(stray.is_superseded_by(&claim), expected);
            assert!(is_stray(claim.node, stamp, Some(&claim)));
        }
        let (name, aside) = ("data".into(), Some(".old-1".into()));
        claim.restored_over = 2;
        assert!(
            !StrayCopy {
                name,
                stamp: stamp(1, 2),
                aside
            }
            .is_superseded_by(&claim)
        );
        assert!(!claim.may_replace(None));
        assert!(!is_stray(claim.node, claim.copy, Some(&claim)));
        assert!(is_stray(node, claim.copy, Some(&claim)));
    }
}
