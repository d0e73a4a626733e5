//! Checks of routes and of the gateway's settings, and writes to certificates.

use super::Decision;
use crate::Store;
use crate::gateway::{Routing, certificates, has_labels, secret};
use crate::refusal::{invalid, out_of_sequence};
use std::sync::Arc;
use wsw_api::entry::{Change, Outcome};
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::gateway::certificate::Certificate;
use wsw_api::gateway::labels;
use wsw_api::gateway::route::Rule;
use wsw_api::gateway::settings::{CONFIG, Settings};
use wsw_api::object::Service;
use wsw_api::payload::{Payload, PayloadData, PayloadKind, PayloadSpec};
use wsw_api::spec::{PortConfig, Protocol, PublishMode, ServiceSpec};
use wsw_api::time::Time;

/// Checks the routes and ports of a new or updated service, as far as they change; returns warnings.
pub(super) fn check_service(
    view: &Store,
    old: Option<&Service>,
    spec: &ServiceSpec,
) -> Result<Vec<String>> {
    check_ports(view, old, spec)?;
    let labels = &spec.annotations.labels;
    if !has_labels(spec) || old.is_some_and(|old| old.spec.annotations.labels == *labels) {
        return Ok(Vec::new());
    }
    if labels::has_routes(labels) {
        view.require(Feature::Gateway)?;
    }
    let id = old.map(|old| old.id).unwrap_or_default();
    let mut routing = Routing::with(view, Some((id, spec)));
    let mut own = routing.services.remove(&id).unwrap_or_default();
    for route in &own.routes {
        // A middleware of Traefik may be defined by a service that is created next.
        match (&route.target, &route.rule) {
            (Ok(_), _) => {}
            (Err(why), Rule::Prefix { .. }) => own.errors.push(why.clone()),
            (Err(why), Rule::Traefik { .. }) => own.warnings.push(format!("disabled {why}")),
        }
    }
    if let Some(error) = own.errors.first() {
        return Err(invalid(error));
    }
    if view.is_routed(spec) {
        own.warnings.append(&mut routing.warnings);
    }
    Ok(own.warnings)
}

/// Refuses a port on which gateways listen.
fn check_ports(view: &Store, old: Option<&Service>, spec: &ServiceSpec) -> Result<()> {
    let Ok(Settings { serving, .. }) = view.gateway_settings() else {
        return Ok(());
    };
    let is_taken = |port: &&PortConfig| {
        (port.protocol, port.mode) == (Protocol::Tcp, PublishMode::Ingress)
            && [serving.http_port, serving.https_port].contains(&Some(port.published))
            && view.port_owner(Protocol::Tcp, port.published).is_none()
    };
    let Some(port) = spec.endpoint.ports.iter().find(is_taken) else {
        return Ok(());
    };
    let id = old.map(|old| old.id).unwrap_or_default();
    match Routing::with(view, Some((id, spec))).routes().next() {
        None => Ok(()),
        Some((_, route)) => Err(invalid(format!(
            "port '{}' is already in use by the gateway, for the route {}; give the service a route instead, or move the gateway in the config {CONFIG}",
            port.published, route.name
        ))),
    }
}

/// Checks the content of the gateway's config. Version 0.2.0 had no gateway, so a swarm without routes may
/// have an unrelated config of that name.
pub(super) fn check_payload(view: &Store, kind: PayloadKind, spec: &PayloadSpec) -> Result<()> {
    let is_meant = || {
        Settings::are_named_in(spec.data.reveal())
            || view.services().any(|it| view.is_routed(&it.spec))
    };
    if kind == PayloadKind::Config && spec.annotations.name == CONFIG && is_meant() {
        Settings::parse(spec.data.reveal()).map_err(|error| invalid(error.message))?;
    }
    Ok(())
}

/// Refuses the removal of a secret that a route names.
pub(super) fn check_unused(view: &Store, payload: &Payload) -> Result<()> {
    let names_it = |service: &&Arc<Service>| {
        let mut names = labels::secrets(&service.spec.annotations.labels);
        names.any(|name| secret(view, &service.spec, name).is_some_and(|it| it.id == payload.id))
    };
    match view.services().find(names_it) {
        None => Ok(()),
        Some(user) => Err(invalid(format!(
            "secret '{}' is in use by the following service: {}",
            payload.name(),
            user.name()
        ))),
    }
}

fn decide(view: &Store, is_current: bool, change: Change) -> Result<Decision> {
    view.require(Feature::Gateway)?;
    let decision = Decision {
        guards: Vec::new(),
        changes: vec![change],
        outcome: Outcome::Done,
    };
    is_current.then_some(decision).ok_or_else(out_of_sequence)
}

/// Replaces or removes the certificate of this version: a former leader's work is refused.
pub(super) fn set_certificate(
    view: &Store,
    (host, version): (&str, u64),
    new: Option<&Certificate>,
) -> Result<Decision> {
    let stored = view.certificate(host).map_or(0, |it| it.version);
    let change = Change::SetCertificate(host.to_owned(), new.cloned().map(Arc::new));
    decide(view, stored == version, change)
}

pub(super) fn renew(view: &Store, host: &str) -> Result<Decision> {
    let wanted = Routing::of(view).certificates();
    let issuer = wanted
        .get(host)
        .and_then(|it| certificates::issuer(host, it, ""));
    if issuer.is_none() {
        return Err(Error::not_found(format!(
            "no route has the host {host} with a certificate that wsw orders"
        )));
    }
    let mut own = view
        .certificate(host)
        .map(|it| (**it).clone())
        .unwrap_or_default();
    own.issued.iter_mut().for_each(|it| it.renew_at = Time(0));
    own.failure.iter_mut().for_each(|it| it.retry_at = Time(0));
    set_certificate(view, (host, own.version), Some(&own))
}

pub(super) fn set_issuer(
    view: &Store,
    issuer: &str,
    old: Option<&PayloadData>,
    new: Option<&PayloadData>,
) -> Result<Decision> {
    let change = Change::SetIssuer(issuer.to_owned(), new.cloned());
    decide(view, view.issuer(issuer) == old, change)
}
