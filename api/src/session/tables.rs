//! Tables that many workers have: the nodes with tasks of each published service, the address of each
//! node, the overlay networks, and the routes of the gateway.
//!
//! ```text
//! TableRows ──encoded once──> EncodedRows ──in the Assignments of many workers──> unpack ──> rows
//! ```
//! Owns: the changes of these tables in one frame, and their shared encoding.
//! Invariant: a service is in one list only: its whole row, a change of the row, or its removal.
//! Never: decides which changes a worker lacks (`planner::dispatcher`).

use super::chunks::ChunkDigest;
use super::packed::PackedRows;
use super::{Assignments, PeerNode, ServiceEndpoint};
use crate::error::{Error, Result};
use crate::id::{NodeId, ServiceId};
use crate::overlay::{ServingChange, TableChange};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::sync::{Arc, OnceLock};

/// Changes of the tables.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TableRows {
    /// Whole rows.
    pub endpoints: Vec<ServiceEndpoint>,
    /// Changes of rows that the worker has.
    pub endpoint_changes: Vec<EndpointChange>,
    pub removed_endpoints: Vec<ServiceId>,
    /// Whole rows.
    pub peers: Vec<PeerNode>,
    pub removed_peers: Vec<NodeId>,
    #[serde(skip_serializing_if = "TableChange::is_empty")]
    pub networks: TableChange,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gateway: crate::gateway::table::Changes,
    /// Sent in `packed` only.
    #[serde(skip)]
    pub serving: Vec<ServingChange>,
    /// Part of the other lists, after [`Self::pack`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub packed: Option<PackedRows>,
}

/// Change of the nodes in the row of a published service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointChange {
    pub service: ServiceId,
    /// Running tasks by node, as in [`ServiceEndpoint::nodes`]; none for a node that leaves the row.
    pub nodes: Vec<(NodeId, Option<u32>)>,
}

impl EndpointChange {
    /// Applies the change to the nodes of the row, which stay ordered by id.
    pub fn apply(&self, nodes: &mut Vec<(NodeId, u32)>) {
        for (node, running) in &self.nodes {
            let index = nodes.binary_search_by_key(node, |(other, _)| *other);
            match (index, *running) {
                (Ok(index), Some(running)) => nodes[index].1 = running,
                (Ok(index), None) => drop(nodes.remove(index)),
                (Err(index), Some(running)) => nodes.insert(index, (*node, running)),
                (Err(_), None) => {}
            }
        }
    }
}

/// Encoded [`TableRows`], whose bytes all copies share.
#[derive(Debug, Clone, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct EncodedRows {
    bytes: Arc<ByteBuf>,
    #[serde(skip)]
    digest: OnceLock<ChunkDigest>,
}

impl PartialEq for EncodedRows {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl EncodedRows {
    /// Encodes the rows. None if they have no encoded form.
    pub fn new(rows: &TableRows) -> Option<Self> {
        rmp_serde::to_vec_named(rows).ok().map(Self::of)
    }

    fn of(bytes: Vec<u8>) -> Self {
        Self {
            bytes: Arc::new(bytes.into()),
            digest: OnceLock::new(),
        }
    }

    /// Computed at the first call.
    pub fn digest(&self) -> ChunkDigest {
        *self.digest.get_or_init(|| ChunkDigest::of(&self.bytes))
    }

    /// The encoded form.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl Assignments {
    /// Decodes the shared rows and adds them to the lists. Without them nothing changes.
    pub fn unpack(&mut self) -> Result<()> {
        for encoded in std::mem::take(&mut self.tables) {
            let rows = rmp_serde::from_slice(encoded.as_bytes()).map_err(|error| error.to_string());
            let rows = rows
                .and_then(TableRows::unpack)
                .map_err(|why| Error::invalid(format!("the field tables cannot be read: {why}")))?;
            self.add_rows(rows);
        }
        Ok(())
    }

    /// Adds changes of the tables to the lists.
    pub fn add_rows(&mut self, rows: TableRows) {
        self.endpoints.extend(rows.endpoints);
        self.endpoint_changes.extend(rows.endpoint_changes);
        self.removed_endpoints.extend(rows.removed_endpoints);
        self.peers.extend(rows.peers);
        self.removed_peers.extend(rows.removed_peers);
        self.networks.extend(rows.networks);
        self.serving.extend(rows.serving);
        self.gateway.extend(rows.gateway);
    }

    /// True if the lists contain changes of endpoints.
    pub fn has_endpoints(&self) -> bool {
        !(self.endpoints.is_empty()
            && self.endpoint_changes.is_empty()
            && self.removed_endpoints.is_empty())
    }

    /// True if the lists contain changes of peers.
    pub fn has_peers(&self) -> bool {
        !(self.peers.is_empty() && self.removed_peers.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 16])
    }

    fn change(nodes: &[(u8, Option<u32>)]) -> EndpointChange {
        let nodes = nodes.iter();
        EndpointChange {
            service: ServiceId::default(),
            nodes: nodes
                .map(|(number, running)| (node(*number), *running))
                .collect(),
        }
    }

    #[test]
    fn changes_add_replace_and_remove_nodes() {
        let mut nodes = vec![(node(2), 1), (node(4), 1), (node(6), 1)];
        change(&[(5, Some(0)), (4, None), (2, Some(3)), (9, None)]).apply(&mut nodes);
        assert_eq!(nodes, [(node(2), 3), (node(5), 0), (node(6), 1)]);
        change(&[(6, Some(4)), (2, Some(0))]).apply(&mut nodes);
        assert_eq!(nodes, [(node(2), 0), (node(5), 0), (node(6), 4)]);
        change(&[(2, None), (3, None)]).apply(&mut nodes);
        assert_eq!(nodes, [(node(5), 0), (node(6), 4)]);
    }

    #[test]
    fn shared_rows_are_unpacked_into_the_lists() {
        let rows = TableRows {
            endpoint_changes: vec![change(&[(1, Some(2))])],
            removed_peers: vec![node(3)],
            ..TableRows::default()
        };
        let sent = Assignments {
            tables: EncodedRows::new(&rows).into_iter().collect(),
            removed_peers: vec![node(2)],
            ..Assignments::default()
        };
        let bytes = rmp_serde::to_vec_named(&sent).unwrap();
        let mut read: Assignments = rmp_serde::from_slice(&bytes).unwrap();
        assert_eq!(read, sent);
        read.unpack().unwrap();
        assert_eq!(read.endpoint_changes, rows.endpoint_changes);
        assert_eq!(read.removed_peers, [node(2), node(3)]);
        assert!(read.tables.is_empty());
    }

    #[test]
    fn unreadable_rows_are_an_error() {
        let mut frame = Assignments {
            tables: vec![EncodedRows::of(vec![0xc1])],
            ..Assignments::default()
        };
        let error = frame.unpack().unwrap_err();
        assert!(error.message.contains("the field tables"), "{error}");
        assert!(!frame.has_endpoints() && !frame.has_peers());
    }
}
