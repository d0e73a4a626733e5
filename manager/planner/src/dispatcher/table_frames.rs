//! Changes of the shared tables, split by the size of a frame.
//!
//! Owns: the estimated size of each row. A new frame begins before the limit would be exceeded.

use wsw_api::id::{NodeId, ServiceId};
use wsw_api::session::tables::{EndpointChange, TableRows};
use wsw_api::session::{PeerNode, ServiceEndpoint};

/// Maximum size of the rows in one frame, unless a single one is larger: with 10,000 nodes it takes a
/// quarter of that.
const MAX_BYTES: usize = 1024 * 1024;
/// Encoded size of an id, and of a node with its number of tasks.
const ID_BYTES: usize = 24;
/// Upper limit of the encoded size of a node's address and role, of a port, and of the other fields
/// of a service.
const PEER_BYTES: usize = 96;
const PORT_BYTES: usize = 128;
const SERVICE_BYTES: usize = 256;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct TableFrames {
    done: Vec<TableRows>,
    open: TableRows,
    bytes: usize,
}

impl TableFrames {
    pub(super) fn peer(&mut self, row: &PeerNode) {
        self.room(PEER_BYTES).peers.push(row.clone());
    }

    pub(super) fn removed_peer(&mut self, node: NodeId) {
        self.room(ID_BYTES).removed_peers.push(node);
    }

    pub(super) fn endpoint(&mut self, row: &ServiceEndpoint) {
        let lists =
            row.nodes.len() * ID_BYTES + (row.ports.len() + row.restricted.len()) * PORT_BYTES;
        let open = self.room(SERVICE_BYTES + lists);
        open.endpoints.push(row.clone());
    }

    pub(super) fn endpoint_change(&mut self, change: EndpointChange) {
        let nodes = change.nodes.len() * ID_BYTES;
        let open = self.room(SERVICE_BYTES + nodes);
        open.endpoint_changes.push(change);
    }

    pub(super) fn removed_endpoint(&mut self, service: ServiceId) {
        self.room(ID_BYTES).removed_endpoints.push(service);
    }

    /// Returns a frame with room for a row of this size.
    fn room(&mut self, bytes: usize) -> &mut TableRows {
        if self.bytes > 0 && self.bytes + bytes > MAX_BYTES {
            self.done.push(std::mem::take(&mut self.open));
            self.bytes = 0;
        }
        self.bytes += bytes;
        &mut self.open
    }

    /// Returns the frames; none without rows.
    pub(super) fn finish(mut self) -> Vec<TableRows> {
        if self.bytes > 0 {
            self.done.push(self.open);
        }
        self.done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{node_id, service_id};
    use wsw_api::session::MAX_MANAGER_FRAME;
    use wsw_api::session::tables::EncodedRows;
    use wsw_api::spec::PortConfig;

    #[test]
    fn large_tables_are_split_by_size() {
        let row = ServiceEndpoint {
            service: service_id(1),
            name: "w".repeat(63),
            ports: vec![PortConfig::default(); 20],
            nodes: (0..10_000).map(|number| (node_id(number), 9)).collect(),
            is_asleep: true,
            is_measured: true,
            restricted: Vec::new(),
        };
        let mut frames = TableFrames::default();
        for _ in 0..40 {
            frames.endpoint(&row);
        }
        frames.removed_peer(node_id(1));
        let frames = frames.finish();
        let rows: usize = frames.iter().map(|frame| frame.endpoints.len()).sum();
        assert_eq!(rows, 40);
        assert!(frames.len() > 1);
        for frame in &frames {
            let encoded = EncodedRows::new(frame).unwrap();
            assert!(encoded.as_bytes().len() <= MAX_BYTES);
            assert!(encoded.as_bytes().len() < MAX_MANAGER_FRAME);
        }
        assert!(TableFrames::default().finish().is_empty());
    }
}
