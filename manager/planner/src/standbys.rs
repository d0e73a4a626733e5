//! Standbys of volumes: who asks for one, and what rules a failover out.
//!
//! Owns: these rules, for the planner, API writes and readers.
//! Never: changes a claim (`plan/standbys.rs`, `plan/promotions.rs`).

use crate::Store;
use crate::volumes::node_name;
use wsw_api::NodeId;
use wsw_api::confine::capability;
use wsw_api::labels::{self, NETWORK_MODE, OFFLINE, PRIVILEGED, SQLITE, STANDBY};
use wsw_api::object::Service;
use wsw_api::offline::Offline;
use wsw_api::spec::{Mount, MountKind, ServiceSpec};
use wsw_api::time::Nanos;
use wsw_api::volume::settings;
use wsw_api::volume::{ClaimState, StandbyProgress, VolumeClaim};

/// True if the service or one of its mounts has the label.
pub(crate) fn has_label(service: &Service) -> bool {
    let mounts = service.spec.task.container.mounts.iter();
    let mut places = (mounts.filter_map(Mount::labels)).chain([&service.spec.annotations.labels]);
    places.any(|labels| labels.contains_key(STANDBY))
}

/// Refuses a service whose tasks could be heard, or could keep data, in spite of the fence.
pub(crate) fn check_fence(view: &Store, spec: &ServiceSpec, window: Nanos) -> Result<(), String> {
    let container = &spec.task.container;
    let swarm = view.cluster().map(|it| &it.spec.annotations.labels);
    let mut added = container.confinement.capability_add.iter();
    let joins = (container.labels.get(NETWORK_MODE)).is_some_and(|mode| mode != "none");
    let way_around = if spec.task.host_network {
        Some("the network of its node")
    } else if joins {
        Some("the network of another service")
    } else if labels::is_on(&container.labels, PRIVILEGED) {
        Some("all privileges")
    } else {
        let is_admin = added
            .any(|it| ["CAP_NET_ADMIN", "ALL"].contains(&&*capability(it).unwrap_or_default()));
        is_admin.then_some("the capability NET_ADMIN")
    };
    if let Some(what) = way_around {
        return Err(format!("a task with {what} cannot be fenced"));
    }
    if Offline::of(spec, swarm) != Offline::Replace {
        return Err(format!(
            "a task that is kept offline cannot fail over; give the service the label {OFFLINE}=replace"
        ));
    }
    let mut written = (container.mounts.iter())
        .filter(|it| !it.read_only && it.kind != MountKind::Tmpfs && !it.source.is_empty());
    let is_claimed = |mount: &Mount| {
        let places = mount.labels().into_iter().chain([&spec.annotations.labels]);
        mount.is_plain_volume() && !settings::is_per_node(places)
    };
    if let Some(mount) = written.clone().find(|mount| !is_claimed(mount)) {
        return Err(format!(
            "the standby would not have what the task writes to {}; make that mount read-only, or use a volume",
            mount.target
        ));
    }
    let stores = Vec::from_iter(labels::volumes(&container.labels).map(|(label, _)| label));
    if window == 0 && (stores != [SQLITE] || written.next().is_some()) {
        return Err(format!(
            "0s is only for a WebAssembly service that writes to no other volume than that of {SQLITE}"
        ));
    }
    Ok(())
}

/// Refuses a pair of nodes if the loss of either takes the quorum along. Without the home there would be no
/// failover. Without the standby the home could not give up its protection, and its tasks would fall silent.
pub(crate) fn check_quorum(view: &Store, nodes: [NodeId; 2]) -> Result<(), String> {
    let voters = || view.managers().filter(|node| node.manager.is_some());
    let is_needed = |node: &NodeId| voters().count() < 3 && voters().any(|it| it.id == *node);
    match nodes.into_iter().find(is_needed) {
        Some(node) => Err(format!(
            "the swarm has no quorum without {}; a failover needs three managers, or one on a third node",
            node_name(view, &node)
        )),
        None => Ok(()),
    }
}

/// True if the home is down, was removed, or has lost the volume.
pub fn is_homeless(view: &Store, claim: &VolumeClaim) -> bool {
    view.node(&claim.node).is_none() || view.is_down(&claim.node) || claim.state == ClaimState::Lost
}

/// Returns the reason why the standby's copy is not current, if it should be.
pub fn behind(view: &Store, claim: &VolumeClaim) -> Option<String> {
    let node = claim.replication.node()?;
    match &claim.replication.progress {
        _ if view.is_down(&node) => Some(format!("{} is down", node_name(view, &node))),
        // The home's last words are of no use without it.
        StandbyProgress::Behind(_) if is_homeless(view, claim) => None,
        StandbyProgress::Behind(reason) => Some(reason.clone()),
        _ => None,
    }
}
