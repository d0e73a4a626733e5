//! What the names in the labels of a service stand for, now and whenever they are looked up again.
//!
//! Invariant: `keys` in the stack `pay` means `pay_keys` only if no other stack with grants has that name. Its users
//! could have taken it before `pay` existed.

use super::Store;
use std::sync::Arc;
use wsw_api::access::{Grant, Kind, Name, stack_of};
use wsw_api::labels::Labels;
use wsw_api::object::Service;
use wsw_api::payload::PayloadKind;

impl Store {
    /// Returns the stack with grants that owns an object, unless that is the given stack.
    pub(crate) fn other_owner(&self, stack: Option<&str>, name: &Name) -> Option<&str> {
        (self.guarded(self.owner(name))).filter(|owner| Some(*owner) != stack)
    }

    /// Returns the name of the service, secret or config that a label means. One of the stack comes first.
    pub(crate) fn full_name(&self, stack: Option<&str>, kind: Kind, given: &str) -> String {
        let Some(stack) = stack else {
            return given.to_owned();
        };
        let name = Name::new(kind, format!("{stack}_{given}"));
        let has_payload = |kind| self.payload_by_name(kind, &name.name).is_some();
        let exists = match kind {
            Kind::Secret => has_payload(PayloadKind::Secret),
            Kind::Config => has_payload(PayloadKind::Config),
            _ => self.service_by_name(&name.name).is_some(),
        };
        let is_meant = exists
            && (self.other_owner(Some(stack), &name).is_none()
                || self.is_granted(stack, &Grant::Share(name.clone())));
        match is_meant {
            true => name.name,
            false => given.to_owned(),
        }
    }

    /// Finds the service that a label names, if the stack may use it now.
    pub(crate) fn service_of_label(
        &self,
        stack: Option<&str>,
        given: &str,
    ) -> Option<&Arc<Service>> {
        let name = Name::new(Kind::Service, self.full_name(stack, Kind::Service, given));
        let is_allowed = (self.guarded(stack)).is_none_or(|stack| self.may_use(stack, &name));
        self.service_by_name(&name.name).filter(|_| is_allowed)
    }

    /// Returns the stacks with grants whose tasks join the service with this name, or will once it exists. Tasks of
    /// an earlier template count, too.
    pub(crate) fn joining_stacks<'a>(&'a self, partner: &'a str) -> impl Iterator<Item = &'a str> {
        let templates = self.templates.values().map(|row| &row.template);
        templates
            .filter(move |it| it.spec.container.joins().any(|name| name == partner))
            .filter(|it| self.is_template_needed(&it.service, it.version))
            .filter_map(|it| self.guarded_stack(&it.service))
    }

    /// True unless two objects are of different stacks, of which one has grants.
    pub(crate) fn has_same_owner(&self, one: &Labels, other: &Labels) -> bool {
        self.guarded(stack_of(one)) == self.guarded(stack_of(other))
    }
}
