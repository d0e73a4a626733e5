//! Writes to services: create, update, roll back, remove.
//!
//! Owns: the checks of these writes, and the previous spec.

use super::{Decision, delivery, gateway, keyvalue, options, scale, service_volumes, validate};
use crate::plan::standing::has_failed;
use crate::plan::write_job;
use crate::refusal::{Code, invalid, out_of_sequence, refuse};
use crate::revision::{self, next_version, ports, rollback_status, template};
use crate::{Mint, Store, access, handover, kept};
use std::mem::discriminant;
use std::sync::Arc;
use wsw_api::control::Rollback;
use wsw_api::entry::{Change, Guard, Outcome};
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::id::ServiceId;
use wsw_api::object::{Meta, Service, UpdateState, UpdateStatus};
use wsw_api::spec::{PublishMode, ServiceSpec};
use wsw_api::time::Time;

pub(super) fn create(
    view: &Store,
    spec: &ServiceSpec,
    now: Time,
    mint: &mut Mint<'_>,
) -> Result<Decision> {
    validate::service(spec)?;
    access::check_service(view, None, spec)?;
    super::access::check_ports(view, spec)?;
    let mut warnings = super::automation::check(view, None, spec)?;
    warnings.extend(validate::unknown_descriptors(spec));
    warnings.extend(service_volumes::check_service(view, None, spec)?);
    warnings.extend(keyvalue::check_service(view, spec)?);
    warnings.extend(gateway::check_service(view, None, spec)?);
    warnings.extend(options::check(view, None, spec)?);
    warnings.extend(delivery::check(view, None, spec)?);
    check_host_network(view, spec)?;
    check_propagation(view, spec)?;
    ports::check(view, &spec.endpoint, None)?;
    let name = spec.annotations.name.clone();
    if view.service_by_name(&name).is_some() {
        return Err(refuse(
            Code::AlreadyExists,
            format!("name conflicts with an existing object: service {name} already exists"),
        ));
    }
    let id = ServiceId::from_bytes(mint());
    let ports = ports::allocate(view, &spec.endpoint, &[])?;
    let version = next_version(view, &id);
    let mut service = Service {
        id,
        meta: Meta::default(),
        spec: stored(view, spec),
        previous_spec: None,
        template: version,
        previous_template: None,
        ports,
        update_status: None,
        pending_delete: false,
        job: None,
        vips: Vec::new(),
        images_since: None,
    };
    let mut guards = vec![Guard::ServiceNameAbsent(name)];
    guards.extend(revision::guards(view, &service)?);
    write_job(view, None, &mut service, now);
    let changes = vec![
        Change::PutTemplate(template(&service, version)),
        Change::PutService(Box::new(service)),
    ];
    Ok(Decision {
        guards,
        changes,
        outcome: Outcome::ServiceCreated { id, warnings },
    })
}

/// Returns the spec in a form that every manager reads.
fn stored(view: &Store, spec: &ServiceSpec) -> Arc<ServiceSpec> {
    let sent = spec.sent.filter(|_| view.knows(Feature::SentParts));
    Arc::new(ServiceSpec {
        sent,
        ..spec.clone()
    })
}

/// Checks a service whose containers share the network of their nodes. A published port leads to
/// the program by the node's loopback address, so it needs another number than the one on which the
/// program itself listens.
fn check_host_network(view: &Store, spec: &ServiceSpec) -> Result<()> {
    if !spec.task.host_network {
        return Ok(());
    }
    view.require(Feature::Networks)?;
    if !spec.task.networks.is_empty() {
        return Err(invalid(
            "Networks: a container on the network host cannot be connected to any other network",
        ));
    }
    let mut ingress = (spec.endpoint.ports.iter()).filter(|port| port.mode == PublishMode::Ingress);
    match ingress.find(|port| port.published == port.target) {
        Some(port) => Err(invalid(format!(
            "EndpointSpec.Ports: on the network host the program itself listens on port {} of its node; leave the port out",
            port.target
        ))),
        None => Ok(()),
    }
}

/// Refuses a propagation of mounts that a manager could not store.
fn check_propagation(view: &Store, spec: &ServiceSpec) -> Result<()> {
    let mounts = &spec.task.container.mounts;
    if mounts.iter().any(|mount| !mount.propagation().is_default()) {
        view.require(Feature::BindPropagation)?;
    }
    Ok(())
}

/// Purpose of an update, besides its specification.
#[derive(Debug, Clone, Copy)]
pub(super) struct Intent {
    pub rollback: Rollback,
    /// The client may have wanted the number of replicas alone.
    pub is_scaling: bool,
}

pub(super) fn update(
    view: &Store,
    id: &ServiceId,
    version: u64,
    spec: &ServiceSpec,
    intent: Intent,
    now: Time,
) -> Result<Decision> {
    let rollback = intent.rollback;
    if rollback == Rollback::No {
        validate::service(spec)?;
        check_host_network(view, spec)?;
        check_propagation(view, spec)?;
    }
    let old = find(view, id)?;
    let mut service = (**old).clone();
    // Unlike in Swarm, a version that has failed never becomes the target of a rollback. Neither does one
    // that is still in its stages.
    let target = Some(old.spec.clone()).filter(|_| !has_failed(view, old) && !old.is_staged());
    let mut warnings;
    if rollback == Rollback::No {
        access::check_service(view, Some(&old.spec), spec)?;
        super::access::check_ports(view, spec)?;
        warnings = super::automation::check(view, Some(old), spec)?;
        warnings.extend(validate::unknown_descriptors(spec));
        warnings.extend(service_volumes::check_service(view, Some(&old.spec), spec)?);
        warnings.extend(keyvalue::check_service(view, spec)?);
        warnings.extend(gateway::check_service(view, Some(old), spec)?);
        warnings.extend(options::check(view, Some(old), spec)?);
        warnings.extend(delivery::check(view, Some(old), spec)?);
        if discriminant(&old.spec.mode) != discriminant(&spec.mode) {
            return Err(refuse(
                Code::Unimplemented,
                "service mode change is not allowed",
            ));
        }
        if old.spec.annotations.name != spec.annotations.name {
            return Err(refuse(
                Code::Unimplemented,
                "renaming services is not supported",
            ));
        }
        if !scale::is_by_hand_again(view, old, &stored(view, spec)) {
            service.previous_spec = target.or(service.previous_spec);
        }
        let is_scaled = old.is_staged() && old.spec.task == spec.task && old.spec.mode != spec.mode;
        if let Some(previous) = service.previous_spec.as_mut().filter(|_| is_scaled) {
            // The number is no part of the version in its stages, and outlasts its rollback.
            Arc::make_mut(previous).mode = spec.mode;
        }
        service.spec = stored(view, spec);
        service.update_status = None;
    } else {
        let Some(previous) = old.previous_spec.clone() else {
            return Err(refuse(
                Code::FailedPrecondition,
                format!("service {id} does not have a previous spec"),
            ));
        };
        let restored = kept::for_rollback(&previous, &old.spec);
        access::check_service(view, Some(&old.spec), &restored)?;
        super::automation::check_cycle(view, &previous)?;
        options::check_joins(view, &previous)?;
        warnings = gateway::check_service(view, Some(old), &previous)?;
        service.spec = restored;
        service.previous_spec = target;
        service.update_status = Some(rollback_status(now, "manually requested rollback"));
    }
    if old.meta.version != version {
        return Err(out_of_sequence());
    }
    handover::check_start(view, &old.spec, &service.spec)?;
    // Each update of a job without a schedule runs it again, even one without a change.
    write_job(view, Some(old), &mut service, now);
    let rescale = scale::after_update(view, old, &service.spec, intent, now);
    let keeps_other_number = rescale.is_none() && scale::keeps_other_number(view, &service);
    let (guards, mut changes) = revision::replace(view, old, service)?;
    if keeps_other_number
        && let Some(Change::PutService(service)) = changes.last_mut()
        && service.template == old.template
    {
        let status = &mut service.update_status;
        status.get_or_insert_with(|| completed_status(now));
    }
    changes.extend(rescale);
    Ok(Decision {
        guards,
        changes,
        outcome: Outcome::Warnings(warnings),
    })
}

/// Status of an update that has no task to replace.
fn completed_status(now: Time) -> UpdateStatus {
    UpdateStatus {
        state: UpdateState::Completed,
        started_at: now,
        completed_at: Some(now),
        message: "update completed".to_owned(),
        progress: None,
    }
}

pub(super) fn remove(view: &Store, id: &ServiceId) -> Result<Decision> {
    let mut service = (**find(view, id)?).clone();
    service.pending_delete = true;
    service.previous_spec = None;
    service.previous_template = None;
    service.update_status = None;
    let changes = vec![Change::PutService(Box::new(service))];
    Ok(Decision {
        guards: vec![Guard::ServiceExists(*id)],
        changes,
        outcome: Outcome::Done,
    })
}

pub(super) fn find<'a>(view: &'a Store, id: &ServiceId) -> Result<&'a Arc<Service>> {
    view.service(id)
        .filter(|service| !service.pending_delete)
        .ok_or_else(|| Error::not_found(format!("service {id} not found")))
}
