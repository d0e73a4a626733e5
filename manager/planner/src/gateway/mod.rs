//! Routes of the whole swarm, with the gateway's settings.
//!
//! Owns: what concerns all routes: the ports, and the sources of certificates.
//! Invariant: a route that cannot work as its labels say is disabled, with the reason.
//! Never: reads labels (`store/routes/`).

pub mod certificates;
#[cfg(test)]
mod tests;

pub(crate) use crate::store::has_labels;
pub use crate::store::{ServiceRoutes, wildcard_on_disk};

use crate::store::Routes;
use crate::{Store, job_call};
use imbl::OrdMap;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::feature::Feature;
use wsw_api::gateway::route::{Route, Rule, Schemes, Tls};
use wsw_api::gateway::settings::{Acme, CONFIG, DNS_PORT, Serving, Settings, Solver};
use wsw_api::gateway::{host, labels};
use wsw_api::id::{PayloadId, ServiceId};
use wsw_api::spec::{Protocol, ServiceSpec};

/// See the module's documentation.
#[derive(Debug, Clone, Default)]
pub struct Routing {
    pub settings: Settings,
    /// Problems that concern all routes.
    pub warnings: Vec<String>,
    index: Routes,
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

impl Routing {
    pub fn of(view: &Store) -> Self {
        Self::with(view, None)
    }

    /// The routing if a service had this spec. It counts as the newest one.
    pub fn with(view: &Store, changed: Option<(ServiceId, &ServiceSpec)>) -> Self {
        let mut routing = Self::default();
        match view.gateway_settings() {
            Ok(settings) if view.knows(Feature::Gateway) => routing.settings = settings,
            Ok(_) => return routing,
            Err(error) => {
                routing.warnings.push(error.message);
                return routing;
            }
        }
        routing.index = view.routes(changed);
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
        let has_routes = self.has_routes();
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

    /// Services with labels for the gateway.
    pub fn services(&self) -> &OrdMap<ServiceId, Arc<ServiceRoutes>> {
        &self.index.services
    }

    /// All routes, each with the service whose labels describe it.
    pub fn routes(&self) -> impl Iterator<Item = (ServiceId, &Route)> {
        let all = self.services().iter();
        all.flat_map(|(id, own)| own.routes.iter().map(|route| (*id, route)))
    }

    pub(crate) fn has_routes(&self) -> bool {
        !self.index.targets.is_empty()
    }

    /// True for a service that has a route, or gets requests.
    pub(crate) fn is_target(&self, service: ServiceId) -> bool {
        self.index.targets.has(service)
    }

    pub(crate) fn is_page(&self, config: PayloadId) -> bool {
        self.index.pages.has(config)
    }

    pub(crate) fn has_certificates(&self) -> bool {
        !self.index.hosts.is_empty()
    }

    /// Hosts that need a certificate, with its source.
    pub fn certificates(&self) -> BTreeMap<String, Tls> {
        let all = self.index.hosts.keys();
        // The greatest source of a host comes last, and stays.
        BTreeMap::from_iter(all.map(|own| (own.0.clone(), self.source(own))))
    }

    /// The same for one host.
    pub(crate) fn certificate(&self, host: &str) -> Option<Tls> {
        let last = (self.index.hosts).before((format!("{host}\0"), Tls::Internal))?;
        (last.0 == host).then(|| self.source(last))
    }

    fn source(&self, (host, named): &(String, Tls)) -> Tls {
        match named {
            Tls::Auto if is_internal(&self.settings.acme, host) => Tls::Internal,
            other => other.clone(),
        }
    }
}

/// True for a private name whose domain is not in `acme-dns`.
fn is_internal(acme: &Acme, name: &str) -> bool {
    host::is_private(name) && acme.order_for(name).1.is_none()
}
