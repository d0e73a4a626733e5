//! Networks of this node alone, for the daemon: create, remove, connect, disconnect; the last two also
//! for networks of the swarm.
//!
//! Owns: the reason on nodes without containers.
//! Never: changes the settings of a container, from which its next start takes its networks.

use crate::oci::Containers;
use crate::runtime::Runtime;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::network::NetworkSpec;
use wsw_api::network_options::InterfaceOptions;
use wsw_api::overlay::Attachment;
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::{Endpoint, LocalNetwork};
use wsw_api::{NetworkId, TaskId, Time};
use wsw_container_net::{ConnectedContainer, JoinWatch};

impl Runtime {
    /// Network that will have a container's default route, and so its published ports; none for the
    /// default bridge.
    pub(crate) fn gateway_network(
        &self,
        settings: &wsw_api::standalone::Settings,
    ) -> Option<Arc<LocalNetwork>> {
        let endpoints = settings.places(&|one, other| one == other).into_iter();
        let candidates = endpoints.filter_map(|endpoint| {
            let name = match self.local_network(&endpoint.reference()) {
                _ if endpoint.is_default_bridge() => wsw_api::standalone::DEFAULT_BRIDGE.to_owned(),
                Some(network) if !network.spec.internal => network.name().to_owned(),
                _ => return None,
            };
            Some((std::cmp::Reverse(endpoint.gateway_priority), name))
        });
        let (_, name) = candidates.min()?;
        self.local_network(&name)
    }

    fn with_networks(&self) -> Result<&Arc<Containers>> {
        self.containers().map_err(|why| {
            Error::Unsupported(format!(
                "this node has no networks of its own, because it runs no containers: {why}"
            ))
        })
    }

    /// Options of `--default-network-opt` for a driver.
    pub fn network_options(&self, driver: &str) -> BTreeMap<String, String> {
        let options = self.network_defaults.options.get(driver);
        options.cloned().unwrap_or_default()
    }

    /// Networks that users created on this node.
    pub fn local_networks(&self) -> Vec<Arc<LocalNetwork>> {
        let containers = self.containers();
        containers.map_or_else(|_| Vec::new(), |containers| containers.networks())
    }

    /// Finds a network of this node by id, name or the unique beginning of its id.
    pub fn local_network(&self, text: &str) -> Option<Arc<LocalNetwork>> {
        self.containers().ok()?.network(text)
    }

    /// Creates a network of this node.
    pub async fn create_network(
        &self,
        id: NetworkId,
        created: Time,
        spec: NetworkSpec,
    ) -> Result<Arc<LocalNetwork>> {
        self.with_networks()?
            .create_network(id, created, spec)
            .await
    }

    /// Removes a network that no container uses.
    pub async fn remove_network(&self, id: NetworkId) -> Result<()> {
        self.with_networks()?.remove_network(id).await
    }

    /// Connects a running container, also one of a service, to a network of this node until it exits.
    pub async fn connect_network(
        &self,
        container: ConnectedContainer,
        endpoint: Endpoint,
    ) -> Result<()> {
        self.with_networks()?
            .connect_network(container, endpoint)
            .await
    }

    /// Disconnects a running container from a network of this node, by its name or id.
    pub async fn disconnect_network(&self, task: TaskId, network: String) -> Result<()> {
        self.with_networks()?
            .disconnect_network(task, network)
            .await
    }

    /// Connects a running container to a network of the swarm.
    pub async fn join_overlay(
        &self,
        container: ConnectedContainer,
        new: Attachment,
        options: InterfaceOptions,
    ) -> Result<()> {
        self.with_networks()?
            .join_overlay(container, new, options)
            .await
    }

    /// Disconnects a running container from a network of the swarm.
    pub async fn leave_overlay(
        &self,
        container: ConnectedContainer,
        network: NetworkId,
    ) -> Result<()> {
        self.with_networks()?
            .leave_overlay(container, network)
            .await
    }

    /// Sets the function that is called when a container joins or leaves a network of this node.
    pub fn watch_networks(&self, watch: JoinWatch) {
        if let Ok(containers) = self.containers() {
            containers.watch_networks(watch);
        }
    }

    /// Removes a running container's links with this alias.
    pub async fn unlink(&self, task: TaskId, alias: String) -> Result<()> {
        match self.containers() {
            Ok(containers) => containers.unlink(task, alias).await,
            Err(_) => Ok(()),
        }
    }

    /// Changes the name by which others find a running container.
    pub async fn rename_in_networks(&self, task: TaskId, name: String) -> Result<()> {
        match self.containers() {
            Ok(containers) => containers.rename_in_networks(task, name).await,
            Err(_) => Ok(()),
        }
    }
}
