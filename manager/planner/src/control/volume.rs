//! Writes that concern claims of volumes.
//!
//! Owns: `volume claim`, `move`, `promote`, `backup` and `restore`, the removal of a claim, and the check before
//! the removal of a node.

use super::Decision;
use crate::Mint;
use crate::Store;
use crate::plan::{backups, moves, promotions};
use crate::refusal::{Code, invalid, refuse};
use crate::{local_data, standbys, volumes};
use std::sync::Arc;
use wsw_api::entry::{Change, Guard, Outcome};
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::id::{NodeId, ServiceId, VolumeId};
use wsw_api::mount::volume_name;
use wsw_api::task::{DesiredState, Task, TaskState};
use wsw_api::time::Time;
use wsw_api::volume::{ClaimState, Kinship, MAX_CLAIMS, Repository, StrayCopy, VolumeClaim};

fn done(guards: Vec<Guard>, change: Change) -> Decision {
    Decision {
        guards,
        changes: vec![change],
        outcome: Outcome::Done,
    }
}

pub fn find<'a>(view: &'a Store, name: &str) -> Result<&'a Arc<VolumeClaim>> {
    view.volume_claim(name)
        .ok_or_else(|| Error::not_found(format!("volume {name} has no claim in this swarm")))
}

/// Returns the claim of a volume for which a user names a node, or else a first one in this state.
fn find_or_make(
    view: &Store,
    name: &str,
    node: NodeId,
    state: ClaimState,
    mint: &mut Mint<'_>,
) -> Result<VolumeClaim> {
    view.require(Feature::VolumeClaims)?;
    volume_name(name).map_err(invalid)?;
    if !view.claims_volumes() {
        return Err(refuse(
            Code::FailedPrecondition,
            "this swarm claims no volumes; change that with `wsw swarm update --volume-scope cluster`",
        ));
    }
    if view.node(&node).is_none() {
        return Err(Error::not_found(format!("node {node} not found")));
    }
    match view.volume_claim(name) {
        Some(old) => check_not_moving(old).map(|()| (**old).clone()),
        None if view.volume_claims().len() >= MAX_CLAIMS => Err(refuse(
            Code::FailedPrecondition,
            format!("a swarm has at most {MAX_CLAIMS} claimed volumes; remove some first"),
        )),
        None => {
            let id = VolumeId::from_bytes(mint());
            Ok(VolumeClaim::new(name.to_owned(), id, node, state))
        }
    }
}

pub(super) fn claim(
    view: &Store,
    name: &str,
    node: NodeId,
    mint: &mut Mint<'_>,
) -> Result<Decision> {
    let state = ClaimState::Unconfirmed;
    let old = find_or_make(view, name, node, state, mint)?;
    if let Some(path) = &old.path {
        return Err(Error::conflict(format!(
            "volume {name} stands for the path {}; create that directory on its node, or restore it",
            path.source
        )));
    }
    if old.anonymous.is_some() && !old.binds() {
        return Err(Error::conflict(format!(
            "volume {name} belongs to a global service, which has one on each node"
        )));
    }
    // The claim would begin with an empty or older volume, and end the standby that has the only current copy.
    let is_current = |(holder, stray): (NodeId, &StrayCopy)| {
        holder == node && stray.kinship(Some(&old)) >= Kinship::Same
    };
    let is_worse = standbys::is_homeless(view, &old) && !view.strays_of(name).any(is_current);
    if let Some(standby) = (view.standby_with_copy(&old)).filter(|it| *it == node || is_worse) {
        let (first, last) = match view.is_down(&standby) {
            true => (
                "start it and ",
                ", or remove the node if it is gone for good",
            ),
            false => ("", ""),
        };
        return Err(Error::conflict(format!(
            "{} is the standby of volume {name}; {first}use its copy with `wsw volume promote {name}`{last}",
            volumes::node_name(view, &standby)
        )));
    }
    let mut claim = VolumeClaim::new(old.name, old.copy.volume, node, state);
    let known = view.volume_claim(name).map(|known| known.copy);
    claim.copy = crate::strays::chosen(view, name, node, known).unwrap_or(claim.copy);
    (claim.backups, claim.restored_over) = (old.backups, old.restored_over);
    claim.anonymous = old.anonymous;
    claim.is_chosen = !view.awaited_nodes().is_empty() && view.knows(Feature::UnnamedData);
    claim.backups.abort("the volume has another home");
    claim.replication = old.replication;
    claim.replication.restart(None);
    let change = Change::PutVolumeClaim(Arc::new(claim));
    let mut decision = done(vec![Guard::NodeExists(node)], change);
    // Running tasks still use the lost directory. If the home changes, the planner replaces them.
    if old.state == ClaimState::Lost && old.node == node {
        decision.changes.extend(stop_running_tasks(view, name));
    }
    Ok(decision)
}

fn stop_running_tasks(view: &Store, volume: &str) -> Option<Change> {
    let runs_on_it = |task: &&Arc<Task>| {
        let mounted = volumes::Mounted::of_task(view, task);
        task.desired.wants_run()
            && matches!(task.status.state, TaskState::Starting | TaskState::Running)
            && mounted.is_some_and(|it| it.names(task.slot).any(|name| name == volume))
    };
    let services = view.volume_users(volume);
    let tasks = services.iter().flat_map(|id| view.tasks_of_service(id));
    let tasks = Vec::from_iter(tasks.filter(runs_on_it).map(|task| task.id));
    let desired = DesiredState::Shutdown;
    (!tasks.is_empty()).then_some(Change::SetDesired { desired, tasks })
}

/// Converts the result of the planner's rules for one kind of work.
fn begun(work: &str, name: &str, changes: Result<Vec<Change>, String>) -> Result<Decision> {
    let refused = |why| Error::conflict(format!("cannot {work} volume {name}: {why}"));
    Ok(Decision {
        guards: Vec::new(),
        changes: changes.map_err(refused)?,
        outcome: Outcome::Done,
    })
}

pub(super) fn move_to(
    view: &Store,
    name: &str,
    to: (NodeId, bool),
    mint: &mut Mint<'_>,
) -> Result<Decision> {
    begun(
        "move",
        name,
        moves::request(view, find(view, name)?, to, mint),
    )
}

/// Returns the error with which a promotion would be refused.
pub fn check_promotion(view: &Store, name: &str) -> Result<()> {
    promote(view, name).map(drop)
}

pub(super) fn promote(view: &Store, name: &str) -> Result<Decision> {
    begun(
        "promote",
        name,
        promotions::request(view, find(view, name)?),
    )
}

pub(super) fn back_up(
    view: &Store,
    name: &str,
    repository: &Repository,
    now: Time,
    mint: &mut Mint<'_>,
) -> Result<Decision> {
    let changes = backups::request(view, find(view, name)?, repository, now, mint);
    begun("back up", name, changes)
}

/// A volume without a claim gets that of a lost one: no task starts on it before it is restored.
pub(super) fn restore(
    view: &Store,
    name: &str,
    node: NodeId,
    (repository, snapshot): (&Repository, &str),
    mint: &mut Mint<'_>,
) -> Result<Decision> {
    if !(8..=64).contains(&snapshot.len()) || !snapshot.bytes().all(|c| c.is_ascii_hexdigit()) {
        return Err(invalid("snapshot: use an ID of 8 to 64 hexadecimal digits"));
    }
    let mut claim = find_or_make(view, name, node, ClaimState::Lost, mint)?;
    if view.volume_claim(name).is_none() {
        claim.copy = crate::strays::chosen(view, name, node, None).unwrap_or(claim.copy);
    }
    let source = (repository.clone(), snapshot.to_owned());
    let change = moves::restore(view, &claim, node, source, mint);
    begun("restore", name, change.map(|change| vec![change]))
}

pub(super) fn cancel(view: &Store, name: &str, now: Time) -> Result<Decision> {
    let changes = Some(moves::cancel(view, find(view, name)?, now)).filter(|all| !all.is_empty());
    let idle = || "it has no move, restore or backup in progress".to_owned();
    begun("cancel the work on", name, changes.ok_or_else(idle))
}

/// Refuses to change a volume that may move together with others.
fn check_not_moving(claim: &VolumeClaim) -> Result<()> {
    match claim.moving.is_some() || claim.replication.protection.is_promoting() {
        true => Err(Error::conflict(format!("volume {} is moving", claim.name))),
        false => Ok(()),
    }
}

pub(super) fn release(view: &Store, name: &str) -> Result<Decision> {
    let claim = find(view, name)?;
    check_not_moving(claim)?;
    // No spec shows whether a slot still needs its anonymous volume.
    let is_named = |id: &ServiceId| {
        let mounted = (view.service(id)).and_then(|it| volumes::Mounted::of_service(view, it));
        let slot = claim.anonymous.as_ref().filter(|it| it.service == *id);
        (mounted.zip(slot))
            .is_none_or(|(mounted, own)| mounted.named(own.slot).any(|it| it == name))
    };
    let mut uses = volumes::Uses::new(view);
    let user = uses.of(name).services.iter().copied().find(is_named);
    if let Some(service) = user.and_then(|id| view.service(&id)) {
        return Err(Error::conflict(format!(
            "volume {name} is in use by service {}; remove the service, or choose another node with `wsw volume claim`",
            service.name()
        )));
    }
    Ok(done(Vec::new(), Change::RemoveVolumeClaim(name.to_owned())))
}

/// Refuses the removal of a node that is the home of data, or has a copy that may be the only one.
pub(super) fn check_node_removal(view: &Store, node: &NodeId) -> Result<()> {
    let homed = view.volume_claims_on(node);
    let homed = homed.filter(|claim| match claim.node == *node {
        true => claim.has_data(),
        false => standbys::is_homeless(view, claim) && view.standby_with_copy(claim) == Some(*node),
    });
    let strays = view.strays_on(node).iter().filter(|stray| {
        let claim = view.volume_claim(&stray.name).map(|it| &**it);
        stray.aside.is_none() && stray.kinship(claim) != Kinship::Older
    });
    let mut names = (homed.map(|claim| &claim.name)).chain(strays.map(|stray| &stray.name));
    let Some(first) = names.next() else {
        return local_data::user_on(view, node).map_or(Ok(()), |(service, data)| {
            let text = format!(
                "node {node} has the data of service {} in {data}; use --force to remove it all the same",
                service.name()
            );
            Err(refuse(Code::FailedPrecondition, text))
        });
    };
    let others = match names.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let text = format!(
        "node {node} has the data of volume {first}{others} (wsw volume ls --cluster); use --force to remove it all the same"
    );
    Err(refuse(Code::FailedPrecondition, text))
}
