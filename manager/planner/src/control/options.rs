//! Checks of the labels that give a service addresses, a placement, or options of `docker run`.

use crate::Store;
use crate::refusal::invalid;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use wsw_api::error::Result;
use wsw_api::feature::Feature;
use wsw_api::gateway::labels::has_routes;
use wsw_api::labels::{self, Group, NETWORK_MODE, PLACEMENT, REBALANCE, VIP};
use wsw_api::network::Network;
use wsw_api::object::Service;
use wsw_api::service_labels;
use wsw_api::spec::{Resources, ServiceSpec};

/// Checks a new or updated service and returns a warning. Labels that an earlier version has stored
/// are not checked until they, the ports or the networks change.
pub(super) fn check(
    view: &Store,
    old: Option<&Service>,
    spec: &ServiceSpec,
) -> Result<Option<String>> {
    let known = old.map(|old| &old.spec.annotations.labels);
    super::alerts::check_label(known, &spec.annotations.labels)?;
    if !spec.task.resources.swap.is_default() {
        view.require(Feature::Swap)?;
    }
    let is_new = old.is_none_or(|old| old.spec.task != spec.task);
    if let Some(feature) = spec.task.feature().filter(|_| is_new) {
        view.require(feature)?;
    }
    check_joins(view, spec)?;
    let is_same = old.is_some_and(|old| has_same_options(&old.spec, spec));
    if let Some(feature) = spec.feature().filter(|_| !is_same) {
        view.require(feature)?;
        service_labels::check(spec)?;
        check_vips(view, old, spec)?;
    }
    let is_unbounded = (is_new || !is_same)
        && service_labels::is_binpack(&spec.annotations.labels)
        && spec.task.resources.reservations == Resources::default()
        && spec.task.placement.max_replicas == 0;
    Ok(is_unbounded.then(|| {
        format!(
            "label {PLACEMENT}: without a reservation of CPUs or memory, all tasks run on one node"
        )
    }))
}

/// Refuses a service that joins itself, directly or through others, and one that would have two networks.
pub(super) fn check_joins(view: &Store, spec: &ServiceSpec) -> Result<()> {
    let (task, name) = (&spec.task, spec.annotations.name.as_str());
    let has_own = task.host_network
        || !task.networks.is_empty()
        || !spec.endpoint.ports.is_empty()
        || has_routes(&spec.annotations.labels);
    if has_own && task.container.labels.contains_key(NETWORK_MODE) {
        return Err(invalid(format!(
            "label {NETWORK_MODE}: such a service has no networks, ports or routes of its own; give them to the service that it joins"
        )));
    }
    let mut paths: Vec<Vec<&str>> = task.container.joins().map(|it| vec![name, it]).collect();
    let mut seen = BTreeSet::new();
    while let Some(path) = paths.pop() {
        let last = path.last().copied().unwrap_or_default();
        if last == name {
            let path = path.join(" -> ");
            return Err(invalid(format!("services cannot join each other: {path}")));
        }
        let service = view.service_by_name(last).filter(|it| seen.insert(it.id));
        let further = service
            .into_iter()
            .flat_map(|it| it.spec.task.container.joins());
        paths.extend(further.map(|next| [&path[..], &[next]].concat()));
    }
    Ok(())
}

fn has_same_options(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let [before, after] = [old, new].map(|spec| {
        let all = spec.annotations.labels.iter();
        all.filter(|(name, _)| *name == REBALANCE || labels::group(name) == Some(Group::Service))
    });
    before.eq(after) && (&old.endpoint, &old.task.networks) == (&new.endpoint, &new.task.networks)
}

fn check_vips(view: &Store, old: Option<&Service>, spec: &ServiceSpec) -> Result<()> {
    let mut taken = BTreeSet::new();
    for address in service_labels::vips(&spec.annotations.labels) {
        let refused = |why: &str| Err(invalid(format!("label {VIP}: {address} {why}")));
        let attached = spec.task.networks.iter();
        let mut networks = attached.filter_map(|own| view.network(&own.network));
        let Some(network) = networks.find(|network| can_have(network, address)) else {
            return refused("is no host address in an overlay network of the service");
        };
        if !taken.insert(network.id) {
            return refused("is the second address in one network");
        }
        let is_own = old.is_some_and(|old| old.vips.iter().any(|vip| vip.address == address));
        let is_asked = view.services().any(|other| {
            other.name() != spec.annotations.name
                && service_labels::vips(&other.spec.annotations.labels).any(|it| it == address)
        });
        if !is_own && (is_asked || view.address_owner(address).is_some()) {
            return refused("is in use");
        }
    }
    Ok(())
}

fn can_have(network: &Network, address: Ipv4Addr) -> bool {
    let mut pools = network.allocation.iter().flat_map(|it| &it.pools);
    pools.any(|pool| {
        let (first, last) = pool.subnet.bounds_v4().unwrap_or_default();
        (first.saturating_add(1)..last).contains(&u32::from(address))
            && address != pool.gateway
            && !pool.reserved.contains(&address)
    })
}
