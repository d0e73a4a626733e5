//! The abilities that the tasks of a service ask of their node.
//!
//! A *need* rules out a node that lacks it: the task would fail there, or run without what its service says.
//! A *wish* is something that the task runs without, such as backups or the fast path of its ports. A node
//! that lacks one is the last choice, and the service's problems say what is missing.
//! Invariant: both concern new tasks only, so a probe that fails for a while stops nothing that runs.

use crate::store::network_row;
use crate::{Store, backups};
use wsw_api::ability::Ability;
use wsw_api::host_labels;
use wsw_api::labels::{FAILOVER, RUNTIME};
use wsw_api::object::{Node, Service, Template};
use wsw_api::spec::{Confinement, Mount, MountKind, Platform};
use wsw_api::standalone::HostOptions;

/// Returns the needs of a template. WebAssembly tasks have none.
pub(super) fn needs(view: &Store, template: &Template) -> Vec<Ability> {
    if template.spec.placement.is_for_containers() {
        of_container(view, template)
    } else {
        Vec::new()
    }
}

/// Returns the wishes of a service. An image of unknown kind may be a container, so it wishes for what that
/// would need.
pub(super) fn wishes(view: &Store, service: &Service, template: &Template) -> Vec<Ability> {
    let (platforms, container) = (&template.spec.placement.platforms, &template.spec.container);
    let is_wasm = !platforms.is_empty() && platforms.iter().all(Platform::is_wasm);
    let mut wishes = Vec::new();

    let has_volumes = container
        .mounts
        .iter()
        .any(|it| it.kind == MountKind::Volume);
    if has_volumes && backups::concern(view, service) {
        wishes.push(Ability::Backups);
    }
    if is_wasm {
        return wishes;
    }

    wishes.push(Ability::Shim);
    if !container.confinement.apparmor_disabled {
        wishes.push(Ability::AppArmor);
    }
    if !template.endpoint.ports.is_empty() && !template.spec.host_network {
        wishes.extend([Ability::PortForwarding, Ability::ClientAddresses]);
    }
    let of_mounts = container.mounts.iter().filter_map(Mount::labels);
    let mut places = of_mounts.chain([&service.spec.annotations.labels]);
    if places.any(|labels| labels.contains_key(FAILOVER)) {
        wishes.push(Ability::Fence);
    }
    if !template.spec.placement.is_for_containers() {
        wishes.extend(of_container(view, template));
    }
    wishes
}

/// Returns the abilities without which a task that is, or may be, a container fails.
pub(super) fn vital(view: &Store, template: &Template) -> Vec<Ability> {
    let platforms = &template.spec.placement.platforms;
    if !platforms.is_empty() && platforms.iter().all(Platform::is_wasm) {
        return Vec::new();
    }
    let mut all = of_container(view, template);
    all.push(Ability::Shim);
    all
}

/// Returns the first of these abilities that a node lacks, with the reason.
pub(super) fn first_lack<'n>(node: &'n Node, abilities: &[Ability]) -> Option<(Ability, &'n str)> {
    let lack = |ability: &Ability| Some((*ability, node.description.lacks(*ability)?));
    abilities.iter().find_map(lack)
}

fn of_container(view: &Store, template: &Template) -> Vec<Ability> {
    let (spec, mut host) = (&template.spec, HostOptions::default());
    // The labels were checked when the service was written.
    let _ = host_labels::apply(
        &spec.container.labels,
        &mut host,
        &mut Confinement::default(),
    );

    let mut needs = Vec::new();
    // Another shim may work without crun and runc.
    needs.extend((!spec.container.labels.contains_key(RUNTIME)).then_some(Ability::Runtime));
    if !spec.host_network && host.network.is_none() {
        needs.extend(of_networks(view, template));
    }
    needs.extend(Ability::of_limits(&spec.resources, &host));
    needs.extend((spec.container.init == Some(true)).then_some(Ability::Init));
    needs
}

/// Returns the needs of a container with a network namespace of its own.
fn of_networks(view: &Store, template: &Template) -> Vec<Ability> {
    let attached = &template.spec.networks;
    let overlays = attached.iter().filter(|it| it.on_node.is_none());
    let overlays = overlays.filter_map(|it| network_row(view.network(&it.network)?));
    let overlays = Vec::from_iter(overlays);
    let lans = Vec::from_iter(attached.iter().filter_map(|it| it.on_node.as_deref()));

    // The default bridge is its way out, unless it needs none or a LAN has one.
    let leaves_overlays = overlays.iter().any(|it| !it.internal);
    let has_bridge = if lans.is_empty() {
        overlays.is_empty() || leaves_overlays
    } else {
        !template.endpoint.ports.is_empty()
            || (leaves_overlays && lans.iter().all(|it| it.internal))
    };
    let has_ipv6 = overlays.iter().any(|it| it.ipv6.is_some()) || lans.iter().any(|it| it.ipv6);

    let all = [
        (Ability::Overlay, !overlays.is_empty()),
        (Ability::PlainOverlay, overlays.iter().any(|it| it.plain)),
        (Ability::Macvlan, !lans.is_empty()),
        (Ability::Ipv6, has_ipv6),
        (Ability::Firewall, has_bridge),
        (
            Ability::TaskIsolation,
            has_bridge && view.guarded_stack(&template.service).is_some(),
        ),
        (
            Ability::MetadataBlock,
            has_bridge && view.blocks_metadata(&template.service),
        ),
    ];
    let needed = all.into_iter().filter(|(_, is_needed)| *is_needed);
    needed.map(|(ability, _)| ability).collect()
}
