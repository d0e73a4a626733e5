//! Raft membership: one step at a time from the current members to those that the state names.
//!
//! Owns: the order of the steps. The state has the wanted managers (a node's role) and their Raft
//! ids (its manager record); Raft reports the current members.
//! Invariants: a manager learns before it votes, and votes once it has caught up and is reachable;
//! a leader that is to leave transfers leadership first; a node keeps its manager record until it
//! has left Raft.
//! Never: carries out a step (`manager`).

use crate::Store;
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::id::NodeId;
use wsw_api::object::Node;
use wsw_api::spec::NodeRole;

/// Raft as the leader sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RaftMembers {
    /// Raft id of the leader itself.
    pub own: u64,
    pub voters: BTreeSet<u64>,
    pub learners: BTreeSet<u64>,
    /// A change of voters is incomplete.
    pub joint: bool,
    /// Members that respond, including the leader.
    pub heard: BTreeSet<u64>,
    /// Members that have nearly the whole log.
    pub caught_up: BTreeSet<u64>,
    /// The leader has no disk space for more of the log.
    pub full: bool,
}

/// Next change of the membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Complete the change of a previous leader.
    Settle,
    /// Add a manager with this address as a learner.
    Learn(u64, String),
    /// Make a learner a voter.
    Promote(u64),
    /// Remove a voter.
    Dismiss(u64),
    /// Remove a learner.
    Forget(u64),
    /// Transfer leadership to this manager: the leader is to leave or has a full disk.
    HandOver(u64),
    /// Remove the manager record of a node that has left Raft.
    Clear(NodeId),
}

/// Returns the next step that is needed and possible now.
pub fn next(view: &Store, seen: &RaftMembers) -> Option<Step> {
    // A leader with a full disk can write nothing, not even a change of members; another manager
    // can.
    if seen.full {
        return heir(seen, |_| true).map(Step::HandOver);
    }
    if seen.joint {
        return Some(Step::Settle);
    }
    if !seen.voters.contains(&seen.own) {
        // It was removed from the group, and leads only until that is committed.
        return None;
    }
    let wanted: BTreeMap<u64, &Node> = wanted(view).collect();
    if let Some(id) = seen.learners.iter().find(|id| !wanted.contains_key(id)) {
        return Some(Step::Forget(*id));
    }
    let cleared = view.managers().find(|node| {
        let record = node
            .manager
            .as_ref()
            .filter(|_| node.spec.role == NodeRole::Worker);
        record.is_some_and(|record| {
            !seen.voters.contains(&record.raft_id) && !seen.learners.contains(&record.raft_id)
        })
    });
    if let Some(node) = cleared {
        return Some(Step::Clear(node.id));
    }
    if let Some(id) = seen
        .voters
        .iter()
        .find(|id| **id != seen.own && !wanted.contains_key(id))
    {
        return Some(Step::Dismiss(*id));
    }
    if let Some((id, node)) = wanted
        .iter()
        .find(|(id, _)| !seen.voters.contains(id) && !seen.learners.contains(id))
    {
        return Some(Step::Learn(
            *id,
            node.manager
                .as_ref()
                .map(|record| record.addr.clone())
                .unwrap_or_default(),
        ));
    }
    if let Some(id) = seen
        .learners
        .iter()
        .find(|id| seen.caught_up.contains(id) && seen.heard.contains(id))
    {
        return Some(Step::Promote(*id));
    }
    if !wanted.contains_key(&seen.own) {
        return heir(seen, |id| wanted.contains_key(&id)).map(Step::HandOver);
    }
    None
}

/// Best successor of the leader: a voter that is reachable and has the log.
pub fn heir(seen: &RaftMembers, may: impl Fn(u64) -> bool) -> Option<u64> {
    seen.voters.iter().copied().find(|id| {
        *id != seen.own && seen.heard.contains(id) && seen.caught_up.contains(id) && may(*id)
    })
}

/// True if the remaining voters still have a reachable quorum without this one (SwarmKit's
/// `CanRemoveMember`).
pub fn can_lose(seen: &RaftMembers, raft_id: u64) -> bool {
    let left = seen.voters.iter().filter(|id| **id != raft_id);
    let heard = left.clone().filter(|id| seen.heard.contains(id)).count();
    let count = left.count();
    count > 0 && heard > count / 2
}

fn wanted(view: &Store) -> impl Iterator<Item = (u64, &Node)> {
    view.managers()
        .filter(|node| node.spec.role == NodeRole::Manager)
        .filter_map(|node| Some((node.manager.as_ref()?.raft_id, &**node)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{World, node_id};
    use wsw_api::entry::Change;
    use wsw_api::object::ManagerStatus;

    /// Nodes 1 to `count`; those in `managers` have that role. Raft ids are ten times the node's
    /// number.
    fn state(count: u64, managers: &[u64], records: &[u64]) -> Store {
        let mut world = World::new(count);
        for number in 1..=count {
            world.set_node(number, |node| {
                node.spec.role = if managers.contains(&number) {
                    NodeRole::Manager
                } else {
                    NodeRole::Worker
                };
                node.manager = records.contains(&number).then(|| ManagerStatus {
                    raft_id: number * 10,
                    addr: format!("10.0.0.{number}:2377"),
                });
            });
        }
        world.store
    }

    fn seen(voters: &[u64], learners: &[u64], heard: &[u64]) -> RaftMembers {
        let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<_>>();
        RaftMembers {
            own: 10,
            voters: set(voters),
            learners: set(learners),
            joint: false,
            heard: set(heard),
            caught_up: set(heard),
            full: false,
        }
    }

    #[test]
    fn manager_learns_before_it_votes() {
        let view = state(2, &[1, 2], &[1, 2]);
        assert_eq!(
            next(&view, &seen(&[10], &[], &[10])),
            Some(Step::Learn(20, "10.0.0.2:2377".into()))
        );
        assert_eq!(
            next(&view, &seen(&[10], &[20], &[10])),
            None,
            "not before it is heard"
        );
        assert_eq!(
            next(&view, &seen(&[10], &[20], &[10, 20])),
            Some(Step::Promote(20))
        );
        assert_eq!(next(&view, &seen(&[10, 20], &[], &[10, 20])), None);
        assert_eq!(
            next(
                &view,
                &RaftMembers {
                    joint: true,
                    ..seen(&[10, 20], &[], &[10])
                }
            ),
            Some(Step::Settle)
        );
        assert_eq!(
            next(&state(2, &[1, 2], &[1]), &seen(&[10], &[], &[10])),
            None,
            "a manager without a Raft id waits"
        );
    }

    #[test]
    fn demoted_leader_transfers_leadership_first() {
        let view = state(3, &[1, 2], &[1, 2, 3]);
        assert_eq!(
            next(&view, &seen(&[10, 20, 30], &[], &[10, 20])),
            Some(Step::Dismiss(30))
        );
        assert_eq!(
            next(&view, &seen(&[10, 20], &[30], &[10, 20])),
            Some(Step::Forget(30))
        );
        assert_eq!(
            next(&view, &seen(&[10, 20], &[], &[10, 20])),
            Some(Step::Clear(node_id(3)))
        );
        let view = state(3, &[2, 3], &[1, 2, 3]);
        assert_eq!(
            next(&view, &seen(&[10, 20, 30], &[], &[10, 30])),
            Some(Step::HandOver(30))
        );
        assert_eq!(
            next(&view, &seen(&[10, 20, 30], &[], &[10])),
            None,
            "no successor is reachable"
        );
        let full = |heard: &[u64]| RaftMembers {
            full: true,
            joint: true,
            ..seen(&[10, 20, 30], &[], heard)
        };
        assert_eq!(
            next(&view, &full(&[10, 20])),
            Some(Step::HandOver(20)),
            "whatever else is to be done"
        );
        assert_eq!(next(&view, &full(&[10])), None, "it waits for room");
    }

    #[test]
    fn removed_leader_changes_no_members() {
        let view = state(3, &[2], &[1, 2, 3]);
        assert_eq!(next(&view, &seen(&[20, 30], &[], &[10, 20, 30])), None);
    }

    #[test]
    fn manager_without_its_directory_gets_a_new_id() {
        let mut view = state(3, &[1, 2, 3], &[1, 2, 3]);
        let mut node = (**view.node(&node_id(3)).unwrap()).clone();
        node.manager = Some(ManagerStatus {
            raft_id: 31,
            addr: "10.0.0.3:2377".into(),
        });
        view.apply(
            99,
            &wsw_api::entry::Entry {
                changes: vec![Change::PutNode(Box::new(node))],
                ..Default::default()
            },
        );
        assert_eq!(
            next(&view, &seen(&[10, 20, 30], &[], &[10, 20])),
            Some(Step::Dismiss(30))
        );
        assert_eq!(
            next(&view, &seen(&[10, 20], &[], &[10, 20])),
            Some(Step::Learn(31, "10.0.0.3:2377".into()))
        );
    }

    #[test]
    fn removal_keeps_a_quorum() {
        assert!(can_lose(&seen(&[10, 20, 30], &[], &[10, 20, 30]), 30));
        assert!(
            can_lose(&seen(&[10, 20, 30], &[], &[10, 20]), 30),
            "an unreachable manager may leave"
        );
        assert!(
            !can_lose(&seen(&[10, 20, 30], &[], &[10, 20]), 20),
            "one of two that are left is dead"
        );
        assert!(can_lose(&seen(&[10, 20], &[], &[10, 20]), 20));
        assert!(!can_lose(&seen(&[10], &[], &[10]), 10));
    }
}
