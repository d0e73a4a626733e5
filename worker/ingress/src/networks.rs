//! Overlay networks of this node: the table that the leader keeps up to date.
//!
//! Owns: the table in memory, and its way to the runtime.
//! Invariant: the runtime gets each change once, in order. The first one is the complete table of a
//! leader: until then the networks of an earlier daemon process stay as they are.
//! Never: on disk.

use parking_lot::{RwLock, RwLockReadGuard};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::watch;
use wsw_api::network::NetworkAddress;
use wsw_api::overlay::{Attachment, NetworkRow, Table, TableChange, TaskRow};
use wsw_api::standalone::Owner;
use wsw_api::{NetworkId, NodeId, TaskId};
use wsw_runtime::Overlay;

/// See the module's documentation.
pub struct Networks {
    node: NodeId,
    overlay: Option<Arc<dyn Overlay>>,
    table: RwLock<Table>,
    peers: watch::Sender<BTreeSet<NodeId>>,
    /// Number of changes.
    version: watch::Sender<u64>,
}

impl std::fmt::Debug for Networks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Networks")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

impl Networks {
    /// Creates the table of a node, without rows.
    pub fn new(node: NodeId, overlay: Option<Arc<dyn Overlay>>) -> Self {
        Self {
            node,
            overlay,
            table: RwLock::default(),
            peers: watch::Sender::default(),
            version: watch::Sender::default(),
        }
    }

    /// Applies a change. Only the agent's loop calls this, so changes cannot overtake each other.
    pub fn apply(&self, change: TableChange) {
        if change.is_empty() {
            return;
        }
        let mut table = self.table.write();
        table.apply(&change);
        let linked = table.linked_nodes();
        let peers: BTreeSet<NodeId> = linked.filter(|node| *node != self.node).collect();
        drop(table);
        if let Some(overlay) = &self.overlay {
            overlay.update(change);
        }
        self.peers.send_if_modified(|current| {
            let differs = *current != peers;
            *current = peers;
            differs
        });
        self.version.send_modify(|version| *version += 1);
    }

    /// Removes all networks: the node has left the swarm.
    pub fn clear(&self) {
        self.apply(TableChange {
            complete: true,
            ..TableChange::default()
        });
    }

    /// Locks the table for reading. Do not hold the guard for long: changes wait for it.
    pub fn table(&self) -> RwLockReadGuard<'_, Table> {
        self.table.read()
    }

    /// Subscribes to the number of changes of the table.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// Returns this node's standalone containers in networks of the swarm, as the leader knows them.
    pub fn containers(&self) -> Vec<(Arc<NetworkRow>, TaskId)> {
        let table = self.table();
        let is_own = |row: &&TaskRow| {
            row.node == self.node && Owner::of(row.task, row.service) == Owner::Standalone
        };
        let rows = table.tasks().filter(is_own);
        rows.filter_map(|row| Some((Arc::clone(table.network(&row.network)?), row.task)))
            .collect()
    }

    /// Returns the attachment of a standalone container with this address, once the leader has sent
    /// it.
    pub fn of_container(&self, container: TaskId, own: &NetworkAddress) -> Option<Attachment> {
        let table = self.table();
        let row = table.task(own.network, container)?;
        let network = table.network(&own.network)?;
        (row.address == own.address).then(|| Attachment {
            network: Arc::clone(network),
            address: row.address,
        })
    }

    /// Subscribes to the other nodes with tasks in this node's networks, except those that take
    /// streams in place of packets.
    pub fn peers(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.peers.subscribe()
    }

    /// Returns the attachments of a task with these addresses, as far as their networks are known.
    pub fn attachments(&self, addresses: &[NetworkAddress]) -> Vec<Attachment> {
        let table = self.table();
        let attachment = |own: &NetworkAddress| {
            Some(Attachment {
                network: Arc::clone(table.network(&own.network)?),
                address: own.address,
            })
        };
        addresses.iter().filter_map(attachment).collect()
    }

    /// Returns the attachments of a running task, also of one without interfaces.
    pub fn of_running(&self, task: TaskId) -> Vec<Attachment> {
        let table = self.table();
        let attachment = |network: &Arc<NetworkRow>| {
            let row = table.task(network.id, task).filter(|row| row.serving)?;
            Some(Attachment {
                network: Arc::clone(network),
                address: row.address,
            })
        };
        table.networks().filter_map(attachment).collect()
    }

    /// Returns the first network of these addresses that no leader has sent yet.
    pub fn missing(&self, addresses: &[NetworkAddress]) -> Option<NetworkId> {
        let table = self.table();
        let mut networks = addresses.iter().map(|own| own.network);
        networks.find(|network| table.network(network).is_none())
    }
}
