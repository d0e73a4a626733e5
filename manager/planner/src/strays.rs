//! Stray copies of volumes: data that nodes have beside the claims, or in spite of them.
//!
//! Owns: what follows from them for tasks, for new claims, and for copies that are set aside.
//! Invariant: no task starts on an empty or older copy while a node reports a better one, unless a person
//! has chosen it.
//! Never: changes a claim.

use crate::Store;
use wsw_api::NodeId;
use wsw_api::object::NodeState;
use wsw_api::volume::{CopyId, Kinship, StrayCopy, VolumeClaim};

/// Returns the stray copy that could best take the place of a claim's own, with its node.
pub fn best(view: &Store, claim: &VolumeClaim) -> Option<(NodeId, Kinship)> {
    let rank = |(node, stray): (NodeId, &StrayCopy)| {
        let kinship = stray.kinship(Some(claim));
        (kinship, stray.stamp.epoch, stray.aside.is_none(), node)
    };
    let (kinship, .., node) = view.strays_of(&claim.name).map(rank).max()?;
    Some((node, kinship))
}

/// Describes a stray copy, and the command that takes it. That names the node's ID, because a node that
/// has joined again is listed twice with its host name.
pub(crate) fn offer(view: &Store, name: &str, (node, kinship): (NodeId, Kinship)) -> String {
    let copy = match kinship {
        Kinship::Unclaimed => "another volume of this name",
        Kinship::Older => "an older copy",
        Kinship::Same => "its data",
        Kinship::Newer => "a newer copy",
    };
    let holder = view.node(&node).map(|node| &*node.description.hostname);
    format!(
        "{} has {copy}: use it with `wsw volume claim {name} {node}`",
        holder.filter(|name| !name.is_empty()).unwrap_or("a node")
    )
}

/// Returns the only copy of a volume without a claim, which its first task continues with. An error is
/// the reason why a person has to choose.
pub(crate) fn heir(view: &Store, name: &str) -> Result<Option<(NodeId, CopyId)>, String> {
    let all: Vec<_> = view.strays_of(name).collect();
    // Copies that are set aside count only where they prove that there was a later one.
    let is_replaced = |old: &StrayCopy| {
        let mut others = all.iter().map(|(_, other)| other);
        old.aside.is_some()
            && others.any(|other| other.aside.is_none() && !old.stamp.follows(other.stamp))
    };
    let mut candidates: Vec<_> = all.iter().filter(|(_, own)| !is_replaced(own)).collect();
    candidates.sort_by_key(|(_, stray)| (stray.stamp.epoch, stray.aside.is_none()));
    match candidates[..] {
        [] => Ok(None),
        [(node, only)] if only.aside.is_none() => Ok(Some((*node, only.stamp))),
        [.., (node, last)] => {
            let kinship = match last.aside {
                Some(_) => Kinship::Older,
                None => Kinship::Same,
            };
            Err(format!(
                "volume {name} has no home, but copies (wsw volume ls --cluster); {}",
                offer(view, name, (*node, kinship))
            ))
        }
    }
}

/// Returns the stamp of a claim that a person makes for a node. It continues the copy that the node has,
/// or else `old`, and follows every known copy of that. None if there is nothing to continue.
pub(crate) fn chosen(
    view: &Store,
    name: &str,
    node: NodeId,
    old: Option<CopyId>,
) -> Option<CopyId> {
    let own = view.strays_of(name).filter(|(holder, _)| *holder == node);
    let own = own.map(|(_, stray)| stray).max_by_key(|stray| {
        let is_related = old.is_some_and(|old| old.volume == stray.stamp.volume);
        (stray.aside.is_none(), is_related, stray.stamp.epoch)
    });
    let is_home = (view.volume_claim(name)).is_some_and(|it| it.node == node && it.has_data());
    let own = own.filter(|own| own.aside.is_none() || !is_home);
    let volume = own.map(|own| own.stamp).or(old)?.volume;
    let known = view.strays_of(name).map(|(_, it)| it.stamp).chain(old);
    let last = known.filter(|stamp| stamp.volume == volume).max()?;
    Some(last.next())
}

/// True if a copy that is set aside may be deleted: a later one is confirmed on a node that is up.
pub fn is_superseded(view: &Store, stray: &StrayCopy) -> bool {
    view.volume_claim(&stray.name).is_some_and(|claim| {
        let home = view.node(&claim.node);
        stray.is_superseded_by(claim)
            && home.is_some_and(|home| home.status.state == NodeState::Ready)
            && !view.is_outdated(claim)
    })
}
