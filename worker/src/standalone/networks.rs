//! Networks of containers, as far as their records have them, and their published ports.
//!
//! Owns: the worker's side of published ports and of networks of the swarm. The runtime changes the
//! networks of a running container.

use super::stop::is_live;
use super::{Shared, Standalones};
use crate::call_limits::ADOPTION_TIMEOUT;
use async_trait::async_trait;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use wsw_api::overlay::Attachment;
use wsw_api::standalone::{PortBinding, Standalone};
use wsw_api::{Class, Error, TaskId};
use wsw_ingress::Handover;
use wsw_ingress::ports::{self, ContainerPorts};
use wsw_runtime::Error as Failure;

/// Addresses of standalone containers in networks of the swarm.
#[async_trait]
pub trait SwarmNetworks: Send + Sync + 'static {
    /// Returns the attachments of a container that is about to start, for those of its networks that
    /// belong to the swarm. One that is attached already keeps its addresses.
    async fn attach(&self, container: &Standalone) -> wsw_api::Result<Vec<Attachment>>;
    /// Notes that a container has exited and needs no addresses any more.
    fn container_exited(&self);
}

impl Shared {
    /// Opens the published ports of a container that is about to start, or that runs already.
    pub(super) async fn open_ports(&self, record: &Standalone) -> wsw_runtime::Result<()> {
        let Some(ports) = self.ports.get() else {
            return Ok(());
        };
        let Some(address) = self.executor.host_binding(record) else {
            return ports.open(record).await;
        };
        let mut record = Box::new(record.clone());
        let settings = Arc::make_mut(&mut record.settings);
        settings.ports = settings.bindings();
        for binding in &mut settings.ports {
            binding.address.get_or_insert(address);
        }
        ports.open(&record).await
    }

    /// Closes the published ports of a container that has exited.
    pub(super) async fn close_ports(&self, id: TaskId) {
        if let Some(ports) = self.ports.get() {
            ports.close(id).await;
        }
    }
}

impl Shared {
    /// Returns the attachments of a container that is about to start to networks of the swarm.
    pub(super) async fn attach(
        &self,
        container: &Standalone,
    ) -> wsw_runtime::Result<Vec<Attachment>> {
        match self.swarm.get() {
            Some(swarm) => swarm.attach(container).await.map_err(refused),
            None => Ok(Vec::new()),
        }
    }

    /// Lets the swarm release the addresses of a container that has exited.
    pub(super) fn detach(&self) {
        if let Some(swarm) = self.swarm.get() {
            swarm.container_exited();
        }
    }
}

fn refused(error: Error) -> Failure {
    match error.class {
        Class::InvalidArgument => Failure::Invalid(error.message),
        Class::NotFound => Failure::NotThere(error.message),
        Class::Conflict => Failure::Conflict(error.message),
        Class::Forbidden => Failure::Forbidden(error.message),
        Class::Unimplemented => Failure::Unsupported(error.message),
        Class::Unavailable => Failure::Temporary(error.message),
        Class::Internal | Class::Unauthenticated => Failure::Refused(error.message),
    }
}

impl Standalones {
    /// Gives containers their addresses in networks of the swarm from now on; called before
    /// containers are adopted.
    pub fn connect_swarm(&self, swarm: Arc<dyn SwarmNetworks>) {
        // A second call changes nothing.
        drop(self.0.swarm.set(swarm));
    }

    /// Waits until the containers of a previous daemon process are known.
    pub async fn adopted(&self) {
        self.0.ready().await;
    }

    /// Waits like [`Self::adopted`], but for a limited time, and not on a node without containers: for
    /// requests that only need the current states.
    pub async fn adopted_in_time(&self) {
        let is_empty = self.0.registry().containers.is_empty();
        if !is_empty {
            // Later the caller gets the states that are known by then.
            let _ = tokio::time::timeout(ADOPTION_TIMEOUT, self.0.ready()).await;
        }
    }

    /// Returns the record of a container that runs, starts, or waits for its restart.
    pub fn live(&self, id: TaskId) -> Option<Arc<Standalone>> {
        let container = self.0.container(id).ok()?;
        let state = container.state.borrow();
        is_live(&state).then(|| Arc::clone(&state.record))
    }

    /// Serves published ports from now on; called before containers are adopted. `address` is for
    /// ports that name none, `directory` keeps the chosen ports until the machine boots.
    pub fn publish(
        &self,
        handover: Arc<dyn Handover>,
        address: Option<IpAddr>,
        directory: PathBuf,
    ) {
        let shared = &self.0;
        let budget = crate::memory::budget();
        let ingress = ports::Shared::new(handover, shared.board.clone(), None, &budget);
        let ports = ContainerPorts::new(Arc::new(ingress), address, directory);
        // A second call changes nothing.
        drop(shared.ports.set(ports));
    }

    /// Returns the ports on which a running container is published.
    pub fn ports(&self, id: TaskId) -> Vec<PortBinding> {
        let ports = self.0.ports.get();
        ports.map_or_else(Vec::new, |ports| ports.of(id))
    }
}
