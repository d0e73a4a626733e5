//! Shared tables of the workers: the nodes with tasks of each service that is published or has a
//! scaling rule, the address of each node, and the overlay networks (`networks`).
//!
//! Owns: the derivation of the rows from the store, and the changes that a session lacks.
//! Invariants: a node in the state has a row as soon as its address is known, whatever its status:
//! traffic between two nodes continues even if the managers cannot reach one of them. Sessions that
//! lack the same changes share their encoded form.

use super::encoded::EncodedDifferences;
use super::gateway::GatewayTable;
use super::networks::NetworkTables;
use super::node_changes::{NodeChanges, changed_nodes};
use super::rows::Rows;
use super::table_frames::TableFrames;
use crate::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::object::Node;
use wsw_api::service_labels;
use wsw_api::session::tables::{EncodedRows, TableRows};
use wsw_api::session::{PeerNode, ServiceEndpoint};
use wsw_api::spec::{NodeRole, PublishMode};

/// Current rows of all tables.
#[derive(Debug, Default)]
pub(super) struct Tables {
    pub(super) endpoints: Rows<ServiceId, ServiceEndpoint>,
    pub(super) peers: Rows<NodeId, PeerNode>,
    pub(super) networks: NetworkTables,
    pub(super) gateway: GatewayTable,
    /// Nodes whose clients wait for the first running task of a service.
    awaited: BTreeMap<ServiceId, BTreeSet<NodeId>>,
    /// Last changes within the row of each service.
    node_changes: BTreeMap<ServiceId, NodeChanges>,
    encoded: EncodedDifferences<Progress>,
}

/// Numbers of the last changes of endpoints and peers that a session has received.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Progress {
    pub(super) endpoints: u64,
    pub(super) peers: u64,
}

impl Tables {
    pub(super) fn last(&self) -> Progress {
        Progress {
            endpoints: self.endpoints.last(),
            peers: self.peers.last(),
        }
    }

    /// Updates the service's row.
    pub(super) fn service(&mut self, view: &Store, id: &ServiceId) {
        let row = service_row(view, id);
        let old = self.endpoints.get(id);
        let changed = old
            .zip(row.as_ref())
            .and_then(|(old, new)| changed_nodes(old, new));
        let nodes = row.as_ref().map(|row| row.nodes.len());
        if !self.endpoints.put(*id, row) {
            return;
        }
        let number = self.endpoints.last();
        let Some(nodes) = nodes else {
            self.node_changes.remove(id);
            return;
        };
        let changes = self.node_changes.entry(*id);
        let changes = changes.or_insert_with(|| NodeChanges::new(number));
        match changed {
            Some(changed) => changes.record(number, &changed, nodes),
            None => *changes = NodeChanges::new(number),
        }
    }

    /// Changes after `seen`, one value for each frame. Without `has_node_changes`, for earlier
    /// versions, they contain whole rows only.
    pub(super) fn since(&self, seen: Progress, has_node_changes: bool) -> Vec<TableRows> {
        let mut frames = TableFrames::default();
        for (id, row) in self.peers.since(seen.peers) {
            match row {
                Some(row) => frames.peer(row),
                None => frames.removed_peer(id),
            }
        }
        for (id, row) in self.endpoints.since(seen.endpoints) {
            let Some(row) = row else {
                frames.removed_endpoint(id);
                continue;
            };
            let changes = self.node_changes.get(&id).filter(|_| has_node_changes);
            match changes.and_then(|changes| changes.since(seen.endpoints, row)) {
                Some(change) => frames.endpoint_change(change),
                None => frames.endpoint(row),
            }
        }
        frames.finish()
    }

    /// The same changes in their encoded form, which is made once for all sessions. None if the rows
    /// cannot be encoded.
    pub(super) fn encoded_since(&mut self, seen: Progress) -> Option<Arc<[EncodedRows]>> {
        let last = self.last();
        if let Some(known) = self.encoded.get(seen, last) {
            return Some(known);
        }
        let rows = self.since(seen, true);
        self.encoded.add(seen, last, &rows)
    }

    /// Notes that clients of a node wait for a task of the service.
    pub(super) fn await_service(&mut self, service: ServiceId, node: NodeId) {
        // Without a row there is nothing to wait for.
        if self.endpoints.get(&service).is_some() {
            self.awaited.entry(service).or_default().insert(node);
        }
    }

    /// Removes and returns the nodes that wait for the service, once it has a running task or is gone.
    pub(super) fn take_awaiting(&mut self, service: &ServiceId) -> BTreeSet<NodeId> {
        if !self.awaited.contains_key(service) {
            return BTreeSet::new();
        }
        let row = self.endpoints.get(service);
        let is_over = row.is_none_or(|row| row.nodes.iter().any(|(_, running)| *running > 0));
        let awaiting = is_over.then(|| self.awaited.remove(service)).flatten();
        awaiting.unwrap_or_default()
    }

    /// Updates the node's row.
    pub(super) fn node(&mut self, view: &Store, id: &NodeId) {
        self.peers
            .put(*id, view.node(id).and_then(|node| peer_row(node)));
    }

    /// True if the tables no longer have all changes that a session lacks.
    pub(super) fn are_too_new(&self, seen: Progress) -> bool {
        self.endpoints.is_too_old(seen.endpoints) || self.peers.is_too_old(seen.peers)
    }
}

fn service_row(view: &Store, id: &ServiceId) -> Option<ServiceEndpoint> {
    let service = view.service(id).filter(|service| !service.pending_delete)?;
    let (mut ports, mut restricted) = (Vec::new(), Vec::new());
    for port in (service.ports.iter()).filter(|port| port.mode == PublishMode::Ingress) {
        match service_labels::addresses(&service.spec, port) {
            Some(ranges) => restricted.push((port.clone(), ranges)),
            None => ports.push(port.clone()),
        }
    }
    let is_measured = view.scale_rule(&service.spec).is_some();
    if ports.is_empty() && restricted.is_empty() && !is_measured {
        return None;
    }
    // Other tasks leave a node that is down.
    let is_kept = !view.offline(id).is_replace();
    let is_silent_home = |node: &NodeId| {
        view.is_down(node) && (is_kept || view.volume_claims_on(node).next().is_some())
    };
    // Includes nodes where no task runs yet: a client may wait a moment for one.
    let nodes: Vec<(NodeId, u32)> = view
        .placed(id)
        .filter(|(node, placed)| placed.active > 0 && !is_silent_home(node))
        .map(|(node, placed)| (node, placed.running))
        .collect();
    // A service that was woken is asleep until its first task is assigned.
    let is_waking = is_measured && nodes.is_empty() && view.replicas(service) > 0;
    Some(ServiceEndpoint {
        service: *id,
        name: service.name().to_owned(),
        ports,
        nodes,
        is_asleep: is_waking || view.is_asleep(service),
        is_measured,
        restricted,
    })
}

/// Address and role of a node. If it announces an unspecified address, the one that it connected
/// from is used.
fn peer_row(node: &Node) -> Option<PeerNode> {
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
