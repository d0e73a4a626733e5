//! Checks of routes and of the gateway's settings, and the leader's writes to certificates and addresses.

use super::Decision;
use crate::Store;
use crate::access::check_reference;
use crate::gateway::{Routing, certificates, has_labels, why_disabled};
use crate::refusal::{invalid, out_of_sequence};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use wsw_api::access::{Kind, Name};
use wsw_api::control::Write;
use wsw_api::entry::{Change, Outcome};
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::floating::Holder;
use wsw_api::gateway::certificate::{Certificate, hosts};
use wsw_api::gateway::route::{Rule, Tls};
use wsw_api::gateway::settings::{CONFIG, Settings};
use wsw_api::gateway::{htpasswd, labels};
use wsw_api::id::NodeId;
use wsw_api::labels::HTTP_TLS;
use wsw_api::object::Service;
use wsw_api::payload::{Payload, PayloadData, PayloadKind, PayloadSpec, VERSION_OF};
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
    let is_same = |old: &Service| {
        old.spec.annotations.labels == *labels
            && old.spec.task.host_network == spec.task.host_network
    };
    if !has_labels(spec) || old.is_some_and(is_same) {
        return Ok(Vec::new());
    }
    if labels::has_routes(labels) {
        view.require(Feature::Gateway)?;
    }
    if labels::needs_front_door(labels) {
        view.require(Feature::FrontDoor)?;
    }
    let id = old.map(|old| old.id).unwrap_or_default();
    let mut routing = Routing::with(view, Some((id, spec)));
    let own = routing.services().get(&id).cloned();
    let mut own = Arc::unwrap_or_clone(own.unwrap_or_default());
    for route in &own.routes {
        let has_no_issuer = |host: &String| {
            let is_ordered =
                certificates::order(host, &Tls::Auto, &routing.settings.acme).is_some();
            route.tls == Some(Tls::Auto)
                && routing.certificate(host) == Some(Tls::Auto)
                && !is_ordered
        };
        own.warnings.extend(why_disabled(route));
        match (&route.target, &route.rule) {
            (_, Rule::Prefix { host, .. }) if has_no_issuer(host) => own.errors.push(format!(
                "label {HTTP_TLS}: the wildcard {host} needs secret:NAME, internal or off, or its domain in acme-dns of the config {CONFIG}"
            )),
            (Ok(_), _) => {}
            (Err(_), _) if why_disabled(route).is_some() => {}
            (Err(why), _) => own.errors.push(why.clone()),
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

/// Refuses a new version of a secret that a route would take at once, and could not read.
fn check_passwords(view: &Store, new: &PayloadSpec) -> Result<()> {
    let Some(old) = view.payload_by_name(PayloadKind::Secret, &new.annotations.name) else {
        return Ok(());
    };
    let is_for_all = new.annotations.labels.contains_key(VERSION_OF);
    let takes_it = |service: &&Arc<Service>| {
        let (spec, own) = (&service.spec, &service.spec.annotations.labels);
        let mut named = labels::password_files(own)
            .filter_map(|name| view.newest_of_label(spec, PayloadKind::Secret, name));
        let mut chosen = labels::versions(own).filter_map(|id| view.payload(&id));
        named.any(|it| it.id == old.id) && (is_for_all || !chosen.any(|it| it.family == old.family))
    };
    match view.services().find(takes_it) {
        None => Ok(()),
        Some(_) => htpasswd::check(&new.data).map_err(|why| {
            invalid(format!(
                "secret {} has the passwords of a route: {why}",
                old.name()
            ))
        }),
    }
}

/// Checks the content of the gateway's config. Version 0.2.0 had no gateway, so a swarm without routes may
/// have an unrelated config of that name.
pub(super) fn check_payload(view: &Store, kind: PayloadKind, spec: &PayloadSpec) -> Result<()> {
    if kind == PayloadKind::Secret {
        return check_passwords(view, spec);
    }
    let is_meant = || {
        Settings::are_named_in(spec.data.reveal())
            || view.services().any(|it| view.is_routed(&it.spec))
    };
    if spec.annotations.name == CONFIG && is_meant() {
        let settings =
            Settings::parse(spec.data.reveal()).map_err(|error| invalid(error.message))?;
        if Settings::needs_front_door(spec.data.reveal()) {
            view.require(Feature::FrontDoor)?;
        }
        if let Some(secret) = &settings.acme.key_secret {
            check_reference(view, None, &Name::new(Kind::Secret, secret.as_str()))?;
        }
        for own in view.nodes().map(|node| &node.description) {
            if let Ok(address) = own.addr.parse().map(|it: SocketAddr| it.ip())
                && settings.addresses.contains_key(&address)
            {
                return Err(invalid(format!(
                    "config {CONFIG}: addresses: {address} belongs to node {}; choose one that no machine has",
                    own.hostname
                )));
            }
        }
    }
    Ok(())
}

/// True if a route has an earlier version in place of this one, as after a rollback.
pub(super) fn is_passed_over(view: &Store, newest: &Payload) -> bool {
    view.services().any(|service| {
        labels::payloads(&service.spec.annotations.labels).any(|(kind, name)| {
            let is_it = |found: Option<&Payload>| found.is_some_and(|it| it.id == newest.id);
            is_it(view.newest_of_label(&service.spec, kind, name))
                && !is_it(view.payload_of_label(&service.spec, kind, name))
        })
    })
}

/// Refuses the removal of a secret or config that a route names.
pub(super) fn check_unused(view: &Store, payload: &Payload) -> Result<()> {
    let names_it = |service: &&Arc<Service>| {
        let names = labels::payloads(&service.spec.annotations.labels);
        // An earlier version is found through the newest one.
        let found = names.flat_map(|(kind, name)| {
            [
                view.payload_of_label(&service.spec, kind, name),
                view.newest_of_label(&service.spec, kind, name),
            ]
        });
        found.flatten().any(|it| it.id == payload.id)
    };
    match view.services().find(names_it) {
        None => Ok(()),
        Some(user) => Err(invalid(format!(
            "{} '{}' is in use by the following service: {}",
            payload.kind.as_str(),
            payload.name(),
            user.name()
        ))),
    }
}

/// Decides about a write of the leader, or about a renewal.
pub(super) fn handle(view: &Store, write: &Write) -> Result<Decision> {
    match write {
        Write::PutCertificate(new) => set_certificate(view, (&new.host, new.version), Some(new)),
        Write::RemoveCertificate { host, version } => set_certificate(view, (host, *version), None),
        Write::RenewCertificate { host } => renew(view, host),
        Write::SetIssuer { issuer, old, new } => {
            set_issuer(view, issuer, old.as_ref(), new.as_ref())
        }
        Write::EndAddressMove {
            address,
            node,
            failure,
        } => end_address_move(view, *address, *node, failure.as_ref()),
        _ => Err(Error::internal("this write does not concern the gateway")),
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
fn set_certificate(
    view: &Store,
    (host, version): (&str, u64),
    new: Option<&Certificate>,
) -> Result<Decision> {
    let stored = view.certificate(host).map_or(0, |it| it.version);
    let change = Change::SetCertificate(host.to_owned(), new.cloned().map(Arc::new));
    decide(view, stored == version, change)
}

fn renew(view: &Store, host: &str) -> Result<Decision> {
    let routing = Routing::of(view);
    let (mut sources, acme) = (routing.certificates(), &routing.settings.acme);
    let order = match sources.remove(host) {
        Some(source) => certificates::order(host, &source, acme),
        // Each name in the certificate of a domain stands for it.
        None => (sources.iter())
            .filter_map(|(other, source)| certificates::order(other, source, acme))
            .find(|(name, _)| hosts(name).iter().any(|it| it == host)),
    };
    let Some((name, _)) = order else {
        return Err(Error::not_found(format!(
            "no route has the host {host} with a certificate that wsw orders"
        )));
    };
    let mut own = view
        .certificate(&name)
        .map(|it| (**it).clone())
        .unwrap_or_default();
    own.issued.iter_mut().for_each(|it| it.renew_at = Time(0));
    own.failure.iter_mut().for_each(|it| it.retry_at = Time(0));
    set_certificate(view, (&name, own.version), Some(&own))
}

fn set_issuer(
    view: &Store,
    issuer: &str,
    old: Option<&PayloadData>,
    new: Option<&PayloadData>,
) -> Result<Decision> {
    let change = Change::SetIssuer(issuer.to_owned(), new.cloned());
    decide(view, view.issuer(issuer) == old, change)
}

fn end_address_move(
    view: &Store,
    address: IpAddr,
    node: NodeId,
    failure: Option<&String>,
) -> Result<Decision> {
    let old = view.holders().get(&address).filter(|it| it.node == node);
    let new = old.map(|old| Holder {
        is_moved: failure.is_none(),
        failure: failure.cloned(),
        ..old.clone()
    });
    decide(
        view,
        old.is_some(),
        Change::SetHolders(vec![(address, new)]),
    )
}
