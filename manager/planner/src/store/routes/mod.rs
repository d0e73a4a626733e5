//! Routes of all services, as an index. A change costs as much as the routes that depend on it.
//!
//! Owns: which services are read again, and who gets a route that several of them name.
//! Invariants: the older service keeps a route, unless both belong to one stack. After [`Routes::refresh`] the
//! index equals one that is built from nothing.

mod own;
mod precedence;

pub(crate) use own::has_labels;
pub use own::{ServiceRoutes, wildcard_on_disk};
pub(crate) use precedence::Place;

use super::Store;
use super::pairs::Pairs;
use imbl::{OrdMap, OrdSet};
use own::{Asked, Lookup};
use precedence::Claim;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::feature::Feature;
use wsw_api::gateway::route::Tls;
use wsw_api::gateway::settings::CONFIG;
use wsw_api::gateway::traefik::{self, Defined};
use wsw_api::id::{PayloadId, ServiceId};
use wsw_api::spec::ServiceSpec;
use wsw_api::time::Time;

/// Something that the routes of a service depend on. All depend on settings, grants and the swarm's labels.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Input {
    /// Of a service, secret or config.
    Name(String),
    Defined(Defined),
}

/// See the module's documentation.
#[derive(Debug, Clone, Default)]
pub(crate) struct Routes {
    /// Services with labels for the gateway, and the times of their creation.
    specs: OrdMap<ServiceId, (Time, Arc<ServiceSpec>)>,
    definers: Pairs<Defined>,
    /// Services to read again.
    stale: OrdSet<ServiceId>,
    asked: OrdMap<ServiceId, Arc<Asked>>,
    readers: Pairs<Input>,
    claimants: Pairs<String>,
    /// Services by the hosts of their routes, and by the patterns that cover those.
    within: Pairs<String>,
    /// Services of stacks with grants, by the hosts of their routes.
    yielding: Pairs<String>,
    pub(crate) services: OrdMap<ServiceId, Arc<ServiceRoutes>>,
    /// These three name the services whose routes have each key.
    pub(crate) targets: Pairs<ServiceId>,
    pub(crate) hosts: Pairs<(String, Tls)>,
    pub(crate) pages: Pairs<PayloadId>,
}

impl Store {
    /// Returns the routes. With `changed` they are as if a service had this spec, and were the newest one.
    pub(crate) fn routes(&self, changed: Option<(ServiceId, &ServiceSpec)>) -> Routes {
        let mut routes = self.routes.clone();
        if let Some((id, spec)) = changed {
            routes.set(id, Some((Time(u64::MAX), Arc::new(spec.clone()))));
        }
        routes.refresh(self);
        routes
    }

    /// Keeps the result, so that no reader has to do the work.
    pub(super) fn refresh_routes(&mut self) {
        if !self.routes.stale.is_empty() {
            self.routes = self.routes(None);
        }
    }
}

fn put<V: Clone>(map: &mut OrdMap<ServiceId, V>, id: ServiceId, new: Option<V>) -> Option<V> {
    match new {
        Some(new) => map.insert(id, new),
        None => map.remove(&id),
    }
}

impl Routes {
    fn spec(&self, id: ServiceId) -> Option<&ServiceSpec> {
        self.specs.get(&id).map(|(_, spec)| &**spec)
    }

    /// Sets or removes the spec of a service.
    pub(super) fn set(&mut self, id: ServiceId, new: Option<(Time, Arc<ServiceSpec>)>) {
        let new = new.filter(|(_, spec)| has_labels(spec));
        if new.is_none() && !self.specs.contains_key(&id) {
            return;
        }
        let old = put(&mut self.specs, id, new.clone());
        let [old, new] = [old, new].map(|own| {
            let defined = own.map(|(_, spec)| traefik::defined(&spec.annotations.labels));
            defined.unwrap_or_default()
        });
        for name in old.union(&new) {
            (self.stale).extend(self.readers.get(Input::Defined(name.clone())));
        }
        self.definers.replace(id, old, new);
        self.stale.insert(id);
    }

    /// Notes that a service, secret or config with this name has come, gone or changed.
    pub(super) fn outdate(&mut self, name: &str) {
        if name == CONFIG {
            return self.outdate_all();
        }
        // A route may have the earlier version `NAME.v1` of what it names.
        let newest = name.rsplit_once(".v").map(|(newest, _)| newest);
        for name in [name].into_iter().chain(newest) {
            (self.stale).extend(self.readers.get(Input::Name(name.to_owned())));
        }
    }

    pub(super) fn outdate_all(&mut self) {
        self.stale.extend(self.specs.keys().copied());
    }

    fn refresh(&mut self, view: &Store) {
        if self.stale.is_empty() {
            return;
        }
        let mut stale = BTreeSet::from_iter(std::mem::take(&mut self.stale));
        let mut read = match view.gateway_settings() {
            Ok(settings) if view.knows(Feature::Gateway) => {
                Lookup::read((view, &*self), &settings, stale.iter().copied())
            }
            _ => BTreeMap::new(),
        };
        let (mut contested, mut changed) = (Vec::new(), BTreeSet::new());
        for id in &stale {
            let new = read.remove(id).map(Arc::new);
            let old = put(&mut self.asked, *id, new.clone());
            let [old, new] = [old, new].map(Option::unwrap_or_default);
            (self.readers).replace(*id, old.inputs.clone(), new.inputs.clone());
            self.claimants.replace(*id, old.claims(), new.claims());
            contested.extend(old.claims().chain(new.claims()));
            self.within.replace(*id, old.patterns(), new.patterns());
            self.yielding.replace(*id, old.yielding(), new.yielding());
            if old.routes.routes != new.routes.routes || old.hosts != new.hosts {
                for own in [&old, &new] {
                    changed.extend(own.patterns().map(|it| (it, own.guarded.clone())));
                }
            }
        }

        // The routes of other stacks above a changed one get other exceptions.
        for (pattern, stack) in changed {
            for id in self.yielding.get(pattern) {
                let asked = self.asked.get(&id).filter(|it| it.guarded != stack);
                if let Some(asked) = asked.filter(|_| stale.insert(id)) {
                    contested.extend(asked.claims());
                }
            }
        }

        let mut by_age = Vec::from_iter(self.rivals(stale, contested));
        let (specs, mut claims) = (self.specs.clone(), BTreeMap::new());
        by_age.sort_by_key(|id| specs.get(id).map(|(created, _)| *created));
        for id in by_age {
            let granted = (self.asked.get(&id).zip(specs.get(&id))).map(|(asked, (_, spec))| {
                let mut own = self.yielded(view, asked);
                own.claim(spec, &mut claims);
                Arc::new(own)
            });
            self.publish(id, granted);
        }
    }

    /// Returns what the routes of others leave of those that a service asks for.
    fn yielded(&self, view: &Store, asked: &Asked) -> ServiceRoutes {
        let mut own = asked.routes.clone();
        if let Some(grants) = asked.guarded.as_ref().and_then(|it| view.grants().get(it)) {
            let near = asked.yielding().flat_map(|host| self.within.get(host));
            let others = BTreeSet::from_iter(near).into_iter();
            let others = others.filter_map(|id| self.asked.get(&id));
            let others = others.filter(|it| it.guarded != asked.guarded);
            let routes = others.flat_map(|it| &it.routes.routes);
            own.yield_to(&Vec::from_iter(routes.flat_map(Claim::of_route)), grants);
            own.limit_exceptions();
        }
        own
    }

    /// Adds the services that ask for one of these routes, and those that compete with them in turn.
    fn rivals(&self, mut all: BTreeSet<ServiceId>, mut open: Vec<String>) -> BTreeSet<ServiceId> {
        let mut seen = BTreeSet::new();
        while let Some(name) = open.pop() {
            if seen.insert(name.clone()) {
                for id in self.claimants.get(name).filter(|id| all.insert(*id)) {
                    open.extend(self.asked.get(&id).into_iter().flat_map(|it| it.claims()));
                }
            }
        }
        all
    }

    fn publish(&mut self, id: ServiceId, new: Option<Arc<ServiceRoutes>>) {
        let old = put(&mut self.services, id, new.clone());
        let [old, new] = [old, new].map(Option::unwrap_or_default);
        self.targets.replace(id, old.targets(id), new.targets(id));
        self.hosts.replace(id, old.hosts(), new.hosts());
        self.pages.replace(id, old.pages(), new.pages());
    }

    /// Panics unless it has the content of an index that was built anew.
    #[cfg(test)]
    pub(super) fn assert_equals(&self, rebuilt: &Self) {
        let content = |all: &Self| {
            let rows = all.services.iter();
            Vec::from_iter(rows.map(|(id, own)| {
                (
                    *id,
                    own.routes.clone(),
                    own.errors.clone(),
                    own.warnings.clone(),
                )
            }))
        };
        assert_eq!(content(self), content(rebuilt));
        assert_eq!(self.definers, rebuilt.definers);
        assert_eq!(self.readers, rebuilt.readers);
        assert_eq!(self.claimants, rebuilt.claimants);
        assert_eq!(self.within, rebuilt.within);
        assert_eq!(self.yielding, rebuilt.yielding);
        assert_eq!(self.targets, rebuilt.targets);
        assert_eq!(self.hosts, rebuilt.hosts);
        assert_eq!(self.pages, rebuilt.pages);
    }
}
