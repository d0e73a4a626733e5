//! Dependencies of one worker's tasks: templates, payloads and registry credentials.
//!
//! Owns: the choice of what a task needs and its worker does not have yet.
//! Invariants: a dependency is sent in the same set as the first task that needs it, and once only.
//! Both sides delete a template with its last task, a payload with the last template that refers to
//! it, and credentials with the last template of their service.
//! Never: sends a payload to a node without a wanted task that refers to it.

use super::frames::Frames;
use crate::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::id::{PayloadId, ServiceId};
use wsw_api::labels::{ALLOW_OUTBOUND, COPY_ALLOW};
use wsw_api::log;
use wsw_api::object::Template;
use wsw_api::outside::{self, Outside};
use wsw_api::payload::{AssignedPayload, Payload};
use wsw_api::registry::RegistryAuth;
use wsw_api::task::Task;

/// Dependencies that the worker has.
#[derive(Debug, Default)]
pub(super) struct Dependencies {
    templates: BTreeMap<(ServiceId, u64), SentTemplate>,
    payloads: BTreeSet<PayloadId>,
    auths: BTreeMap<ServiceId, Option<RegistryAuth>>,
}

/// Template that the worker has.
#[derive(Debug, Default)]
struct SentTemplate {
    /// Number of sent tasks that name it.
    tasks: u32,
    /// Payloads that it refers to.
    payloads: Vec<PayloadId>,
}

impl Dependencies {
    /// Adds a task that the worker does not have, and sends what it needs.
    pub(super) fn add(&mut self, view: &Store, task: &Task, frames: &mut Frames) {
        self.send_auth(view, task.service, frames);
        let key = (task.service, task.template);
        let sent = self.templates.entry(key).or_default();
        sent.tasks += 1;
        if sent.tasks == 1
            && let Some(template) = view.template(&key.0, key.1)
        {
            sent.payloads = referenced(template);
            let bytes = crate::encoding::size(&**template);
            let frame = frames.for_dependency(bytes);
            frame.templates.push(dispatched(view, template));
        }
        if !task.is_runnable() {
            return;
        }
        for id in &sent.payloads {
            // Always found: the payload of a task that runs or is to run cannot be removed.
            let Some(payload) = view.payload(id) else {
                continue;
            };
            if self.payloads.insert(*id) {
                let frame = frames.for_dependency(payload.spec.data.reveal().len());
                frame.payloads.push(assigned(payload));
            }
        }
    }

    /// Sends credentials with the first task of a service, and again after a change.
    fn send_auth(&mut self, view: &Store, service: ServiceId, frames: &mut Frames) {
        let auth = view.registry_auth(&service).and_then(|row| row.current);
        let known = self.auths.get(&service).cloned().flatten();
        if auth == known {
            return;
        }
        let bytes = auth.as_ref().map_or(0, RegistryAuth::size);
        let frame = frames.for_dependency(bytes);
        frame.auths.push((service, auth.clone()));
        self.auths.insert(service, auth);
    }

    /// Removes a task, and forgets what only this task needed.
    pub(super) fn remove(&mut self, service: ServiceId, template: u64) {
        let key = (service, template);
        let Some(sent) = self.templates.get_mut(&key) else {
            return;
        };
        sent.tasks = sent.tasks.saturating_sub(1);
        if sent.tasks > 0 {
            return;
        }
        let released = std::mem::take(&mut sent.payloads);
        self.templates.remove(&key);
        for id in released {
            let mut others = self.templates.values();
            if !others.any(|other| other.payloads.contains(&id)) {
                self.payloads.remove(&id);
            }
        }
        if !self.templates.keys().any(|(owner, _)| *owner == service) {
            self.auths.remove(&service);
        }
    }
}

fn referenced(template: &Template) -> Vec<PayloadId> {
    let references = template.spec.container.payloads.iter();
    references.map(|reference| reference.id).collect()
}

fn assigned(payload: &Payload) -> Arc<AssignedPayload> {
    Arc::new(AssignedPayload {
        id: payload.id,
        kind: payload.kind,
        name: payload.name().to_owned(),
        data: payload.spec.data.clone(),
        templated: payload.spec.templated,
    })
}

/// Returns a template as nodes get it. The tasks of a copy keep their logs to themselves, and open no connections.
fn dispatched(view: &Store, template: &Arc<Template>) -> Arc<Template> {
    let mut shown = template.clone();
    let has_receiver =
        || log::driver(template.spec.log_driver.as_ref()).is_ok_and(|it| it.receiver.is_some());
    if !view.allows(Outside::Logs) && has_receiver() {
        Arc::make_mut(&mut Arc::make_mut(&mut shown).spec).log_driver = None;
    }
    if !view.allows(Outside::Outbound) {
        let shown = Arc::make_mut(&mut shown);
        (shown.annotations.labels).insert(COPY_ALLOW.into(), outside::NONE.into());
        (Arc::make_mut(&mut shown.spec).container.labels).remove(ALLOW_OUTBOUND);
    }
    shown
}
