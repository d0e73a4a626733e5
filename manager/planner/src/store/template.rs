//! Templates in the store: creation, deletion, and the indexes of the payloads and volumes that they name.
//!
//! Invariant: a template exists as long as a task names it, or its service as the current or
//! previous one.

use super::{ChangeSet, Store, TemplateRow};
use std::sync::Arc;
use wsw_api::feature::Feature;
use wsw_api::id::{PayloadId, ServiceId};
use wsw_api::object::{Service, Template};

impl Store {
    /// Returns the templates that a service or one of its tasks still names.
    pub(crate) fn stored_templates(&self, id: ServiceId) -> impl Iterator<Item = &Arc<Template>> {
        let rows = self.templates.range((id, 0)..=(id, u64::MAX));
        rows.map(|(_, row)| &row.template)
    }

    /// Adds a template; one that exists stays as it is.
    pub(super) fn put_template(&mut self, template: &Arc<Template>) {
        let key = (template.service, template.version);
        if self.templates.contains_key(&key) {
            return;
        }
        self.volume_users.add(template);
        self.payload_templates
            .extend(payloads_of(template).map(|payload| (payload, key.0, key.1)));
        self.templates.insert(
            key,
            TemplateRow {
                template: template.clone(),
                tasks: 0,
            },
        );
    }

    /// Deletes a template that no task and no spec references.
    pub(super) fn drop_template(&mut self, key: (ServiceId, u64), touched: &mut ChangeSet) {
        if self.is_template_named(&key.0, key.1)
            || self.templates.get(&key).is_none_or(|row| row.tasks > 0)
        {
            return;
        }
        if let Some(row) = self.templates.remove(&key) {
            self.volume_users.remove(&row.template);
            let claims = self.claims_in(&row.template).into_iter();
            touched.claims.extend(claims.map(str::to_owned));
            for payload in payloads_of(&row.template) {
                self.payload_templates.remove(&(payload, key.0, key.1));
            }
        }
    }

    /// True if the service's spec or previous spec uses the template.
    fn is_template_named(&self, service: &ServiceId, version: u64) -> bool {
        self.services.get(service).is_some_and(|service| {
            service.template == version || service.previous_template == Some(version)
        })
    }

    /// True if a service that is not being removed uses the template by its spec or by a task that
    /// is to run. For earlier versions the previous spec and stopping tasks count, too, and all
    /// managers must agree.
    pub(super) fn is_template_needed(&self, service: &ServiceId, version: u64) -> bool {
        let Some(kept) = self
            .services
            .get(service)
            .filter(|service| !service.pending_delete)
        else {
            return false;
        };
        if self.knows(Feature::PayloadRotation) {
            let mut tasks = self.tasks_of_service(service);
            return kept.template == version
                || tasks.any(|task| task.template == version && task.is_runnable());
        }
        let has_live_task = || {
            self.tasks_of_service(service)
                .any(|task| task.template == version && task.status.state.is_live())
        };
        self.is_template_named(service, version) || has_live_task()
    }
}

/// Secrets and configs that the template refers to.
fn payloads_of(template: &Template) -> impl Iterator<Item = PayloadId> + '_ {
    let references = &template.spec.container.payloads;
    references.iter().map(|reference| reference.id)
}

/// Templates of the service's spec and previous spec.
pub(super) fn templates_of(service: &Service) -> impl Iterator<Item = (ServiceId, u64)> {
    let id = service.id;
    std::iter::once(service.template)
        .chain(service.previous_template)
        .map(move |version| (id, version))
}
