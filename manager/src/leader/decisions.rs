//! Log lines for the leader's decisions that move or replace tasks.
//!
//! Invariant: only applied entries are logged, and only what they have changed.

use crate::managers::node_name;
use std::collections::BTreeSet;
use tracing::{info, warn};
use wsw_api::entry::{Change, Entry};
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::object::NodeState;
use wsw_planner::Store;

/// Logs an entry that has led from one state to the other.
pub fn log(entry: &Entry, before: &Store, after: &Store) {
    let (mut nodes, mut services) = (BTreeSet::new(), BTreeSet::new());
    for change in &entry.changes {
        match change {
            Change::NodeStatus { id, .. } | Change::RemoveNode(id) => nodes.insert(id),
            Change::PutNode(new) => nodes.insert(&new.id),
            Change::ServiceUpdateStatus { id, .. } => services.insert(id),
            Change::PutService(new) => services.insert(&new.id),
            _ => false,
        };
    }
    nodes.into_iter().for_each(|id| node(id, before, after));
    services
        .into_iter()
        .for_each(|id| update(id, before, after));
}

fn node(id: &NodeId, before: &Store, after: &Store) {
    let Some(old) = before.node(id) else { return };
    let node = node_name(before, id);
    let Some(new) = after.node(id) else {
        info!(node, "node removed");
        return;
    };
    match [old, new].map(|it| it.status.state == NodeState::Down) {
        [false, true] => warn!(node, reason = new.status.message, "node is down"),
        [true, false] => info!(node, "node is back"),
        _ => {}
    }
    let (role, availability) = (new.spec.role, new.spec.availability);
    if (role, availability) != (old.spec.role, old.spec.availability) {
        info!(node, ?role, ?availability, "node updated");
    }
}

fn update(id: &ServiceId, before: &Store, after: &Store) {
    let old = before
        .service(id)
        .and_then(|old| old.update_status.as_ref());
    if let Some(service) = after.service(id)
        && let Some(new) = &service.update_status
        && old.is_none_or(|old| old.state != new.state)
    {
        info!(
            service = service.name(),
            status = new.message,
            "state of an update changed"
        );
    }
}
