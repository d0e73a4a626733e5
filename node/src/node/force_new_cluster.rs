//! `swarm init --force-new-cluster`, and its other side: a manager that meets a later incarnation
//! of its cluster.
//!
//! Owns: the order of the steps.
//! Invariants: the old manager is stopped before its log is changed; worker, tasks and port stay;
//! an error leaves the manager as it was. A superseded manager stops deciding for good, after
//! restarts too, and its error text names the remedy; its tasks keep running until it leaves.
//! Never: decides what the new cluster consists of (`wsw_manager`).

use super::Node;
use crate::member::{Control, Member};
use anyhow::Result;
use std::sync::Arc;
use tokio_util::task::AbortOnDropHandle;
use tracing::{error, info};
use wsw_api::worker_only::Part;
use wsw_api::{Error, NodeId, Result as ApiResult};
use wsw_dockerapi::backend::InitRequest;
use wsw_manager::{Manager, refusal};
use wsw_settings::address;

/// Stops the manager as soon as it is superseded, until the handle is dropped.
pub fn follow(node: &Arc<Node>, manager: &Manager) -> AbortOnDropHandle<()> {
    let (node, manager) = (Arc::downgrade(node), manager.clone());
    AbortOnDropHandle::new(tokio::spawn(async move {
        let Some(later) = manager.superseded().await else {
            return;
        };
        if let Some(node) = node.upgrade() {
            // In a task of its own: replacing the manager drops this one's handle.
            tokio::spawn(async move { node.retire(&manager, later).await });
        }
    }))
}

impl Node {
    /// Stops a manager of an earlier incarnation; the node stays a member until it leaves.
    async fn retire(self: &Arc<Self>, manager: &Manager, later: u64) {
        let _permit = self.transition.lock().await;
        let Some(member) = self.member().filter(|member| {
            member
                .manager()
                .is_some_and(|own| own.raft_id() == manager.raft_id())
        }) else {
            return;
        };
        let message = refusal(later, manager.incarnation().unwrap_or_default());
        error!(message, "this manager is superseded; tasks keep running");
        member.record.learn_incarnation(later);
        self.replace(&member, Control::Broken(message)).await;
        manager.clone().shutdown().await;
    }

    /// Makes a cluster of this manager alone, with the whole state that it has. It may run on another
    /// machine than before, from a restored data root.
    pub(super) async fn force_new_cluster(
        self: &Arc<Self>,
        member: &Arc<Member>,
        request: &InitRequest,
    ) -> ApiResult<NodeId> {
        let manager = self.manager()?;
        let node = manager.node_id();
        let before = member.record.get();
        let invalid = |error: anyhow::Error| Error::invalid(format!("{error:#}"));
        let is_here = before.listen.ip().is_unspecified() || address::is_here(before.listen.ip());
        let listen = if is_here {
            before.listen
        } else {
            self.listen_addr(&request.listen_addr).map_err(invalid)?
        };
        let asked = self
            .advertised(&request.advertise_addr, listen.port())
            .map_err(invalid)?;
        member.close_session();
        manager.shutdown().await;
        let written = member
            .record
            .set_only_manager(listen, asked.unwrap_or(before.advertise))
            .map_err(|error| Error::internal(format!("{error:#}")));
        let made = match written {
            Ok(()) => {
                let config = self.manager_config(&member.record.get());
                Part::Manager
                    .run(|| Manager::force_new_cluster(config))
                    .await
            }
            Err(error) => Err(error),
        };
        let (control, outcome) = match made {
            Ok(manager) => (Control::Manager(manager), Ok(node)),
            Err(error) => (
                self.resume_manager(&before).await,
                Err(Error::internal(format!(
                    "the swarm could not be made anew: {error}"
                ))),
            ),
        };
        if outcome.is_ok() && listen != before.listen {
            self.move_to_port(member, control).await;
        } else {
            self.replace(member, control).await;
        }
        if outcome.is_ok() {
            info!(%node, "made a new cluster of this manager alone");
        }
        outcome
    }

    /// Replaces the manager and listens on another address.
    async fn move_to_port(self: &Arc<Self>, member: &Arc<Member>, control: Control) {
        member.close_session();
        member.network.close().await;
        let identity = self.stored_identity(&member.record.get());
        let (network, control) = self.reach(&member.record, &identity, control).await;
        self.install(
            member.record.clone(),
            member.worker.clone(),
            control,
            network,
        );
    }

    /// Replaces the manager; network and worker stay.
    async fn replace(self: &Arc<Self>, member: &Arc<Member>, control: Control) {
        let changed: Result<()> = self
            .stored_identity(&member.record.get())
            .and_then(|identity| self.change(member, &identity, control));
        if let Err(error) = changed {
            let message = format!("{error:#}");
            error!(
                message,
                "this node's part in the cluster cannot start; tasks keep running"
            );
            member.close_session();
            self.install(
                member.record.clone(),
                member.worker.clone(),
                Control::Broken(message),
                member.network.clone(),
            );
        }
    }
}
