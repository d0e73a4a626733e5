//! The routes of one service, from its labels and from what these name.
//!
//! Invariant: every name that is looked up is recorded as an [`Input`], whether or not it is found.

use super::super::Store;
use super::precedence::{Claim, reach};
use super::{Input, Routes};
use std::cell::{LazyCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::access::{Grant, Kind, identity};
use wsw_api::automation::STACK;
use wsw_api::gateway::labels::{self, Owner};
use wsw_api::gateway::route::{Matcher, Route, Rule, Target, Tls};
use wsw_api::gateway::settings::{Acme, Serving, Settings};
use wsw_api::gateway::traefik::{self, Defined, Services, Translator};
use wsw_api::gateway::{DEFAULT_PORT, host};
use wsw_api::id::{PayloadId, ServiceId};
use wsw_api::labels::{Labels, OFFLINE_SECRETS};
use wsw_api::offline::Offline;
use wsw_api::payload::{Payload, PayloadKind, VERSION_OF};
use wsw_api::spec::{Protocol, ServiceSpec};

/// Encoded size of one service's routes, which travel as one row.
const MAX_ROUTES_BYTES: usize = 1 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceRoutes {
    pub routes: Vec<Route>,
    /// Why some labels give no route: they are not valid, or another service has it.
    pub errors: Vec<String>,
    /// Labels without effect.
    pub warnings: Vec<String>,
    /// Raft index of the reading. A secret or page may have changed while the routes have not.
    index: u64,
}

/// The routes that a service asks for, before others claim theirs.
#[derive(Debug, Default)]
pub(super) struct Asked {
    pub(super) routes: ServiceRoutes,
    pub(super) inputs: BTreeSet<Input>,
    /// Its stack, if that has grants.
    pub(super) guarded: Option<String>,
    /// Hosts whose requests its routes may get. It is empty while no stack has grants, as nobody yields then.
    pub(super) hosts: BTreeSet<String>,
}

impl Asked {
    pub(super) fn claims(&self) -> impl Iterator<Item = String> {
        self.routes.routes.iter().flat_map(claimed)
    }

    /// Hosts on which its routes yield to those of others.
    pub(super) fn yielding(&self) -> impl Iterator<Item = String> {
        let hosts = self.hosts.iter().filter(|_| self.guarded.is_some());
        hosts.cloned()
    }

    /// Its hosts, and the patterns that cover them.
    pub(super) fn patterns(&self) -> impl Iterator<Item = String> {
        self.hosts.iter().flat_map(|name| {
            let fixed = [name.clone(), host::ANY.to_owned()];
            fixed.into_iter().chain(host::wildcard(name))
        })
    }
}

/// Access to the state for the reading of routes.
pub(super) struct Lookup<'a> {
    view: &'a Store,
    all: &'a Routes,
    inputs: RefCell<BTreeSet<Input>>,
}

impl<'a> Lookup<'a> {
    /// Returns nothing for a service without labels for the gateway.
    pub(super) fn read(
        (view, all): (&'a Store, &'a Routes),
        settings: &Settings,
        services: impl Iterator<Item = ServiceId>,
    ) -> BTreeMap<ServiceId, Asked> {
        let inputs = RefCell::default();
        let lookup = Self { view, all, inputs };
        let translator = Translator::new(&settings.traefik, &lookup);
        let granted = LazyCell::new(|| Claim::of_grants(view));
        let read = |id| {
            let spec = all.spec(id)?;
            let mut routes = ServiceRoutes::read(&lookup, id, spec, &translator);
            routes.refuse_loops(&settings.serving, |target| {
                let stored = || view.service(&target).map(|it| &*it.spec);
                let own = Some(spec).filter(|_| target == id).or_else(stored);
                own.is_some_and(|it| it.task.host_network)
            });
            let guarded = view.guarded(stack(spec));
            if let Some(grants) = guarded.and_then(|stack| view.grants().get(stack)) {
                routes.yield_to(&granted, grants);
            }
            routes.warn_of_wildcards(view, spec, &settings.acme);
            let contested = routes.routes.iter().filter(|_| !view.grants().is_empty());
            let hosts = contested.flat_map(reach).map(str::to_owned).collect();
            let asked = Asked {
                routes,
                inputs: lookup.inputs.take(),
                guarded: guarded.map(str::to_owned),
                hosts,
            };
            Some((id, asked))
        };
        services.filter_map(read).collect()
    }

    fn note(&self, stack: Option<&str>, name: &str) {
        (self.inputs.borrow_mut()).extend(full_names(stack, name).map(Input::Name));
    }
}

impl Services for Lookup<'_> {
    fn labels(&self, service: ServiceId) -> Option<(&Labels, Option<u16>)> {
        let spec = self.all.spec(service)?;
        Some((&spec.annotations.labels, only_port(spec)))
    }

    fn definers(&self, name: Defined) -> Vec<ServiceId> {
        let found = self.all.definers.get(name.clone()).collect();
        self.inputs.borrow_mut().insert(Input::Defined(name));
        found
    }

    fn find(&self, stack: Option<&str>, host: &str) -> Option<ServiceId> {
        let (view, name) = (self.view, host.strip_prefix("tasks.").unwrap_or(host));
        self.note(stack, name);
        view.service_of_label(stack, name).map(|it| it.id)
    }

    /// What a stack with grants defines counts for no other, and it uses what others define only if that is
    /// shared.
    fn may_use(&self, user: ServiceId, owner: ServiceId) -> bool {
        let Some((user, owner)) = self.all.spec(user).zip(self.all.spec(owner)) else {
            return false;
        };
        let share = || Grant::share(Kind::Service, &owner.annotations.name);
        match self.view.guarded(stack(user)) {
            _ if stack(user) == stack(owner) => true,
            Some(own) => self.view.is_granted(own, &share()),
            None => self.view.guarded(stack(owner)).is_none(),
        }
    }
}

/// True if a service has labels that may describe a route.
pub(crate) fn has_labels(spec: &ServiceSpec) -> bool {
    let own = &spec.annotations.labels;
    own.keys()
        .any(|name| name.starts_with(wsw_api::labels::HTTP_PREFIX))
        || traefik::has_labels(own)
}

fn stack(spec: &ServiceSpec) -> Option<&str> {
    spec.annotations.labels.get(STACK).map(String::as_str)
}

/// What a name in a label may mean: an object of the stack, or else one with this full name.
fn full_names(stack: Option<&str>, name: &str) -> impl Iterator<Item = String> {
    let own = stack.map(|stack| format!("{stack}_{name}"));
    own.into_iter().chain([name.to_owned()])
}

impl Store {
    /// Finds the secret or config that a label of a service names: the version that a release has chosen, unless
    /// a user has stored a later one for all its services.
    pub(crate) fn payload_of_label(
        &self,
        spec: &ServiceSpec,
        kind: PayloadKind,
        name: &str,
    ) -> Option<&Payload> {
        let newest = self.newest_of_label(spec, kind, name)?;
        let is_earlier = |it: &&Payload| {
            (it.kind, &it.family) == (kind, &newest.family)
                && (it.name().strip_prefix(newest.name())).is_some_and(|it| it.starts_with(".v"))
        };
        let chosen = labels::versions(&spec.annotations.labels)
            .filter_map(|id| Some(&**self.payload(&id)?))
            .find(is_earlier);
        let Some(chosen) = chosen else {
            return Some(newest);
        };

        let replaced = self.payload_versions(kind, &newest.family).map(|it| &**it);
        let all = replaced.filter(is_earlier).chain([newest]);
        let by_hand = all.filter(|it| it.spec.annotations.labels.contains_key(VERSION_OF));
        by_hand.chain([chosen]).max_by_key(|it| it.version)
    }

    /// Finds the version that has the name in a label now.
    pub(crate) fn newest_of_label(
        &self,
        spec: &ServiceSpec,
        kind: PayloadKind,
        name: &str,
    ) -> Option<&Payload> {
        let name = self.full_name(stack(spec), kind.into(), name);
        self.payload_by_name(kind, &name).map(|it| &**it)
    }
}

/// Returns the target of a service's published TCP ports, if they have one.
fn only_port(spec: &ServiceSpec) -> Option<u16> {
    let published = spec.endpoint.ports.iter();
    let published = published.filter(|port| port.protocol == Protocol::Tcp);
    let mut targets: BTreeSet<u16> = published.map(|port| port.target).collect();
    targets.pop_first().filter(|_| targets.is_empty())
}

/// Returns the warning for a service that stores the key of this host on its nodes.
pub fn wildcard_on_disk(host: &str) -> String {
    format!(
        "label {OFFLINE_SECRETS}: the certificate of {host} is a wildcard, and its key is stored on the disk of each node with a task"
    )
}

impl ServiceRoutes {
    /// Services that get its requests, and its owner, whose name is in logs and metrics.
    pub(crate) fn targets(&self, owner: ServiceId) -> impl Iterator<Item = ServiceId> {
        let all = self.routes.iter().flat_map(Route::targets);
        let owner = (!self.routes.is_empty()).then_some(owner);
        all.map(|target| target.service).chain(owner)
    }

    /// Hosts that need a certificate, with the source that their route names.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = (String, Tls)> {
        self.routes.iter().flat_map(|route| {
            let names = route.hosts().into_iter();
            (names.filter(|name| !host::is_address(name)))
                .filter_map(move |name| Some((name.to_owned(), route.tls.clone()?)))
        })
    }

    pub(crate) fn pages(&self) -> impl Iterator<Item = PayloadId> {
        self.routes.iter().filter_map(|route| route.error_page)
    }

    fn read(
        lookup: &Lookup<'_>,
        id: ServiceId,
        spec: &ServiceSpec,
        translator: &Translator<'_>,
    ) -> Self {
        let view = lookup.view;
        let owner = Owner {
            service: id,
            labels: &spec.annotations.labels,
            port: only_port(spec).unwrap_or(DEFAULT_PORT),
            payload: &|kind, name| {
                lookup.note(stack(spec), name);
                (view.payload_of_label(spec, kind, name)).filter(|it| view.may_read(spec, it))
            },
            find_service: &|host| lookup.find(stack(spec), host),
        };
        let mut own = Self {
            index: view.index(),
            ..Self::default()
        };
        match labels::routes(owner) {
            Ok(routes) => own.routes = routes,
            Err(error) => own.errors.push(error.message),
        }
        let (routes, warnings) = translator.routes(id, &labels::tls(owner).unwrap_or(Tls::Auto));
        own.routes.extend(routes);
        own.warnings = warnings;
        let guarded = view.guarded(stack(spec));
        for route in &mut own.routes {
            route.stack = guarded.map(|stack| identity(stack, view.generation(stack)));
        }
        if crate::encoding::size(&own.routes) > MAX_ROUTES_BYTES {
            let why = format!("the routes of one service may take {MAX_ROUTES_BYTES} bytes");
            (own.routes.iter_mut()).for_each(|route| route.disable(why.clone()));
        }
        own
    }

    /// Drops the routes with exceptions if the row has become too large. A disabled route without its exceptions
    /// would refuse the requests of others.
    pub(super) fn limit_exceptions(&mut self) {
        let has_exceptions = |route: &Route| !route.except.is_empty();
        if self.routes.iter().any(has_exceptions)
            && crate::encoding::size(&self.routes) > MAX_ROUTES_BYTES
        {
            self.routes.retain(|route| !has_exceptions(route));
            self.errors.push(format!(
                "routes above those of others are not served: with the list of those they take more than {MAX_ROUTES_BYTES} bytes"
            ));
        }
    }

    /// Disables routes that lead back to the gateway: a task on the network of its node shares its ports.
    fn refuse_loops(&mut self, serving: &Serving, is_on_host: impl Fn(ServiceId) -> bool) {
        let ports = [serving.http_port, serving.https_port];
        for route in &mut self.routes {
            let is_loop = |it: &&Target| ports.contains(&Some(it.port)) && is_on_host(it.service);
            let port = route.targets().find(is_loop).map(|target| target.port);
            if let Some(port) = port {
                route.disable(format!(
                    "port {port} on the network host is the gateway's own; name another one in the label wsw.http.port"
                ));
            }
        }
    }

    fn warn_of_wildcards(&mut self, view: &Store, spec: &ServiceSpec, acme: &Acme) {
        let swarm = view.cluster().map(|it| &it.spec.annotations.labels);
        if Offline::of(spec, swarm) != Offline::KeepWithSecrets {
            return;
        }
        let is_wildcard = |route: &Route, host: &str| match &route.tls {
            Some(Tls::Auto) if acme.order_for(host).0.starts_with('.') => true,
            Some(_) => host.starts_with('*'),
            None => false,
        };
        let mut all = self.routes.iter().flat_map(|route| {
            (route.hosts().into_iter()).filter(move |host| is_wildcard(route, host))
        });
        self.warnings.extend(all.next().map(wildcard_on_disk));
    }

    /// Takes the routes that are free, and drops the others.
    pub(super) fn claim<'a>(
        &mut self,
        spec: &'a ServiceSpec,
        claims: &mut BTreeMap<String, &'a ServiceSpec>,
    ) {
        let has_weight = |spec: &ServiceSpec| labels::has_weight(&spec.annotations.labels);
        let may_share = |other: &ServiceSpec| {
            let is_meant = || stack(spec).is_some() || has_weight(spec) || has_weight(other);
            std::ptr::eq(spec, other) || (stack(spec) == stack(other) && is_meant())
        };
        self.routes.retain(|route| {
            let names = claimed(route);
            let mut owners = names.iter().filter_map(|name| claims.get(name));
            if let Some(other) = owners.find(|other| !may_share(other)) {
                self.errors.push(format!(
                    "route {} is already in use by service {}; only services of one stack, or with the label wsw.http.weight outside of stacks, share a route",
                    route.name, other.annotations.name
                ));
                return false;
            }
            for name in names {
                claims.entry(name).or_insert(spec);
            }
            true
        });
    }
}

/// Names that are equal for routes with the same requests, however their labels spell them.
pub(super) fn claimed(route: &Route) -> Vec<String> {
    let Rule::Traefik { matcher, .. } = &route.rule else {
        return vec![route.name.clone()];
    };
    fn names(matcher: &Matcher, route: &Route) -> Vec<String> {
        match matcher {
            Matcher::Host(host) if route.leaves(host, "") => Vec::new(),
            Matcher::Host(host) => vec![host.clone()],
            Matcher::Any(parts) => parts.iter().flat_map(|it| names(it, route)).collect(),
            Matcher::All(parts) if let [hosts, Matcher::PathPrefix(path)] = &parts[..] => {
                let path = path.trim_end_matches('/');
                names(hosts, route)
                    .into_iter()
                    .map(|host| host + path)
                    .collect()
            }
            other => vec![format!("{other:?}")],
        }
    }
    names(matcher, route)
}
