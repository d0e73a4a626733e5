//! Tests of who gets a route, and of the times of orders.

use super::certificates::{Cause, Stored, Work, advised_renewal, agenda, fail, renewal};
use super::*;
use crate::fixture::{World, payload_spec, spec};
use wsw_api::automation::STACK;
use wsw_api::control::Write;
use wsw_api::gateway::certificate::{Certificate, Issued};
use wsw_api::payload::PayloadKind;
use wsw_api::spec::PortConfig;
use wsw_api::time::{Nanos, SECOND, Time};

const DIRECTORY: &str = "https://ca.example.org/directory";
const HOUR: Nanos = 3_600 * SECOND;
const DAY: Nanos = 24 * HOUR;

fn labelled(name: &str, labels: &[(&str, &str)]) -> ServiceSpec {
    let mut spec = spec(name, 1);
    let pairs = labels
        .iter()
        .map(|(key, value)| ((*key).into(), (*value).into()));
    spec.annotations.labels = pairs.collect();
    spec
}

/// Error of a creation; empty after a success.
fn refusal(world: &mut World, spec: ServiceSpec) -> String {
    let spec = Box::new(spec);
    let result = world.write(Write::CreateService { spec });
    result.err().map(|error| error.message).unwrap_or_default()
}

fn issued(now: Time) -> Issued {
    Issued {
        issuer: DIRECTORY.into(),
        pem: Default::default(),
        not_before: now,
        not_after: now.after(90 * DAY),
        renew_at: renewal(now, now.after(90 * DAY)),
        check_at: None,
    }
}

#[test]
fn only_one_stack_has_a_route() {
    let mut world = World::latest(1);
    let route = ("wsw.http.route", "a.org/x");
    world.create(labelled("one_web", &[route, (STACK, "one")]));
    assert_eq!(
        refusal(&mut world, labelled("one_canary", &[route, (STACK, "one")])),
        ""
    );
    for other in [
        &[route, (STACK, "two")][..],
        &[("wsw.http.route", "A.org./x/"), ("wsw.http.weight", "1")],
    ] {
        let error = refusal(&mut world, labelled("other", other));
        assert!(
            error.contains("route a.org/x is already in use by service one_"),
            "{error}"
        );
    }
    assert_eq!(
        refusal(
            &mut world,
            labelled("other", &[("wsw.http.route", "a.org/y")])
        ),
        ""
    );
}

#[test]
fn gateway_and_services_do_not_take_ports_from_each_other() {
    let publishing = |name, published| {
        let mut spec = spec(name, 1);
        spec.endpoint.ports = vec![PortConfig {
            published,
            target: 80,
            ..PortConfig::default()
        }];
        spec
    };
    let mut world = World::latest(1);
    world.create(publishing("first", 80));
    world.create(labelled("web", &[("wsw.http.route", "a.org")]));
    let routing = Routing::of(&world.store);
    assert_eq!(routing.settings.serving.http_port, None);
    assert_eq!(
        routing.warnings,
        ["the gateway does not listen on port 80: service first publishes it"]
    );
    let error = refusal(&mut world, publishing("second", 443));
    assert!(
        error.contains("port '443' is already in use by the gateway"),
        "{error}"
    );
}

#[test]
fn secrets_of_routes_exist_and_stay() {
    let mut world = World::latest(1);
    let web = || {
        labelled(
            "web",
            &[("wsw.http.route", "a.org"), ("wsw.http.auth", "users")],
        )
    };
    assert!(refusal(&mut world, web()).contains("label wsw.http.auth: secret users not found"));
    let id = world
        .create_secret("users", "me:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=", &[])
        .id;
    world.create(web());
    let error = world.write(Write::RemovePayload { id }).unwrap_err();
    assert!(
        error
            .message
            .contains("is in use by the following service: web")
    );
}

#[test]
fn a_wrong_config_is_refused_unless_it_is_unrelated() {
    let create = |content| configure(&mut World::latest(1), content);
    create("server { listen 80; }").unwrap();
    assert!(
        create("https-port: 444\nhttp-prot: 81")
            .unwrap_err()
            .message
            .contains("http-prot: unknown setting")
    );
}

#[test]
fn routes_wait_for_all_managers() {
    let error = refusal(
        &mut World::new(1),
        labelled("web", &[("wsw.http.route", "a.org")]),
    );
    assert!(error.contains("manager"), "{error}");
}

#[test]
fn a_certificate_is_ordered_renewed_and_kept_until_it_expires() {
    let mut world = World::latest(1);
    let id = world.create(labelled(
        "web",
        &[("wsw.http.route", "a.org, a.org/x, 192.0.2.1")],
    ));
    let next = |world: &World, directory: &str| {
        let routing = Routing::of(&world.store);
        let (wanted, mut acme) = (routing.certificates(), routing.settings.acme);
        acme.directory = directory.into();
        let all = agenda(&world.store, &wanted, &acme, world.now).into_iter();
        all.map(|(at, _, work)| (at, work)).collect::<Vec<_>>()
    };
    let (now, order) = (world.now, Work::Issue(DIRECTORY.into()));
    assert_eq!(next(&world, DIRECTORY), [(Time(0), order.clone())]);
    let own = Certificate {
        host: "a.org".into(),
        issued: Some(issued(now)),
        ..Certificate::default()
    };
    let put = Write::PutCertificate(Box::new(own));
    world.write(put.clone()).unwrap();
    assert!(
        world.write(put).is_err(),
        "a former leader has the old version"
    );
    assert_eq!(next(&world, DIRECTORY), [(now.after(60 * DAY), order)]);
    assert_eq!(
        next(&world, "https://other"),
        [(Time(0), Work::Issue("https://other".into()))]
    );
    world.write(Write::RemoveService { id }).unwrap();
    assert_eq!(
        next(&world, DIRECTORY),
        [(now.after(90 * DAY), Work::Remove)]
    );
}

fn configure(world: &mut World, content: &str) -> wsw_api::Result<wsw_api::entry::Outcome> {
    world.write(Write::CreatePayload {
        kind: PayloadKind::Config,
        spec: Box::new(payload_spec("wsw-gateway", content, &[])),
    })
}

#[test]
fn a_host_keeps_its_certificate_until_its_domain_has_one() {
    let mut world = World::latest(1);
    let wildcard = || labelled("all", &[("wsw.http.route", "*.a.org, a.org, new.a.org")]);
    assert!(refusal(&mut world, wildcard()).contains("acme-dns"));
    world.create(labelled("web", &[("wsw.http.route", "old.a.org")]));
    configure(
        &mut world,
        &format!("acme-directory: {DIRECTORY}\nacme-dns: {{a.org: self}}"),
    )
    .unwrap();
    world.create(wildcard());
    for (name, at, ordered) in [
        ("old.a.org", 1, &[".a.org", "old.a.org"][..]),
        (".a.org", 2, &[".a.org"]),
    ] {
        let own = Certificate {
            host: name.into(),
            issued: Some(issued(Time(at))),
            ..Certificate::default()
        };
        world.write(Write::PutCertificate(Box::new(own))).unwrap();
        let routing = Routing::of(&world.store);
        let acme = &routing.settings.acme;
        let mut all = agenda(&world.store, &routing.certificates(), acme, world.now);
        all.retain(|(.., work)| *work != Work::Remove);
        assert_eq!(Vec::from_iter(all.iter().map(|(_, name, _)| name)), ordered);
        let served = Stored::of(&world.store, "old.a.org", &Tls::Auto, acme).issued;
        assert_eq!(served.unwrap().not_before, Time(at));
    }
}

#[test]
fn no_route_leads_back_to_the_gateway() {
    let mut own = labelled("web", &[("wsw.http.route", "a.org")]);
    own.task.host_network = true;
    assert!(refusal(&mut World::latest(1), own).contains("the gateway's own"));
}

/// Times of the attempts in a week in which each fails.
fn attempts(cause: Cause) -> Vec<Time> {
    let mut own = Certificate::default();
    let next = |now: &Time| {
        fail(&mut own, DIRECTORY, cause, "why", *now);
        own.failure
            .as_ref()
            .map(|it| it.retry_at)
            .filter(|at| at.0 < 7 * DAY)
    };
    std::iter::successors(Some(Time(0)), next).collect()
}

#[test]
fn failures_cause_no_flood_of_orders() {
    let refused = attempts(Cause::Refused);
    assert!(refused.windows(5).all(|five| five[4].since(five[0]) > HOUR));
    assert!((28..40).contains(&refused.len()), "{}", refused.len());
    assert!((168..190).contains(&attempts(Cause::Outage).len()));
    assert_eq!(
        attempts(Cause::Limited(Some(4 * DAY))),
        [Time(0), Time(4 * DAY)]
    );
}

#[test]
fn advice_moves_a_renewal_within_bounds() {
    let own = issued(Time(0));
    let advised = |start, end| advised_renewal(&own, (Time(start * DAY), Time(end * DAY)), DAY).0;
    assert_eq!(advised(59, 62), 60 * DAY);
    assert_eq!(advised(30, 32), 31 * DAY);
    assert_eq!(advised(0, 0), 90 * DAY / 100);
    assert_eq!(advised(95, 99), 81 * DAY);
}
