//! Shared tables of the workers: the nodes with tasks of each service that is published or has a
//! scaling rule, and those of `peers`, `networks` and `gateway`.
//!
//! Owns: the derivation of the services' rows from the store, and the changes that a session lacks.
//! Invariant: sessions that lack the same changes share their encoded form.

use super::encoded::EncodedDifferences;
use super::frames::Frames;
use super::gateway::GatewayTable;
use super::networks::NetworkTables;
use super::node_changes::{NodeChanges, changed_nodes};
use super::peers::PeerTables;
use super::rows::Rows;
use super::table_frames::TableFrames;
use crate::Store;
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::service_labels;
use wsw_api::session::ServiceEndpoint;
use wsw_api::session::tables::TableRows;
use wsw_api::spec::PublishMode;

/// Current rows of all tables.
#[derive(Debug, Default)]
pub(super) struct Tables {
    pub(super) endpoints: Rows<ServiceId, ServiceEndpoint>,
    pub(super) peers: PeerTables,
    pub(super) networks: NetworkTables,
    pub(super) gateway: GatewayTable,
    /// Nodes whose clients wait for the first running task of a service.
    awaited: BTreeMap<ServiceId, BTreeSet<NodeId>>,
    /// Last changes within the row of each service.
    node_changes: BTreeMap<ServiceId, NodeChanges>,
    encoded: EncodedDifferences,
}

impl Tables {
    /// Number of changes of endpoints and peers.
    pub(super) fn changes(&self) -> u64 {
        self.endpoints.last() + self.peers.changes()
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

    /// Sends the changes of endpoints after number `seen`.
    pub(super) fn send_endpoints(&mut self, seen: u64, frames: &mut Frames) {
        let span = (seen, self.endpoints.last());
        let rows = || since(&self.endpoints, &self.node_changes, seen);
        match self.encoded.get(span, frames.form, rows) {
            Some(shared) => shared.iter().for_each(|rows| frames.share(rows)),
            // Earlier versions read whole rows only.
            None => {
                for rows in since(&self.endpoints, &BTreeMap::new(), seen) {
                    frames.room(|open| !open.has_endpoints());
                    frames.open.add_rows(rows);
                }
            }
        }
    }

    /// Updates the hubs for services whose tasks or specs may have changed.
    pub(super) fn follow_hubs(&mut self, view: &Store, ids: impl IntoIterator<Item = ServiceId>) {
        for id in ids {
            let is_public = self.endpoints.get(&id).is_some() || self.gateway.routing.is_target(id);
            self.peers.service(view, id, is_public);
        }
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
}

/// Changes after `seen`, one value for each frame.
fn since(
    rows: &Rows<ServiceId, ServiceEndpoint>,
    node_changes: &BTreeMap<ServiceId, NodeChanges>,
    seen: u64,
) -> Vec<TableRows> {
    let mut frames = TableFrames::default();
    for (id, row) in rows.since(seen) {
        let Some(row) = row else {
            frames.removed_endpoint(id);
            continue;
        };
        match node_changes
            .get(&id)
            .and_then(|known| known.since(seen, row))
        {
            Some(change) => frames.endpoint_change(change),
            None => frames.endpoint(row),
        }
    }
    frames.finish()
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
    let is_measured = view.scale_rule(service).is_some();
    if ports.is_empty() && restricted.is_empty() && !is_measured {
        return None;
    }
    // Other tasks leave a node that is down.
    let is_kept = !view.offline(id).is_replace();
    let is_silent_home = |node: &NodeId| {
        !view.is_reachable(id, node)
            && (is_kept
                || view.carries_packets(node)
                || view.volume_claims_on(node).next().is_some())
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
