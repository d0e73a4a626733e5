//! Spread: chooses the node for the next task among those that fit.
//!
//! Owns: Swarm's order (`nodeLess`: fewest tasks of the service, then fewest tasks; nodes with
//! failures of the service come last), the order of bin packing, and the tree of placement preferences, whose branches get
//! equal shares. With a heap per leaf, one placement costs O(log nodes).

use super::nodes::Row;
use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// Number of recent failures of a service from which a node comes last (SwarmKit's `maxFailures`).
pub(super) const MAX_FAILURES: u32 = 5;

/// Sort key of a node, the best first. The last part is the index in the table, which makes the
/// order total.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    failures: u32,
    rank: (u32, u32),
    pub(super) at: usize,
}

impl Key {
    /// With `packs` the node with the least room comes first, then that with the most tasks.
    /// A node that `is_prepared` has fetched the images, and comes before others with as many copies.
    pub(super) fn new(
        packs: bool,
        is_prepared: bool,
        failures: u32,
        copies: u32,
        row: &Row<'_>,
        at: usize,
    ) -> Self {
        Self {
            failures: if failures < MAX_FAILURES { 0 } else { failures },
            rank: if packs {
                (row.room(), u32::MAX - row.active)
            } else {
                (
                    copies,
                    if is_prepared {
                        0
                    } else {
                        row.active.saturating_add(1)
                    },
                )
            },
            at,
        }
    }
}

/// Nodes with the same values of some labels.
#[derive(Debug, Default)]
pub(super) struct Branch {
    /// Number of the service's tasks on all nodes of the branch.
    copies: u32,
    nodes: BinaryHeap<Reverse<Key>>,
    children: BTreeMap<String, Branch>,
    /// Children in the order in which they take the next task; filled when the tree is complete.
    order: BinaryHeap<Reverse<(u32, String)>>,
}

impl Branch {
    /// Adds a node to the branch of its label values. A node that does not fit (no key) only adds
    /// its tasks to the count.
    pub(super) fn add(&mut self, values: &[Cow<'_, str>], copies: u32, key: Option<Key>) {
        self.copies += copies;
        match values.split_first() {
            Some((value, rest)) => self
                .children
                .entry(value.to_string())
                .or_default()
                .add(rest, copies, key),
            None => self.nodes.extend(key.map(Reverse)),
        }
    }

    /// Prepares the tree for [`Branch::take`].
    pub(super) fn finish(&mut self) {
        for child in self.children.values_mut() {
            child.finish();
        }
        self.order = self
            .children
            .iter()
            .map(|(value, child)| Reverse((child.copies, value.clone())))
            .collect();
    }

    /// Takes the best node. `place` counts the task and returns the node's next key if it still
    /// fits.
    pub(super) fn take(&mut self, place: &mut dyn FnMut(usize) -> Option<Key>) -> Option<usize> {
        if let Some(Reverse(key)) = self.nodes.pop() {
            self.nodes.extend(place(key.at).map(Reverse));
            return Some(key.at);
        }
        while let Some(Reverse((copies, value))) = self.order.pop() {
            let taken = self
                .children
                .get_mut(&value)
                .and_then(|child| child.take(place));
            if taken.is_some() {
                self.order.push(Reverse((copies + 1, value)));
                return taken;
            }
        }
        None
    }
}
