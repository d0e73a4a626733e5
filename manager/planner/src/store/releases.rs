//! Releases of stacks in the store.

use super::{ChangeSet, Store};
use imbl::OrdMap;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::access::stack_of;
use wsw_api::gateway::labels::versions;
use wsw_api::object::Service;
use wsw_api::payload::Payload;
use wsw_api::release::{Part, Release, State, Step};
use wsw_api::spec::ServiceSpec;

/// A release with its services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredRelease {
    pub head: Arc<Release>,
    pub parts: OrdMap<String, Arc<Part>>,
}

impl StoredRelease {
    /// The specs that it sets, and while it may go back, those that it has replaced.
    pub fn specs(&self) -> impl Iterator<Item = &Arc<ServiceSpec>> {
        let may_go_back = self.head.state.is_in_progress();
        self.parts.values().flat_map(move |part| {
            let replaced = part.before.iter().filter(move |_| may_go_back);
            part.spec.iter().chain(replaced)
        })
    }

    /// True if one of its specs refers to the secret or config. Anybody can write the label with versions, so it
    /// counts only for those of the stack.
    pub fn uses(&self, payload: &Payload) -> bool {
        let is_own = stack_of(&payload.spec.annotations.labels) == Some(self.head.stack.as_str());
        self.specs().any(|spec| {
            (spec.task.container.payloads.iter()).any(|reference| reference.id == payload.id)
                || (is_own && versions(&spec.annotations.labels).any(|id| id == payload.id))
        })
    }
}

impl Store {
    /// All releases, ordered by stack and number.
    pub fn releases(&self) -> impl Iterator<Item = &StoredRelease> {
        self.releases.values()
    }

    /// The releases of a stack, the oldest first. A staged one is the last.
    pub fn releases_of(
        &self,
        stack: &str,
    ) -> impl DoubleEndedIterator<Item = &StoredRelease> + use<'_> {
        let all = (stack.to_owned(), 0)..=(stack.to_owned(), u64::MAX);
        self.releases.range(all).map(|(_, release)| release)
    }

    pub fn release(&self, stack: &str, number: u64) -> Option<&StoredRelease> {
        self.releases.get(&(stack.to_owned(), number))
    }

    /// The last release of a stack that has begun.
    pub fn last_release(&self, stack: &str) -> Option<&StoredRelease> {
        self.releases_of(stack)
            .rfind(|it| it.head.state != State::Staged)
    }

    /// The last release that has begun, of each stack.
    pub fn last_releases(&self) -> impl Iterator<Item = &Release> {
        let heads = self.releases().map(|it| &*it.head);
        let begun = heads.filter(|it| it.state != State::Staged);
        let last: BTreeMap<&str, &Release> = begun.map(|it| (it.stack.as_str(), it)).collect();
        last.into_values()
    }

    /// True unless all services that the releases of a stack name are gone.
    pub(crate) fn has_released_services(&self, stack: &str) -> bool {
        let mut names = self.releases_of(stack).rev().flat_map(|it| it.parts.keys());
        names.any(|name| self.service_in(stack, name).is_some())
    }

    /// Finds a service of a release. Its name may have passed to another stack since the release began.
    pub fn service_in(&self, stack: &str, name: &str) -> Option<&Arc<Service>> {
        let found = self.service_by_name(name);
        found.filter(|it| stack_of(&it.spec.annotations.labels) == Some(stack))
    }

    pub(super) fn put_release(
        &mut self,
        head: &Arc<Release>,
        parts: &[Arc<Part>],
        touched: &mut ChangeSet,
    ) {
        touched.stacks.insert(head.stack.clone());
        let key = (head.stack.clone(), head.number);
        let known = self.releases.get(&key).filter(|it| it.head.id == head.id);
        let mut all = known.map(|it| it.parts.clone()).unwrap_or_default();
        all.extend(parts.iter().map(|part| (part.name.clone(), part.clone())));
        let head = head.clone();
        self.releases
            .insert(key, StoredRelease { head, parts: all });
    }

    pub(super) fn remove_release(&mut self, stack: &str, number: u64, touched: &mut ChangeSet) {
        touched.stacks.insert(stack.to_owned());
        self.releases.remove(&(stack.to_owned(), number));
    }

    pub(super) fn set_release_step(
        &mut self,
        key: (String, u64),
        service: &str,
        step: Step,
        touched: &mut ChangeSet,
    ) {
        touched.stacks.insert(key.0.clone());
        let current = self.service_by_name(service).map(|it| it.spec.clone());
        let release = self.releases.get_mut(&key);
        let Some(part) = release.and_then(|it| it.parts.get_mut(service)) else {
            return;
        };
        let part = Arc::make_mut(part);
        if part.step == Step::Waiting {
            part.before = current;
        }
        part.step = step;
    }
}
