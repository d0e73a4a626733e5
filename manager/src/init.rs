//! `swarm init`: identity of the first manager and first entry of the log.
//!
//! Owns: the initial content of a cluster. Never: writes the log (`supervisor` proposes the entry).

use crate::config::Config;
use crate::identity::{Identity, Secret, ca, sealed, token};
use crate::raft::crypto::random;
use crate::raft::types::RaftId;
use std::io;
use std::sync::Arc;
use time::Duration;
use wsw_api::control::InitSpec;
use wsw_api::entry::{Change, Entry};
use wsw_api::feature::announced;
use wsw_api::id::{ClusterId, NodeId};
use wsw_api::object::{Cluster, ManagerStatus, Meta, Node, NodeState, NodeStatus};
use wsw_api::spec::{Annotations, NodeRole, NodeSpec};
use wsw_api::time::Time;
use wsw_api::trust::JoinTokens;

/// Creates the identity of the first manager, and the cluster's root.
pub fn identity(init: &InitSpec) -> io::Result<(Identity, ca::Root)> {
    let root = ca::Root::generate().map_err(io::Error::other)?;
    let (node, cluster) = (
        NodeId::from_bytes(random()?),
        ClusterId::from_bytes(random()?),
    );
    let life = Duration::nanoseconds(init.spec.node_cert_expiry.try_into().unwrap_or(i64::MAX));
    let issued = root.issue(node, cluster, life).map_err(io::Error::other)?;
    let mut identity = Identity::new(
        node,
        cluster,
        root.certificate().to_owned(),
        issued.certificate,
        Secret(issued.key),
    )?;
    identity.lock = init.spec.autolock.then(sealed::generate).transpose()?;
    Ok((identity, root))
}

/// Creates the first entry, with the cluster and its first node.
pub fn entry(
    config: &Config,
    init: InitSpec,
    identity: &Identity,
    root: &ca::Root,
    raft_id: RaftId,
    now: Time,
) -> io::Result<Entry> {
    let cluster = Cluster {
        id: identity.cluster,
        meta: Meta::default(),
        spec: init.spec,
        root_ca: root.certificate().to_owned(),
        root_key: root.key(),
        join_tokens: JoinTokens {
            worker: token::make(root.certificate(), random()?),
            manager: token::make(root.certificate(), random()?),
        },
        incarnation: 0,
        feature_level: announced(&config.description),
        unlock_key: identity.lock.clone(),
        issuer: root.issuer().map_err(io::Error::other)?,
        cross_signed: None,
        rotation: None,
        suspended: wsw_api::object::Suspensions::default(),
        backup_keys: wsw_api::object::BackupKeys::default(),
        unrecorded_data: wsw_api::local_data::UnrecordedData::default(),
    };
    let mut description = config.description.clone();
    description.hostname.clone_from(&config.hostname);
    description.trust_root = root.certificate().to_owned();
    let node = Node {
        id: identity.node,
        meta: Meta::default(),
        spec: NodeSpec {
            annotations: Annotations::default(),
            role: NodeRole::Manager,
            availability: init.availability,
        },
        description: Arc::new(description),
        // Becomes ready with its worker's session.
        status: NodeStatus {
            state: NodeState::Unknown,
            message: String::new(),
            addr: config.advertise_addr.ip().to_string(),
            goodbye: None,
        },
        manager: Some(ManagerStatus {
            raft_id,
            addr: config.advertise_addr.to_string(),
        }),
    };
    Ok(Entry {
        time: now,
        changes: vec![
            Change::PutCluster(Box::new(cluster)),
            Change::PutNode(Box::new(node)),
        ],
        ..Entry::default()
    })
}
