//! Statuses of nodes and tasks, as the leader stores them.

use super::MAX_STATUS_TEXT;
use crate::Store;
use wsw_api::entry::Change;
use wsw_api::id::NodeId;
use wsw_api::object::{NodeState, NodeStatus};
use wsw_api::task::TaskStatus;

pub(super) fn status(id: NodeId, state: NodeState, message: &str, old: &NodeStatus) -> Change {
    Change::NodeStatus {
        id,
        status: NodeStatus {
            state,
            message: message.to_owned(),
            addr: old.addr.clone(),
            goodbye: None,
        },
    }
}

/// Returns the message for a node that is not ready. A restored swarm waits for its copies even while it is down.
pub(super) fn unless_awaited<'a>(view: &Store, node: &NodeId, message: &'a str) -> &'a str {
    match view.awaited_nodes().contains(node) {
        true => Store::RESTORED,
        false => message,
    }
}

/// Cuts texts that are too long, at a character boundary.
pub(super) fn bounded(mut status: TaskStatus) -> TaskStatus {
    for text in [&mut status.message, &mut status.err] {
        if text.len() > MAX_STATUS_TEXT {
            let end = (0..=MAX_STATUS_TEXT)
                .rev()
                .find(|at| text.is_char_boundary(*at))
                .unwrap_or(0);
            *text = text.get(..end).unwrap_or_default().into();
        }
    }
    status
}
