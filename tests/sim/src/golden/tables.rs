//! Shared changes of published services and nodes, which the fourth feature level added.

use super::frames;
use super::objects::{node_id, service_id};
use wsw_api::id::NodeId;
use wsw_api::session::Assignments;
use wsw_api::session::tables::{EncodedRows, EndpointChange, TableRows};

pub(super) fn rows() -> TableRows {
    let whole = frames::assignments();
    TableRows {
        endpoints: whole.endpoints,
        endpoint_changes: vec![EndpointChange {
            service: service_id(),
            nodes: vec![(node_id(), Some(3)), (NodeId::from_bytes([7; 16]), None)],
        }],
        removed_endpoints: whole.removed_endpoints,
        peers: whole.peers,
        removed_peers: whole.removed_peers,
        ..TableRows::default()
    }
}

pub(super) fn assignments() -> Assignments {
    Assignments {
        tables: EncodedRows::new(&rows()).into_iter().collect(),
        ..Assignments::default()
    }
}
