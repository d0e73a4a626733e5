//! Overlay networks of one worker: the rows that it has received.
//!
//! Owns: the last change that was sent, by network.
//! Invariant: a worker gets a network with all its rows, then differences, and its removal once none
//! of the node's tasks needs it.

use super::encoded::Form;
use super::frames::Frames;
use super::networks::{Key, NetworkTable, NetworkTables, Row};
use super::rows::Rows;
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::id::{NetworkId, NodeId, TaskId};
use wsw_api::overlay::ServingChange;
use wsw_api::session::tables::TableRows;

/// Maximum network rows in one frame: about 1 MiB.
pub(super) const MAX_NETWORK_ROWS: usize = 4_000;
/// Maximum size of their texts.
const MAX_TEXT_BYTES: usize = 1024 * 1024;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct AttachedNetworks {
    seen: BTreeMap<NetworkId, u64>,
    /// Networks with changes that the worker has not received.
    stale: BTreeSet<NetworkId>,
}

impl AttachedNetworks {
    pub(super) fn mark(&mut self, network: NetworkId) {
        self.stale.insert(network);
    }

    /// True if the worker has received every change of its networks.
    pub(super) fn is_current(&self) -> bool {
        self.stale.is_empty()
    }

    /// True if a table no longer has all changes that the worker lacks.
    pub(super) fn is_too_old(&self, tables: &NetworkTables, node: &NodeId) -> bool {
        self.stale.iter().any(|network| {
            let table = tables.needed(network, node);
            let seen = self.seen.get(network).copied().unwrap_or_default();
            table.is_some_and(|table| table.rows.is_too_old(seen))
        })
    }

    /// Sends the changes of all networks.
    pub(super) fn send_all(
        &mut self,
        tables: &mut NetworkTables,
        node: &NodeId,
        frames: &mut Frames,
    ) {
        for network in std::mem::take(&mut self.stale) {
            self.send(network, tables, node, frames);
        }
    }

    /// Sends what the worker lacks of a network, or its removal.
    pub(super) fn send(
        &mut self,
        network: NetworkId,
        tables: &mut NetworkTables,
        node: &NodeId,
        frames: &mut Frames,
    ) {
        self.stale.remove(&network);
        if let Some(table) = tables.needed_mut(&network, node) {
            let last = table.rows.last();
            let seen = self.seen.insert(network, last).unwrap_or_default();
            if seen < last {
                send_rows(network, table, seen, frames);
            }
        } else if self.seen.remove(&network).is_some() {
            frames.room(|open| open.networks.rows() < MAX_NETWORK_ROWS);
            frames.open.networks.removed_networks.push(network);
        }
    }
}

fn send_rows(network: NetworkId, table: &mut NetworkTable, seen: u64, frames: &mut Frames) {
    let is_packed = frames.form == Form::Packed;
    let is_known = |task: &TaskId| table.described.get(task).is_some_and(|at| *at <= seen);
    let shared = table
        .encoded
        .get((seen, table.rows.last()), frames.form, || {
            let parts = parts(network, &table.rows, seen, |task| {
                is_packed && is_known(task)
            });
            parts.into_iter().map(|part| part.rows).collect()
        });
    if let Some(shared) = shared {
        return shared.iter().for_each(|rows| frames.share(rows));
    }
    for part in parts(network, &table.rows, seen, |_| false) {
        frames.room(|open| open.networks.rows() + part.rows.networks.rows() <= MAX_NETWORK_ROWS);
        frames.for_dependency(part.text_bytes).add_rows(part.rows);
    }
}

/// Changes of a network that fit in one frame.
#[derive(Default)]
struct Part {
    rows: TableRows,
    /// Size of the texts in the rows. A service may have many aliases.
    text_bytes: usize,
}

/// Changes after number `seen`. Of a task that `is_known` they only say whether it serves.
fn parts(
    network: NetworkId,
    rows: &Rows<Key, Row>,
    seen: u64,
    is_known: impl Fn(&TaskId) -> bool,
) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut open = Part::default();
    for (key, row) in rows.since(seen) {
        let text_bytes = row.map_or(0, text_bytes);
        let count = open.rows.networks.rows() + open.rows.serving.len();
        let is_full = count >= MAX_NETWORK_ROWS || open.text_bytes + text_bytes > MAX_TEXT_BYTES;
        if count > 0 && is_full {
            parts.push(std::mem::take(&mut open));
        }
        open.text_bytes += text_bytes;
        let change = &mut open.rows.networks;
        match (key, row) {
            (_, Some(Row::Network(row))) => change.networks.push(row.clone()),
            (_, Some(Row::Service(row))) => change.services.push(row.clone()),
            (_, Some(Row::Task(row))) if is_known(&row.task) => {
                let (address, serving) = (row.address, row.serving);
                open.rows.serving.push(ServingChange { address, serving });
            }
            (_, Some(Row::Task(row))) => change.tasks.push(row.clone()),
            (_, Some(Row::Node(row))) => open.rows.peers.push(row.clone()),
            (Key::Service(service), None) => change.removed_services.push((network, service)),
            (Key::Task(task), None) => change.removed_tasks.push((network, task)),
            // `is_needed` returns false without the first, and `peers` sends the second.
            (Key::Network | Key::Node(_), None) => {}
        }
    }
    if open.rows != TableRows::default() {
        parts.push(open);
    }
    parts
}

fn text_bytes(row: &Row) -> usize {
    match row {
        Row::Network(row) => row.name.len(),
        Row::Service(row) => row.names.iter().map(String::len).sum(),
        Row::Task(row) => row.name.len() + row.hostname.len(),
        Row::Node(_) => 0,
    }
}
