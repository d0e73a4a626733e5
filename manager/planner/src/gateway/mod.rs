//! Routes of the whole swarm, from the labels of its services.
//!
//! Owns: who gets a route that several services name.
//! Invariants: the older service keeps it, unless both belong to one stack. A route that cannot work as
//! its labels say is disabled, with the reason.

pub mod certificates;
#[cfg(test)]
mod tests;

use crate::{Store, job_call};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::access::{Grant, Kind, Name};
use wsw_api::automation::STACK;
use wsw_api::feature::Feature;
use wsw_api::gateway::labels::{self, Owner};
use wsw_api::gateway::route::{Matcher, Route, Rule, Schemes, Target, Tls};
use wsw_api::gateway::settings::{Acme, CONFIG, DNS_PORT, Serving, Settings, Solver};
use wsw_api::gateway::traefik::{self, Translator};
use wsw_api::gateway::{DEFAULT_PORT, host};
use wsw_api::id::ServiceId;
use wsw_api::labels::OFFLINE_SECRETS;
use wsw_api::offline::Offline;
use wsw_api::payload::{Payload, PayloadKind};
use wsw_api::spec::{Protocol, ServiceSpec};

/// Encoded size of one service's routes, which travel as one row.
const MAX_ROUTES_BYTES: usize = 1 << 20;

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Routing {
    pub settings: Settings,
    /// Services with labels for the gateway.
    pub services: BTreeMap<ServiceId, ServiceRoutes>,
    /// Problems that concern all routes.
    pub warnings: Vec<String>,
}

#[derive(Debug, Default)]
pub struct ServiceRoutes {
    pub routes: Vec<Route>,
    /// Why some labels give no route: they are not valid, or another service has it.
    pub errors: Vec<String>,
    /// Labels without effect.
    pub warnings: Vec<String>,
}

/// Returns the warning for a disabled route that is accepted nevertheless: its login, or a middleware of
/// Traefik, may belong to a service that is created next.
pub(crate) fn why_disabled(route: &Route) -> Option<String> {
    let why = route.target.as_ref().err()?;
    match route.rule {
        Rule::Prefix { .. } => (why.ends_with(labels::NO_LOGIN))
            .then(|| format!("route {} is disabled: {why}", route.name)),
        Rule::Traefik { .. } => Some(format!("disabled {why}")),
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

/// Finds a secret or config by its name in the service's stack, or by its full name.
pub(crate) fn payload<'a>(
    view: &'a Store,
    spec: &ServiceSpec,
    kind: PayloadKind,
    name: &str,
) -> Option<&'a Payload> {
    let find = |name: &str| view.payload_by_name(kind, name);
    let own = stack(spec).and_then(|stack| find(&format!("{stack}_{name}")));
    own.or_else(|| find(name)).map(|found| &**found)
}

/// Finds a service by a name that tasks of a stack can use.
fn service(view: &Store, stack: Option<&str>, host: &str) -> Option<ServiceId> {
    let name = host.strip_prefix("tasks.").unwrap_or(host);
    let own = stack.and_then(|stack| view.service_by_name(&format!("{stack}_{name}")));
    let found = own.or_else(|| view.service_by_name(name))?;
    let name = Name::new(Kind::Service, found.name());
    let is_allowed = view
        .guarded(stack)
        .is_none_or(|stack| view.may_use(stack, &name));
    is_allowed.then_some(found.id)
}

/// True if a router of Traefik may use a middleware or service that another service's labels define. Those of a
/// stack with grants count for no other, and it uses those of others only if they are shared.
fn may_use(view: &Store, user: &ServiceSpec, owner: &ServiceSpec) -> bool {
    let share = || Grant::share(Kind::Service, &owner.annotations.name);
    match view.guarded(stack(user)) {
        _ if stack(user) == stack(owner) => true,
        Some(own) => view.is_granted(own, &share()),
        None => view.guarded(stack(owner)).is_none(),
    }
}

impl Routing {
    pub fn of(view: &Store) -> Self {
        Self::with(view, None)
    }

    /// The routing if a service had this spec. It counts as the newest one.
    pub fn with(view: &Store, changed: Option<(ServiceId, &ServiceSpec)>) -> Self {
        let mut routing = Self::default();
        let is_kept = |id| changed.is_none_or(|(changed, _)| changed != id);
        let labelled = view
            .services()
            .filter(|it| has_labels(&it.spec) && is_kept(it.id));
        let mut by_age: Vec<_> = labelled.collect();
        by_age.sort_by_key(|service| (service.meta.created_at, service.id));
        let specs = by_age.iter().map(|service| (service.id, &*service.spec));
        let specs: Vec<(ServiceId, &ServiceSpec)> = specs.chain(changed).collect();
        match view.gateway_settings() {
            Ok(settings) if view.knows(Feature::Gateway) => routing.settings = settings,
            Ok(_) => return routing,
            Err(error) => {
                routing.warnings.push(error.message);
                return routing;
            }
        }
        let find_service = |stack: Option<&str>, host: &str| service(view, stack, host);
        let labels = specs
            .iter()
            .map(|(id, spec)| (*id, &spec.annotations.labels, only_port(spec)));
        let by_id = LazyCell::new(|| specs.iter().copied().collect::<BTreeMap<_, _>>());
        let is_allowed = |user, owner| {
            let pair = by_id.get(&user).zip(by_id.get(&owner));
            pair.is_some_and(|(user, owner)| may_use(view, user, owner))
        };
        let settings = &routing.settings.traefik;
        let translator = Translator::new(settings, labels, &find_service, &is_allowed);
        let mut claims = BTreeMap::new();
        for (id, spec) in &specs {
            let mut own = ServiceRoutes::read(view, *id, spec, &translator);
            own.refuse_loops(&routing.settings.serving, |target| {
                let stored = || view.service(&target).map(|it| &*it.spec);
                let own = Some(*spec).filter(|_| target == *id).or_else(stored);
                own.is_some_and(|it| it.task.host_network)
            });
            own.warn_of_wildcards(view, spec, &routing.settings.acme);
            own.claim(spec, &mut claims);
            routing.services.insert(*id, own);
        }
        routing.yield_ports(view);
        routing.warn_of_jobs(view);
        routing
    }

    /// A job is called rarely, and it is too late then to find that it is gone.
    fn warn_of_jobs(&mut self, view: &Store) {
        let Settings {
            addresses, acme, ..
        } = &self.settings;
        let of_domains = acme.dns.values().filter_map(|solver| match solver {
            Solver::Job(job) => Some(job),
            Solver::Gateways(_) => None,
        });
        let jobs: BTreeSet<_> = addresses.values().flatten().chain(of_domains).collect();
        let errors = jobs
            .iter()
            .filter_map(|job| job_call::find(view, job).err());
        self.warnings
            .extend(errors.map(|why| format!("config {CONFIG}: {why}")));
    }

    /// Leaves a port to the service that has published it.
    fn yield_ports(&mut self, view: &Store) {
        let has_routes = self.routes().next().is_some();
        let Serving {
            http_port,
            https_port,
            zones,
            ..
        } = &mut self.settings.serving;
        let owner = [Protocol::Udp, Protocol::Tcp].map(|it| view.port_owner(it, DNS_PORT));
        if let Some(owner) = owner.iter().flatten().find_map(|id| view.service(id))
            && !std::mem::take(zones).is_empty()
        {
            self.warnings.push(format!(
                "the gateway answers no challenges in DNS: service {} publishes port {DNS_PORT}",
                owner.name()
            ));
        }
        for own in [http_port, https_port].into_iter().filter(|_| has_routes) {
            let owner = own.and_then(|port| view.port_owner(Protocol::Tcp, port));
            if let Some(owner) = owner.and_then(|id| view.service(&id))
                && let Some(port) = own.take()
            {
                self.warnings.push(format!(
                    "the gateway does not listen on port {port}: service {} publishes it",
                    owner.name()
                ));
            }
        }
    }

    /// The address at which clients reach a route for one of its hosts.
    pub fn url(&self, route: &Route, host: &str) -> String {
        let serving = &self.settings.serving;
        let (scheme, port, usual) = match route.tls.is_some() && route.schemes != Schemes::Http {
            true => ("https", serving.https_port, 443),
            false => ("http", serving.http_port, 80),
        };
        let port = port.filter(|it| *it != usual).map(|it| format!(":{it}"));
        let path = match &route.rule {
            Rule::Prefix { path, .. } => path,
            Rule::Traefik { .. } => "",
        };
        format!("{scheme}://{host}{}{path}", port.unwrap_or_default())
    }

    /// All routes, each with the service whose labels describe it.
    pub fn routes(&self) -> impl Iterator<Item = (ServiceId, &Route)> {
        let all = self.services.iter();
        all.flat_map(|(id, own)| own.routes.iter().map(|route| (*id, route)))
    }

    /// Services that get requests.
    pub(crate) fn targets(&self) -> BTreeSet<ServiceId> {
        let mut targets = BTreeSet::new();
        for (owner, route) in self.routes() {
            // The owner's name is in logs and metrics.
            targets.insert(owner);
            targets.extend(route.targets().map(|target| target.service));
        }
        targets
    }

    /// Hosts that need a certificate, with its source.
    pub fn certificates(&self) -> BTreeMap<String, Tls> {
        let mut wanted = BTreeMap::<String, Tls>::new();
        for (_, route) in self.routes() {
            for name in route.hosts().into_iter().filter(|it| !host::is_address(it)) {
                let source = match &route.tls {
                    None => continue,
                    Some(Tls::Auto) if is_internal(&self.settings.acme, name) => Tls::Internal,
                    Some(source) => source.clone(),
                };
                if wanted.get(name) < Some(&source) {
                    wanted.insert(name.to_owned(), source);
                }
            }
        }
        wanted
    }
}

/// True for a private name whose domain is not in `acme-dns`.
fn is_internal(acme: &Acme, name: &str) -> bool {
    host::is_private(name) && acme.order_for(name).1.is_none()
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
    fn read(view: &Store, id: ServiceId, spec: &ServiceSpec, translator: &Translator<'_>) -> Self {
        let owner = Owner {
            service: id,
            labels: &spec.annotations.labels,
            port: only_port(spec).unwrap_or(DEFAULT_PORT),
            payload: &|kind, name| {
                payload(view, spec, kind, name).filter(|it| view.may_read(spec, it))
            },
            find_service: &|host| service(view, stack(spec), host),
        };
        let mut own = Self::default();
        match labels::routes(owner) {
            Ok(routes) => own.routes = routes,
            Err(error) => own.errors.push(error.message),
        }
        let (routes, warnings) = translator.routes(id, &labels::tls(owner).unwrap_or(Tls::Auto));
        own.routes.extend(routes);
        own.warnings = warnings;
        if crate::encoding::size(&own.routes) > MAX_ROUTES_BYTES {
            let why = format!("the routes of one service may take {MAX_ROUTES_BYTES} bytes");
            (own.routes.iter_mut()).for_each(|route| route.disable(why.clone()));
        }
        own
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
    fn claim<'a>(&mut self, spec: &'a ServiceSpec, claims: &mut BTreeMap<String, &'a ServiceSpec>) {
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
fn claimed(route: &Route) -> Vec<String> {
    let Rule::Traefik { matcher, .. } = &route.rule else {
        return vec![route.name.clone()];
    };
    fn names(matcher: &Matcher) -> Vec<String> {
        match matcher {
            Matcher::Host(host) => vec![host.clone()],
            Matcher::Any(parts) => parts.iter().flat_map(names).collect(),
            Matcher::All(parts) if let [hosts, Matcher::PathPrefix(path)] = &parts[..] => {
                let path = path.trim_end_matches('/');
                names(hosts).into_iter().map(|host| host + path).collect()
            }
            other => vec![format!("{other:?}")],
        }
    }
    names(matcher)
}
