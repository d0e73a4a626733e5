//! Last changes within the row of a published service: a rolling update changes a few of its nodes at
//! a time, while the row has all of them.
//!
//! Owns: the nodes that changed, with the numbers of the changes (`rows`).
//! Invariant: a session gets changes only if it has received the row in an earlier state. Otherwise,
//! or if they were not smaller than the row, it gets the whole row.

use std::collections::{BTreeSet, VecDeque};
use wsw_api::id::NodeId;
use wsw_api::session::ServiceEndpoint;
use wsw_api::session::tables::EndpointChange;

/// See the module's documentation.
#[derive(Debug)]
pub(super) struct NodeChanges {
    /// A session that has not reached this number needs the whole row.
    complete_at: u64,
    /// Later changes, in order.
    nodes: VecDeque<(u64, NodeId)>,
}

impl NodeChanges {
    /// Begins with a new row, or with one whose name, ports or state changed.
    pub(super) fn new(number: u64) -> Self {
        Self {
            complete_at: number,
            nodes: VecDeque::new(),
        }
    }

    /// Records changed nodes of a row that now has `size` nodes. More than half as many changes are
    /// not kept.
    pub(super) fn record(&mut self, number: u64, changed: &[NodeId], size: usize) {
        let changes = changed.iter().map(|node| (number, *node));
        self.nodes.extend(changes);
        while self.nodes.len() > size / 2 {
            let Some((oldest, _)) = self.nodes.pop_front() else {
                break;
            };
            self.complete_at = oldest;
        }
    }

    /// Changes of the row after number `seen`; none if the session needs the whole row.
    pub(super) fn since(&self, seen: u64, row: &ServiceEndpoint) -> Option<EndpointChange> {
        if seen < self.complete_at {
            return None;
        }
        let later = self.nodes.iter().rev();
        let later = later.take_while(|(number, _)| *number > seen);
        let changed: BTreeSet<NodeId> = later.map(|(_, node)| *node).collect();
        let running = |node: &NodeId| {
            let index = row.nodes.binary_search_by_key(node, |(other, _)| *other);
            let found = index.ok().and_then(|index| row.nodes.get(index));
            found.map(|(_, running)| *running)
        };
        let nodes = changed.into_iter();
        Some(EndpointChange {
            service: row.service,
            nodes: nodes.map(|node| (node, running(&node))).collect(),
        })
    }
}

/// Nodes that differ between two states of a row; none if something else differs, too.
pub(super) fn changed_nodes(old: &ServiceEndpoint, new: &ServiceEndpoint) -> Option<Vec<NodeId>> {
    let is_same = (&old.name, &old.ports, &old.restricted)
        == (&new.name, &new.ports, &new.restricted)
        && (old.is_asleep, old.is_measured) == (new.is_asleep, new.is_measured);
    is_same.then(|| differing_nodes(&old.nodes, &new.nodes))
}

/// Compares two lists that are ordered by node.
fn differing_nodes(old: &[(NodeId, u32)], new: &[(NodeId, u32)]) -> Vec<NodeId> {
    let mut differing = Vec::new();
    let mut old = old.iter().peekable();
    for (node, running) in new {
        while let Some((gone, _)) = old.next_if(|(other, _)| other < node) {
            differing.push(*gone);
        }
        let before = old.next_if(|(other, _)| other == node);
        if before.is_none_or(|(_, before)| before != running) {
            differing.push(*node);
        }
    }
    differing.extend(old.map(|(gone, _)| *gone));
    differing
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{node_id, service_id};

    fn row(nodes: &[(u64, u32)]) -> ServiceEndpoint {
        let nodes = nodes.iter();
        ServiceEndpoint {
            service: service_id(1),
            name: "web".into(),
            ports: Vec::new(),
            nodes: nodes
                .map(|(number, running)| (node_id(*number), *running))
                .collect(),
            is_asleep: false,
            is_measured: false,
            restricted: Vec::new(),
        }
    }

    #[test]
    fn finds_added_changed_and_removed_nodes() {
        let old = row(&[(1, 1), (2, 1), (3, 1), (5, 1)]);
        let new = row(&[(2, 1), (3, 0), (4, 1)]);
        let expected = [1, 3, 4, 5].map(node_id);
        assert_eq!(changed_nodes(&old, &new), Some(expected.to_vec()));
        assert_eq!(changed_nodes(&new, &new), Some(Vec::new()));
        let renamed = ServiceEndpoint {
            name: "api".into(),
            ..new.clone()
        };
        assert_eq!(changed_nodes(&new, &renamed), None);
    }

    #[test]
    fn changes_end_in_the_current_state() {
        let numbers: Vec<(u64, u32)> = (1..=10).map(|number| (number, 1)).collect();
        let row = row(&numbers);
        let mut changes = NodeChanges::new(5);
        changes.record(6, &[node_id(3)], 10);
        changes.record(8, &[node_id(3), node_id(12)], 10);
        let nodes = |seen| changes.since(seen, &row).map(|change| change.nodes);
        assert_eq!(nodes(4), None, "the session lacks the row");
        let both = vec![(node_id(3), Some(1)), (node_id(12), None)];
        assert_eq!(nodes(5), Some(both.clone()));
        assert_eq!(nodes(7), Some(both));
    }

    #[test]
    fn many_changes_require_the_whole_row() {
        let row = row(&[(1, 1), (2, 1), (3, 1), (4, 1)]);
        let mut changes = NodeChanges::new(1);
        for number in 2..=4 {
            changes.record(number, &[node_id(number)], 4);
        }
        assert_eq!(changes.since(1, &row), None);
        let later = changes.since(2, &row).unwrap();
        assert_eq!(later.nodes.len(), 2);
    }
}
