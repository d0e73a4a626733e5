//! Access control for connections to this manager: pure functions of its state.
//!
//! Invariants: only the leader's state is authoritative. A state without this manager's own entry
//! says nothing about other nodes; until it has one, the managers named when it joined are
//! accepted. A state that is older than a manager's certificate cannot contain that manager, which
//! may be the leader with the missing entries, so it is accepted. Every other node must be in the
//! state, whatever its certificate says.
//! Never: verifies a certificate; `wsw-net` has done that.

use crate::manager::Manager;
use crate::managers::role;
use crate::raft::types::RaftId;
use openraft::type_config::async_runtime::AsyncRuntime;
use wsw_api::id::NodeId;
use wsw_api::spec::NodeRole;
use wsw_api::time::{Nanos, SECOND, Time};
use wsw_net::{Error, Gate, Peer, Protocol};
use wsw_planner::control::suspensions::NODE_IS_SUSPENDED;
use wsw_planner::dispatcher::REMOVED;
use wsw_planner::store::Store;

/// Tolerance for comparing certificates, which have seconds, with the state, which has nanoseconds.
const ROUNDED: Nanos = SECOND;
/// Longest interval of the checks of open connections while the state changes, in cluster time. A
/// certificate does not stay newer than the state, and a node may be removed at the moment in which
/// its connection is accepted.
const RECHECK_INTERVAL: Nanos = 2 * SECOND;

/// Identity of a connecting node, as its certificate claims.
#[derive(Debug, Clone, Copy)]
pub struct PeerClaims {
    pub node: NodeId,
    pub role: NodeRole,
    /// Issue time of the certificate, in cluster time. It is never before the entry that gave the
    /// node this role.
    pub issued: Time,
}

impl PeerClaims {
    fn of(peer: &Peer) -> Self {
        Self {
            node: peer.node,
            role: peer.role,
            issued: peer.issued,
        }
    }

    /// Reports whether the certificate is newer than the state.
    fn is_newer(&self, store: &Store) -> bool {
        self.issued.after(ROUNDED) > store.time()
    }
}

/// Facts that decide whether open connections may continue. While they are equal, no connection has
/// to be checked again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdmissionFacts {
    leads: bool,
    /// Number of the interval of [`RECHECK_INTERVAL`].
    interval: u64,
    /// All nodes with their roles, and the Raft ids of managers.
    nodes: Vec<(NodeId, NodeRole, Option<RaftId>)>,
}

/// This manager's part of the decision.
#[derive(Clone, Copy)]
struct OwnState<'a> {
    node: NodeId,
    raft_id: RaftId,
    /// Only the leader's state is authoritative.
    leads: bool,
    /// Managers named when this one joined. After a restart there are none, and every manager is
    /// accepted instead.
    trusted: &'a [NodeId],
}

impl OwnState<'_> {
    /// Reports whether the state is older than this manager's entry in it.
    fn is_behind(&self, store: &Store) -> bool {
        store
            .node(&self.node)
            .and_then(|own| own.manager.as_ref())
            .is_none_or(|record| record.raft_id != self.raft_id)
    }

    /// Reports whether a manager is accepted although the state does not list it as one.
    fn accepts_unknown(&self, store: &Store, claims: &PeerClaims) -> bool {
        let trusted = self.trusted.is_empty() || self.trusted.contains(&claims.node);
        claims.role == NodeRole::Manager
            && !self.leads
            && if self.is_behind(store) {
                trusted
            } else {
                claims.is_newer(store)
            }
    }

    fn check_admission(
        &self,
        store: &Store,
        claims: &PeerClaims,
        protocol: Protocol,
    ) -> Result<(), Error> {
        if protocol == Protocol::Raft && claims.role != NodeRole::Manager {
            return Err(Error::Refused("a manager's certificate is needed".into()));
        }
        if protocol == Protocol::Raft && self.accepts_unknown(store, claims) {
            return Ok(());
        }
        if store.cluster().is_none() {
            return Err(Error::Busy("this manager's state is not loaded yet".into()));
        }
        // These are refused after their first frame: the leader notes that a worker lives, and an old manager
        // learns that it is superseded.
        let is_refused_later = matches!(
            protocol,
            Protocol::Session | Protocol::Spare | Protocol::Raft
        );
        if store.is_node_suspended(&claims.node) && !is_refused_later {
            return Err(Error::Refused(NODE_IS_SUSPENDED.into()));
        }
        match store.node(&claims.node) {
            Some(known)
                if let (None, Some(why)) = (&known.manager, protocol.refusal_of_workers()) =>
            {
                Err(Error::Refused(why.into()))
            }
            Some(_)
                if protocol != Protocol::Raft || role(store, &claims.node) == NodeRole::Manager =>
            {
                Ok(())
            }
            // The state may not contain the node, or its new role, yet.
            _ if !self.leads => Err(Error::Busy(
                "this manager does not know the node yet".into(),
            )),
            Some(_) => Err(Error::Refused(
                "this node is not a manager of the swarm any more".into(),
            )),
            None => Err(Error::Refused(REMOVED.into())),
        }
    }

    /// Reads the facts that [`Self::keep`] depends on.
    fn facts(&self, store: &Store) -> AdmissionFacts {
        let nodes = store.nodes().map(|node| {
            let manager = node.manager.as_ref();
            let raft_id = manager.map(|manager| manager.raft_id);
            (node.id, node.spec.role, raft_id)
        });
        AdmissionFacts {
            leads: self.leads,
            interval: store.time().0 / RECHECK_INTERVAL,
            nodes: nodes.collect(),
        }
    }

    /// Checks an accepted connection again. The state listed this node when it was accepted, so a
    /// missing node or role was removed. Followers can therefore close connections too.
    fn keep(&self, store: &Store, claims: &PeerClaims, protocol: Protocol) -> Result<(), Error> {
        if self.is_behind(store)
            || protocol == Protocol::Raft && self.accepts_unknown(store, claims)
        {
            return Ok(());
        }
        match store.node(&claims.node) {
            None => Err(Error::Refused(REMOVED.into())),
            Some(_)
                if protocol == Protocol::Raft && role(store, &claims.node) != NodeRole::Manager =>
            {
                Err(Error::Refused(
                    "this node is not a manager of the swarm any more".into(),
                ))
            }
            Some(_) => self.check_admission(store, claims, protocol),
        }
    }
}

impl<RT: AsyncRuntime> Manager<RT> {
    fn own(&self) -> OwnState<'_> {
        OwnState {
            node: self.node_id(),
            raft_id: self.raft_id(),
            leads: self.leads(),
            trusted: self.trusted(),
        }
    }

    /// Decides whether a node with this certificate may open a connection.
    pub fn check_admission(&self, claims: &PeerClaims, protocol: Protocol) -> Result<(), Error> {
        self.own().check_admission(&self.store(), claims, protocol)
    }

    /// Returns the facts that decide now whether open connections may continue.
    pub fn admission_facts(&self) -> AdmissionFacts {
        self.own().facts(&self.store())
    }
}

impl Gate for Manager {
    fn admit(&self, peer: &Peer, protocol: Protocol) -> Result<(), Error> {
        self.check_admission(&PeerClaims::of(peer), protocol)
    }

    fn keep(&self, peer: &Peer, protocol: Protocol) -> Result<(), Error> {
        self.own()
            .keep(&self.store(), &PeerClaims::of(peer), protocol)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use wsw_api::entry::{Change, Entry};
    use wsw_api::id::ClusterId;
    use wsw_api::object::{
        Cluster, ManagerStatus, Meta, Node, NodeDescription, NodeState, NodeStatus,
    };
    use wsw_api::spec::{Annotations, Availability, ClusterSpec, NodeSpec};
    use wsw_api::trust::Issuer;
    use wsw_api::trust::JoinTokens;

    const OWN: u8 = 1;
    const OWN_RAFT: RaftId = 10;

    fn id(number: u8) -> NodeId {
        NodeId::from_bytes([number; 16])
    }

    /// Creates a node, with a Raft id if it is a manager.
    fn node(number: u8, raft_id: Option<RaftId>) -> Change {
        let role = if raft_id.is_some() {
            NodeRole::Manager
        } else {
            NodeRole::Worker
        };
        Change::PutNode(Box::new(Node {
            id: id(number),
            meta: Meta::default(),
            spec: NodeSpec {
                annotations: Annotations::default(),
                role,
                availability: Availability::Active,
            },
            description: Arc::new(NodeDescription::default()),
            status: NodeStatus {
                state: NodeState::Ready,
                message: String::new(),
                addr: String::new(),
                goodbye: None,
            },
            manager: raft_id.map(|raft_id| ManagerStatus {
                raft_id,
                addr: String::new(),
            }),
        }))
    }

    fn state(nodes: &[(u8, Option<RaftId>)]) -> Store {
        let cluster = Change::PutCluster(Box::new(Cluster {
            id: ClusterId::default(),
            meta: Meta::default(),
            spec: ClusterSpec::default(),
            root_ca: String::new(),
            root_key: String::new(),
            join_tokens: JoinTokens {
                worker: String::new(),
                manager: String::new(),
            },
            incarnation: 0,
            feature_level: 1,
            unlock_key: None,
            issuer: Issuer::default(),
            cross_signed: None,
            rotation: None,
            suspended: wsw_api::object::Suspensions::default(),
            backup_keys: wsw_api::object::BackupKeys::default(),
            unrecorded_data: wsw_api::local_data::UnrecordedData::default(),
        }));
        let changes = [cluster]
            .into_iter()
            .chain(
                nodes
                    .iter()
                    .map(|(number, raft_id)| node(*number, *raft_id)),
            )
            .collect();
        let mut store = Store::default();
        store.apply(
            1,
            &Entry {
                time: NOW,
                changes,
                ..Entry::default()
            },
        );
        store
    }

    /// Time of the state in these tests.
    const NOW: Time = Time(1_000 * SECOND);

    /// Certificate that is older than the state.
    fn claims(node: NodeId, role: NodeRole) -> PeerClaims {
        PeerClaims {
            node,
            role,
            issued: Time(0),
        }
    }

    fn own(trusted: &[NodeId]) -> OwnState<'_> {
        OwnState {
            node: id(OWN),
            raft_id: OWN_RAFT,
            leads: false,
            trusted,
        }
    }

    /// Returns the label of a decision.
    fn decision(answer: &Result<(), Error>) -> &'static str {
        match answer {
            Ok(()) => "admitted",
            Err(Error::Busy(_)) => "later",
            Err(_) => "refused",
        }
    }

    #[test]
    fn accepts_the_leader_while_own_state_is_stale() {
        let (named, unnamed) = (id(2), id(3));
        let trusted = [named];
        let before = [
            Store::default(),
            // Older lists of managers: the current leader had not joined, or was a worker, or this
            // manager had another Raft id.
            state(&[(4, Some(40))]),
            state(&[(2, None), (4, Some(40))]),
            state(&[(OWN, Some(11)), (4, Some(40))]),
        ];
        for store in &before {
            let (own, manager) = (own(&trusted), NodeRole::Manager);
            assert_eq!(
                decision(&own.check_admission(store, &claims(named, manager), Protocol::Raft)),
                "admitted"
            );
            assert_eq!(
                decision(&own.keep(store, &claims(named, manager), Protocol::Raft)),
                "admitted"
            );
            assert_eq!(
                decision(&own.check_admission(store, &claims(unnamed, manager), Protocol::Raft)),
                "later"
            );
            assert_eq!(
                decision(&own.check_admission(
                    store,
                    &claims(named, NodeRole::Worker),
                    Protocol::Raft
                )),
                "refused"
            );
            assert_ne!(
                decision(&own.check_admission(store, &claims(unnamed, manager), Protocol::Session)),
                "admitted"
            );
        }
    }

    #[test]
    fn decides_by_the_state_once_it_is_current() {
        let trusted = [id(2), id(5)];
        let store = state(&[(OWN, Some(OWN_RAFT)), (2, Some(20)), (3, None)]);
        let (own, manager) = (own(&trusted), NodeRole::Manager);
        assert_eq!(
            decision(&own.check_admission(&store, &claims(id(2), manager), Protocol::Raft)),
            "admitted"
        );
        for gone in [3, 5].map(|gone| claims(id(gone), manager)) {
            assert_eq!(
                decision(&own.check_admission(&store, &gone, Protocol::Raft)),
                "later",
                "a follower may not know the node yet"
            );
            assert_eq!(
                decision(&OwnState { leads: true, ..own }.check_admission(
                    &store,
                    &gone,
                    Protocol::Raft
                )),
                "refused"
            );
            assert_eq!(
                decision(&own.keep(&store, &gone, Protocol::Raft)),
                "refused",
                "it was removed or demoted"
            );
        }
        assert_eq!(
            decision(&own.check_admission(
                &store,
                &claims(id(3), NodeRole::Worker),
                Protocol::Session
            )),
            "admitted"
        );
        for protocol in [Protocol::Logs, Protocol::Build, Protocol::Snapshots] {
            let worker = claims(id(3), NodeRole::Worker);
            assert_eq!(
                decision(&own.check_admission(&store, &worker, protocol)),
                "refused"
            );
        }
    }

    #[test]
    fn connections_are_checked_after_changes_of_members() {
        let store = state(&[(OWN, Some(OWN_RAFT)), (2, Some(20)), (3, None)]);
        let own = own(&[]);
        let before = own.facts(&store);
        let after = |time: Time, change: Change| {
            let (mut store, changes) = (store.clone(), vec![change]);
            let entry = Entry {
                time,
                changes,
                ..Entry::default()
            };
            store.apply(2, &entry);
            own.facts(&store)
        };
        let status = |state| Change::NodeStatus {
            id: id(3),
            status: NodeStatus {
                state,
                message: String::new(),
                addr: String::new(),
                goodbye: None,
            },
        };
        assert_eq!(after(NOW, status(NodeState::Down)), before);
        for change in [
            Change::RemoveNode(id(3)),
            node(2, None),
            node(2, Some(21)),
            node(4, None),
        ] {
            assert_ne!(after(NOW, change), before);
        }
        let later = after(NOW.after(RECHECK_INTERVAL), status(NodeState::Ready));
        assert_ne!(later, before, "whatever has changed");
        assert_ne!(OwnState { leads: true, ..own }.facts(&store), before);
    }

    #[test]
    fn accepts_managers_newer_than_the_state() {
        // This manager was offline while a worker was promoted and another manager joined.
        let store = state(&[(OWN, Some(OWN_RAFT)), (2, Some(20)), (3, None)]);
        let own = own(&[]);
        for came in [3, 6] {
            let newer = PeerClaims {
                node: id(came),
                role: NodeRole::Manager,
                issued: NOW.after(SECOND),
            };
            assert_eq!(
                decision(&own.check_admission(&store, &newer, Protocol::Raft)),
                "admitted"
            );
            assert_eq!(
                decision(&own.keep(&store, &newer, Protocol::Raft)),
                "admitted",
                "until the state is as new as the certificate"
            );
            assert_eq!(
                decision(&OwnState { leads: true, ..own }.check_admission(
                    &store,
                    &newer,
                    Protocol::Raft
                )),
                "refused",
                "the leader knows every manager"
            );
            let as_worker = PeerClaims {
                role: NodeRole::Worker,
                ..newer
            };
            assert_eq!(
                decision(&own.check_admission(&store, &as_worker, Protocol::Raft)),
                "refused"
            );
        }
        let unnamed = PeerClaims {
            node: id(6),
            role: NodeRole::Manager,
            issued: NOW.after(SECOND),
        };
        assert_eq!(
            decision(&own.check_admission(&store, &unnamed, Protocol::Logs)),
            "later"
        );
    }
}
