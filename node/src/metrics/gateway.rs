//! Metrics of the gateway, and of the certificates of routes.

use super::families::*;
use super::optional;
use futures_util::future::OptionFuture;
use std::time::Duration;
use wsw_api::gateway::route::Tls;
use wsw_api::metrics::Page;
use wsw_api::payload::PayloadKind;
use wsw_api::time::SECOND;
use wsw_planner::Store;
use wsw_planner::gateway::Routing;
use wsw_planner::gateway::certificates::Stored;
use wsw_worker::Worker;
use wsw_x509::Served;

const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];

pub(super) async fn requests(page: &mut Page, worker: Option<&Worker>) {
    let counts = OptionFuture::from(worker.map(|it| it.gateway().counts()));
    let counts = counts.await.flatten();
    let routes = || counts.iter().flat_map(|all| &all.routes);
    let requests = routes().flat_map(|own| {
        let classes = CLASSES.into_iter().zip(own.statuses);
        classes.map(|(class, count)| ([&own.route, &own.service, class], count))
    });
    page.table(&GATEWAY_REQUESTS, requests);
    let seconds = routes().map(|own| {
        (
            [&*own.route, &own.service],
            Duration::from_nanos(own.nanos).as_secs_f64(),
        )
    });
    page.table(&GATEWAY_SECONDS, seconds);
    let counts = counts.as_ref();
    optional(page, &GATEWAY_UNROUTED, counts.map(|it| it.unrouted));
    optional(page, &GATEWAY_RETRIES, counts.map(|it| it.retries));
    optional(page, &GATEWAY_CONNECTIONS, counts.map(|it| it.connections));
}

pub(super) fn certificates(page: &mut Page, store: &Store) {
    let routing = Routing::of(store);
    let wanted = routing.certificates();
    let stored = |host: &str, source: &Tls| Stored::of(store, host, source, &routing.settings.acme);
    let expiry = |host: &str, source: &Tls| match source {
        Tls::Secret(name) => {
            let secret = store.payload_by_name(PayloadKind::Secret, name)?;
            Some(Served::read(secret.spec.data.reveal()).ok()?.not_after)
        }
        Tls::Auto | Tls::Internal => Some(stored(host, source).issued?.not_after.0 / SECOND),
    };
    let ends = wanted
        .iter()
        .filter_map(|(host, source)| Some((host.as_str(), expiry(host, source)?)));
    page.values(&CERTIFICATE_EXPIRY, ends);
    let ordered = wanted
        .iter()
        .filter(|(_, source)| !matches!(source, Tls::Secret(_)));
    let failures = ordered.map(|(host, source)| {
        let failure = stored(host, source).failure();
        (host.as_str(), failure.map_or(0, |it| it.attempts))
    });
    page.values(&CERTIFICATE_FAILURES, failures);
}
