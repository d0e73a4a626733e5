//! The services that may name a volume, and the claims that a service may name.
//!
//! Invariant: both answers leave nothing out. They may have more, because a name with placeholders is known
//! only by its beginning.

use super::Store;
use super::pairs::Pairs;
use std::collections::BTreeSet;
use std::ops::Bound;
use wsw_api::id::ServiceId;
use wsw_api::labels;
use wsw_api::object::Template;

/// What a template says about the name of a volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Name {
    Whole(String),
    Beginning(String),
}

/// Templates by the names of their volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct VolumeUsers(Pairs<Name, (ServiceId, u64)>);

fn names(template: &Template) -> impl Iterator<Item = Name> {
    let container = &template.spec.container;
    let mounts = container.mounts.iter().filter(|it| it.is_plain_volume());
    let stores = labels::volumes(&container.labels).map(|(_, name)| name);
    (mounts.map(|it| it.source.as_str()).chain(stores)).map(|source| {
        let name = source.replace("{{.Service.Name}}", &template.annotations.name);
        match name.split_once("{{") {
            None => Name::Whole(name),
            Some((beginning, _)) => Name::Beginning(beginning.trim_end().to_owned()),
        }
    })
}

impl VolumeUsers {
    pub(super) fn add(&mut self, template: &Template) {
        (self.0).replace((template.service, template.version), [], names(template));
    }

    pub(super) fn remove(&mut self, template: &Template) {
        (self.0).replace((template.service, template.version), names(template), []);
    }
}

impl Store {
    /// Services that may name a volume, also by an earlier template.
    pub(crate) fn volume_users(&self, name: &str) -> BTreeSet<ServiceId> {
        let beginnings = (0..=name.len()).filter_map(|end| name.get(..end));
        let keys = beginnings.map(|text| Name::Beginning(text.to_owned()));
        let keys = keys.chain([Name::Whole(name.to_owned())]);
        let templates = keys.flat_map(|key| self.volume_users.0.get(key));
        let slot = (self.volume_claim(name)).and_then(|claim| claim.anonymous.as_ref());
        let services = templates.map(|(service, _)| service);
        services.chain(slot.map(|it| it.service)).collect()
    }

    /// Claims that any template of a service may name, and those of its anonymous volumes.
    pub(crate) fn claims_named_by(&self, service: ServiceId) -> impl Iterator<Item = &str> {
        let rows = self.templates.range((service, 0)..=(service, u64::MAX));
        let anonymous = self.anonymous_claims(service, None);
        rows.flat_map(|(_, row)| self.claims_in(&row.template))
            .chain(anonymous.map(|claim| claim.name.as_str()))
    }

    pub(super) fn claims_in(&self, template: &Template) -> Vec<&str> {
        let mut all = Vec::new();
        for name in names(template) {
            let (Name::Whole(text) | Name::Beginning(text)) = &name;
            let later = (self.volumes).range((Bound::Included(text.clone()), Bound::Unbounded));
            let later = later.map(|(claim, _)| claim.as_str());
            all.extend(later.take_while(|claim| match name {
                Name::Whole(_) => claim == text,
                Name::Beginning(_) => claim.starts_with(text.as_str()),
            }));
        }
        all
    }
}
