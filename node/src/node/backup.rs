//! `swarm backup` and `swarm restore`.
//!
//! Owns: the order of the steps. `wsw_manager::backup` has the archive.
//! Invariant: a restore that fails leaves a node that is in no swarm.

use super::Node;
use super::addresses::invalid;
use crate::member::Membership;
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use tracing::info;
use wsw_api::spec::NodeRole;
use wsw_api::unlock::UnlockKey;
use wsw_api::worker_only::Part;
use wsw_api::{Error, NodeId, Result};
use wsw_dockerapi::backend::RestoreRequest;
use wsw_manager::Manager;
use wsw_manager::backup::{self, Backup};
use wsw_settings::address;

pub(super) const IS_MEMBER: &str = "This node is part of a swarm. Restore on a node that is in none, or leave the swarm first (wsw swarm leave --force).";

type Addresses = (SocketAddr, SocketAddr, bool);

impl Node {
    /// Returns a backup of the swarm's state.
    pub async fn backup(&self) -> Result<Bytes> {
        Part::Manager.run(|| self.write_backup()).await
    }

    async fn write_backup(&self) -> Result<Bytes> {
        let manager = self.manager()?;
        let store = manager.read().await?;
        let identity = async {
            // The backup opens with the current unlock key.
            self.seal_as_stated(&manager).await?;
            let _permit = self.transition.lock().await;
            let member = self
                .member()
                .ok_or_else(|| anyhow::anyhow!("this node has left the swarm"))?;
            self.stored_identity(&member.record.get())
        };
        let identity = identity
            .await
            .map_err(|error| Error::internal(format!("{error:#}")))?;
        backup::write(&self.paths.data_root, identity, store).await
    }

    /// Makes this node the only manager of a backup's swarm, in place of the one that wrote it.
    pub async fn restore(self: &Arc<Self>, request: RestoreRequest) -> Result<NodeId> {
        let _permit = self.transition.lock().await;
        if self.member().is_some() {
            return Err(Error::unavailable(IS_MEMBER));
        }
        let addresses = self.restore_addresses(&request)?;
        let backup = self.open_backup(request.archive, request.unlock_key.as_deref());
        self.begin_restored(backup.await?, addresses).await
    }

    /// Returns the addresses to listen on and to advertise, and whether the daemon has chosen the latter.
    pub(super) fn restore_addresses(&self, request: &RestoreRequest) -> Result<Addresses> {
        let addresses = self.addresses(
            &request.listen_addr,
            &request.advertise_addr,
            address::choose,
        );
        let addresses = addresses.map_err(invalid)?;
        self.check_port(addresses.0).map(|()| addresses)
    }

    pub(super) async fn open_backup(&self, archive: Bytes, key: Option<&str>) -> Result<Backup> {
        let parse =
            |key: &str| UnlockKey::parse(key).ok_or_else(|| Error::invalid("invalid key string"));
        let key = key.map(parse).transpose()?;
        let open = || Backup::open(&self.paths.data_root, archive, key);
        Part::Manager.run(open).await
    }

    /// The caller has the permit for transitions.
    pub(super) async fn begin_restored(
        self: &Arc<Self>,
        backup: Backup,
        (listen, advertise, chosen): Addresses,
    ) -> Result<NodeId> {
        let record = Membership {
            node: backup.identity.node,
            cluster: backup.identity.cluster,
            listen,
            advertise,
            chosen,
            role: NodeRole::Manager,
            managers: Vec::new(),
            incarnation: 0,
            guards_images: false,
            taken: Arc::default(),
        };
        let services = backup.store.services().map(|it| (it.id, it.spec.clone()));
        self.runtime.expect_paths(services.collect()).await?;
        self.seal.set(&backup.identity);
        let restore = || Manager::restore(self.manager_config(&record), backup);
        let manager = Part::Manager.run(restore).await?;
        let node = self.begin_alone(record, manager).await?;
        info!(%node, "restored a swarm from a backup");
        Ok(node)
    }
}
