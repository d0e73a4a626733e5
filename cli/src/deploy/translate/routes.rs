//! Routes of sidecars, which go to the service whose network they use.
//!
//! Labels of routes have their meaning within one service: a route has the port and the guards beside it, and
//! a router has the only load balancer beside it. So what a service leaves implicit is written out first, and its
//! routes get names of their own.
//! Invariant: a route has the port and the guards of the service that declares it, or the project is refused.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use wsw_api::{
    ServiceId,
    gateway::{self, DEFAULT_PORT, labels::Owner},
    labels::{HTTP_PORT, HTTP_PREFIX, HTTP_ROUTE, HTTP_TLS, Labels},
};

use crate::compose::project::{entries, items, texts};

const TRAEFIK: &str = "traefik.";
const ENABLE: &str = "traefik.enable";

pub(super) fn is_routing(name: &str) -> bool {
    name.starts_with(TRAEFIK) || name.starts_with(HTTP_PREFIX)
}

/// One of the services that share a network.
pub(super) struct Member<'a> {
    key: &'a str,
    /// Name in the swarm.
    name: String,
    service: &'a Value,
    /// Those of routes, from `labels` and `deploy.labels`.
    labels: Labels,
}

/// One of Traefik's labels of the form `traefik.PROTOCOL.KIND.NAME.OPTION`. Only the name is case-sensitive.
struct Definition<'a> {
    protocol: String,
    kind: String,
    name: &'a str,
    option: String,
}

impl<'a> Definition<'a> {
    fn parse(label: &'a str) -> Option<Self> {
        let mut parts = label.strip_prefix(TRAEFIK)?.splitn(4, '.');
        Some(Self {
            protocol: parts.next()?.to_ascii_lowercase(),
            kind: parts.next()?.to_ascii_lowercase(),
            name: parts.next()?,
            option: parts.next()?.to_ascii_lowercase(),
        })
    }

    /// Returns the beginning that all labels of its router, load balancer or middleware have.
    fn object(&self) -> String {
        format!("{TRAEFIK}{}.{}.{}", self.protocol, self.kind, self.name)
    }
}

impl<'a> Member<'a> {
    pub(super) fn new(key: &'a str, name: String, service: &'a Value) -> Result<Self, String> {
        let mut labels = Labels::new();
        let all = entries(&service["labels"]).chain(entries(&service["deploy"]["labels"]));
        for (label, value) in all.filter(|it| is_routing(it.0)) {
            let value = value.as_str().unwrap_or_default();
            if labels
                .insert(label.clone(), value.into())
                .is_some_and(|other| other != value)
            {
                return Err(format!("services.{key}.labels: {}", twice(label)));
            }
        }
        Ok(Self {
            key,
            name,
            service,
            labels,
        })
    }

    fn refused(&self, why: &str) -> String {
        format!("services.{}.labels: {why}", self.key)
    }

    /// False if it says that Traefik is to ignore it.
    fn is_enabled(&self) -> bool {
        let value = self.labels.get(ENABLE);
        value.is_none_or(|it| it.trim().eq_ignore_ascii_case("true"))
    }

    /// Returns Traefik's labels that have an effect.
    fn traefik(&self) -> impl Iterator<Item = (&String, &String)> {
        let all = self.labels.iter();
        all.filter(|it| it.0.starts_with(TRAEFIK) && self.is_enabled())
    }

    fn definitions(&self) -> impl Iterator<Item = Definition<'_>> {
        self.traefik().filter_map(|it| Definition::parse(it.0))
    }

    fn has_routers(&self) -> bool {
        self.definitions().any(|it| it.kind == "routers")
    }

    /// Returns a label that holds for all its routers; none for their default, which `off` also means.
    fn common(&self, label: &str) -> Option<&str> {
        let value = self.labels.get(label).map(|it| it.trim());
        value.filter(|it| !["off", "auto"].contains(it))
    }

    /// Returns the port that Traefik would choose for it.
    fn only_port(&self) -> Option<String> {
        let published = items(&self.service["ports"]).map(|it| it["target"].to_string());
        let exposed =
            texts(&self.service["expose"]).map(|it| it.trim_end_matches("/tcp").to_owned());
        let mut all: BTreeSet<String> = published.chain(exposed).collect();
        all.pop_first()
            .filter(|port| all.is_empty() && port.parse::<u16>().is_ok())
    }

    /// Returns a sidecar's labels `wsw.http.*`, with its key in the name of each route.
    fn named_routes(&self, owner: &Self) -> Result<Labels, String> {
        gateway::labels::routes(Owner::alone(ServiceId::default(), &self.labels))
            .map_err(|error| self.refused(&error.message))?;
        let port = self.labels.get(HTTP_PORT);
        if port.is_some() && !gateway::labels::has_routes(&self.labels) {
            let why = format!(
                "label {HTTP_PORT}: the sidecar has no route; put both labels on one service"
            );
            return Err(self.refused(&why));
        }

        let mut named = Labels::new();
        for (label, value) in &self.labels {
            let Some(rest) = label.strip_prefix(HTTP_PREFIX) else {
                continue;
            };
            let (route, setting) = rest.split_at(rest.rfind('.').map_or(0, |dot| dot + 1));
            // The port and the certificate may stand without a route.
            if !self
                .labels
                .contains_key(&format!("{HTTP_PREFIX}{route}route"))
            {
                continue;
            }
            let start = format!("{HTTP_PREFIX}{}.{route}", self.key);
            named.insert(format!("{start}{setting}"), value.clone());
            if setting == "route"
                && !self
                    .labels
                    .contains_key(&format!("{HTTP_PREFIX}{route}port"))
            {
                let port = port.cloned().map_or_else(|| self.default_port(owner), Ok)?;
                named.insert(format!("{start}port"), port);
            }
        }
        Ok(named)
    }

    /// Returns the port of a sidecar's route that names none, unless that of its partner could be meant.
    fn default_port(&self, owner: &Self) -> Result<String, String> {
        if owner.labels.contains_key(HTTP_PORT) || items(&owner.service["ports"]).next().is_some() {
            let why = format!(
                "the label {HTTP_PORT} is missing; a sidecar's route does not get a port of {}",
                owner.key
            );
            return Err(self.refused(&why));
        }
        Ok(DEFAULT_PORT.to_string())
    }

    /// Returns Traefik's labels, with a load balancer for each router and a port for each load balancer.
    fn explicit_traefik(&self) -> Result<Labels, String> {
        let mut all = Labels::new();
        for (label, value) in self.traefik() {
            let normal =
                Definition::parse(label).map(|it| format!("{}.{}", it.object(), it.option));
            // The names of headers and other options keep their case.
            let normal =
                normal.filter(|it| it.ends_with(".service") || it.ends_with(".server.port"));
            all.insert(normal.unwrap_or_else(|| label.clone()), value.clone());
        }

        let mut balancers = BTreeSet::new();
        for own in self.definitions().filter(|it| it.kind == "services") {
            balancers.insert((own.protocol, own.name));
        }
        let declared = balancers.clone();
        for router in self.definitions().filter(|it| it.kind == "routers") {
            let label = format!("{}.service", router.object());
            if all.contains_key(&label) {
                continue;
            }
            let own = declared.iter().filter(|it| it.0 == router.protocol);
            let name = match Vec::from_iter(own)[..] {
                [] => self.name.as_str(),
                [&(_, only)] => only,
                _ => return Err(self.refused(&format!("the label {label} is missing"))),
            };
            all.insert(label, name.to_owned());
            balancers.insert((router.protocol, name));
        }

        for (protocol, name) in balancers {
            let label = format!("{TRAEFIK}{protocol}.services.{name}.loadbalancer.server.port");
            if all.contains_key(&label) {
                continue;
            }
            let missing = || self.refused(&format!("the label {label} is missing"));
            let port = self.only_port().ok_or_else(missing)?;
            all.insert(label, port);
        }
        Ok(all)
    }
}

/// Reason for refusing a label that a service has in two places.
pub(super) fn twice(label: &str) -> String {
    format!("the label {label} has another value in deploy.labels; remove one of them")
}

/// Returns the labels of routes for the service that has the network; none if its sidecars add nothing.
pub(super) fn combine(
    owner: &Member<'_>,
    sidecars: &[Member<'_>],
) -> Result<Option<Labels>, String> {
    if sidecars.iter().all(|it| it.labels.is_empty()) {
        return Ok(None);
    }

    let mut all = owner.labels.clone();
    let mut parts = Vec::new();
    if sidecars.iter().any(|it| it.traefik().next().is_some()) {
        check_common_settings(owner, sidecars)?;
        all.retain(|label, _| !label.starts_with(TRAEFIK));
        parts.push((owner, owner.explicit_traefik()?));
    }
    parts.push((owner, all.clone()));
    for sidecar in sidecars {
        parts.push((sidecar, sidecar.named_routes(owner)?));
        parts.push((sidecar, sidecar.explicit_traefik()?));
        if let Some(tls) = sidecar.common(HTTP_TLS).filter(|_| sidecar.has_routers()) {
            all.entry(HTTP_TLS.into()).or_insert_with(|| tls.to_owned());
        }
    }

    // Two services may define the same thing, but neither may add to the other's.
    let mut defined = BTreeMap::<String, (&str, Labels)>::new();
    for (member, labels) in parts {
        for (object, own) in by_object(&labels) {
            let (other, first) = defined
                .entry(object.clone())
                .or_insert((member.key, own.clone()));
            if *first != own {
                return Err(member.refused(&format!(
                    "{other} is in the same network, and defines {object} differently; use another name or the same values"
                )));
            }
        }
        all.extend(labels);
    }
    Ok(Some(all))
}

/// Groups labels by the route, router, load balancer or middleware that they define. Any other stands alone.
fn by_object(labels: &Labels) -> BTreeMap<String, Labels> {
    let mut all = BTreeMap::<String, Labels>::new();
    for (label, value) in labels {
        let (object, option) = match (Definition::parse(label), label.rsplit_once('.')) {
            (Some(definition), _) => (definition.object(), definition.option),
            (None, Some((route, setting))) if label.starts_with(HTTP_PREFIX) => {
                (route.to_owned(), setting.to_owned())
            }
            _ => (label.clone(), String::new()),
        };
        all.entry(object).or_default().insert(option, value.clone());
    }
    all
}

/// Refuses different values of the labels that hold for all routers of a service.
fn check_common_settings(owner: &Member<'_>, sidecars: &[Member<'_>]) -> Result<(), String> {
    let all = || sidecars.iter().chain([owner]);
    // The certificate is also that of the owner's route without a name.
    let has_own_tls = [HTTP_TLS, HTTP_ROUTE]
        .iter()
        .any(|it| owner.labels.contains_key(*it));
    let shares_tls = has_own_tls && all().any(Member::has_routers);

    for label in [ENABLE, HTTP_TLS] {
        let mut concerned = all().filter(|member| match label {
            _ if member.has_routers() => true,
            ENABLE => member.traefik().any(|it| it.0 == ENABLE),
            _ => shares_tls && member.key == owner.key,
        });
        let Some(first) = concerned.next() else {
            continue;
        };
        if let Some(other) = concerned.find(|it| it.common(label) != first.common(label)) {
            return Err(first.refused(&format!(
                "the label {label} holds for all routers in the network of {}; give it the same value here and in {}",
                owner.key, other.key
            )));
        }
    }
    Ok(())
}
