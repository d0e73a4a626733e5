//! DNS server of containers: 127.0.0.11 in each of them.
//!
//! ```text
//! container   sockets of one container: queries in, replies out
//! answer      the reply to a query: from the table, or from upstream DNS servers
//! upstream    upstream DNS servers
//! inside      sockets in a container's namespace, for its own servers
//! ```
//! Owns: the containers that are served. The meaning of a query depends on the container whose
//! socket it arrived on.
//! Never: forwards a name of the cluster, or changes a message that is forwarded.

mod answer;
mod container;
mod inside;
#[cfg(test)]
mod tests;
mod upstream;

use crate::shared::Shared;
use container::Container;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use tokio_util::task::AbortOnDropHandle;
use upstream::Upstreams;
use wsw_api::id::TaskId;
use wsw_api::overlay::shim::Resolver;

/// DNS servers of all containers.
pub struct Resolvers {
    shared: Arc<Shared>,
    upstreams: Arc<Upstreams>,
    running: Mutex<BTreeMap<TaskId, AbortOnDropHandle<()>>>,
}

impl Resolvers {
    /// Creates the service without any container.
    pub fn new(shared: Arc<Shared>) -> Self {
        Self::with_upstreams(shared, Upstreams::default())
    }

    fn with_upstreams(shared: Arc<Shared>, upstreams: Upstreams) -> Self {
        Self {
            shared,
            upstreams: Arc::new(upstreams),
            running: Mutex::default(),
        }
    }

    /// Serves a container on these sockets, which replace its earlier ones. Must be called within
    /// the runtime.
    pub fn serve(
        &self,
        resolver: Resolver,
        udp: OwnedFd,
        tcp: OwnedFd,
        inside: Vec<OwnedFd>,
    ) -> io::Result<()> {
        let task = resolver.task;
        let (shared, upstreams) = (self.shared.clone(), self.upstreams.clone());
        let container = Container::new(resolver, udp, tcp, inside, shared, upstreams)?;
        let handle = AbortOnDropHandle::new(tokio::spawn(container.serve()));
        self.running().insert(task, handle);
        Ok(())
    }

    /// Stops the service of a container. Its sockets are closed when this returns, so that their
    /// port can be bound again.
    pub async fn stop(&self, task: TaskId) {
        let running = self.running().remove(&task);
        if let Some(handle) = running {
            handle.abort();
            // The only result is that it was aborted.
            let _ = handle.await;
        }
    }

    /// Containers that are served.
    pub fn tasks(&self) -> Vec<TaskId> {
        self.running().keys().copied().collect()
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<TaskId, AbortOnDropHandle<()>>> {
        self.running.lock()
    }
}
