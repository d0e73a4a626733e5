//! Standalone containers of this node in attachable networks of the swarm.
//!
//! ```text
//! start, network connect ──> a manager: address ──> the leader sends the network's table ──> interfaces
//! exit, network disconnect ──> [`keep`] releases the addresses that no container needs
//! ```
//! Owns: the requests to the managers, and which addresses are released.
//! Invariants: what is released follows from the leader's table and the containers' records, so a
//! release that failed is repeated, also by the next daemon process; none is released while its
//! container starts. A container that runs needs no manager.
//! Never: creates an interface (the runtime does).

use super::Node;
use super::endpoints::{self, connected};
use crate::host;
use async_trait::async_trait;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, RwLock};
use tokio::time::Instant;
use wsw_api::control::Answer;
use wsw_api::entry::Outcome;
use wsw_api::event::Action;
use wsw_api::network::NetworkAddress;
use wsw_api::network_options::InterfaceOptions;
use wsw_api::overlay::{
    Attachment, ContainerRequest, MAX_CONTAINER_FRAME, MAX_RELEASED, NetworkRow, WantedAttachment,
};
use wsw_api::standalone::{Endpoint, Settings, Standalone};
use wsw_api::{Class, Error, LocalTask, NetworkId, Result, TaskId};
use wsw_dockerapi::network_event;
use wsw_net::{Close, ExpectedPeer, FrameReceiver, FrameSender, Protocol};
use wsw_worker::SwarmNetworks;

/// Time for which a start is repeated while no manager can carry out its request. A write waits for a
/// leader for up to five seconds more; moby waits 20 seconds in all.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(15);
/// Longest wait for the table of a network after its address was given.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest request of one manager, which may wait for a leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// Longest wait for a release before this node leaves the swarm.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause before a request is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Beginning of the MAC addresses that follow from IP addresses.
const DERIVED: [u8; 2] = [0x02, 0x42];
/// Driver of the swarm's networks.
const DRIVER: &str = "overlay";
const NOT_A_MEMBER: &str = "This node is not part of a swarm";

/// State that the requests of this node share.
#[derive(Debug, Default)]
pub struct Attachments {
    /// Notified when a container may need an address no longer.
    release_due: Notify,
    /// Shared by starts, exclusive for releases.
    permits: RwLock<()>,
}

/// Networks of the swarm, for the starts of containers.
pub struct SwarmLink(pub Weak<Node>);

#[async_trait]
impl SwarmNetworks for SwarmLink {
    async fn attach(&self, container: &Standalone) -> Result<Vec<Attachment>> {
        let Some(node) = self.0.upgrade() else {
            return Err(Error::unavailable("the daemon stops"));
        };
        let attached = attach_all(&node, container).await;
        attached.map_err(|error| Error {
            message: format!("failed to set up container networking: {}", error.message),
            ..error
        })
    }

    fn container_exited(&self) {
        if let Some(node) = self.0.upgrade() {
            node.attachments.release_due.notify_one();
        }
    }
}

/// Returns true for a text that names neither the default bridge nor a network of this node.
fn is_of_swarm(node: &Node, endpoint: &Endpoint) -> bool {
    !endpoint.is_default_bridge() && node.runtime.local_network(&endpoint.reference()).is_none()
}

/// Returns the container's networks that are not of this node.
fn swarm_endpoints(node: &Node, settings: &Settings) -> Vec<Endpoint> {
    let is_same = |one: &str, other: &str| endpoints::is_same(node, one, other);
    let mut wanted = settings.places(&is_same);
    wanted.retain(|endpoint| is_of_swarm(node, endpoint));
    wanted
}

/// Attaches a container to all its networks in the swarm. On a node without a swarm the runtime reports
/// them as unknown.
async fn attach_all(node: &Node, container: &Standalone) -> Result<Vec<Attachment>> {
    let mut attached: Vec<Attachment> = Vec::new();
    if node.member().is_none() {
        return Ok(attached);
    }
    for endpoint in swarm_endpoints(node, &container.settings) {
        let new = attach(node, container, &endpoint).await?;
        // Its settings may name one network twice, by name and by id.
        if attached.iter().all(|old| old.network.id != new.network.id) {
            attached.push(new);
        }
    }
    Ok(attached)
}

/// Gets the container's address in a network, and waits until this node knows the network.
async fn attach(node: &Node, container: &Standalone, endpoint: &Endpoint) -> Result<Attachment> {
    check(endpoint)?;
    let wanted = WantedAttachment {
        network: endpoint.reference(),
        container: container.id,
        names: names(container, endpoint),
        address: endpoint.ipv4,
    };
    let _permit = node.attachments.permits.read().await;
    let until = Instant::now() + ATTACH_TIMEOUT;
    let own = loop {
        let wanted = Box::new(wanted.clone());
        match request(node, ContainerRequest::Attach(wanted)).await {
            Ok(Outcome::ContainerAttached(own)) => break own,
            Ok(other) => {
                let text = format!("attaching a container was answered with {other:?}");
                return Err(Error::internal(text));
            }
            Err(error) if error.is_retryable() && Instant::now() < until => {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            Err(error) => return Err(refused(endpoint, error)),
        }
    };
    arrival(node, container.id, &own).await
}

/// Returns moby's error text for a refused attachment.
fn refused(endpoint: &Endpoint, error: Error) -> Error {
    let network = &endpoint.network;
    if error.class == Class::NotFound {
        return match endpoint.network_id {
            Some(_) => Error::not_found(endpoint.missing()),
            None => error,
        };
    }
    Error {
        message: format!("Could not attach to network {network}: {}", error.message),
        ..error
    }
}

/// Refuses settings that an endpoint in a network of the swarm cannot have.
fn check(endpoint: &Endpoint) -> Result<()> {
    endpoint.check()?;
    let has_own_mac = endpoint.mac.is_some_and(|mac| !mac.starts_with(&DERIVED));
    let unsupported = [
        (
            "IPAMConfig.IPv6Address",
            endpoint.ipv6.is_some(),
            "set the IPv4 address, from which it follows",
        ),
        (
            "MacAddress",
            has_own_mac,
            "leave it out: it follows from the IP address",
        ),
    ];
    match unsupported.iter().find(|(_, is_set, _)| *is_set) {
        None => Ok(()),
        Some((field, _, remedy)) => Err(Error::unimplemented(format!(
            "EndpointsConfig.{field} in network {}, which belongs to the swarm: {remedy}",
            endpoint.network
        ))),
    }
}

/// Returns the DNS names under which others find a container. Its id is known without them.
fn names(container: &Standalone, endpoint: &Endpoint) -> Vec<String> {
    let hostname = &container.settings.spec.container.hostname;
    let mut names = vec![container.name.clone()];
    for name in endpoint.aliases.iter().chain([hostname]) {
        if !name.is_empty() && !names.contains(name) {
            names.push(name.clone());
        }
    }
    names
}

/// Waits until the leader has sent the network in which a container has this address.
async fn arrival(node: &Node, container: TaskId, own: &NetworkAddress) -> Result<Attachment> {
    let worker = node.worker();
    let worker = worker.ok_or_else(|| Error::unavailable(NOT_A_MEMBER))?;
    let networks = worker.networks();
    let mut changes = networks.changes();
    let arrived = async {
        loop {
            changes.mark_unchanged();
            if let Some(found) = networks.of_container(container, own) {
                return Some(found);
            }
            changes.changed().await.ok()?;
        }
    };
    let arrived = tokio::time::timeout(ARRIVAL_TIMEOUT, arrived).await;
    arrived.ok().flatten().ok_or_else(|| {
        Error::unavailable(format!(
            "the leader has not sent network {} in time; try again",
            own.network
        ))
    })
}

/// Passes a request to a manager: that of this process, or the first other one that answers.
async fn request(node: &Node, request: ContainerRequest) -> Result<Outcome> {
    let member = node.member();
    let member = member.ok_or_else(|| Error::unavailable(NOT_A_MEMBER))?;
    if let Some(manager) = member.manager() {
        return manager.change_containers(manager.node_id(), request).await;
    }
    let mut last = Error::unavailable("no manager of the swarm is known");
    for manager in member.record.managers() {
        let asked = tokio::time::timeout(REQUEST_TIMEOUT, ask(node, manager, &request)).await;
        match asked {
            Ok(Ok(answer)) => return answer,
            Ok(Err(error)) => last = Error::unavailable(format!("manager {manager}: {error}")),
            Err(_) => last = Error::unavailable(format!("manager {manager}: no answer in time")),
        }
    }
    Err(last)
}

/// One request and its answer on a connection.
async fn ask(
    node: &Node,
    manager: SocketAddr,
    request: &ContainerRequest,
) -> std::result::Result<Answer, wsw_net::Error> {
    let endpoint = node.bulk();
    let endpoint =
        endpoint.ok_or_else(|| wsw_net::Error::Lost("this node has no identity".into()))?;
    let connection = endpoint
        .dial(manager, ExpectedPeer::Manager, Protocol::Attach)
        .await?;
    let (send, receive) = connection.open().await?;
    let mut sender = FrameSender::<ContainerRequest>::new(send, MAX_CONTAINER_FRAME);
    sender.send(request).await?;
    let answer = FrameReceiver::<Answer>::new(receive, MAX_CONTAINER_FRAME)
        .only()
        .await?;
    connection.close(Close::Done, "");
    Ok(answer)
}

/// Returns the addresses of this node's containers that no container needs.
fn unneeded(node: &Node) -> Vec<(NetworkId, TaskId)> {
    let Some(worker) = node.worker() else {
        return Vec::new();
    };
    let is_needed = |network: &NetworkRow, container: TaskId| {
        let record = node.standalones.live(container);
        record.is_some_and(|record| {
            let wanted = swarm_endpoints(node, &record.settings);
            wanted
                .iter()
                .any(|endpoint| network.is_named(&endpoint.network))
        })
    };
    let mut attached = worker.networks().containers();
    attached.retain(|(network, container)| !is_needed(network, *container));
    let keys = attached
        .iter()
        .map(|(network, container)| (network.id, *container));
    keys.take(MAX_RELEASED).collect()
}

/// Releases what is not needed. Returns false if that has to be repeated.
async fn release(node: &Node) -> bool {
    if unneeded(node).is_empty() {
        return true;
    }
    let _permit = node.attachments.permits.write().await;
    // A container may have started meanwhile.
    let rows = unneeded(node);
    if rows.is_empty() {
        return true;
    }
    let released = request(node, ContainerRequest::Detach(rows)).await;
    if let Err(error) = &released {
        tracing::debug!(%error, "cannot release the addresses of exited containers; trying again");
    }
    released.is_ok()
}

/// Releases the addresses of containers that have exited, until the node is dropped.
pub async fn keep(node: Weak<Node>) {
    let Some(here) = node.upgrade() else { return };
    let (shared, standalones) = (Arc::clone(&here.attachments), here.standalones.clone());
    let mut workers = here.workers.subscribe();
    drop(here);
    // Before that, running containers would count as exited.
    standalones.adopted().await;
    loop {
        // Subscribed before the table is read, so that no change is missed.
        let changes = workers
            .borrow_and_update()
            .as_ref()
            .map(|worker| worker.networks().changes());
        let Some(here) = node.upgrade() else { return };
        let is_done = release(&here).await;
        drop(here);
        let changed = async {
            // An error means that the node has left its swarm, which `workers` reports.
            if let Some(mut changes) = changes
                && changes.changed().await.is_ok()
            {
                return;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = shared.release_due.notified() => {}
            () = changed => {}
            () = tokio::time::sleep(RETRY_DELAY), if !is_done => {}
            left = workers.changed() => {
                if left.is_err() {
                    return;
                }
            }
        }
    }
}

/// Takes a running container out of a network that ends on this node. Without another one that has
/// DNS, it queries the node's DNS servers from now on.
async fn part(node: &Node, container: TaskId, network: NetworkId) {
    let task = node.standalones.task(container);
    let Some(task) = task.filter(LocalTask::is_running) else {
        return;
    };
    let parted = node.runtime.leave_overlay(connected(&task), network).await;
    if let Err(error) = parted {
        tracing::warn!(%container, %network, %error, "cannot disconnect a container from a network of the swarm");
    }
}

/// Disconnects this node's containers from the networks of the swarm, and releases their addresses: the
/// node is about to leave.
pub async fn leave(node: &Node) {
    let Some(worker) = node.worker() else { return };
    let attached = worker.networks().containers();
    for (network, container) in &attached {
        part(node, *container, network.id).await;
    }
    let rows: Vec<_> = attached
        .into_iter()
        .map(|(network, container)| (network.id, container))
        .take(MAX_RELEASED)
        .collect();
    if rows.is_empty() {
        return;
    }
    let released = request(node, ContainerRequest::Detach(rows));
    // Otherwise they go with the removal of the node.
    let _ = tokio::time::timeout(LEAVE_TIMEOUT, released).await;
}

/// Connects a standalone container to a network of the swarm, for its later starts and, if it runs, at
/// once.
pub async fn connect(node: &Node, task: &LocalTask, endpoint: Endpoint) -> Result<()> {
    check(&endpoint)?;
    if task.is_running() && !endpoint.links.is_empty() {
        return Err(Error::unimplemented(
            "EndpointConfig.Links in a network of the swarm: stop the container first, or use a network alias",
        ));
    }
    let network = endpoint.network.clone();
    let is_same = |one: &str, other: &str| endpoints::is_same(node, one, other);
    let added = endpoint.clone();
    let edit = |name: &str, settings: &mut Settings| {
        settings.connect(name, added, task.is_running(), &is_same)
    };
    node.standalones.change_settings(task.id, edit).await?;
    if !task.is_running() {
        return Ok(());
    }
    let joined = join(node, task, &endpoint).await;
    if joined.is_err() {
        let undone = node.standalones.change_settings(task.id, |_, settings| {
            settings.disconnect("", &network, &is_same)
        });
        // It was there a moment ago.
        let _ = undone.await;
        node.attachments.release_due.notify_one();
    }
    joined
}

async fn join(node: &Node, task: &LocalTask, endpoint: &Endpoint) -> Result<()> {
    let Some(record) = node.standalones.live(task.id) else {
        return Err(Error::conflict("the container has ended; start it again"));
    };
    let attachment = attach(node, &record, endpoint).await?;
    let network = Arc::clone(&attachment.network);
    let joined = node.runtime.join_overlay(
        connected(task),
        attachment,
        InterfaceOptions::of(&endpoint.options),
    );
    joined.await?;
    emit(node, Action::Connect, &network, task.id);
    Ok(())
}

/// Emits the event of a container that was connected or disconnected while it runs.
fn emit(node: &Node, action: Action, network: &NetworkRow, container: TaskId) {
    let id = network.id.to_string();
    let described = (id.as_str(), network.name.as_str(), DRIVER);
    let event = network_event(host::now(), action, described, container);
    // An error means that nobody subscribes.
    let _ = node.local_events.send(event);
}

/// Returns the network of the swarm that a running container is in and that this text names.
pub fn network_of(node: &Node, container: TaskId, text: &str) -> Option<Arc<NetworkRow>> {
    // Its interfaces, which it has without a leader, too.
    let links = node.container(container).ok()?.sandbox()?.networks;
    let is_meant = |link: &Attachment| {
        let id = link.network.id.to_string();
        link.network.is_named(text) && node.runtime.local_network(&id).is_none()
    };
    links.into_iter().find(is_meant).map(|link| link.network)
}

/// Disconnects a running container from a network of the swarm. Its settings have changed already.
pub async fn disconnect(node: &Node, task: &LocalTask, network: &NetworkRow) -> Result<()> {
    let left = node
        .runtime
        .leave_overlay(connected(task), network.id)
        .await;
    node.attachments.release_due.notify_one();
    left?;
    emit(node, Action::Disconnect, network, task.id);
    Ok(())
}

/// Tells the swarm of a running container's new name.
pub async fn rename(node: &Node, container: TaskId) {
    let Some(record) = node.standalones.live(container) else {
        return;
    };
    if let Err(error) = attach_all(node, &record).await {
        tracing::warn!(%container, %error, "networks of the swarm know a container by its old name");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_settings_that_follow_from_the_address() {
        let endpoint = Endpoint {
            ipv4: Some([10, 0, 9, 5].into()),
            mac: Some([0x02, 0x42, 10, 0, 9, 5]),
            ..Endpoint::on("back")
        };
        assert_eq!(check(&endpoint), Ok(()));
        let others = [
            Endpoint {
                mac: Some([0x0a, 0, 0, 0, 0, 1]),
                ..endpoint.clone()
            },
            Endpoint {
                ipv6: Some([0xfd00, 0, 0, 0, 0, 0, 0, 1].into()),
                ..endpoint
            },
        ];
        let fields = ["MacAddress", "IPAMConfig.IPv6Address"];
        for (endpoint, field) in others.iter().zip(fields) {
            let error = check(endpoint).unwrap_err();
            assert_eq!(error.class, Class::Unimplemented);
            assert!(error.message.contains(field), "{error}");
        }
    }
}
