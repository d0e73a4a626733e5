//! Calls of a task to its key-value store of the swarm.
//!
//! Invariants: the name of the store comes from the task's record, never from the shim. The descriptor
//! of a call is a file in memory, so that no access to it blocks.

use async_trait::async_trait;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use tokio::sync::watch;
use wsw_api::TaskId;
use wsw_api::keyvalue::{Call, MAX_KEYVALUE_FRAME, Reply};

/// The key-value stores of the swarm, as this node reaches them.
#[async_trait]
pub trait SwarmStores: Send + Sync + 'static {
    async fn call(&self, call: Call) -> wsw_api::Result<Reply>;
}

/// The node's [`SwarmStores`]; none while the daemon starts.
pub(crate) type SharedStores = watch::Sender<Option<Arc<dyn SwarmStores>>>;

/// Store that a task may use.
#[derive(Clone)]
pub(crate) struct SwarmStore {
    pub name: String,
    pub stores: SharedStores,
}

impl SwarmStore {
    /// Carries out the operation in a file, and replaces it by the result.
    pub(super) async fn answer(&self, task: TaskId, file: OwnedFd) -> io::Result<()> {
        // Fails for all other kinds of files.
        rustix::fs::fcntl_get_seals(&file)?;
        let (file, mut bytes) = (File::from(file), Vec::new());
        (&file)
            .take(MAX_KEYVALUE_FRAME as u64)
            .read_to_end(&mut bytes)?;
        let call = Call {
            task,
            store: self.name.clone(),
            operation: rmp_serde::from_slice(&bytes).map_err(io::Error::other)?,
        };
        let mut known = self.stores.subscribe();
        let stores = (known.wait_for(Option::is_some).await.ok()).and_then(|it| it.clone());
        let reply = stores.ok_or(io::ErrorKind::NotConnected)?.call(call).await;
        let bytes = rmp_serde::to_vec_named(&reply).map_err(io::Error::other)?;
        file.write_all_at(&bytes, 0)?;
        file.set_len(bytes.len() as u64)
    }
}
