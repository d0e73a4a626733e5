//! Services whose tasks join namespaces of another service's tasks, and so share their node.
//!
//! Owns: the node that this prescribes. A *follower* runs where the task of its *partner* is: that of the
//! same slot, or else of the lowest. A partner that joins nobody itself runs where the claimed volumes of
//! its followers are.
//! Never: stops a follower whose partner is replaced on the same node (the node does).

use crate::Store;
use crate::volumes::Mounted;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::object::Service;
use wsw_api::spec::TaskSpec;
use wsw_api::volume::{ClaimState, VolumeClaim};
use wsw_api::{NodeId, Task};

/// Returns the name of the service that decides about the node of these tasks.
pub(crate) fn partner(spec: &TaskSpec) -> Option<&str> {
    spec.container.joins().next()
}

/// True for a follower or a partner.
pub(crate) fn is_joined(view: &Store, service: &Service) -> bool {
    partner(&service.spec.task).is_some() || view.followers(service.name()).next().is_some()
}

/// Returns the last service in the chain of partners; the service itself if it joins none.
pub(crate) fn root<'a>(view: &'a Store, mut service: &'a Service) -> &'a Service {
    let mut seen = BTreeSet::new();
    while let Some(next) = partner(&service.spec.task).and_then(|name| view.service_by_name(name))
        && seen.insert(next.id)
    {
        service = next;
    }
    service
}

/// Returns a service, and all that it is joined with, directly or through others.
pub(crate) fn family<'a>(view: &'a Store, service: &'a Service) -> Vec<&'a Service> {
    let (mut open, mut all) = (vec![service, root(view, service)], BTreeMap::new());
    while let Some(next) = open.pop() {
        if all.insert(next.id, next).is_none() {
            open.extend(view.followers(next.name()));
        }
    }
    all.into_values().collect()
}

/// Returns the nodes with a task of the partner that a follower's slot can join.
pub(crate) fn nodes(view: &Store, partner: &str, slot: u32) -> Vec<NodeId> {
    let Some(partner) = view.service_by_name(partner) else {
        return Vec::new();
    };
    let is_wanted = |task: &&Arc<Task>| task.desired.wants_run();
    let first = (view.tasks_of_slot(&partner.id, slot).find(is_wanted))
        .or_else(|| view.tasks_of_service(&partner.id).find(is_wanted));
    let tasks = first.into_iter();
    let tasks = tasks.flat_map(|first| view.tasks_of_slot(&partner.id, first.slot));
    let live = tasks.filter(|task| task.is_placed() && task.is_runnable());
    live.filter_map(|task| task.node).collect()
}

/// Returns a claim that binds a follower of this slot, directly or through others.
pub(crate) fn claim_of_followers<'a>(
    view: &'a Store,
    service: &'a Service,
    slot: u32,
) -> Option<&'a Arc<VolumeClaim>> {
    let (mut open, mut seen) = (vec![service], BTreeSet::new());
    while let Some(partner) = open.pop() {
        for follower in view
            .followers(partner.name())
            .filter(|it| seen.insert(it.id))
        {
            let mounted = Mounted::of_service(view, follower).into_iter();
            let mut claims = mounted.flat_map(|mounted| mounted.claims(slot));
            if let Some(claim) = claims.find(|claim| claim.state != ClaimState::Reserved) {
                return Some(claim);
            }
            open.push(follower);
        }
    }
    None
}
