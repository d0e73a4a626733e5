//! Translation of Traefik's labels to routes.
//!
//! Invariant: a router with anything that is not understood is disabled, never served without it.

mod middleware;
mod options;
mod rule;
#[cfg(test)]
mod tests;

use super::header::{header_text, token};
use super::host;
use super::route::{
    Cookie, DEFAULT_WEIGHT, MAX_SERVICE_ROUTES, Matcher, Middleware, Route, Rule, Schemes, Target,
    Tls,
};
use super::settings::Traefik;
use crate::automation::STACK;
use crate::id::ServiceId;
use middleware::Definition;
use options::{Options, Result};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

const PREFIX: &str = "traefik.";
/// Middlewares of one router, with those of chains. This also ends a chain that contains itself.
const MAX_MIDDLEWARES: usize = 64;

type Labels = BTreeMap<String, String>;
type Named<'a> = BTreeMap<&'a str, Options<'a>>;

/// The services of a swarm, whose labels may refer to each other.
pub trait Services {
    /// Returns the labels of a service, and its port if it has exactly one.
    fn labels(&self, service: ServiceId) -> Option<(&Labels, Option<u16>)>;
    /// Returns the services for which [`defined`] has this name, ordered by id.
    fn definers(&self, name: Defined) -> Vec<ServiceId>;
    /// Finds a service by the host in a URL and the stack in which that is used.
    fn find(&self, stack: Option<&str>, host: &str) -> Option<ServiceId>;
    /// Tells whether the first service may use what the labels of the second one define.
    fn may_use(&self, user: ServiceId, owner: ServiceId) -> bool;
}

/// Name of a middleware or of one of Traefik's services, and where it is looked for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Defined {
    InStack(Option<String>, String),
    InSwarm(String),
}

fn own(labels: &Labels) -> impl Iterator<Item = (&str, &str)> {
    let later = labels.range(PREFIX.to_owned()..);
    later.map_while(|(label, value)| Some((label.strip_prefix(PREFIX)?, value.trim())))
}

/// True if a service has any of Traefik's labels.
pub fn has_labels(labels: &Labels) -> bool {
    own(labels).next().is_some()
}

/// Returns the names by which other services may find something in these labels.
pub fn defined(labels: &Labels) -> BTreeSet<Defined> {
    let names = own(labels).filter_map(|(label, _)| {
        let mut parts = label.split('.');
        let is_router = parts.nth(1)?.eq_ignore_ascii_case("routers");
        parts.next().filter(|_| !is_router)
    });
    let stack = labels.get(STACK).map(String::as_str);
    names.flat_map(|name| places(stack, name)).collect()
}

/// The nearer one comes first.
fn places(stack: Option<&str>, name: &str) -> [Defined; 2] {
    [
        Defined::InStack(stack.map(str::to_owned), name.to_owned()),
        Defined::InSwarm(name.to_owned()),
    ]
}

/// Ports that the labels name.
pub fn ports(labels: &Labels) -> impl Iterator<Item = u16> {
    let named = own(labels).filter(|(label, _)| label.ends_with(".server.port"));
    named.filter_map(|(_, value)| value.parse().ok())
}

/// Returns the label of each router's rule with its condition, whatever the gateway's settings are: they may
/// change later.
pub fn rules(labels: &Labels) -> impl Iterator<Item = (String, Matcher)> {
    own(labels).filter_map(|(label, value)| {
        let lower = label.to_ascii_lowercase();
        let is_rule = lower.starts_with("http.routers.") && lower.ends_with(".rule");
        let matcher = is_rule.then(|| rule::parse(value).ok()).flatten()?;
        Some((format!("{PREFIX}{label}"), matcher))
    })
}

/// What the labels of one service define.
#[derive(Default)]
struct Definitions<'a> {
    stack: Option<&'a str>,
    /// The service's only port, which is the default.
    port: Option<u16>,
    routers: Named<'a>,
    balancers: Named<'a>,
    middlewares: Named<'a>,
    warnings: Vec<String>,
}

impl<'a> Definitions<'a> {
    fn read(labels: &'a Labels, port: Option<u16>, settings: &Traefik) -> Self {
        let mut all = Self {
            stack: labels.get(STACK).map(String::as_str),
            port,
            ..Self::default()
        };
        match labels.get("traefik.enable") {
            Some(value) if !value.trim().eq_ignore_ascii_case("true") => return all,
            None if !settings.is_exposed_by_default => {
                let warning = "Traefik's labels have no effect without traefik.enable=true";
                all.warnings.push(warning.into());
                return all;
            }
            _ => {}
        }
        for (label, value) in own(labels) {
            let parts: Vec<&str> = label.splitn(4, '.').collect();
            let kind = parts.get(..2).map(|it| it.join(".").to_ascii_lowercase());
            let table = match kind.as_deref() {
                Some("http.routers") => Some(&mut all.routers),
                Some("http.services") => Some(&mut all.balancers),
                Some("http.middlewares") => Some(&mut all.middlewares),
                _ => None,
            };
            match (table, &parts[..]) {
                (Some(table), [_, _, name, option]) => {
                    let options = table.entry(name).or_default();
                    options.0.insert(option.to_ascii_lowercase(), value);
                }
                // They tell Traefik how to reach the tasks.
                (_, ["enable"] | ["docker" | "swarm", _] | ["constraint-label"]) => {}
                _ => (all.warnings).push(format!("label {PREFIX}{label} has no effect")),
            }
        }
        all
    }
}

/// Reads the labels of a service, and those that they refer to.
pub struct Translator<'a> {
    settings: &'a Traefik,
    services: &'a dyn Services,
    read: RefCell<BTreeMap<ServiceId, Option<Rc<Definitions<'a>>>>>,
}

impl<'a> Translator<'a> {
    pub fn new(settings: &'a Traefik, services: &'a dyn Services) -> Self {
        Self {
            settings,
            services,
            read: RefCell::default(),
        }
    }

    fn definitions(&self, service: ServiceId) -> Option<Rc<Definitions<'a>>> {
        let read = || {
            let (labels, port) = self.services.labels(service)?;
            (self.settings.reads_labels && has_labels(labels))
                .then(|| Rc::new(Definitions::read(labels, port, self.settings)))
        };
        let mut known = self.read.borrow_mut();
        known.entry(service).or_insert_with(read).clone()
    }

    /// Returns the routes of a service, and warnings about labels that have no effect.
    pub fn routes(&self, service: ServiceId, tls: &Tls) -> (Vec<Route>, Vec<String>) {
        let Some(own) = self.definitions(service) else {
            return Default::default();
        };
        let (mut routes, mut warnings) = (Vec::new(), own.warnings.clone());
        for (name, options) in &own.routers {
            match self.router(service, name, options.clone(), tls) {
                Ok(_) if routes.len() == MAX_SERVICE_ROUTES => {
                    warnings.push(format!("a service has at most {MAX_SERVICE_ROUTES} routes"));
                    break;
                }
                Ok(route) => routes.push(route),
                Err(why) => warnings.push(format!("router {name}: {why}")),
            }
        }
        let is_probed = |it: &Options<'_>| it.0.keys().any(|name| name.contains(".healthcheck."));
        if own.balancers.values().any(is_probed) {
            warnings.push("Traefik's health checks have no effect; give the service one".into());
        }
        (routes, warnings)
    }

    /// Fails if it is not even known which requests the router would get.
    fn router(
        &self,
        service: ServiceId,
        name: &str,
        mut options: Options<'a>,
        tls: &Tls,
    ) -> Result<Route> {
        let text = options.require("rule")?;
        let matcher = rule::parse(text).map_err(|why| format!("rule: {why}"))?;
        let priority = options.parse("priority")?.filter(|it| *it != 0);
        let priority = priority.unwrap_or_else(|| text.len().try_into().unwrap_or(i64::MAX));
        let schemes = self.schemes(&mut options)?;
        let mut route = Route {
            name: name.to_owned(),
            rule: Rule::Traefik { matcher, priority },
            schemes,
            tls: (schemes != Schemes::Http).then(|| tls.clone()),
            middlewares: Vec::new(),
            target: self.target(service, options.take("service")),
            weight: DEFAULT_WEIGHT,
            error_page: None,
            stack: None,
            except: Default::default(),
        };
        options.take("rulesyntax");
        options.below("observability");
        let names = options.list("middlewares");
        match options.finish().and_then(|()| self.steps(service, names)) {
            Ok(steps) => route.middlewares = steps,
            Err(why) => route.target = Err(why),
        }
        if let Err(why) = &route.target {
            route.disable(format!("router {name}: {why}"));
        }
        Ok(route)
    }

    fn schemes(&self, options: &mut Options<'_>) -> Result<Schemes> {
        // Certificates are the gateway's business. `tls.options` stays: it may ask for a client's.
        let before = options.0.len();
        (options.0)
            .retain(|name, _| name != "tls.certresolver" && !name.starts_with("tls.domains"));
        let has_details = options.0.len() < before;
        let tls = options.parse("tls")?.or(has_details.then_some(true));
        let names = options.list("entrypoints");
        let has = |known: &[String]| names.iter().any(|name| known.contains(name));
        let (http, https) = (
            has(&self.settings.http_entrypoints),
            has(&self.settings.https_entrypoints),
        );
        match (tls, http, https) {
            (_, false, false) if !names.is_empty() => Err(format!(
                "the entry point {} is in neither traefik-http-entrypoints nor traefik-https-entrypoints",
                names.join(",")
            )),
            (Some(false), _, false) | (None, true, false) => Ok(Schemes::Http),
            (None | Some(false), true, true) => Ok(Schemes::Both),
            _ => Ok(Schemes::Https),
        }
    }

    /// Finds a definition: the service's own, or else that of its stack, or else that of the swarm.
    fn find(
        &self,
        user: ServiceId,
        reference: &str,
        table: impl for<'b> Fn(&'b Definitions<'a>) -> &'b Named<'a>,
    ) -> Result<(ServiceId, Options<'a>)> {
        let name = (reference.strip_suffix("@docker"))
            .or_else(|| reference.strip_suffix("@swarm"))
            .unwrap_or(reference);
        let defined_by = |id| {
            let all = self.definitions(id)?;
            Some((id, table(&all).get(name)?.clone()))
        };
        if let Some(own) = defined_by(user) {
            return Ok(own);
        }
        let stack = self.definitions(user).and_then(|own| own.stack);
        for place in places(stack, name) {
            let others = self.services.definers(place).into_iter();
            let mut found =
                (others.filter_map(&defined_by)).filter(|(id, _)| self.services.may_use(user, *id));
            if let Some(first) = found.next() {
                return match found.all(|other| other.1 == first.1) {
                    true => Ok(first),
                    false => Err("several services define it differently".into()),
                };
            }
        }
        Err("no label defines it".into())
    }

    fn steps(&self, user: ServiceId, mut names: Vec<String>) -> Result<Vec<Arc<Middleware>>> {
        let mut steps = Vec::new();
        names.reverse();
        for _ in 0..=MAX_MIDDLEWARES {
            let Some(name) = names.pop() else {
                return Ok(steps);
            };
            let found = self.find(user, &name, |all| &all.middlewares);
            let definition = found.and_then(|(owner, options)| {
                let stack = self.definitions(owner).and_then(|it| it.stack);
                let service = |host: &str| self.services.find(stack, host);
                middleware::parse(options, &service, &|name| self.target(owner, Some(name)))
            });
            match definition.map_err(|why| format!("middleware {name}: {why}"))? {
                Definition::Steps(own) => steps.extend(own.into_iter().map(Arc::new)),
                Definition::Chain(inner) => names.extend(inner.into_iter().rev()),
            }
        }
        Err(format!("it has more than {MAX_MIDDLEWARES} middlewares"))
    }

    fn target(&self, user: ServiceId, name: Option<&str>) -> Result<Target> {
        let own = self.definitions(user);
        let own = Vec::from_iter(own.iter().flat_map(|it| it.balancers.keys().copied()));
        let port = |service: ServiceId| self.definitions(service)?.port;
        let name = match (name, &own[..]) {
            (Some(name), _) | (None, &[name]) => name,
            (None, []) if port(user).is_some() => {
                return balancer((user, port(user)), "", Options::default());
            }
            (None, []) => return Err("the label with loadbalancer.server.port is missing".into()),
            (None, _) => return Err("the option service is missing".into()),
        };
        let found = self.find(user, name, |all| &all.balancers);
        let target =
            found.and_then(|(service, options)| balancer((service, port(service)), name, options));
        target.map_err(|why| format!("service {name}: {why}"))
    }
}

fn balancer(
    (service, only_port): (ServiceId, Option<u16>),
    name: &str,
    mut all: Options<'_>,
) -> Result<Target> {
    let mut options = all.below("loadbalancer");
    all.finish()?;
    let port = options.parse("server.port")?.or(only_port);
    let scheme = options.take("server.scheme").unwrap_or("http");
    if !["http", "h2c", "https"].contains(&scheme) {
        return Err(format!("the scheme {scheme} is not supported"));
    }
    if options.parse("passhostheader")? == Some(false) {
        return Err("passhostheader=false is not supported".into());
    }
    options.below("healthcheck");
    options.below("responseforwarding");
    let sticky = cookie(name, options.below("sticky"))?;
    options.finish()?;
    Ok(Target {
        service,
        port: port.ok_or("the option loadbalancer.server.port is missing")?,
        is_h2c: scheme == "h2c",
        sticky,
        is_tls: scheme == "https",
    })
}

fn cookie(balancer: &str, mut sticky: Options<'_>) -> Result<Option<Cookie>> {
    let (is_set, switch) = (!sticky.0.is_empty(), sticky.parse("")?);
    let mut options = sticky.below("cookie");
    sticky.finish()?;
    if !is_set || options.parse("")?.or(switch) == Some(false) {
        return Ok(None);
    }
    let default = format!("wsw_{:.8}", super::log_id(balancer).to_string());
    let name = token(options.take("name").unwrap_or(&default))?;
    let mut attributes = format!("; Path={}", options.take("path").unwrap_or("/"));
    if let Some(domain) = options.take("domain") {
        attributes += &format!("; Domain={}", host::parse(domain.trim_start_matches('.'))?);
    }
    if let Some(seconds @ 1..) = options.parse::<i64>("maxage")? {
        attributes += &format!("; Max-Age={seconds}");
    }
    for (option, attribute) in [("httponly", "; HttpOnly"), ("secure", "; Secure")] {
        attributes.extend(options.is_on(option)?.then_some(attribute));
    }
    if let Some(value) = options.take("samesite") {
        attributes += &format!("; SameSite={}", token(value)?);
    }
    options.finish()?;
    let attributes = header_text(&attributes)?;
    Ok(Some(Cookie { name, attributes }))
}
