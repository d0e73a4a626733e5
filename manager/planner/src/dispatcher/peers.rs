//! Addresses and roles of nodes, and the workers that get each of them. A worker dials, and admits,
//! only nodes whose rows it has.
//!
//! ```text
//! hub            all nodes     a manager; a node with a task behind a published port or a route, or
//!                              with a volume that moves
//! other worker   the hubs
//!                its group     the nodes that it gets images from
//!                its networks  (`networks`)
//! ```
//! Owns: which nodes are hubs, and the groups. Both last as long as a leadership.
//! Invariants: two nodes that need each other both get a row. A node has one as soon as its address
//! is known, whatever its status: traffic between two nodes continues even if the managers cannot reach
//! one of them. A worker keeps rows that it no longer needs, so every worker learns of each removal
//! and each demotion. In a swarm that fits in one group, all nodes get all rows.

use super::encoded::EncodedDifferences;
use super::frames::Frames;
use super::rows::Rows;
use super::table_frames::TableFrames;
use crate::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::object::Node;
use wsw_api::session::PeerNode;
use wsw_api::spec::NodeRole;

/// Most nodes of a group: more than a node asks for an image.
pub(super) const MAX_GROUP: usize = 128;

#[derive(Debug, Default)]
struct PeerTable {
    rows: Rows<NodeId, PeerNode>,
    encoded: EncodedDifferences,
}

impl PeerTable {
    /// Sends the changes after number `seen`, and advances it.
    fn send(&mut self, seen: &mut u64, frames: &mut Frames) {
        let span = (std::mem::replace(seen, self.rows.last()), self.rows.last());
        let since = || {
            let mut parts = TableFrames::default();
            for (id, row) in self.rows.since(span.0) {
                match row {
                    Some(row) => parts.peer(row),
                    None => parts.removed_peer(id),
                }
            }
            parts.finish()
        };
        match self.encoded.get(span, frames.form, since) {
            Some(shared) => shared.iter().for_each(|rows| frames.share(rows)),
            None => {
                for rows in since() {
                    frames.room(|open| !open.has_peers());
                    frames.open.add_rows(rows);
                }
            }
        }
    }
}

#[derive(Debug, Default)]
struct Group {
    table: PeerTable,
    members: usize,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct PeerTables {
    all: PeerTable,
    /// Also has the tombstone of every removed node.
    of_hubs: PeerTable,
    groups: Vec<Group>,
    group_of: BTreeMap<NodeId, usize>,
    hubs: BTreeSet<NodeId>,
    /// Nodes that are or were managers. They stay hubs, so that all workers get their new roles.
    managers: BTreeSet<NodeId>,
    /// Nodes of each service that any node may connect to, and the number of such services by node.
    public: BTreeMap<ServiceId, BTreeSet<NodeId>>,
    public_counts: BTreeMap<NodeId, usize>,
    /// Nodes that need all rows since the last call of [`Self::take_new_hubs`].
    new_hubs: Vec<NodeId>,
    /// Nodes that have no row because they are suspended.
    suspended: BTreeSet<NodeId>,
}

impl PeerTables {
    /// Number of changes. Each change of a group is one of all nodes, too.
    pub(super) fn changes(&self) -> u64 {
        self.all.rows.last() + self.of_hubs.rows.last()
    }

    /// Adds all nodes in the order in which they joined, so that most keep the group that they had with the
    /// last leader.
    pub(super) fn fill(&mut self, view: &Store) {
        let nodes = view.nodes().map(|node| (node.meta.created_at, node.id));
        for (_, id) in BTreeSet::from_iter(nodes) {
            self.node(view, &id);
        }
    }

    /// Updates the rows of a node.
    pub(super) fn node(&mut self, view: &Store, id: &NodeId) {
        let node = view.node(id);
        let row = node.and_then(|node| peer_row(view, node));
        self.suspended
            .extend(view.is_node_suspended(id).then_some(*id));
        if row.is_none() {
            // Only a row that is in a table gets a tombstone.
            (self.of_hubs.rows).put(*id, self.all.rows.get(id).cloned());
            self.of_hubs.rows.put(*id, None);
        }
        self.all.rows.put(*id, row.clone());
        match node {
            Some(node) => {
                if node.manager.is_some() || node.spec.role == NodeRole::Manager {
                    self.managers.insert(*id);
                }
                let group = self.group(*id);
                self.groups[group].table.rows.put(*id, row);
            }
            None => {
                self.managers.remove(id);
                if let Some(group) = self.group_of.remove(id) {
                    self.groups[group].members -= 1;
                    self.groups[group].table.rows.withdraw(id);
                }
            }
        }
        self.follow(view, id);
    }

    /// Returns the group of a node. A new node joins the first one that has room.
    fn group(&mut self, node: NodeId) -> usize {
        let groups = &mut self.groups;
        *self.group_of.entry(node).or_insert_with(|| {
            let free = groups.iter().position(|group| group.members < MAX_GROUP);
            let index = free.unwrap_or_else(|| {
                groups.push(Group::default());
                groups.len() - 1
            });
            groups[index].members += 1;
            index
        })
    }

    /// Updates the hubs for the tasks of a service. They count from their assignment on, so that their
    /// nodes admit the first connection.
    pub(super) fn service(&mut self, view: &Store, id: ServiceId, is_public: bool) {
        let old = self.public.remove(&id).unwrap_or_default();
        let mut new = BTreeSet::new();
        if is_public {
            let active = view.placed(&id).filter(|(_, placed)| placed.active > 0);
            new = active.map(|(node, _)| node).collect();
        }
        for node in old.symmetric_difference(&new) {
            let before = self.public_counts.remove(node).unwrap_or_default();
            let after = before + usize::from(new.contains(node)) - usize::from(old.contains(node));
            self.public_counts
                .extend((after > 0).then_some((*node, after)));
            self.follow(view, node);
        }
        self.public.extend(is_public.then_some((id, new)));
    }

    /// Decides whether a node is a hub.
    pub(super) fn follow(&mut self, view: &Store, node: &NodeId) {
        let is_hub = self.managers.contains(node)
            || self.public_counts.contains_key(node)
            || view.volume_claims_on(node).any(|it| it.nodes().count() > 1);
        if !is_hub {
            self.hubs.remove(node);
            return self.of_hubs.rows.withdraw(node);
        }
        if !self.needs_all(node) {
            self.new_hubs.push(*node);
        }
        self.hubs.insert(*node);
        (self.of_hubs.rows).put(*node, self.all.rows.get(node).cloned());
    }

    /// Returns the nodes that are no longer suspended.
    pub(super) fn take_confirmed(&mut self, view: &Store) -> Vec<NodeId> {
        let confirmed = self
            .suspended
            .extract_if(.., |id| !view.is_node_suspended(id));
        confirmed.collect()
    }

    pub(super) fn take_new_hubs(&mut self) -> Vec<NodeId> {
        std::mem::take(&mut self.new_hubs)
    }

    fn needs_all(&self, node: &NodeId) -> bool {
        self.group_of.len() <= MAX_GROUP || self.hubs.contains(node)
    }
}

/// Tables that a worker follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    All,
    /// The hubs, and this group.
    Group(usize),
}

/// Last changes of each table that one worker has received.
#[derive(Debug, Default)]
pub(super) struct KnownPeers {
    scope: Option<Scope>,
    all: u64,
    hubs: u64,
    group: u64,
}

impl KnownPeers {
    pub(super) fn is_current(&self, tables: &PeerTables) -> bool {
        match self.scope {
            // The complete set brings them.
            None => true,
            Some(Scope::All) => self.all == tables.all.rows.last(),
            Some(Scope::Group(group)) => {
                self.hubs == tables.of_hubs.rows.last()
                    && self.group == tables.groups[group].table.rows.last()
            }
        }
    }

    /// True if the tables no longer have all removals that the worker lacks.
    pub(super) fn is_too_old(&self, tables: &PeerTables) -> bool {
        match self.scope {
            None => false,
            Some(Scope::All) => tables.all.rows.is_too_old(self.all),
            Some(Scope::Group(_)) => tables.of_hubs.rows.is_too_old(self.hubs),
        }
    }

    /// Sends the rows that the node needs and lacks.
    pub(super) fn send(&mut self, tables: &mut PeerTables, node: &NodeId, frames: &mut Frames) {
        let group = (tables.group_of.get(node)).filter(|_| !tables.needs_all(node));
        let scope = group.map_or(Scope::All, |group| Scope::Group(*group));
        // The tables that it has followed so far come first: a new one begins without removals.
        let earlier = self.scope.replace(scope).filter(|known| *known != scope);
        for scope in earlier.into_iter().chain([scope]) {
            match scope {
                Scope::All => tables.all.send(&mut self.all, frames),
                Scope::Group(group) => {
                    tables.of_hubs.send(&mut self.hubs, frames);
                    tables.groups[group].table.send(&mut self.group, frames);
                }
            }
        }
    }
}

/// Address and role of a node. If it announces an unspecified address, the one that it connected
/// from is used. A suspended node has no row.
pub(super) fn peer_row(view: &Store, node: &Node) -> Option<PeerNode> {
    if view.is_node_suspended(&node.id) {
        return None;
    }
    let announced: SocketAddr = node.description.addr.parse().ok()?;
    let seen = announced
        .ip()
        .is_unspecified()
        .then(|| node.status.addr.parse().ok())
        .flatten();
    let addr = SocketAddr::new(seen.unwrap_or(announced.ip()), announced.port());
    (!addr.ip().is_unspecified()).then_some(PeerNode {
        node: node.id,
        addr,
        role: if node.manager.is_some() {
            NodeRole::Manager
        } else {
            NodeRole::Worker
        },
    })
}
