//! Network namespaces of containers, from their first interfaces to their removal.
//!
//! Owns: the names of namespaces in `n/`, the default bridge and the firewall.
//! Invariant: leftovers of a crash are removed at the next start.
//! A container in overlay networks has their interfaces first (`eth0`, …), and the one on the default
//! bridge last; none on the bridge if all its networks are internal.

use crate::container_end;
use crate::firewall::Firewall;
use crate::kernel::namespace;
use crate::kernel::netlink::Socket;
use crate::local::{BridgeMember, DefaultBridge, failed};
use crate::overlay::{Attachments, Router};
use crate::pools::Pool;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wsw_api::TaskId;
use wsw_api::network::{Ipv6Interface, NetworkDefaults};
use wsw_api::runtime::Result;
use wsw_api::standalone::Endpoint;
use wsw_archive::files;

/// Index of the loopback interface, in each namespace.
const LOOPBACK: u32 = 1;

/// Network of the node's containers.
#[derive(Debug)]
pub struct Network {
    pub bridge: DefaultBridge,
    pub(crate) namespaces: PathBuf,
    firewall: Arc<Firewall>,
}

impl Network {
    /// Opens the directory, which lasts until the machine boots. `id` identifies the data root.
    pub fn open(
        directory: &Path,
        id: &str,
        pools: Vec<Pool>,
        defaults: &NetworkDefaults,
    ) -> Result<Self> {
        let namespaces = directory.join("n");
        files::directory(&namespaces, 0o700)?;
        let firewall = Firewall::new(id, directory);
        Ok(Self {
            bridge: DefaultBridge::open(directory, id, pools, defaults, firewall.clone()),
            namespaces,
            firewall,
        })
    }

    pub fn firewall(&self) -> &Arc<Firewall> {
        &self.firewall
    }

    /// Reason why the default bridge has no firewall rules.
    pub fn refusal(&self) -> Option<String> {
        self.firewall.refusal(self.bridge.name())
    }

    pub fn namespace(&self, task: TaskId) -> PathBuf {
        self.namespaces.join(task.to_string())
    }

    /// Connects an existing container to the default bridge. Blocking.
    pub fn join(&self, task: TaskId, position: u32, endpoint: &Endpoint) -> Result<BridgeMember> {
        let path = self.namespace(task);
        let inside = namespace::enter(&path, Socket::open)
            .map_err(|e| failed("enter the network of a container", &e))?;
        self.bridge
            .connect(task, &inside, &path, position, endpoint)
    }

    /// Turns IPv6 off in a container that is about to start, as far as its sysctls ask for that. Returns
    /// none if they say nothing about it, and otherwise whether it still has the address `::1`. Blocking.
    pub fn switch_ipv6(
        &self,
        task: TaskId,
        sysctls: &BTreeMap<String, String>,
    ) -> Result<Option<bool>> {
        let path = self.namespace(task);
        let has_switched = container_end::switch_ipv6(&path, sysctls)
            .map_err(|e| failed("turn IPv6 off in a container", &e))?;
        Ok(has_switched
            .then(|| container_end::ipv6_addresses(&path).contains(&Ipv6Addr::LOCALHOST)))
    }

    /// Returns the IPv6 address of a container on the default bridge, unless it has turned IPv6 off.
    pub fn bridge_ipv6(&self, task: TaskId) -> Option<Ipv6Interface> {
        let assigned = self.bridge.ipv6_of(task)?;
        let present = container_end::ipv6_addresses(&self.namespace(task));
        present.contains(&assigned.address).then_some(assigned)
    }

    /// Creates a task's namespace with its interfaces, and assigns an address on the bridge if it reaches
    /// other machines. Blocking.
    pub fn attach(
        &self,
        task: TaskId,
        networks: &Attachments,
        reaches_outside: bool,
        router: &Router,
    ) -> Result<(Option<Ipv4Addr>, PathBuf)> {
        let path = self.namespace(task);
        let connecting = |e: io::Error| failed("connect a container", &e);
        let inside = namespace::make(&path).map_err(connecting)?;
        inside.up(LOOPBACK).map_err(connecting)?;
        router.connect(task, networks, &inside, &path)?;
        if !reaches_outside {
            return Ok((None, path));
        }
        let endpoint = Endpoint {
            options: networks.options.get(&None).cloned().unwrap_or_default(),
            ..Endpoint::default()
        };
        let position = networks.len() as u32;
        let member = self
            .bridge
            .connect(task, &inside, &path, position, &endpoint)?;
        Ok((Some(member.address), path))
    }

    /// Removes a task's veth and namespace and releases its address. Blocking.
    fn detach(&self, task: TaskId) -> Result<()> {
        self.bridge.disconnect(task)?;
        namespace::remove(&self.namespace(task)).map_err(|e| failed("remove a namespace", &e))
    }

    /// Takes over the bridge of an earlier daemon process, and removes interfaces and namespaces of tasks
    /// that are not kept.
    pub fn sweep(&self, keeps: &BTreeSet<TaskId>) {
        let kept = keeps
            .iter()
            .map(ToString::to_string)
            .collect::<BTreeSet<_>>();
        for entry in std::fs::read_dir(&self.namespaces)
            .into_iter()
            .flatten()
            .flatten()
        {
            if entry
                .file_name()
                .to_str()
                .is_none_or(|name| !kept.contains(name))
                && let Err(error) = namespace::remove(&entry.path())
            {
                tracing::warn!(path = %entry.path().display(), %error, "cannot remove network namespace");
            }
        }
        self.bridge.sweep(keeps);
        if !keeps.is_empty() {
            self.adopt_metadata_block();
        }
    }

    /// Removes the network before the daemon exits, if no container uses it, and the firewall rules
    /// unless the node has other containers.
    pub fn close(&self, has_other_containers: bool) {
        self.bridge.close(has_other_containers);
    }
}

/// Parts of an exited container's network.
#[derive(Debug, Clone)]
pub struct ExitedInterfaces {
    pub task: TaskId,
    /// Address on the default bridge.
    pub address: Option<Ipv4Addr>,
    /// Interfaces to the node's own networks.
    pub veths: Vec<String>,
}

impl Network {
    /// Returns true if something is left to remove.
    pub fn has_traces(&self, exited: &ExitedInterfaces) -> bool {
        let has_interfaces = exited.address.is_some() || !exited.veths.is_empty();
        has_interfaces
            || self.namespace(exited.task).exists()
            || self.bridge.address_of(exited.task).is_some()
    }

    /// Removes the interfaces and the namespace of an exited container. Blocking.
    pub fn remove_exited(&self, exited: &ExitedInterfaces) -> Result<()> {
        if !exited.veths.is_empty() {
            let host = Socket::open().map_err(|e| failed("open a netlink socket", &e))?;
            for veth in &exited.veths {
                host.remove(veth).map_err(|e| failed("remove a veth", &e))?;
            }
        }
        self.detach(exited.task)
    }
}

#[cfg(test)]
pub(crate) mod tests;
