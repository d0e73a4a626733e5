//! Networks of this node for the API: list, create, remove, connect, disconnect, and their events.
//! Those of the swarm are in [`super::attachments`].
//!
//! Owns: the order of a change: a container's settings for its next start, then the running container.
//! The runtime makes the networks.

use super::endpoints::{connected, is_same};
use super::{Node, attachments};
use crate::host;
use wsw_api::event::{Action, Event, Kind};
use wsw_api::network::{BRIDGE, NetworkSpec};
use wsw_api::standalone::{DEFAULT_BRIDGE, Endpoint, LocalNetwork};
use wsw_api::{Error, LocalTask, NetworkId, Result};
use wsw_dockerapi::{container_id, default_bridge_id, network_event};
use wsw_runtime::NetworkChange;

/// Networks that users created on this node.
pub fn list(node: &Node) -> Vec<LocalNetwork> {
    let networks = node.runtime.local_networks();
    networks
        .iter()
        .map(|network| LocalNetwork::clone(network))
        .collect()
}

/// Creates a network.
pub async fn create(node: &Node, spec: NetworkSpec) -> Result<LocalNetwork> {
    let id = NetworkId::from_bytes(rand::random());
    let made = node.runtime.create_network(id, host::now(), spec).await?;
    emit(node, Action::Create, &made);
    // New overlay networks avoid its subnet.
    if let Some(worker) = node.worker() {
        worker.describe().await;
    }
    Ok(LocalNetwork::clone(&made))
}

/// Removes a network that no running container uses.
pub async fn remove(node: &Node, id: NetworkId) -> Result<()> {
    let known = node.runtime.local_network(&id.to_string());
    node.runtime.remove_network(id).await?;
    if let Some(known) = known {
        emit(node, Action::Destroy, &known);
    }
    Ok(())
}

fn emit(node: &Node, action: Action, network: &LocalNetwork) {
    let attributes = [
        ("name", network.spec.annotations.name.as_str()),
        ("type", network.spec.driver.as_str()),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()));
    // An error means that nobody subscribes.
    let _ = node.local_events.send(Event {
        time: host::now(),
        kind: Kind::Network,
        action,
        id: network.id.to_string(),
        detail: String::new(),
        stack: None,
        attributes: attributes.into(),
    });
}

/// Returns the event of a container that has joined or left a network.
pub fn event(installation: &str, joined: NetworkChange<'_>) -> Event {
    let bridge = default_bridge_id(installation);
    let (id, name) = match joined.network {
        Some(network) => (network.id.to_string(), network.name()),
        None => (bridge, DEFAULT_BRIDGE),
    };
    let driver = joined
        .network
        .map_or(BRIDGE, |network| &network.spec.driver);
    let action = if joined.is_member {
        Action::Connect
    } else {
        Action::Disconnect
    };
    network_event(host::now(), action, (&id, name, driver), joined.task)
}

/// Connects a container to a network of this node: a standalone one also for its later starts, one of
/// a service until it exits.
pub async fn connect(node: &Node, task: &LocalTask, endpoint: Endpoint) -> Result<()> {
    let runtime = &node.runtime;
    let is_known =
        endpoint.is_default_bridge() || runtime.local_network(&endpoint.network).is_some();
    if !is_known && task.standalone.is_some() && node.member().is_some() {
        return attachments::connect(node, task, endpoint).await;
    }
    if !is_known {
        return Err(Error::not_found(format!(
            "network {} not found",
            endpoint.network
        )));
    }
    let is_same = |one: &str, other: &str| is_same(node, one, other);
    if task.standalone.is_some() {
        let added = endpoint.clone();
        let edit = |name: &str, settings: &mut wsw_api::standalone::Settings| {
            settings.connect(name, added, task.is_running(), &is_same)
        };
        node.standalones.change_settings(task.id, edit).await?;
    } else if !task.is_running() {
        return Err(Error::conflict(format!(
            "container {} is not running, and its service does not start it again",
            container_id(task.id)
        )));
    }
    if !task.is_running() {
        return Ok(());
    }
    let network = endpoint.network.clone();
    let connected = runtime.connect_network(connected(task), endpoint).await;
    if connected.is_err() && task.standalone.is_some() {
        let undone = node.standalones.change_settings(task.id, |_, settings| {
            settings.disconnect("", &network, &is_same)
        });
        // It was there a moment ago.
        let _ = undone.await;
    }
    Ok(connected?)
}

/// Disconnects a container from a network of this node. With `force`, a network that is gone is only
/// removed from the settings.
pub async fn disconnect(node: &Node, task: &LocalTask, network: &str, force: bool) -> Result<()> {
    if task.standalone.is_some() {
        let id = container_id(task.id);
        let is_same = |one: &str, other: &str| is_same(node, one, other);
        let edit = |_: &str, settings: &mut wsw_api::standalone::Settings| {
            settings.disconnect(&id, network, &is_same)
        };
        node.standalones.change_settings(task.id, edit).await?;
    }
    if !task.is_running() {
        return Ok(());
    }
    let is_of_swarm = node.runtime.local_network(network).is_none();
    let of_swarm = attachments::network_of(node, task.id, network);
    if let Some(network) = of_swarm.filter(|_| is_of_swarm && task.standalone.is_some()) {
        return match attachments::disconnect(node, task, &network).await {
            Err(_) if force => Ok(()),
            done => done,
        };
    }
    let done = node.runtime.disconnect_network(task.id, network.to_owned());
    match done.await {
        Err(_) if force => Ok(()),
        done => Ok(done?),
    }
}
