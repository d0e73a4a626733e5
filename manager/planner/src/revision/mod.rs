//! Revisions of a service: the ports, template and guards that follow from a new spec.
//!
//! Owns: the versions of templates, for both API writes and the planner's own rollbacks.
//! Invariant: a template is immutable; equal content (task spec and endpoint with its numbers) is
//! the same version.

mod guards;
pub(crate) mod ports;

pub(crate) use guards::guards;

use crate::{Store, kept};
use std::sync::Arc;
use wsw_api::entry::{Change, Guard};
use wsw_api::error::Result;
use wsw_api::id::ServiceId;
use wsw_api::object::{Service, Template, UpdateState, UpdateStatus};
use wsw_api::registry::AuthFrom;
use wsw_api::spec::EndpointSpec;
use wsw_api::time::Time;

/// Replaces a service with one of another spec: allocates its ports and finds or creates its
/// template.
pub(crate) fn replace(
    view: &Store,
    old: &Arc<Service>,
    mut service: Service,
) -> Result<(Vec<Guard>, Vec<Change>)> {
    let id = old.id;
    if service.spec.endpoint != old.spec.endpoint {
        ports::check(view, &service.spec.endpoint, Some(&id))?;
    }
    service.ports = ports::allocate(view, &service.spec.endpoint, &old.ports)?;
    service.previous_template = match &service.previous_spec {
        None => None,
        Some(spec) if spec.task != old.spec.task || spec.endpoint != old.spec.endpoint => {
            old.previous_template
        }
        Some(_) => Some(old.template),
    };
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
        // The write changes no task: an update in progress continues, and one that has failed in a stage
        // stays paused.
        let status = old.update_status.clone();
        service.update_status = status.filter(|status| {
            status.state.is_in_progress() || old.is_staged() || old.way_back().is_some()
        });
    }
    let mut guards = vec![
        Guard::ServiceExists(id),
        Guard::ServiceVersion(id, old.meta.version),
    ];
    guards.extend(self::guards(view, &service)?);
    changes.push(Change::PutService(Box::new(service)));
    Ok((guards, changes))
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
        spec: kept::for_rollback(&previous, &old.spec),
        previous_spec: None,
        update_status: Some(rollback_status(now, message)),
        ..(**old).clone()
    };
    crate::access::check_service(view, Some(&old.spec), &service.spec)?;
    let (guards, mut changes) = replace(view, old, service)?;
    if let Some(auth) = view.registry_auth(&old.id) {
        changes.push(Change::RegistryAuth {
            service: old.id,
            auth: Arc::new(auth.next(None, AuthFrom::PreviousSpec)),
        });
    }
    Ok(Some((guards, changes)))
}

pub(crate) fn rollback_status(now: Time, message: &str) -> UpdateStatus {
    UpdateStatus {
        state: UpdateState::RollbackStarted,
        started_at: now,
        completed_at: None,
        message: message.to_owned(),
        progress: None,
    }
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
