//! Whether a volume fails over when its home is gone.
//!
//! Invariant: the planner begins a failover by [`check`], and a volume is called protected by nothing else.

use super::groups::Groups;
use super::nodes::Row;
use crate::volumes::node_name;
use crate::{Store, standbys};
use wsw_api::labels::FAILOVER;
use wsw_api::volume::lease::Phase;
use wsw_api::volume::{ClaimState, Standby, StandbyProgress, VolumeClaim};

/// True if the standby would take over.
pub fn is_protected(view: &Store, claim: &VolumeClaim) -> bool {
    let own = &claim.replication;
    own.protection.phase == Phase::Protected
        && (own.standby.as_ref()).is_some_and(|standby| check(view, claim, standby).is_ok())
}

/// Returns the reason why a volume lacks the standby or the protection that its labels ask for.
pub fn unprotected(view: &Store, claim: &VolumeClaim) -> Option<String> {
    let own = &claim.replication;
    let has_window = own.standby.as_ref().is_some_and(|it| it.window.is_some());
    match &own.progress {
        _ if own.protection.is_promoting() => None,
        _ if own.protection.phase == Phase::Protected => {
            check(view, claim, own.standby.as_ref()?).err()
        }
        _ if standbys::is_homeless(view, claim) && view.standby_with_copy(claim).is_some() => {
            Some("it takes over only after `wsw volume promote`".into())
        }
        _ if !has_window => own.obstacle.clone(),
        StandbyProgress::Copying => Some("the first copy is not complete".into()),
        StandbyProgress::Current => Some("its home has no lease yet".into()),
        StandbyProgress::Unfenced(why) | StandbyProgress::Behind(why) => Some(why.clone()),
    }
}

/// Checks that the standby can take over all volumes of the claim's tasks, and can run these. Their services may have
/// changed since the home is down.
fn check(view: &Store, claim: &VolumeClaim, standby: &Standby) -> Result<(), String> {
    let group = Groups::new(view).of(claim);
    let shared = standby
        .volumes
        .iter()
        .filter_map(|name| view.volume_claim(name));
    let shared = shared
        .map(|it| &**it)
        .filter(|it| it.replication.id() == Some(standby.id));
    // A volume that is only reserved has no data, and follows its task.
    let used = group
        .claims
        .values()
        .copied()
        .filter(|it| it.state != ClaimState::Reserved);
    for other in shared.chain(used) {
        let why = match &other.replication {
            own if own.id() != Some(standby.id) => "has no copy on the standby",
            _ if other.moving.is_some() => "is moving",
            _ if view.is_outdated(other) => "has a newer copy on another node",
            own if own.protection.phase != Phase::Protected => "has no lease",
            _ => continue,
        };
        return Err(format!("volume {} {why}", other.name));
    }

    if group.settings.and_then(|it| it.window) < standby.window {
        return Err(format!("the label {FAILOVER} has changed"));
    }
    let node = view.node(&standby.node).ok_or("its standby was removed")?;
    group.check_standby(&Row::new(view, node), None)?;
    check_quorum_without(view, claim)
}

/// Checks that a leader would be left without the home. Once that is down, the leader that asks is the proof.
fn check_quorum_without(view: &Store, claim: &VolumeClaim) -> Result<(), String> {
    let voters = || view.managers().filter(|node| node.manager.is_some());
    let left = voters().filter(|it| it.id != claim.node && !view.is_down(&it.id));
    let is_needed = view.answers(&claim.node) && voters().any(|it| it.id == claim.node);
    match is_needed && 2 * left.count() <= voters().count() {
        true => Err(format!(
            "the swarm has no quorum without {}",
            node_name(view, &claim.node)
        )),
        false => Ok(()),
    }
}
