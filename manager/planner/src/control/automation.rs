//! Checks of a service's automation labels: their values, the mode of the service, and cycles of
//! dependencies.
//!
//! Owns: the warnings about labels without effect. Names and values are in `wsw_api::labels`.

use crate::Store;
use crate::refusal::invalid;
use std::collections::{BTreeMap, VecDeque};
use wsw_api::automation::{Automation, ScaleRule};
use wsw_api::error::Result;
use wsw_api::feature::Feature;
use wsw_api::labels::{
    AFTER, CRON, OFFLINE, OFFLINE_SECRETS, PREFIX, REBALANCE, SCALE_MAX, SCALE_MIN, SCALE_TARGET,
    is_of_service,
};
use wsw_api::object::Service;
use wsw_api::offline::{self, Offline};
use wsw_api::payload::PayloadKind;
use wsw_api::spec::{EndpointMode, PublishMode, ServiceMode, ServiceSpec};

/// Checks the labels of a new or updated service and returns warnings. Unchanged labels are not
/// checked again: earlier versions accepted any value, and such a service can still be scaled.
pub(super) fn check(
    view: &Store,
    old: Option<&Service>,
    spec: &ServiceSpec,
) -> Result<Vec<String>> {
    let labels = &spec.annotations.labels;
    if old.is_some_and(|old| old.spec.annotations.labels == *labels) {
        return Ok(Vec::new());
    }
    let automation = Automation::parse(labels)?;
    check_mode(&automation, spec.mode)?;
    check_cycle(view, spec)?;
    offline::check(labels)?;
    if spec.mode.is_job() && labels.get(OFFLINE).is_some_and(|value| value == "keep") {
        return Err(invalid(format!(
            "label {OFFLINE}: a job needs a manager to count its completions; remove the label"
        )));
    }
    let unknown = (labels.keys()).filter(|name| name.starts_with(PREFIX) && !is_of_service(name));
    let mut warnings: Vec<String> = unknown
        .map(|name| {
            format!(
                "label {name} has no effect on a service; correct its name, or set it on the containers"
            )
        })
        .collect();
    warnings.extend(secrets_warning(view, spec));
    let rule = automation.scale.as_ref();
    warnings.extend(rule.and_then(|rule| replicas_warning(rule, spec.mode)));
    warnings.extend(
        rule.filter(|_| !view.is_routed(spec))
            .and_then(|rule| sleep_warning(rule, spec)),
    );
    if rule.is_some() && !view.knows(Feature::Scaling) {
        warnings.push(format!(
            "label {SCALE_TARGET} has no effect until every manager has this version of wsw"
        ));
    }
    Ok(warnings)
}

fn secrets_warning(view: &Store, spec: &ServiceSpec) -> Option<String> {
    let swarm = view
        .cluster()
        .map(|cluster| &cluster.spec.annotations.labels);
    let mut payloads = spec.task.container.payloads.iter();
    let waits = Offline::of(spec, swarm) == Offline::Keep
        && !spec.annotations.labels.contains_key(OFFLINE_SECRETS)
        && payloads.any(|payload| payload.kind == PayloadKind::Secret);
    waits.then(|| format!("after a reboot its tasks wait for their secrets from a manager; set the label {OFFLINE_SECRETS}=disk to start them offline"))
}

fn check_mode(automation: &Automation, mode: ServiceMode) -> Result<()> {
    let is_replicated = matches!(mode, ServiceMode::Replicated { .. });
    if automation.scale.is_some() && !is_replicated {
        return Err(invalid(format!(
            "label {SCALE_TARGET}: only services of the mode replicated follow their load; remove the label"
        )));
    }
    if automation.schedule.is_some() && !mode.is_job() {
        return Err(invalid(format!(
            "label {CRON}: only jobs have a schedule; use the mode replicated-job or global-job"
        )));
    }
    if automation.rebalance && !is_replicated {
        return Err(invalid(format!(
            "label {REBALANCE}: only tasks of the mode replicated move to other nodes; remove the label"
        )));
    }
    Ok(())
}

/// Warns about a number of replicas outside of the limits: clients of Docker wait for this number.
fn replicas_warning(rule: &ScaleRule, mode: ServiceMode) -> Option<String> {
    let ServiceMode::Replicated { replicas } = mode else {
        return None;
    };
    let (min, max) = (u64::from(rule.min), u64::from(rule.max));
    if replicas < min {
        Some(format!(
            "replicas: {replicas} is less than label {SCALE_MIN}; the service has at least {min}"
        ))
    } else if replicas > max {
        Some(format!(
            "replicas: {replicas} is more than label {SCALE_MAX}; the service has at most {max}"
        ))
    } else {
        None
    }
}

/// Warns about a service that may sleep although no request could wake it.
fn sleep_warning(rule: &ScaleRule, spec: &ServiceSpec) -> Option<String> {
    let has_vip = spec.endpoint.mode == EndpointMode::Vip
        && spec.task.networks.iter().any(|own| own.on_node.is_none());
    let mut ports = spec.endpoint.ports.iter();
    let can_wake = has_vip || ports.any(|port| port.mode == PublishMode::Ingress);
    (rule.min == 0 && !can_wake).then(|| {
        format!(
            "label {SCALE_MIN}: the service never sleeps, because nothing could wake it without a published port or a virtual IP"
        )
    })
}

/// Refuses a service that waits for itself, directly or through others.
pub(super) fn check_cycle(view: &Store, spec: &ServiceSpec) -> Result<()> {
    let name = spec.annotations.name.as_str();
    // Each service that was reached, with the one that waits for it.
    let mut waiting: BTreeMap<&str, &str> = BTreeMap::new();
    let mut queue = VecDeque::from([&spec.annotations]);
    while let Some(own) = queue.pop_front() {
        let after = Automation::of_stored(&own.labels).after;
        for dependency in after {
            // The checked service may be new, so the store does not have it.
            let names = dependency.names(&own.labels);
            let known = |other: &&String| *other == name || view.service_by_name(other).is_some();
            let Some(found) = names.iter().find(known) else {
                continue;
            };
            if found == name {
                return Err(cycle(name, &own.name, &waiting));
            }
            let Some(service) = view.service_by_name(found) else {
                continue;
            };
            let next = &service.spec.annotations;
            if !waiting.contains_key(next.name.as_str()) {
                waiting.insert(&next.name, &own.name);
                queue.push_back(next);
            }
        }
    }
    Ok(())
}

fn cycle(name: &str, last: &str, waiting: &BTreeMap<&str, &str>) -> wsw_api::Error {
    let mut path = vec![name, last];
    while let Some(previous) = path.last().and_then(|service| waiting.get(service)) {
        path.push(previous);
    }
    path.reverse();
    invalid(format!(
        "label {AFTER}: services cannot wait for each other: {}",
        path.join(" -> ")
    ))
}
