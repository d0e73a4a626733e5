//! `/wsw/routes`: routes of the gateway, their certificates, and the floating addresses.
//!
//! Never: sends a private key.

use crate::call::{self, Call};
use crate::error::{Answer, ApiError};
use crate::time::rfc3339_seconds;
use axum::response::IntoResponse;
use http::header;
use std::collections::BTreeMap;
use wsw_api::access::{Kind, Name, stack_of};
use wsw_api::control::Write;
use wsw_api::feature::Feature;
use wsw_api::gateway::certificate::{INTERNAL, KEY_START};
use wsw_api::gateway::route::{Route, Tls};
use wsw_api::gateway::settings::Acme;
use wsw_api::gateway::{PROBLEM, host, is_wanted, labels};
use wsw_api::offline::Offline;
use wsw_api::payload::PayloadKind;
use wsw_api::spec::ServiceSpec;
use wsw_api::time::SECOND;
use wsw_api::{Error, Service, ServiceId, Time};
use wsw_engine_types::route::{AddressSummary, CertificateSummary, RouteList, RouteSummary};
use wsw_planner::gateway::certificates::{Stored, order};
use wsw_planner::gateway::{Routing, wildcard_on_disk};
use wsw_planner::store::has_gateway;
use wsw_planner::{Store, floating};
use wsw_x509::Served;

/// Problems of nodes that a list names.
const MAX_NODE_WARNINGS: usize = 20;

/// `GET /wsw/routes`.
pub async fn list(call: Call) -> Answer {
    let view = call.view().await?;
    let routing = Routing::of(&view);
    let (wanted, now) = (routing.certificates(), call.backend.now());
    let mut routes = Vec::new();
    for (owner, route) in routing.routes() {
        let mut hosts = route.hosts();
        hosts.extend(hosts.is_empty().then_some(host::ANY));
        for host in hosts {
            let mut summary = summary(&view, &routing, (owner, route), host);
            let source = wanted.get(host).filter(|_| route.tls.is_some());
            summary.certificate = source
                .map(|source| certificate(&view, (host, source), &routing.settings.acme, now));
            routes.push(summary);
        }
    }
    routes.sort_by(|a, b| (&a.name, &a.service, &a.url).cmp(&(&b.name, &b.service, &b.url)));
    let mut warnings = routing.warnings.clone();
    for (id, own) in routing.services() {
        let name = view.service(id).map(|it| it.name()).unwrap_or_default();
        let all = own.errors.iter().chain(&own.warnings);
        warnings.extend(all.map(|text| format!("service {name}: {text}")));
    }
    if !routes.is_empty() {
        warnings.extend(node_warnings(&view).take(MAX_NODE_WARNINGS));
    }
    let addresses = floating::reports(&view)
        .into_iter()
        .map(|report| AddressSummary {
            address: report.address.to_string(),
            node: report
                .node
                .map(|it| it.description.hostname.clone())
                .unwrap_or_default(),
            error: report.problem.map(|(_, why)| why).unwrap_or_default(),
        });
    call::ok(&RouteList {
        routes,
        warnings,
        addresses: addresses.collect(),
    })
}

fn node_warnings(view: &Store) -> impl Iterator<Item = String> {
    view.nodes().flat_map(|node| {
        let problems = node.description.problems.iter();
        let absence = match is_wanted(&node.spec.annotations.labels) {
            None => {
                Some("it has no gateway, because its label wsw.gateway is neither true nor false")
            }
            Some(true) if !has_gateway(node) => Some("its version of wsw has no gateway"),
            Some(_) => None,
        };
        let all = problems
            .filter_map(|it| it.strip_prefix(PROBLEM))
            .chain(absence);
        all.map(|text| format!("node {}: {text}", node.description.hostname))
    })
}

fn summary(
    view: &Store,
    routing: &Routing,
    (owner, route): (ServiceId, &Route),
    host: &str,
) -> RouteSummary {
    let target = route.target.as_ref().ok();
    let service = view.service(&target.map_or(owner, |it| it.service));
    RouteSummary {
        name: route.name.clone(),
        url: routing.url(route, host),
        service: service.map(|it| it.name().to_owned()).unwrap_or_default(),
        port: target.map_or(0, |it| it.port.into()),
        weight: route.weight.into(),
        tasks: service.map_or(0, |it| view.running_tasks(&it.id)),
        asleep: service.is_some_and(|it| view.is_asleep(it)),
        error: route.target.clone().err().unwrap_or_default(),
        certificate: None,
    }
}

fn seconds(unix: u64) -> Time {
    Time(unix.saturating_mul(SECOND))
}

fn certificate(
    view: &Store,
    (host, source): (&str, &Tls),
    acme: &Acme,
    now: Time,
) -> CertificateSummary {
    let mut own = CertificateSummary::default();
    if let Tls::Secret(name) = source {
        own.issuer = format!("secret:{name}");
        let read = read_secret(view, name);
        if let Ok(read) = &read {
            own.not_before = rfc3339_seconds(seconds(read.not_before));
            own.not_after = rfc3339_seconds(seconds(read.not_after));
        }
        own.error = read
            .map_or_else(Some, |it| defect(&it, name, host, now))
            .unwrap_or_default();
        return own;
    }
    if order(host, source, acme).is_none() {
        own.error =
            "a wildcard needs its domain in acme-dns, or the label wsw.http.tls=secret:NAME".into();
    }
    let stored = Stored::of(view, host, source, acme);
    if let Some(issued) = stored.issued {
        own.issuer.clone_from(&issued.issuer);
        own.not_before = rfc3339_seconds(issued.not_before);
        own.not_after = rfc3339_seconds(issued.not_after);
        own.renew_at = rfc3339_seconds(issued.renew_at.max(issued.not_before));
    }
    if let Some(failure) = stored.failure() {
        own.error.clone_from(&failure.reason);
        own.retry_at = rfc3339_seconds(failure.retry_at.max(now));
    }
    own
}

fn read_secret(view: &Store, name: &str) -> Result<Served, String> {
    let secret = view.payload_by_name(PayloadKind::Secret, name);
    let secret = secret.ok_or_else(|| format!("secret {name} not found"))?;
    Served::read(secret.spec.data.reveal()).map_err(|why| format!("secret {name}: {why}"))
}

/// Why clients will not accept a certificate.
fn defect(read: &Served, name: &str, host: &str, now: Time) -> Option<String> {
    if !read.names.iter().any(|own| host::covers(own, host)) {
        return Some(format!("secret {name}: its certificate is not for {host}"));
    }
    (seconds(read.not_after) < now).then(|| format!("secret {name}: its certificate has expired"))
}

/// Refuses new labels that name a secret without a certificate and its key; returns warnings.
pub(super) async fn check_certificates(
    call: &Call,
    old: Option<&Service>,
    spec: &ServiceSpec,
) -> Result<Vec<String>, Error> {
    match labels::payloads(&spec.annotations.labels).next() {
        None => Ok(Vec::new()),
        Some(_) => check_certificates_in(call, &call.backend.view().await?, old, spec),
    }
}

/// The same in a state that may have secrets which are not stored yet.
pub(super) fn check_certificates_in(
    call: &Call,
    view: &Store,
    old: Option<&Service>,
    spec: &ServiceSpec,
) -> Result<Vec<String>, Error> {
    let own = &spec.annotations.labels;
    if labels::payloads(own).next().is_none()
        || old.is_some_and(|it| it.spec.annotations.labels == *own)
    {
        return Ok(Vec::new());
    }
    let id = old.map(|it| it.id).unwrap_or_default();
    let routing = Routing::with(view, Some((id, spec)));
    let swarm = view.cluster().map(|it| &it.spec.annotations.labels);
    let is_on_disk = Offline::of(spec, swarm) == Offline::KeepWithSecrets;
    // The planner refuses the secret of others, and the user must learn nothing about it.
    let may_read = |secret: &str| {
        call.restricted().is_none_or(|user| {
            let stack = stack_of(own).filter(|it| user.stacks.contains(*it));
            stack.is_some_and(|it| view.may_use(it, &Name::new(Kind::Secret, secret)))
        })
    };
    let mut warnings = BTreeMap::new();
    // The planner says why a route is disabled.
    for (_, route) in routing
        .routes()
        .filter(|(owner, route)| *owner == id && route.target.is_ok())
    {
        if let Some(Tls::Secret(name)) = &route.tls
            && may_read(name)
        {
            let read = read_secret(view, name).map_err(Error::invalid)?;
            for host in route.hosts() {
                // The planner warns of routes whose host is a wildcard.
                let is_exposed = is_on_disk
                    && !host.starts_with('*')
                    && read.names.iter().any(|it| it.starts_with('*'));
                let exposure = || is_exposed.then(|| wildcard_on_disk(host));
                warnings.insert(
                    host,
                    defect(&read, name, host, call.backend.now()).or_else(exposure),
                );
            }
        }
    }
    Ok(warnings.into_values().flatten().collect())
}

/// `GET /wsw/routes/ca`: the root certificate of the swarm's own authority.
pub async fn authority(call: Call) -> Answer {
    let view = call.view().await?;
    let stored = view
        .issuer(INTERNAL)
        .map(|it| String::from_utf8_lossy(it.reveal()));
    let Some((root, _)) = stored.as_ref().and_then(|it| it.split_once(KEY_START)) else {
        return Err(ApiError::not_found(
            "the swarm has no internal authority yet: it is made for the first route with a private name, such as shop.localhost",
        ));
    };
    Ok((
        [(header::CONTENT_TYPE, "application/x-pem-file")],
        root.to_owned(),
    )
        .into_response())
}

/// `POST /wsw/routes/{host}/renew`.
pub async fn renew(call: Call) -> Answer {
    // A leader of an earlier version could not read it.
    call.view().await?.require(Feature::Gateway)?;
    let host = call.name.to_ascii_lowercase();
    call.write(Write::RenewCertificate { host }).await?;
    call::empty()
}

/// The host whose log has the requests for the name in a call: itself, or its wildcard.
pub(super) async fn logged_host(call: &Call) -> Result<String, ApiError> {
    let routing = Routing::of(&call.view().await?);
    let name = call.name.to_ascii_lowercase();
    let is_routed = |host: &String| {
        host == host::ANY
            || routing
                .routes()
                .any(|(_, it)| it.hosts().contains(&host.as_str()))
    };
    let found = [Some(name.clone()), host::wildcard(&name)]
        .into_iter()
        .flatten()
        .find(is_routed);
    found.ok_or_else(|| {
        ApiError::not_found(format!(
            "no route has the host {name}; the log '*' has the requests for all other hosts"
        ))
    })
}
