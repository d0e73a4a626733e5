//! Autolock: a manager's keys on disk are sealed with the swarm's unlock key.
//!
//! Owns: the seal, which follows the cluster's state ([`follow`]), and `swarm unlock`.
//! Invariants: the keys are sealed with the unlock key of the newest version of the cluster that
//! this node has known, so a log that is applied again never restores an older key; a wrong key
//! changes nothing; worker and tasks are not affected.
//! Never: prints a key.

use super::Node;
use crate::member::{Control, Member};
use anyhow::{Context, Result};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};
use wsw_api::unlock::UnlockKey;
use wsw_api::{Error, Result as ApiResult};
use wsw_dockerapi::backend::NOT_LOCKED;
use wsw_manager::Manager;
use wsw_manager::identity::Identity;
use wsw_manager::identity::sealed::LockedOut;

/// moby's error text.
const WRONG_KEY: &str = "swarm could not be unlocked: invalid key provided";
/// SwarmKit's error text for a malformed key.
const NO_KEY: &str = "invalid key string";
/// Pause between two attempts to seal the keys when writing fails.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Key that seals this node's keys now, and the version of the cluster that set it.
#[derive(Debug, Default)]
pub struct Seal(Mutex<(Option<UnlockKey>, u64)>);

impl Seal {
    pub fn key(&self) -> Option<UnlockKey> {
        self.get().0
    }

    fn get(&self) -> (Option<UnlockKey>, u64) {
        self.0.lock().clone()
    }

    /// Starts a new membership.
    pub fn begin(&self, key: Option<UnlockKey>) {
        *self.0.lock() = (key, 0);
    }

    /// Takes over key and version from an identity that was read or written.
    pub fn set(&self, identity: &Identity) {
        *self.0.lock() = (identity.lock.clone(), identity.lock_version);
    }
}

/// True when an identity cannot be read because it is sealed.
pub fn is_locked(identity: &Result<Identity>) -> bool {
    let locked = |err: &anyhow::Error| {
        err.chain().any(|cause| {
            cause
                .downcast_ref::<std::io::Error>()
                .is_some_and(|err| LockedOut::of(err).is_some())
        })
    };
    identity.as_ref().err().is_some_and(locked)
}

/// Keeps the keys sealed as the state says, until the handle is dropped.
pub fn follow(node: &Arc<Node>, manager: &Manager) -> AbortOnDropHandle<()> {
    let (node, manager) = (Arc::downgrade(node), manager.clone());
    AbortOnDropHandle::new(tokio::spawn(keep(node, manager)))
}

async fn keep(node: Weak<Node>, manager: Manager) {
    let mut applied = manager.applied();
    loop {
        let Some(here) = node.upgrade() else { return };
        let sealed = here.seal_as_stated(&manager).await;
        drop(here);
        if let Err(error) = sealed {
            warn!(
                error = format!("{error:#}"),
                "cannot seal the keys of this manager; retrying"
            );
            tokio::time::sleep(RETRY_DELAY).await;
        } else if applied.changed().await.is_err() {
            return;
        }
    }
}

impl Node {
    /// Seals this manager's keys with the unlock key in the state, or removes the seal when autolock
    /// was switched off.
    pub(crate) async fn seal_as_stated(&self, manager: &Manager) -> Result<()> {
        let due = || {
            let store = manager.store();
            let cluster = store.cluster()?;
            let (key, version) = self.seal.get();
            (cluster.meta.version > version && cluster.unlock_key != key)
                .then(|| (cluster.unlock_key.clone(), cluster.meta.version))
        };
        if due().is_none() {
            return Ok(());
        }
        let _permit = self.transition.lock().await;
        let own = |member: &Arc<Member>| {
            member
                .manager()
                .is_some_and(|own| own.node_id() == manager.node_id())
        };
        let Some((member, (lock, lock_version))) = self.member().filter(own).zip(due()) else {
            return Ok(());
        };
        let identity = self.stored_identity(&member.record.get())?;
        let sealed = Identity {
            lock,
            lock_version,
            ..identity
        };
        sealed
            .save(&self.paths.data_root)
            .context("the identity cannot be written")?;
        self.seal.set(&sealed);
        match sealed.lock {
            Some(_) => info!("the keys of this manager are sealed with the swarm's unlock key"),
            None => info!("the keys of this manager are no longer sealed"),
        }
        Ok(())
    }

    /// `swarm unlock`: opens the keys and starts the manager.
    pub async fn unlock(self: &Arc<Self>, key: &str) -> ApiResult<()> {
        let _permit = self.transition.lock().await;
        let member = self
            .member()
            .filter(|member| matches!(member.control, Control::Locked));
        let Some(member) = member else {
            return Err(self
                .manager()
                .err()
                .unwrap_or_else(|| Error::conflict(NOT_LOCKED)));
        };
        let key = UnlockKey::parse(key).ok_or_else(|| Error::invalid(NO_KEY))?;
        let record = member.record.get();
        let opened = self.identity_with(&record, Some(&key));
        if is_locked(&opened) {
            return Err(Error::unauthenticated(WRONG_KEY));
        }
        let identity = opened.map_err(|error| Error::internal(format!("{error:#}")))?;
        match self.start_control(&member, identity).await {
            Some(message) => Err(Error::internal(format!(
                "swarm component could not be started: {message}"
            ))),
            None => Ok(()),
        }
    }
}
