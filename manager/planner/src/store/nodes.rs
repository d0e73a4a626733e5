//! Nodes, and the indexes of managers and awaited nodes: the leader needs these after each event,
//! whatever the size of the cluster.
//!
//! Invariant: every node is inserted and removed here.

use super::{ChangeSet, Store};
use std::sync::Arc;
use wsw_api::id::NodeId;
use wsw_api::object::Node;
use wsw_api::spec::NodeRole;

impl Store {
    /// Nodes that are managers, also while their promotion or demotion is under way, ordered by id.
    pub fn managers(&self) -> impl Iterator<Item = &Arc<Node>> + '_ {
        self.managers.iter().filter_map(|id| self.nodes.get(id))
    }

    /// True if no node can have changed since an earlier state. Takes constant time.
    pub fn has_same_nodes(&self, earlier: &Self) -> bool {
        self.nodes.ptr_eq(&earlier.nodes)
    }

    /// Status message of a node whose copies of volumes a restored swarm waits for.
    pub(crate) const RESTORED: &str = "the swarm was restored; waiting for its list of volumes";

    /// Nodes that have that status.
    pub fn awaited_nodes(&self) -> &imbl::OrdSet<NodeId> {
        &self.awaited
    }

    pub(super) fn insert_node(&mut self, node: Arc<Node>, touched: &mut ChangeSet) {
        if node.status.message == Self::RESTORED {
            self.awaited.insert(node.id);
        } else {
            touched.volume_homes |= self.awaited.remove(&node.id).is_some();
        }
        if node.spec.role == NodeRole::Manager || node.manager.is_some() {
            self.managers.insert(node.id);
        } else {
            self.managers.remove(&node.id);
        }
        self.nodes.insert(node.id, node);
    }

    pub(super) fn remove_node(&mut self, id: &NodeId, touched: &mut ChangeSet) {
        touched.volume_homes |= self.awaited.remove(id).is_some();
        self.managers.remove(id);
        self.nodes.remove(id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{World, node_id};
    use wsw_api::entry::Change;
    use wsw_api::object::ManagerStatus;

    #[test]
    fn managers_are_indexed_until_they_left_raft() {
        let mut world = World::new(3);
        let managers = |world: &World| -> Vec<NodeId> {
            world.store.assert_consistent();
            world.store.managers().map(|node| node.id).collect()
        };
        assert!(managers(&world).is_empty());
        world.set_node(2, |node| node.spec.role = NodeRole::Manager);
        world.set_node(3, |node| {
            node.spec.role = NodeRole::Manager;
            node.manager = Some(ManagerStatus {
                raft_id: 3,
                addr: "10.0.0.3:2377".into(),
            });
        });
        assert_eq!(managers(&world), [node_id(2), node_id(3)]);
        world.set_node(2, |node| node.spec.role = NodeRole::Worker);
        world.set_node(3, |node| node.spec.role = NodeRole::Worker);
        assert_eq!(managers(&world), [node_id(3)]);
        world.apply(vec![Change::RemoveNode(node_id(3))]);
        assert!(managers(&world).is_empty());
    }
}
