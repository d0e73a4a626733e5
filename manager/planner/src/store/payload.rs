//! Payloads (secrets and configs) in the store: reads, the three changes, and their users.
//!
//! Invariants: a name is unique within its kind; a payload with users is not removed.

use super::{ChangeSet, Store};
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::id::{PayloadId, ServiceId};
use wsw_api::payload::{Payload, PayloadKind};
use wsw_api::spec::Annotations;

impl Store {
    /// All secrets and configs, by id.
    pub fn payloads(&self) -> impl Iterator<Item = &Arc<Payload>> + '_ {
        self.payloads.values()
    }

    /// One secret or config.
    pub fn payload(&self, id: &PayloadId) -> Option<&Arc<Payload>> {
        self.payloads.get(id)
    }

    /// The secret or config of this name.
    pub fn payload_by_name(&self, kind: PayloadKind, name: &str) -> Option<&Arc<Payload>> {
        self.payload_names
            .get(&(kind, Arc::from(name)))
            .and_then(|id| self.payloads.get(id))
    }

    /// All versions of a family, by id.
    pub(crate) fn payload_versions<'a>(
        &'a self,
        kind: PayloadKind,
        family: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Payload>> {
        self.payloads
            .values()
            .filter(move |payload| payload.kind == kind && payload.family == family)
    }

    /// New versions to which the services of earlier ones have not been updated yet.
    pub(crate) fn payload_rollovers(&self) -> impl Iterator<Item = &Arc<Payload>> + '_ {
        self.payload_rollovers
            .iter()
            .filter_map(|id| self.payloads.get(id))
    }

    /// Services with a template that refers to the payload, old templates included.
    pub(crate) fn payload_services(&self, id: &PayloadId) -> BTreeSet<ServiceId> {
        self.payload_templates(id)
            .map(|(service, _)| service)
            .collect()
    }

    /// Names of the services whose spec or running tasks use the payload, sorted.
    /// Terminated tasks and services that are being removed do not count: otherwise their history would
    /// prevent the removal of a secret that nothing reads any more.
    pub fn payload_users(&self, id: &PayloadId) -> Vec<String> {
        let names: BTreeSet<&str> = self
            .payload_templates(id)
            .filter(|(service, version)| self.is_template_needed(service, *version))
            .filter_map(|(service, _)| Some(self.services.get(&service)?.name()))
            .collect();
        names.into_iter().map(str::to_owned).collect()
    }

    /// SwarmKit's reason why the payload cannot be removed; none if it has no users.
    pub(crate) fn payload_in_use(&self, id: &PayloadId) -> Option<String> {
        let payload = self.payloads.get(id)?;
        let users = self.payload_users(id);
        let noun = match users.len() {
            0 => return None,
            1 => "service",
            _ => "services",
        };
        Some(format!(
            "{} '{}' is in use by the following {noun}: {}",
            payload.kind.as_str(),
            payload.name(),
            users.join(", ")
        ))
    }

    fn payload_templates(&self, id: &PayloadId) -> impl Iterator<Item = (ServiceId, u64)> + '_ {
        let first = (*id, ServiceId::from_bytes([0; 16]), 0);
        let last = (*id, ServiceId::from_bytes([u8::MAX; 16]), u64::MAX);
        self.payload_templates
            .range(first..=last)
            .map(|(_, service, version)| (*service, *version))
    }

    pub(super) fn put_payload(&mut self, payload: &Payload, touched: &mut ChangeSet) {
        if self.is_payload_name_taken(payload.kind, payload.name(), &payload.id) {
            return;
        }
        let old = self.payloads.get(&payload.id).map(|old| old.meta);
        let mut payload = payload.clone();
        payload.meta = self.stamp(old);
        self.replace_payload(payload, touched);
    }

    pub(super) fn describe_payload(
        &mut self,
        id: &PayloadId,
        annotations: &Annotations,
        rollover: bool,
        touched: &mut ChangeSet,
    ) {
        let Some(old) = self.payloads.get(id).cloned() else {
            return;
        };
        if self.is_payload_name_taken(old.kind, &annotations.name, id) {
            return;
        }
        let mut payload = (*old).clone();
        payload.rollover = rollover;
        // The end of a rollover keeps the version: otherwise the next write of a user who has just
        // created the payload would be "out of sequence".
        if payload.spec.annotations != *annotations {
            payload.spec.annotations = annotations.clone();
            payload.meta = self.stamp(Some(old.meta));
        }
        self.replace_payload(payload, touched);
    }

    pub(super) fn remove_payload(&mut self, id: &PayloadId, touched: &mut ChangeSet) {
        if self.payload_in_use(id).is_some() {
            return;
        }
        if let Some(old) = self.payloads.remove(id) {
            self.unindex_payload(&old);
            touched.payloads.insert(*id);
        }
    }

    fn is_payload_name_taken(&self, kind: PayloadKind, name: &str, own: &PayloadId) -> bool {
        self.payload_by_name(kind, name)
            .is_some_and(|other| other.id != *own)
    }

    fn replace_payload(&mut self, payload: Payload, touched: &mut ChangeSet) {
        if let Some(old) = self.payloads.get(&payload.id).cloned() {
            self.unindex_payload(&old);
        }
        touched.payloads.insert(payload.id);
        self.insert_payload(Arc::new(payload));
    }

    /// Adds a row and its index entries.
    pub(super) fn insert_payload(&mut self, payload: Arc<Payload>) {
        self.routes.outdate(payload.name());
        self.payload_names
            .insert((payload.kind, payload.name().into()), payload.id);
        if payload.rollover {
            self.payload_rollovers.insert(payload.id);
        }
        self.payloads.insert(payload.id, payload);
    }

    fn unindex_payload(&mut self, payload: &Payload) {
        self.routes.outdate(payload.name());
        self.payload_names
            .remove(&(payload.kind, Arc::from(payload.name())));
        self.payload_rollovers.remove(&payload.id);
    }
}
