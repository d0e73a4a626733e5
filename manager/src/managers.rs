//! The managers of a cluster, derived from its state.

use wsw_api::id::NodeId;
use wsw_api::session::ManagerPeer;
use wsw_api::spec::NodeRole;
use wsw_planner::Store;

/// Lists all managers with their addresses.
pub fn peers(store: &Store) -> Vec<ManagerPeer> {
    store
        .managers()
        .filter_map(|node| {
            Some(ManagerPeer {
                node: node.id,
                addr: node.manager.as_ref()?.addr.clone(),
            })
        })
        .collect()
}

/// Returns the role that a node has now. A demoted manager keeps its role until it has left the
/// Raft group.
pub fn role(store: &Store, node: &NodeId) -> NodeRole {
    store
        .node(node)
        .filter(|node| node.spec.role == NodeRole::Manager || node.manager.is_some())
        .map_or(NodeRole::Worker, |_| NodeRole::Manager)
}

/// Names a node for people: by its host name, which need not be unique, and its id.
pub fn node_name(store: &Store, id: &NodeId) -> String {
    match store.node(id) {
        Some(node) => format!("{} ({id})", node.description.hostname),
        None => id.to_string(),
    }
}

/// Names the manager with this Raft id.
pub fn manager_name(store: &Store, raft_id: u64) -> String {
    let mut managers = store.managers();
    match managers.find(|node| {
        node.manager
            .as_ref()
            .is_some_and(|it| it.raft_id == raft_id)
    }) {
        Some(node) => node_name(store, &node.id),
        None => format!("Raft id {raft_id}"),
    }
}
