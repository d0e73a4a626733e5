//! What a release adds to the services of a project, so that they behave as under Compose.

use super::difference;
use crate::plan::standing::has_stopped;
use crate::{Store, kept, volumes};
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::automation::{Automation, Condition, STACK};
use wsw_api::feature::Feature;
use wsw_api::gateway::labels::{payloads, versions};
use wsw_api::labels::{COMPOSE, ROUTE_VERSIONS};
use wsw_api::payload::Payload;
use wsw_api::service_labels::is_compose;
use wsw_api::spec::{RestartCondition, ServiceMode, ServiceSpec};

/// Longest label of a DNS name.
const MAX_LABEL: usize = 63;

/// Gives a completed spec the label [`COMPOSE`]. Without a restart policy of the project's own, a task that
/// exits with 0 is done. A service that the release would not change otherwise stays as it is.
pub fn add_defaults(view: &Store, spec: &mut ServiceSpec, has_restart_policy: bool) {
    let current = view.service_by_name(&spec.annotations.name);
    if !view.knows(Feature::Compose)
        || current.is_some_and(|it| difference(&it.spec, spec).is_empty())
    {
        return;
    }
    let labels = &mut spec.annotations.labels;
    labels
        .entry(COMPOSE.into())
        .or_insert_with(|| "true".into());
    if is_compose(labels) && !has_restart_policy {
        spec.task.restart.condition = RestartCondition::OnFailure;
    }
    // The name that Compose gives the first container.
    let stack = labels.get(STACK).map_or("", String::as_str);
    let key = spec
        .annotations
        .name
        .get(stack.len() + 1..)
        .unwrap_or_default();
    let name = format!("{stack}-{key}-1");
    for aliases in spec.task.networks.iter_mut().map(|it| &mut it.aliases) {
        if aliases.iter().any(|it| it == key) && !aliases.contains(&name) && name.len() <= MAX_LABEL
        {
            aliases.push(name.clone());
        }
    }
}

/// Returns the names of the servers that have exited and stay down, which a deployment starts again. A service
/// that has no port, route or dependent may have done its work, and must not do it twice.
pub fn stopped_servers(view: &Store, specs: &[&ServiceSpec]) -> BTreeSet<String> {
    let mut needed = BTreeSet::new();
    for labels in specs.iter().map(|spec| &spec.annotations.labels) {
        let after = Automation::of_stored(labels).after;
        let running = after
            .iter()
            .filter(|it| it.condition != Condition::Completed);
        needed.extend(running.flat_map(|it| it.names(labels)));
    }

    let is_server = |spec: &ServiceSpec| {
        !spec.endpoint.ports.is_empty()
            || view.is_routed(spec)
            || needed.contains(&spec.annotations.name)
    };
    let servers = specs.iter().filter(|spec| is_server(spec));
    let current = servers.filter_map(|spec| view.service_by_name(&spec.annotations.name));
    let stopped = current.filter(|service| has_stopped(view, service));
    stopped.map(|service| service.name().to_owned()).collect()
}

/// Notes which versions of the project's own secrets and configs the routes of a service get. So a new version
/// takes effect when the release writes the service, and goes back with it.
pub fn choose_versions(view: &Store, spec: &mut ServiceSpec, is_given: impl Fn(&Payload) -> bool) {
    let own = &spec.annotations.labels;
    let chosen = payloads(own).filter_map(|(kind, name)| {
        let newest = view.newest_of_label(spec, kind, name)?;
        let mut earlier = versions(own).filter_map(|id| view.payload(&id));
        let kept = earlier.find(|it| (it.kind, &it.family) == (kind, &newest.family));
        is_given(newest)
            .then_some(newest.id)
            .or(kept.map(|it| it.id))
    });
    let ids: BTreeSet<String> = chosen.map(|id| id.to_string()).collect();

    let labels = &mut spec.annotations.labels;
    labels.remove(ROUTE_VERSIONS);
    if !ids.is_empty() && view.knows(Feature::RouteVersions) {
        labels.insert(ROUTE_VERSIONS.into(), Vec::from_iter(ids).join(","));
    }
}

/// Mounts the anonymous volumes of a completed spec in another service (`volumes_from`): those of the same
/// slot, or those of the first one if it has more replicas or another mode.
pub fn inherit_volumes(spec: &mut ServiceSpec, donor: &ServiceSpec, read_only: bool) {
    let by_slot = match (spec.mode, donor.mode) {
        (ServiceMode::Replicated { replicas }, ServiceMode::Replicated { replicas: theirs }) => {
            (2..=theirs).contains(&replicas)
        }
        _ => false,
    };
    let first = u32::from(!donor.mode.is_job());
    let mounts = donor.task.container.mounts.iter();
    for mut mount in mounts.filter(|it| kept::is_named_by_release(it)).cloned() {
        let name = volumes::slot_name(Default::default(), &donor.annotations, &mount.source, first);
        mount.source = name.filter(|_| !by_slot).unwrap_or(mount.source);
        mount.read_only |= read_only;
        let options = mount.volume.get_or_insert_default();
        options.no_copy = true;
        options.labels.remove(wsw_api::volume::NAMED);
        if kept::mount_at(spec, &mount.target).is_none() {
            spec.task.container.mounts.push(mount);
        }
    }
}

/// Returns the last service in the chain of partners of each joined service, by its name.
pub(super) fn roots(specs: &[&mut ServiceSpec]) -> BTreeMap<String, String> {
    let partners: BTreeMap<&str, &str> = (specs.iter())
        .filter_map(|it| {
            Some((
                it.annotations.name.as_str(),
                crate::joins::partner(&it.task)?,
            ))
        })
        .collect();
    let root = |name| {
        let chain = std::iter::successors(Some(name), |it| partners.get(it).copied());
        chain
            .take(partners.len() + 1)
            .last()
            .unwrap_or(name)
            .to_owned()
    };
    let names = partners
        .iter()
        .flat_map(|(follower, partner)| [*follower, *partner]);
    names.map(|name| (name.to_owned(), root(name))).collect()
}

/// Gives joined services each other's constraints, since they share a node.
pub(super) fn share_constraints(specs: &mut [&mut ServiceSpec], roots: &BTreeMap<String, String>) {
    let mut all: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for spec in specs.iter() {
        if let Some(root) = roots.get(&spec.annotations.name) {
            let own = spec.task.placement.constraints.iter().cloned();
            all.entry(root).or_default().extend(own);
        }
    }
    for spec in specs.iter_mut().filter(|it| !it.mode.is_global()) {
        let root = roots.get(&spec.annotations.name);
        let own = &mut spec.task.placement.constraints;
        for constraint in root
            .and_then(|it| all.get(it.as_str()))
            .into_iter()
            .flatten()
        {
            if !own.contains(constraint) {
                own.push(constraint.clone());
            }
        }
    }
}
