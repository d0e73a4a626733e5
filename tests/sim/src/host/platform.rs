//! Interface of a host for the node's own code: membership, role changes and certificates are
//! `wsw_node`'s.

use super::{Host, now};
use crate::chance;
use crate::runtime::Simulated;
use crate::trace::event;
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use wsw_api::id::NodeId;
use wsw_api::time::SECOND;
use wsw_api::trust::Trust;
use wsw_manager::Manager;
use wsw_manager::identity::Identity;
use wsw_net::Credentials;
use wsw_node::clock::Clock;
use wsw_node::member::Membership;
use wsw_node::seams::{Parts, Platform};

/// Interval at which a node checks its certificate and root.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[async_trait]
impl Platform for Host {
    type Runtime = Simulated;

    fn parts(&self) -> Option<Parts<Simulated>> {
        let daemon = self.daemon.lock();
        let daemon = daemon.as_ref()?;
        Some(Parts {
            record: daemon.record.clone(),
            worker: daemon.worker.clone(),
            manager: daemon.manager.clone(),
            transport: Arc::new(self.transport()),
            trouble: daemon.trouble.clone(),
        })
    }

    fn transition(&self) -> &tokio::sync::Mutex<()> {
        &self.transition
    }

    fn identity(&self) -> anyhow::Result<Identity> {
        let files = self.files.lock();
        Ok(files.identity.clone().unwrap())
    }

    fn save_identity(&self, identity: &Identity) -> anyhow::Result<()> {
        self.files.lock().identity = Some(identity.clone());
        Ok(())
    }

    async fn start_manager(&self, trusted: Vec<NodeId>) -> anyhow::Result<Manager<Simulated>> {
        // The certificate says already that it is a manager.
        self.shown.set(&self.identity()?);
        let managers = self
            .parts()
            .map(|parts| parts.record.managers())
            .unwrap_or_default();
        Ok(self.new_manager(trusted, managers))
    }

    fn remove_raft(&self) -> anyhow::Result<()> {
        event!(
            self.common.trace,
            "host {}: its manager is removed",
            self.number
        );
        if let Some(door) = self.common.net.door(self.number) {
            door.machine.kill();
        }
        self.common.net.set_door(self.number, None);
        self.disk.wipe();
        self.files.lock().raft = None;
        Ok(())
    }

    fn replace_manager(
        self: &Arc<Self>,
        identity: &Identity,
        manager: Option<Manager<Simulated>>,
    ) -> anyhow::Result<()> {
        self.shown.set(identity);
        self.open_link(manager);
        Ok(())
    }

    fn use_credentials(&self, _credentials: &Credentials) -> anyhow::Result<()> {
        self.shown.set(&self.identity()?);
        Ok(())
    }

    fn announced_trust(&self) -> Option<Trust> {
        let daemon = self.daemon.lock();
        daemon.as_ref()?.trust.borrow().clone()
    }

    fn changes(&self) -> BoxFuture<'static, ()> {
        Box::pin(sleep(CHECK_INTERVAL))
    }

    async fn compare_clock(&self, _identity: &Identity, _membership: &Membership) -> Clock {
        Clock::Right
    }

    fn now(&self) -> u64 {
        now().0 / SECOND
    }

    fn random(&self) -> u32 {
        chance::next() as u32
    }
}
