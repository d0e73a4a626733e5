//! Nodes that sign off.
//!
//! Invariant: a node whose daemon has stopped counts as signed off only while its machine is seen to be up.

use super::deadlines::Reason;
use super::statuses::unless_awaited;
use super::{RESTART_GRACE_PERIOD, Sessions};
use crate::Store;
use wsw_api::entry::Change;
use wsw_api::feature::Feature;
use wsw_api::id::NodeId;
use wsw_api::object::{Node, NodeState, NodeStatus};
use wsw_api::presence::Goodbye;
use wsw_api::time::Time;

const AWAY: &str = "its daemon is stopped, and its tasks run on";

fn signed_off(view: &Store, node: &Node, why: Goodbye, state: NodeState) -> NodeStatus {
    let message = match (why, state) {
        (Goodbye::Restarting, NodeState::Down) => AWAY,
        _ => why.message(),
    };
    NodeStatus {
        state,
        message: unless_awaited(view, &node.id, message).to_owned(),
        addr: node.status.addr.clone(),
        goodbye: view.knows(Feature::Goodbyes).then_some(why),
    }
}

impl Sessions {
    fn grace_until(&self, now: Time) -> Time {
        now.after(RESTART_GRACE_PERIOD.max(self.heartbeat.timeout))
    }

    pub(super) fn goodbye(
        &mut self,
        view: &Store,
        id: NodeId,
        why: Goodbye,
        now: Time,
    ) -> Vec<Change> {
        self.end(&id);
        let state = match why {
            Goodbye::Leaving | Goodbye::ShuttingDown => {
                self.deadlines.clear(&id);
                NodeState::Down
            }
            Goodbye::Restarting => {
                self.deadlines
                    .set(id, self.grace_until(now), Reason::Restarting);
                self.away.insert(id, now);
                NodeState::Unknown
            }
        };
        let stays_awaited = why == Goodbye::Restarting && view.awaited_nodes().contains(&id);
        let node = view.node(&id).filter(|_| !stays_awaited);
        let status = node.map(|node| signed_off(view, node, why, state));
        Vec::from_iter(status.map(|status| Change::NodeStatus { id, status }))
    }

    /// Handles the echo of a knock. It stands for a goodbye that no leader has heard.
    pub fn answered(&mut self, view: &Store, node: NodeId, now: Time) -> Vec<Change> {
        let is_news = self.deadlines.reason(&node) == Some(Reason::NewLeader);
        let changes = match is_news {
            true => self.goodbye(view, node, Goodbye::Restarting, now),
            false => Vec::new(),
        };

        let until = self.grace_until(now);
        if let Some(known) = self.away.get_mut(&node) {
            *known = until;
            if self.deadlines.reason(&node) == Some(Reason::Away) {
                self.deadlines.set(node, until, Reason::Away);
            }
        }
        changes
    }

    /// Returns the status of a node whose deadline has passed, if it still counts as signed off.
    pub(super) fn stays_away(
        &mut self,
        view: &Store,
        node: &Node,
        verdict: NodeState,
        now: Time,
    ) -> Option<NodeStatus> {
        let until = *self.away.get(&node.id)?;
        if verdict != NodeState::Down {
            return Some(node.status.clone());
        }
        if until <= now || !view.knows(Feature::Goodbyes) {
            self.away.remove(&node.id);
            return None;
        }
        self.deadlines.set(node.id, until, Reason::Away);
        Some(signed_off(view, node, Goodbye::Restarting, NodeState::Down))
    }
}
