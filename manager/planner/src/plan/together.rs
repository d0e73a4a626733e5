//! Placement of the tasks of [joined services](crate::joins).
//!
//! Invariant: a task is displaced only from a node on which it would not be placed again.

use super::claims::Claims;
use super::nodes::takes_tasks;
use super::work::Work;
use crate::constraint::Constraint;
use crate::local_data;
use crate::volumes::{Mounted, node_name};
use crate::{Store, joins};
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::object::Service;
use wsw_api::volume::VolumeClaim;
use wsw_api::volume::data::Data;
use wsw_api::{NodeId, ServiceId, Task};

/// Returns the node that its volumes or its joins prescribe for a new task of the slot, and what is there;
/// none if any node will do. An error is the reason why the task waits.
pub(super) fn bound_node(
    view: &Store,
    (mounted, joined): (Option<Mounted<'_>>, Option<&Arc<Service>>),
    slot: u32,
    claims: &mut Claims<'_>,
) -> Result<Option<(NodeId, String)>, String> {
    let claim = mounted.map_or(Ok(None), |mounted| claims.home(mounted, slot))?;
    let home = claim.map(|claim| (claim.node, format!("volume {}", claim.name)));
    let Some(service) = joined else {
        return Ok(home);
    };
    let home = match home {
        None => {
            local_data::required(view, service, slot)?.map(|(node, data)| (node, data.to_string()))
        }
        claimed => claimed,
    };
    let is_follower = joins::partner(&service.spec.task).is_some();
    if home.is_some() && !is_follower {
        return Ok(home);
    }
    match (home, by_joins(view, service, slot)?) {
        (Some((home, volume)), Some((node, partner))) if home != node => Err(format!(
            "{volume} is on {}, but {partner}, which it joins, is on {}",
            node_name(view, &home),
            node_name(view, &node)
        )),
        (home, other) => Ok(home.or(other)),
    }
}

fn by_joins(
    view: &Store,
    service: &Service,
    slot: u32,
) -> Result<Option<(NodeId, String)>, String> {
    let Some(partner) = joins::partner(&service.spec.task) else {
        let claim = wanted_by_followers(view, service, slot);
        let claimed = claim.map(|it| (it.node, Data::Volume(it.name.clone())));
        let home = match claimed {
            None => local_data::of_followers(view, service, slot)?,
            claimed => claimed,
        };
        return Ok(home.map(|(node, data)| (node, format!("{data} of a service that joins it"))));
    };
    let nodes = joins::nodes(view, partner, slot);
    // The slots take turns on the nodes of a global partner.
    match nodes.get(slot as usize % nodes.len().max(1)) {
        Some(node) => Ok(Some((*node, format!("service {partner}")))),
        None => Err(format!("{} {partner}, whose task it joins", super::WAITS)),
    }
}

/// Returns the claim of a follower on whose home a slot can run.
fn wanted_by_followers<'a>(
    view: &'a Store,
    service: &'a Service,
    slot: u32,
) -> Option<&'a VolumeClaim> {
    let claim = joins::claim_of_followers(view, service, slot)?;
    let home = view.node(&claim.node).filter(|node| takes_tasks(node))?;
    let constraints = Constraint::parse_all(&service.spec.task.placement.constraints).ok()?;
    let fits = constraints.iter().all(|it| it.matches(home));
    fits.then_some(claim)
}

/// True if a task has to leave its node for that of its partner, or for the data of its followers.
pub(super) fn is_apart(work: &Work<'_>, task: &Task) -> bool {
    let (view, service) = (work.view, work.service);
    let template = view.template(&task.service, task.template);
    let Some((node, template)) = task
        .node
        .zip(template)
        .filter(|_| !service.spec.mode.is_global())
    else {
        return false;
    };
    if let Some(partner) = joins::partner(&template.spec) {
        let nodes = joins::nodes(view, partner, task.slot);
        return !nodes.is_empty() && !nodes.contains(&node);
    }
    let has_own_home = (work.mounted).is_some_and(|own| own.claims(task.slot).next().is_some());
    !has_own_home
        && joins::partner(&service.spec.task).is_none()
        && wanted_by_followers(view, service, task.slot).is_some_and(|claim| claim.node != node)
}

/// Partners whose followers may have got another home: all of them, or those of these services.
pub(super) fn partners(view: &Store, changed: Option<&BTreeSet<ServiceId>>) -> Vec<ServiceId> {
    let followers = view.all_followers();
    let followers = followers.filter(|it| changed.is_none_or(|all| all.contains(&it.id)));
    followers.map(|it| joins::root(view, it).id).collect()
}
