//! The index of routes and the gateways' table: after any changes, both equal those that are built from nothing.

use super::*;
use crate::dispatcher::gateway::GatewayTable;
use crate::fixture::{payload_id, payload_spec, service_id};
use crate::gateway::Routing;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use wsw_api::automation::STACK;
use wsw_api::control::Write;
use wsw_api::payload::{Payload, PayloadKind};
use wsw_api::spec::ServiceSpec;

const SERVICES: [&str; 5] = ["a", "b", "login", "one_login", "two_login"];
const PAYLOADS: [(PayloadKind, &str, &str); 8] = [
    (
        PayloadKind::Secret,
        "users",
        "me:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=",
    ),
    (
        PayloadKind::Secret,
        "one_users",
        "you:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=",
    ),
    (PayloadKind::Secret, "pem", "first"),
    (PayloadKind::Secret, "pem", "second"),
    (PayloadKind::Config, "page", "first"),
    (PayloadKind::Config, "page", "second"),
    (PayloadKind::Config, "wsw-gateway", "traefik-labels: true"),
    (
        PayloadKind::Config,
        "wsw-gateway",
        "traefik-labels: true\nhttp-port: 81",
    ),
];
/// Labels that belong together are separated by spaces.
const LABELS: [&str; 16] = [
    "wsw.http.route=a.org",
    "wsw.http.route=a.org,b.org",
    "wsw.http.route=b.org,c.localhost",
    "wsw.http.route=a.org/x wsw.http.tls=secret:pem",
    "wsw.http.route=d.org wsw.http.auth=users",
    "wsw.http.route=e.org wsw.http.error-page=page",
    "wsw.http.route=f.org wsw.http.login=http://login/check",
    "wsw.http.weight=1",
    "stack=one",
    "stack=two",
    "traefik.http.routers.r.rule=Host(`a.org`) traefik.http.routers.r.service=s",
    "traefik.http.routers.q.rule=Host(`g.org`) traefik.http.routers.q.service=s traefik.http.routers.q.middlewares=m",
    "traefik.http.services.s.loadbalancer.server.port=80",
    "traefik.http.middlewares.m.chain.middlewares=n",
    "traefik.http.middlewares.n.forwardauth.address=http://login/check",
    "traefik.http.middlewares.n.compress=true",
];

#[derive(Debug, Clone)]
enum Step {
    Service(usize, Vec<&'static str>, bool),
    RemoveService(usize),
    Payload((PayloadKind, &'static str, &'static str)),
    RemovePayload((PayloadKind, &'static str, &'static str)),
    Guard(&'static str, bool),
}

fn step() -> impl Strategy<Value = Step> {
    let (service, payload) = (0..SERVICES.len(), select(&PAYLOADS[..]));
    let labels = subsequence(&LABELS[..], 0..6);
    prop_oneof![
        8 => (service.clone(), labels, prop::bool::weighted(0.2)).prop_map(|(at, labels, is_on_host)| Step::Service(at, labels, is_on_host)),
        1 => service.prop_map(Step::RemoveService),
        4 => payload.clone().prop_map(Step::Payload),
        1 => payload.prop_map(Step::RemovePayload),
        1 => (select(&["one", "two"][..]), any::<bool>()).prop_map(|(stack, is_on)| Step::Guard(stack, is_on)),
    ]
}

fn labelled(name: &str, labels: &[&str]) -> ServiceSpec {
    let mut own = spec(name, 0);
    let pairs = labels.iter().flat_map(|it| it.split(' '));
    for (name, value) in pairs.filter_map(|pair| pair.split_once('=')) {
        let labels = &mut own.annotations.labels;
        labels.insert(name.replace("stack", STACK), value.into());
        if name.starts_with("traefik") {
            labels.insert("traefik.enable".into(), "true".into());
        }
    }
    own
}

/// Changes in place of writes, which would refuse most conflicts.
fn changes(store: &Store, step: Step, number: u64) -> Vec<Change> {
    let removal = |kind, name| Some(Change::RemovePayload(store.payload_by_name(kind, name)?.id));
    match step {
        Step::Service(at, labels, is_on_host) => {
            let mut own = labelled(SERVICES[at], &labels);
            own.task.host_network = is_on_host;
            let mut scratch = World::new(0);
            let id = scratch.create(spec("a", 0));
            let mut service = (**scratch.store.service(&id).unwrap()).clone();
            (service.id, service.spec) = (service_id(at as u64), own.into());
            vec![Change::PutService(service.into())]
        }
        Step::RemoveService(at) => vec![Change::RemoveService(service_id(at as u64))],
        Step::Payload((kind, name, data)) => {
            let new = Payload {
                id: payload_id(number),
                kind,
                family: name.into(),
                spec: payload_spec(name, data, &[]),
                meta: Default::default(),
                version: 1,
                rollover: false,
            };
            (removal(kind, name).into_iter())
                .chain([Change::PutPayload(new.into())])
                .collect()
        }
        Step::RemovePayload((kind, name, _)) => Vec::from_iter(removal(kind, name)),
        Step::Guard(stack, is_on) => {
            vec![Change::SetGrants(stack.into(), is_on.then(Arc::default))]
        }
    }
}

proptest! {
    #[test]
    fn each_change_reaches_all_routes_that_depend_on_it(steps in prop::collection::vec(step(), 1..30)) {
        let mut desk = Desk { world: World::latest(1), ..Desk::new(0) };
        for (number, step) in (0..).zip(steps) {
            desk.commit(changes(&desk.world.store, step, number));
            desk.world.store.assert_consistent();
            let mut fresh = GatewayTable::default();
            fresh.fill(&Store::from_snapshot(desk.world.store.to_snapshot()).unwrap());
            let [kept, fresh] = [&desk.sessions.tables.gateway, &fresh].map(|it| BTreeMap::from_iter(it.rows.since(0)));
            prop_assert_eq!(kept, fresh);
        }
    }
}

#[test]
fn a_write_reads_no_unrelated_routes() {
    let mut world = World::latest(1);
    let route = |name: &str| labelled(name, &[&format!("wsw.http.route={name}.org")]);
    let first = world.create(route("a"));
    let before = Routing::of(&world.store).services()[&first].clone();
    let second = world.create(route("b"));
    world.create_secret("users", "text", &[]);
    world.write(Write::RemoveService { id: second }).unwrap();
    assert!(Arc::ptr_eq(
        &before,
        &Routing::of(&world.store).services()[&first]
    ));
}
