//! An operator: lets nodes join, promotes, demotes and drains them.
//!
//! Owns: the changes that a user makes. The nodes follow them with their real code.

use crate::chance;
use crate::client::ask;
use crate::cluster::World;
use crate::pki;
use crate::trace::event;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use wsw_api::control::Write;
use wsw_api::object::Node;
use wsw_api::spec::{Availability, NodeRole};
use wsw_api::trust::RootChange;

/// Time in which a cluster without faults accepts a new manager.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Attempts of a join, and the pause between two of them: the first may meet an election.
const TRIES: u32 = 50;
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Lets a host join the cluster; its daemon runs when this returns.
pub async fn join(world: &World, number: usize, role: NodeRole) -> Result<(), String> {
    let host = &world.hosts[number];
    let mut last = String::new();
    for _ in 0..TRIES {
        let store = world.common.checks.newest();
        let Some(tokens) = store.and_then(|store| Some(store.cluster()?.join_tokens.clone()))
        else {
            sleep(RETRY_DELAY).await;
            continue;
        };
        let token = match role {
            NodeRole::Manager => tokens.manager,
            NodeRole::Worker => tokens.worker,
        };
        let managers = world.hosts.iter().filter(|host| host.is_managing());
        match host
            .join(&token, managers.map(|host| host.addr).collect())
            .await
        {
            Ok(()) => {
                event!(world.common.trace, "host {number} joins as {role:?}");
                if role == NodeRole::Manager {
                    enrolled(world, number).await?;
                }
                return Ok(());
            }
            Err(error) => last = error.message,
        }
        sleep(RETRY_DELAY).await;
    }
    Err(format!("host {number} cannot join: {last}"))
}

async fn enrolled(world: &World, number: usize) -> Result<(), String> {
    let node = world.hosts[number].node;
    for _ in 0..JOIN_TIMEOUT.as_millis() / 100 {
        sleep(Duration::from_millis(100)).await;
        let known = world
            .common
            .checks
            .newest()
            .and_then(|store| store.node(&node).cloned());
        if known.is_some_and(|node| node.manager.is_some()) {
            return Ok(());
        }
    }
    Err(format!("the manager of host {number} is not taken"))
}

/// Promotes or demotes a node.
pub async fn change_role(world: &World) {
    let Some(store) = world.common.checks.newest() else {
        return;
    };
    let nodes: Vec<Arc<Node>> = store.nodes().cloned().collect();
    let Some(node) = chance::one(&nodes) else {
        return;
    };
    let mut spec = node.spec.clone();
    spec.role = if spec.role == NodeRole::Worker {
        NodeRole::Manager
    } else {
        NodeRole::Worker
    };
    let (role, host) = (spec.role, world.common.net.host_of(&node.id));
    let fate = ask(
        &world.common,
        Write::UpdateNode {
            id: node.id,
            version: node.meta.version,
            spec: Box::new(spec),
        },
    )
    .await;
    event!(
        world.common.trace,
        "host {host:?} is to be a {role:?}: {fate:?}"
    );
}

/// Drains, pauses or activates a node; with `back`, activates all.
pub async fn change_availability(world: &World, back: bool) {
    let Some(store) = world.common.checks.newest() else {
        return;
    };
    let nodes: Vec<Arc<Node>> = store
        .nodes()
        .filter(|node| !back || node.spec.availability != Availability::Active)
        .cloned()
        .collect();
    let nodes = if back {
        nodes
    } else {
        chance::one(&nodes).into_iter().collect()
    };
    for node in nodes {
        let mut spec = node.spec.clone();
        let other = [
            Availability::Active,
            Availability::Pause,
            Availability::Drain,
        ][chance::below(3)];
        spec.availability = if back { Availability::Active } else { other };
        let fate = ask(
            &world.common,
            Write::UpdateNode {
                id: node.id,
                version: node.meta.version,
                spec: Box::new(spec),
            },
        )
        .await;
        event!(
            world.common.trace,
            "availability of host {:?}: {fate:?}",
            world.common.net.host_of(&node.id)
        );
    }
}

/// Replaces the cluster's first root; a run replaces it once.
pub async fn replace_root(world: &World) {
    let store = world.common.checks.newest();
    let Some(cluster) = store.and_then(|store| store.cluster().cloned()) else {
        return;
    };
    if cluster.rotation.is_some() || cluster.root_ca != pki::root().certificate() {
        return;
    }
    let fate = ask(
        &world.common,
        Write::UpdateCluster {
            version: cluster.meta.version,
            spec: Box::new(cluster.spec.clone()),
            worker_token: None,
            manager_token: None,
            unlock_key: None,
            rotate_unlock_key: false,
            root: RootChange::Begin(Box::new(pki::rotation())),
        },
    )
    .await;
    event!(world.common.trace, "the root is to be replaced: {fate:?}");
}
