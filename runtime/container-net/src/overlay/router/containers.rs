//! Interfaces of containers: connects them to the router namespace and disconnects them.
//!
//! Invariant: the state names a container's networks only after its interfaces were made.

use super::Router;
use crate::kernel::namespace as namespaces;
use crate::kernel::netlink::Socket;
use crate::overlay::{Attachments, interfaces, namespace};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use wsw_api::confine::Dns;
use wsw_api::network_options::InterfaceOptions;
use wsw_api::overlay::Attachment;
use wsw_api::runtime::{Error, Result};
use wsw_api::{NetworkId, TaskId};

impl Router {
    /// Makes the interfaces of a container. `inside` is a socket in its namespace. Blocking.
    pub(crate) fn connect(
        &self,
        task: TaskId,
        networks: &Attachments,
        inside: &Socket,
        container: &Path,
    ) -> Result<()> {
        if networks.is_empty() {
            return Ok(());
        }
        namespace::prepare_router(&self.namespace)?;
        self.lock().with_veths.insert(task);
        interfaces::connect(&self.namespace, task, networks, inside, container)
            .map_err(|e| Error::io("connect a container to its networks", &e))?;
        self.adopt(task, networks, container);
        self.change(|state| {
            state.changes.containers.insert(task);
        });
        Ok(())
    }

    /// Notes a container that was connected before: the net shim has the sockets of its names.
    pub fn adopt(&self, task: TaskId, networks: &Attachments, container: &Path) {
        if networks.is_empty() {
            return;
        }
        self.change(|state| {
            state.containers.insert(task, Arc::new(networks.clone()));
            state.namespaces.insert(task, container.to_owned());
        });
    }

    /// Connects a running container to one more network. Returns all its networks. Blocking.
    pub fn join(
        &self,
        task: TaskId,
        new: &Attachment,
        options: &InterfaceOptions,
        dns: &Dns,
        container: &Path,
    ) -> Result<Attachments> {
        let failed = |e: std::io::Error| Error::io("connect a container to a network", &e);
        let name = &new.network.name;
        let mut networks = self.networks_of(task);
        if networks.ids().contains(&new.network.id) {
            return Err(Error::Forbidden(format!(
                "the container is in the network {name} already"
            )));
        }
        let number = networks.add(new, dns).ok_or_else(|| {
            Error::Forbidden(format!(
                "network {name}: the container is in too many others"
            ))
        })?;
        namespace::prepare_router(&self.namespace)?;
        let inside = namespaces::enter(container, Socket::open).map_err(failed)?;
        if let Some(veth) = networks.networks.last() {
            let name = interfaces::interface_name(task, number);
            let joined = interfaces::join(
                &self.namespace,
                name.clone(),
                veth,
                options,
                &inside,
                container,
            );
            if let Err(error) = joined {
                // The first error says more.
                let _ = namespaces::enter(&self.namespace, move || interfaces::part(&name));
                return Err(failed(error));
            }
        }
        self.replace(task, &networks, container);
        Ok(networks)
    }

    /// Disconnects a running container from a network. Returns its other networks. Blocking.
    pub fn part(&self, task: TaskId, network: NetworkId, container: &Path) -> Result<Attachments> {
        let mut networks = self.networks_of(task);
        let number = networks.take(network).ok_or_else(|| {
            Error::NotThere(format!(
                "container is not connected to the network {network}"
            ))
        })?;
        let name = interfaces::interface_name(task, number);
        namespaces::enter(&self.namespace, move || interfaces::part(&name))
            .map_err(|e| Error::io("disconnect a container from a network", &e))?;
        self.replace(task, &networks, container);
        Ok(networks)
    }

    fn networks_of(&self, task: TaskId) -> Attachments {
        let state = self.lock();
        let known = state.containers.get(&task);
        known.map_or_else(Attachments::default, |known| Attachments::clone(known))
    }

    /// Notes the changed networks of a running container.
    fn replace(&self, task: TaskId, networks: &Attachments, container: &Path) {
        self.change(|state| {
            if networks.is_empty() {
                state.containers.remove(&task);
                state.namespaces.remove(&task);
            } else {
                state.containers.insert(task, Arc::new(networks.clone()));
                state.namespaces.insert(task, container.to_owned());
            }
            if !state.has_names(task) {
                state.nameless.remove(&task);
            }
            state.changes.containers.insert(task);
        });
    }

    /// Overlay networks of a container, with its addresses.
    pub fn attachments(&self, task: TaskId) -> Vec<Attachment> {
        self.networks_of(task).describe()
    }

    /// Returns true for a container in overlay networks.
    pub fn has_interfaces(&self, task: TaskId) -> bool {
        self.lock().containers.contains_key(&task)
    }

    /// Removes the interfaces of a container, if it has any. Blocking.
    pub fn disconnect(&self, task: TaskId) -> Result<()> {
        let (may_have_interfaces, connected) = {
            let state = self.lock();
            let connected = state.containers.get(&task).cloned();
            let is_known = state.with_veths.contains(&task) || connected.is_some();
            // Before the sweep there may be interfaces of an earlier daemon process.
            (is_known || !state.is_settled, connected)
        };
        if may_have_interfaces && namespaces::exists(&self.namespace) {
            namespaces::enter(&self.namespace, move || match connected {
                Some(networks) => interfaces::disconnect(task, &networks),
                None => interfaces::remove(task),
            })
            .map_err(|e| Error::io("disconnect a container from its networks", &e))?;
            self.lock().with_veths.remove(&task);
        }
        if self.lock().containers.contains_key(&task) {
            self.change(|state| {
                state.containers.remove(&task);
                state.namespaces.remove(&task);
                state.nameless.remove(&task);
                state.changes.containers.insert(task);
            });
        }
        Ok(())
    }

    /// Removes the interfaces of containers that are not kept. Called once, after all of them were
    /// adopted. Blocking.
    pub fn sweep(&self, kept: &BTreeSet<TaskId>) {
        self.change(|state| state.is_settled = true);
        if !namespaces::exists(&self.namespace) {
            return;
        }
        let kept = kept.clone();
        let swept = namespaces::enter(&self.namespace, move || interfaces::sweep(kept.into_iter()));
        if let Err(error) = swept {
            tracing::warn!(%error, "cannot remove interfaces of containers that are gone");
        }
    }
}
