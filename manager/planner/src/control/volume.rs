//! Writes that concern claims of volumes.
//!
//! Owns: `volume claim` and `move`, the removal of a claim, and the checks and warnings for services and nodes.

use super::Decision;
use crate::Mint;
use crate::Store;
use crate::plan::moves;
use crate::refusal::{Code, invalid, refuse};
use crate::volumes::{self, node_name};
use std::sync::Arc;
use wsw_api::entry::{Change, Guard, Outcome};
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::id::{NodeId, VolumeId};
use wsw_api::mount::volume_name;
use wsw_api::spec::{ServiceMode, ServiceSpec, UpdateOrder};
use wsw_api::time::Time;
use wsw_api::volume::{ClaimState, MAX_CLAIMS, VolumeClaim, settings};

fn done(guards: Vec<Guard>, change: Change) -> Decision {
    Decision {
        guards,
        changes: vec![change],
        outcome: Outcome::Done,
    }
}

fn find<'a>(view: &'a Store, name: &str) -> Result<&'a Arc<VolumeClaim>> {
    view.volume_claim(name)
        .ok_or_else(|| Error::not_found(format!("volume {name} has no claim in this swarm")))
}

pub(super) fn claim(
    view: &Store,
    name: &str,
    node: NodeId,
    mint: &mut Mint<'_>,
) -> Result<Decision> {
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
    let id = VolumeId::from_bytes(mint());
    let mut claim = VolumeClaim::new(name.to_owned(), id, node, ClaimState::Unconfirmed);
    match view.volume_claim(name) {
        Some(old) => {
            check_not_moving(old)?;
            claim.copy = old.copy.next();
        }
        None if view.volume_claims().len() >= MAX_CLAIMS => {
            let text =
                format!("a swarm has at most {MAX_CLAIMS} claimed volumes; remove some first");
            return Err(refuse(Code::FailedPrecondition, text));
        }
        None => {}
    }
    let change = Change::PutVolumeClaim(Arc::new(claim));
    Ok(done(vec![Guard::NodeExists(node)], change))
}

pub(super) fn move_to(
    view: &Store,
    name: &str,
    to: (NodeId, bool),
    now: Time,
    mint: &mut Mint<'_>,
) -> Result<Decision> {
    let changes = moves::request(view, find(view, name)?, to, now, mint)
        .map_err(|why| Error::conflict(format!("cannot move volume {name}: {why}")))?;
    Ok(Decision {
        guards: Vec::new(),
        changes,
        outcome: Outcome::Done,
    })
}

/// Refuses to change a volume that may move together with others.
fn check_not_moving(claim: &VolumeClaim) -> Result<()> {
    match claim.moving {
        Some(_) => Err(Error::conflict(format!("volume {} is moving", claim.name))),
        None => Ok(()),
    }
}

pub(super) fn release(view: &Store, name: &str) -> Result<Decision> {
    check_not_moving(find(view, name)?)?;
    let users = volumes::uses(view)
        .remove(name)
        .unwrap_or_default()
        .services;
    if let Some(service) = users.first().and_then(|id| view.service(id)) {
        return Err(Error::conflict(format!(
            "volume {name} is in use by service {}; remove the service, or choose another node with `wsw volume claim`",
            service.name()
        )));
    }
    Ok(done(Vec::new(), Change::RemoveVolumeClaim(name.to_owned())))
}

/// Refuses the removal of a node that is the home of data.
pub(super) fn check_node_removal(view: &Store, node: &NodeId) -> Result<()> {
    let mut claims = view
        .volume_claims_on(node)
        .filter(|claim| claim.node == *node && claim.has_data());
    let Some(first) = claims.next() else {
        return Ok(());
    };
    let others = match claims.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let text = format!(
        "node {node} has the data of volume {}{others} (wsw volume ls --cluster); use --force to remove it all the same",
        first.name
    );
    Err(refuse(Code::FailedPrecondition, text))
}

/// Checks the settings of a service's volumes, and returns warnings. Unchanged labels are not checked
/// again: earlier versions accepted any value.
pub(super) fn check_service(
    view: &Store,
    old: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Result<Vec<String>> {
    let (labels, mounts) = (&spec.annotations.labels, &spec.task.container.mounts);
    if old.is_none_or(|old| old.annotations.labels != *labels) {
        settings::check(labels)?;
    }
    let is_known = |mount| old.is_some_and(|old| old.task.container.mounts.contains(mount));
    for mount in mounts.iter().filter(|mount| !is_known(mount)) {
        mount.labels().map_or(Ok(()), settings::check)?;
    }
    let ServiceMode::Replicated { replicas } = spec.mode else {
        return Ok(Vec::new());
    };
    let starts_first = spec.update.unwrap_or_default().order == UpdateOrder::StartFirst;
    let mut warnings = Vec::new();
    for mount in mounts.iter().filter(|mount| mount.is_plain_volume()) {
        if !view.claims_volumes()
            || settings::is_per_node(mount.labels().into_iter().chain([labels]))
        {
            continue;
        }
        let name = &mount.source;
        let claim = view.volume_claim(name);
        let is_own = replicas <= 1 && !mount.read_only;
        match claim {
            Some(claim) if claim.binds() && replicas > 1 => warnings.push(format!(
                "all replicas run on {}, where volume {name} is; for a volume on each node set the label {}=node",
                node_name(view, &claim.node),
                settings::SCOPE
            )),
            Some(claim) if !claim.binds() && is_own => warnings.push(format!(
                "volume {name} has no home, so a task on another node finds other data; choose one with `wsw volume claim`"
            )),
            _ if starts_first && is_own => warnings.push(format!(
                "with the update order start-first, the old and the new task write to volume {name} at the same time"
            )),
            _ => {}
        }
    }
    Ok(warnings)
}
