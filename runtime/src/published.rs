//! Published ports as the worker reports them, so that the kernel can forward them to containers.
//!
//! Never: binds a port. The worker's listener holds it, and gets what the kernel does not forward.

use crate::runtime::Runtime;
use std::net::IpAddr;
use wsw_api::spec::Protocol;
use wsw_api::{ServiceId, TaskId};

/// Port on which the worker listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenPort {
    pub protocol: Protocol,
    /// None for all addresses of the node.
    pub address: Option<IpAddr>,
    pub port: u16,
    pub service: ServiceId,
    /// Port inside the service's tasks.
    pub target: u16,
    /// Running tasks on other nodes. The listener gets their share of the connections.
    pub remote_tasks: u32,
    /// The listener holds clients while the service wakes.
    pub may_sleep: bool,
}

/// Whom a group of ports belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortOwner {
    Swarm,
    Container(TaskId),
}

impl Runtime {
    /// Replaces the ports of an owner. The rules follow in the background, and outlive the daemon.
    pub fn set_ports(&self, owner: PortOwner, ports: Vec<OpenPort>) {
        if let Ok(containers) = self.containers() {
            containers.set_ports(owner, ports);
        }
    }

    /// True if the kernel gives this node's containers their share of this client's connections.
    pub fn forwards(&self, service: ServiceId, target: (Protocol, u16), client: IpAddr) -> bool {
        let containers = self.containers();
        containers.is_ok_and(|containers| containers.forwards(service, target, client))
    }

    /// Number of connections and flows that the kernel has forwarded to tasks of services.
    pub fn forwarded(&self) -> u64 {
        let containers = self.containers();
        containers.map_or(0, |containers| containers.forwarded())
    }
}
