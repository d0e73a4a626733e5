//! The node as role changes and certificate renewals use it.
//!
//! Owns: the implementation of [`Platform`] with this machine's disk, clock and network.

use super::{Node, clock_watch};
use crate::clock::{self, Clock};
use crate::member::{Control, Membership};
use crate::seams::{Parts, Platform};
use anyhow::{Context, Result};
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use wsw_api::NodeId;
use wsw_api::trust::Trust;
use wsw_manager::identity::Identity;
use wsw_manager::{AdaptiveRuntime, Manager};
use wsw_net::Credentials;

/// Shortest interval at which a busy manager's state is checked for a new root.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

#[async_trait]
impl Platform for Node {
    type Runtime = AdaptiveRuntime;

    fn parts(&self) -> Option<Parts<AdaptiveRuntime>> {
        let member = self.member()?;
        let manager = match &member.control {
            Control::Manager(manager) => Some(manager.clone()),
            Control::Worker => None,
            Control::Broken(_) | Control::Expired(_) | Control::Locked => return None,
        };
        Some(Parts {
            record: member.record.clone(),
            worker: Arc::new(member.worker.clone()),
            manager,
            transport: member.network.clone(),
            trouble: member.trouble.clone(),
        })
    }

    fn transition(&self) -> &tokio::sync::Mutex<()> {
        &self.transition
    }

    fn identity(&self) -> Result<Identity> {
        let member = self.member().context("this node has left the swarm")?;
        self.stored_identity(&member.record.get())
    }

    fn save_identity(&self, identity: &Identity) -> Result<()> {
        identity
            .save(&self.paths.data_root)
            .context("the identity cannot be written")?;
        self.seal.set(identity);
        Ok(())
    }

    async fn start_manager(&self, trusted: Vec<NodeId>) -> Result<Manager> {
        let member = self.member().context("this node has left the swarm")?;
        Ok(self.join_managers(&member.record.get(), trusted).await?)
    }

    fn remove_raft(&self) -> Result<()> {
        Ok(wsw_manager::forget(&self.paths.data_root)?)
    }

    fn replace_manager(
        self: &Arc<Self>,
        identity: &Identity,
        manager: Option<Manager>,
    ) -> Result<()> {
        let member = self.member().context("this node has left the swarm")?;
        let control = manager.map_or(Control::Worker, Control::Manager);
        self.change(&member, identity, control)
    }

    fn use_credentials(&self, credentials: &Credentials) -> Result<()> {
        let member = self.member().context("this node has left the swarm")?;
        Ok(member.network.renew(credentials)?)
    }

    fn announced_trust(&self) -> Option<Trust> {
        self.trust.borrow().clone()
    }

    fn changes(&self) -> BoxFuture<'static, ()> {
        let (mut trust, mut workers) = (self.trust.subscribe(), self.workers.subscribe());
        let applied = self
            .member()
            .and_then(|member| member.manager().map(Manager::applied));
        let mut connected = self.member().map(|member| member.worker.connected());
        if let Some(connected) = &mut connected {
            connected.mark_unchanged();
        }
        Box::pin(async move {
            tokio::select! {
                Ok(()) = trust.changed() => {}
                Ok(()) = workers.changed() => {}
                () = state_change(applied) => {}
                () = session_change(connected) => {}
            }
        })
    }

    async fn compare_clock(&self, identity: &Identity, membership: &Membership) -> Clock {
        clock_watch::ask(identity, membership.listen, &membership.other_managers()).await
    }

    fn now(&self) -> u64 {
        clock::now()
    }

    fn random(&self) -> u32 {
        rand::random()
    }
}

/// Completes when this node's session has opened or closed; never without a worker.
async fn session_change(connected: Option<watch::Receiver<bool>>) {
    let Some(mut connected) = connected else {
        return std::future::pending().await;
    };
    if connected.changed().await.is_err() {
        std::future::pending().await
    }
}

/// Completes when the state of this node's manager has changed; never without a manager.
async fn state_change(applied: Option<watch::Receiver<u64>>) {
    let Some(mut applied) = applied else {
        return std::future::pending().await;
    };
    if applied.changed().await.is_err() {
        return std::future::pending().await;
    }
    tokio::time::sleep(CHECK_INTERVAL).await;
}
