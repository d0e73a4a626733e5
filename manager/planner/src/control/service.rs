//! Writes to services: create, update, roll back, remove.
//!
//! Owns: the versions of templates, the iterations of jobs, and the previous spec.
//! Invariant: a template is immutable; equal content (task spec and endpoint with its numbers) is
//! the same version.

use super::{
    Code, Decision, Mint, invalid, network, out_of_sequence, ports, references, refuse, scale,
    validate,
};
use crate::Store;
use crate::plan::write_job;
use std::mem::discriminant;
use std::sync::Arc;
use wsw_api::control::Rollback;
use wsw_api::entry::{Change, Guard, Outcome};
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::id::ServiceId;
use wsw_api::object::{Meta, Service, Template, UpdateState, UpdateStatus};
use wsw_api::registry::AuthFrom;
use wsw_api::spec::{EndpointSpec, PortConfig, PublishMode, ServiceSpec};
use wsw_api::time::Time;

pub(super) fn create(
    view: &Store,
    spec: &ServiceSpec,
    now: Time,
    mint: &mut Mint<'_>,
) -> Result<Decision> {
    validate::service(spec)?;
    let mut warnings = super::automation::check(view, None, spec)?;
    warnings.extend(validate::unknown_descriptors(spec));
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
    let mut guards = vec![Guard::ServiceNameAbsent(name)];
    guards.extend(network::attachments(view, &spec.task.networks)?);
    guards.extend(references::guards(view, &spec.task)?);
    guards.extend(port_guards(id, &ports));
    let mut service = Service {
        id,
        meta: Meta::default(),
        spec: stored(view, spec),
        previous_spec: None,
        template: version,
        previous_template: None,
        ports: ports.clone(),
        update_status: None,
        pending_delete: false,
        job: None,
        vips: Vec::new(),
    };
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
    let mut warnings = Vec::new();
    if rollback == Rollback::No {
        warnings = super::automation::check(view, Some(old), spec)?;
        warnings.extend(validate::unknown_descriptors(spec));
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
            service.previous_spec = Some(old.spec.clone());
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
        super::automation::check_cycle(view, &previous)?;
        service.previous_spec = Some(std::mem::replace(&mut service.spec, previous));
        service.update_status = Some(rollback_status(now, "manually requested rollback"));
    }
    if old.meta.version != version {
        return Err(out_of_sequence());
    }
    // Each update of a job without a schedule runs it again, even one without a change.
    write_job(view, Some(old), &mut service, now);
    let rescale = scale::after_update(view, old, &service.spec, intent, now);
    let keeps_other_number = rescale.is_none() && scale::keeps_other_number(view, &service);
    let (guards, mut changes) = replace(view, old, service)?;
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

/// Returns the service to its previous spec because an update failed. There is one level: the failed
/// spec is not kept. `None` if there is no previous spec, or one with the same tasks: after a change
/// of the replicas during the update.
pub(crate) fn automatic_rollback(
    view: &Store,
    old: &Arc<Service>,
    now: Time,
    message: &str,
) -> Result<Option<(Vec<Guard>, Vec<Change>)>> {
    let Some(previous) = old.previous_spec.clone() else {
        return Ok(None);
    };
    if previous.task == old.spec.task && previous.endpoint == old.spec.endpoint {
        return Ok(None);
    }
    let service = Service {
        spec: previous,
        previous_spec: None,
        update_status: Some(rollback_status(now, message)),
        ..(**old).clone()
    };
    let (guards, mut changes) = replace(view, old, service)?;
    if let Some(auth) = view.registry_auth(&old.id) {
        changes.push(Change::RegistryAuth {
            service: old.id,
            auth: Arc::new(auth.next(None, AuthFrom::PreviousSpec)),
        });
    }
    Ok(Some((guards, changes)))
}

fn rollback_status(now: Time, message: &str) -> UpdateStatus {
    UpdateStatus {
        state: UpdateState::RollbackStarted,
        started_at: now,
        completed_at: None,
        message: message.to_owned(),
        progress: None,
    }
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

/// Replaces a service with one of another spec: allocates its ports and finds or creates its
/// template.
fn replace(
    view: &Store,
    old: &Arc<Service>,
    mut service: Service,
) -> Result<(Vec<Guard>, Vec<Change>)> {
    let id = old.id;
    if service.spec.endpoint != old.spec.endpoint {
        ports::check(view, &service.spec.endpoint, Some(&id))?;
    }
    service.ports = ports::allocate(view, &service.spec.endpoint, &old.ports)?;
    service.previous_template = service.previous_spec.as_ref().map(|_| old.template);
    let mut changes = Vec::new();
    service.template = match same_template(view, old, &service) {
        Some(known) => known,
        None => {
            let version = next_version(view, &id);
            changes.push(Change::PutTemplate(template(&service, version)));
            version
        }
    };
    if service.template == old.template && service.update_status.is_none() {
        // The write changes no task: an update in progress continues.
        let status = old.update_status.clone();
        service.update_status = status.filter(|status| status.state.is_in_progress());
    }
    let mut guards = vec![
        Guard::ServiceExists(id),
        Guard::ServiceVersion(id, old.meta.version),
    ];
    guards.extend(network::attachments(view, &service.spec.task.networks)?);
    guards.extend(references::guards(view, &service.spec.task)?);
    guards.extend(port_guards(id, &service.ports));
    changes.push(Change::PutService(Box::new(service)));
    Ok((guards, changes))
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

fn find<'a>(view: &'a Store, id: &ServiceId) -> Result<&'a Arc<Service>> {
    view.service(id)
        .filter(|service| !service.pending_delete)
        .ok_or_else(|| Error::not_found(format!("service {id} not found")))
}

fn port_guards(id: ServiceId, ports: &[PortConfig]) -> impl Iterator<Item = Guard> + '_ {
    ports
        .iter()
        .filter(|port| port.mode == PublishMode::Ingress)
        .map(move |port| Guard::PortFree(id, port.protocol, port.published))
}

/// Returns a version above any that the service ever had: a worker may still have a template that
/// was deleted here.
pub(crate) fn next_version(view: &Store, id: &ServiceId) -> u64 {
    view.last_template(id).max(view.index()) + 1
}

pub(crate) fn template(service: &Service, version: u64) -> Arc<Template> {
    Arc::new(Template {
        service: service.id,
        version,
        annotations: service.spec.annotations.clone(),
        spec: Arc::new(service.spec.task.clone()),
        endpoint: EndpointSpec {
            mode: service.spec.endpoint.mode,
            ports: service.ports.clone(),
        },
    })
}

/// Version of the current or previous template if its content equals the new one: a manual rollback
/// replaces no task that still has the old template.
fn same_template(view: &Store, old: &Service, new: &Service) -> Option<u64> {
    [Some(old.template), old.previous_template]
        .into_iter()
        .flatten()
        .find(|version| {
            view.template(&old.id, *version).is_some_and(|known| {
                *known.spec == new.spec.task
                    && known.endpoint.mode == new.spec.endpoint.mode
                    && known.endpoint.ports == new.ports
            })
        })
}
