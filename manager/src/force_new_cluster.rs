//! `swarm init --force-new-cluster`: starts a new cluster from the state of one manager after the
//! others are lost for good.
//!
//! Owns: the first entry of the new cluster, which raises the incarnation and removes the other
//! managers from Raft.
//! Invariants: services, tasks, nodes, networks, tokens and the root stay the same. The other
//! managers remain nodes with their role, but outside Raft, until they are removed or join again.
//! In a copy of a data root it is a restore, which [suspends](crate::restored) what may have been withdrawn.

use crate::config::Config;
use crate::errors::internal;
use crate::identity::Identity;
use crate::manager::Manager;
use crate::raft::force_new_cluster;
use crate::restored;
use crate::start::RAFT;
use openraft::type_config::async_runtime::AsyncRuntime;
use std::io;
use wsw_api::entry::{Change, Entry};
use wsw_api::id::NodeId;
use wsw_api::object::ManagerStatus;
use wsw_api::spec::NodeRole;
use wsw_api::{Error, Result};
use wsw_planner::Store;

impl<RT: AsyncRuntime> Manager<RT> {
    /// Returns the incarnation of the cluster in this manager's state, once it has one.
    pub fn incarnation(&self) -> Option<u64> {
        self.0.view.incarnation()
    }
}

impl Manager {
    /// Waits until another manager reports a later incarnation. This manager must not decide
    /// anything from then on.
    pub async fn superseded(&self) -> Option<u64> {
        self.0
            .view
            .later()
            .wait_for(|later| *later > 0)
            .await
            .ok()
            .map(|later| *later)
    }

    /// Creates a cluster of this manager alone from its log, and starts it. The manager must not be
    /// running. On an error nothing has changed.
    pub async fn force_new_cluster(config: Config) -> Result<Self> {
        let root = config.data_root.clone();
        let identity = Identity::load(&root, config.unlock.as_ref())
            .map_err(internal)?
            .ok_or_else(|| Error::internal("this node has no identity"))?;
        let (node, addr) = (identity.node, config.advertise_addr.to_string());
        let own = config.clone();
        let make = move || {
            let first = |store: &Store, raft_id| {
                let addr = addr.clone();
                let mut entry = first_entry(store, node, ManagerStatus { raft_id, addr })?;
                if restored::is_copy(&root.join(RAFT))? {
                    restored::suspend(&mut entry, store, node, &own)?;
                }
                Ok(entry)
            };
            force_new_cluster::make(&root.join(RAFT), &identity.data_key, &addr, first)
        };
        tokio::task::spawn_blocking(make)
            .await
            .map_err(|err| Error::internal(err.to_string()))?
            .map_err(internal)?;
        Self::restart(config)
            .await?
            .ok_or_else(|| Error::internal("the new cluster's state is gone"))
    }
}

/// Creates the entry that makes this manager the only one of a new incarnation.
pub(crate) fn first_entry(store: &Store, own: NodeId, status: ManagerStatus) -> io::Result<Entry> {
    let mut cluster = store
        .cluster()
        .map(|cluster| (**cluster).clone())
        .ok_or_else(|| io::Error::other("this manager has not heard of its cluster"))?;
    cluster.incarnation += 1;
    let mut changes = vec![Change::PutCluster(Box::new(cluster))];
    for node in store
        .nodes()
        .filter(|node| node.manager.is_some() || node.id == own)
    {
        let mut node = (**node).clone();
        node.manager = (node.id == own).then(|| status.clone());
        if node.id == own {
            node.spec.role = NodeRole::Manager;
        }
        changes.push(Change::PutNode(Box::new(node)));
    }
    Ok(Entry {
        time: store.time(),
        changes,
        ..Entry::default()
    })
}
