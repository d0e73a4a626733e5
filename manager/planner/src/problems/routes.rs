//! Problems of routes, of their certificates and of floating addresses.

use super::{Facts, Problem};
use crate::gateway::Routing;
use crate::gateway::certificates::{Stored, order};
use crate::{Store, floating};
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::gateway::certificate::challenge_name;
use wsw_api::gateway::host;
use wsw_api::gateway::route::Tls;
use wsw_api::gateway::settings::{Acme, CONFIG, Solver};
use wsw_api::id::ServiceId;
use wsw_api::payload::PayloadKind;
use wsw_api::problem::{Kind, Object, Report};
use wsw_api::time::{DAY, Nanos, SECOND, Time};

/// A certificate is about to expire this long before its end, or in the last sixth of its life if that is
/// shorter. Renewals begin in the last third.
const EXPIRY_WARNING: Nanos = 7 * DAY;

pub(super) fn problems(view: &Store, facts: &Facts) -> Vec<Problem> {
    let routing = Routing::of(view);
    let mut all: Vec<Problem> = disabled(view, &routing).chain(failing(view)).collect();
    all.extend(addresses(view));
    let mut users = BTreeMap::<&str, BTreeSet<ServiceId>>::new();
    for (owner, route) in routing.routes().filter(|(_, it)| it.tls.is_some()) {
        for host in route.hosts() {
            users.entry(host).or_default().insert(owner);
        }
    }
    let (acme, mut by_name) = (&routing.settings.acme, BTreeMap::new());
    for (host, source) in routing.certificates() {
        let services = users.remove(host.as_str()).into_iter().flatten();
        if let Some(found) = certificate(view, facts, (&host, &source), acme) {
            // The hosts of a domain's certificate have one problem.
            let own = by_name.entry(found.subject.clone()).or_insert(found);
            own.services.extend(services);
        }
    }
    all.extend(by_name.into_values());
    all
}

fn disabled<'a>(view: &'a Store, routing: &'a Routing) -> impl Iterator<Item = Problem> + 'a {
    routing.services().iter().filter_map(|(id, own)| {
        let mut refused = own.routes.iter().filter_map(|it| it.target.as_ref().err());
        let (reason, service) = (own.errors.first().or(refused.next())?, view.service(id)?);
        let name = service.name();
        let found = Problem {
            services: vec![*id],
            ..Problem::new(Object::Route.with(name), Kind::RouteDisabled, reason)
        };
        let fix = format!("wsw service update --label-add LABEL=VALUE {name}");
        let found = found.fixed_by("Correct the label that wsw route ls names", fix);
        Some(found.labelled(&service.spec.annotations.labels))
    })
}

fn failing(view: &Store) -> impl Iterator<Item = Problem> {
    let answering = view.nodes().filter(|node| view.answers(&node.id));
    let texts = answering.flat_map(|node| &node.description.problems);
    let names = texts.filter_map(|text| match Report::of(text) {
        Report::FailingRoutes(service) => Some(service),
        _ => None,
    });
    let names: BTreeSet<&str> = names.collect();
    let services = names.into_iter().filter_map(|it| view.service_by_name(it));
    services.map(|service| {
        let (name, reason) = (
            service.name(),
            "a tenth or more of its requests get a status of 5xx",
        );
        let found = Problem {
            services: vec![service.id],
            cause: Some(Object::Service.with(name)),
            ..Problem::new(Object::Route.with(name), Kind::RouteFailing, reason)
        };
        let found = found.fixed_by(
            format!("Check that it listens on the port that wsw route ls shows, and read wsw service logs {name}. If an update has brought it"),
            format!("wsw service rollback {name}"),
        );
        found.labelled(&service.spec.annotations.labels)
    })
}

fn addresses(view: &Store) -> impl Iterator<Item = Problem> {
    floating::reports(view).into_iter().filter_map(|report| {
        let (kind, reason) = report.problem?;
        let advice = match kind {
            Kind::AddressInUse => {
                "Remove it from that machine and from the range of DHCP, or choose another one"
            }
            _ => "Remove this cause, or correct the address",
        };
        let found = Problem::new(Object::Address.with(report.address), kind, reason);
        Some(found.fixed_by(advice, format!("wsw config update {CONFIG} FILE")))
    })
}

/// Says when a certificate expires, if that is soon.
fn expiry(not_before: Time, not_after: Time, now: Time) -> Option<String> {
    let (left, life) = (not_after.since(now), not_after.since(not_before));
    match left / DAY {
        _ if left > EXPIRY_WARNING.min(life / 6) => None,
        _ if left == 0 => Some("it has expired".to_owned()),
        days => Some(format!("less than {} d left", days + 1)),
    }
}

fn certificate(
    view: &Store,
    facts: &Facts,
    (host, source): (&str, &Tls),
    acme: &Acme,
) -> Option<Problem> {
    let ordered = order(host, source, acme).map(|(name, _)| name);
    let subject = || match ordered.as_ref().and_then(|name| name.strip_prefix('.')) {
        Some(domain) => Object::Certificate.with(format!("*.{domain}")),
        None => Object::Certificate.with(host),
    };
    let missing = |reason: &str| Problem::new(subject(), Kind::NoCertificate, reason);
    let expires = |figures: String, why: &str| Problem {
        figures: figures.clone(),
        ..Problem::new(subject(), Kind::CertificateExpires, figures + why)
    };
    if let Tls::Secret(name) = source {
        let secret = view.payload_by_name(PayloadKind::Secret, name);
        let read = secret.and_then(|it| (facts.read_certificate)(it.spec.data.reveal()));
        let time = |seconds: u64| Time(seconds.saturating_mul(SECOND));
        let found = match read {
            Some((names, from, to)) if names.iter().any(|own| host::covers(own, host)) => {
                expires(expiry(time(from), time(to), facts.now)?, "")
            }
            _ => missing(&format!("secret {name} has no certificate for it")),
        };
        let fix = format!("wsw secret update {name} FILE");
        return Some(found.fixed_by("Store a new certificate with its key", fix));
    }
    if ordered.is_none() {
        return Some(
            missing("no certificate is ordered for a wildcard").fixed_by(
                "Add its domain to acme-dns in the gateway's config, or store a certificate as a secret and name it",
                "wsw service update --label-add wsw.http.tls=secret:SECRET SERVICE",
            ),
        );
    }
    let stored = Stored::of(view, host, source, acme);
    let (failure, issued) = (stored.failure(), stored.issued);
    let found = match issued.map(|it| expiry(it.not_before, it.not_after, facts.now)) {
        Some(Some(left)) => {
            let why = failure.map(|it| format!("; {}", it.reason));
            expires(left, &why.unwrap_or_default())
        }
        Some(None) => missing(&failure?.reason),
        None => missing(failure.map_or("it is being ordered", |it| &it.reason)),
    };
    let (name, solver) = acme.order_for(host);
    let advice = match solver.filter(|_| *source == Tls::Auto) {
        None => "Its DNS record must point to a node whose ports 80 and 443 are open".to_owned(),
        Some(Solver::Gateways(server)) => format!(
            "The DNS record {} NS {server} must lead to a node whose port 53 is open",
            challenge_name(&name)
        ),
        Some(Solver::Job(job)) => format!(
            "The job {job} must add the TXT record {}",
            challenge_name(&name)
        ),
    };
    Some(found.fixed_by(advice + ". Then", format!("wsw route renew {host}")))
}
