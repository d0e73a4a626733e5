//! Tests of services that sleep: their rows, requests to wake them, reports of the load.

use super::*;
use crate::fixture::cluster_object;
use wsw_api::automation::Scale;
use wsw_api::feature::LATEST_LEVEL;
use wsw_api::labels::{SCALE_MAX, SCALE_MIN, SCALE_TARGET};
use wsw_api::session::ServiceEndpoint;
use wsw_api::spec::ServiceSpec;

fn ruled(published: bool) -> ServiceSpec {
    let mut spec = spec("web", 1);
    let rule = [
        (SCALE_MIN, "0"),
        (SCALE_MAX, "5"),
        (SCALE_TARGET, "rate=10"),
    ];
    let labels = rule.map(|(label, value)| (label.to_owned(), value.to_owned()));
    spec.annotations.labels.extend(labels);
    if published {
        spec.endpoint.ports = vec![PortConfig {
            target: 80,
            published: 8080,
            ..PortConfig::default()
        }];
    }
    spec
}

fn scale(desk: &mut Desk, service: ServiceId, replicas: u64, is_manual: bool) {
    let scale = Scale {
        replicas,
        since: desk.world.now,
        reason: "test".into(),
        is_manual,
    };
    let scale = Some(scale);
    desk.commit(vec![Change::SetScale { service, scale }]);
    desk.world.settle();
    desk.all_touched();
}

fn row(desk: &Desk, service: ServiceId) -> ServiceEndpoint {
    let row = desk.sessions.tables.endpoints.get(&service);
    row.expect("the service has a row").clone()
}

#[test]
fn only_services_without_demand_sleep() {
    let mut desk = Desk {
        world: World::latest(2),
        ..Desk::new(0)
    };
    let web = desk.world.create(ruled(true));
    desk.world.settle();
    desk.all_touched();
    let awake = row(&desk, web);
    assert!(awake.is_measured && !awake.is_asleep);
    scale(&mut desk, web, 0, false);
    assert!(row(&desk, web).is_asleep);
    scale(&mut desk, web, 0, true);
    let stopped = row(&desk, web);
    assert!(!stopped.is_asleep, "a user has stopped it");
}

#[test]
fn measured_services_have_rows_without_ports() {
    let mut desk = Desk {
        world: World::latest(2),
        ..Desk::new(0)
    };
    let inner = desk.world.create(ruled(false));
    desk.all_touched();
    assert!(row(&desk, inner).is_measured);
}

#[test]
fn waiting_nodes_get_the_first_task_at_once() {
    let mut desk = Desk {
        world: World::latest(2),
        ..Desk::new(0)
    };
    let web = desk.world.create(ruled(true));
    desk.world.settle();
    scale(&mut desk, web, 0, false);
    let session = desk.hello(1);
    desk.hello(2);
    desk.frames(1);
    desk.frames(2);
    let (store, now) = (desk.world.store.clone(), desk.world.now);
    let woken = desk
        .sessions
        .receive(&store, node_id(1), session, WorkerFrame::Wake(web), now)
        .unwrap();
    assert_eq!(woken.wake, Some(web));
    scale(&mut desk, web, 1, false);
    assert!(!row(&desk, web).is_asleep);
    let hurried = |number| {
        desk.sessions.live[&node_id(number)]
            .sent
            .flush_at(&desk.sessions.tables)
    };
    assert_eq!(hurried(1), Some(Time(0)));
    assert!(hurried(2) > Some(now), "nobody waits there");
}

#[test]
fn reports_are_passed_on_within_their_limit() {
    let mut desk = Desk::new(1);
    let session = desk.hello(1);
    let (store, now) = (desk.world.store.clone(), desk.world.now);
    let mut report = |count| {
        let rows = vec![(ServiceId::default(), Load::default()); count];
        let frame = WorkerFrame::Load(rows);
        let received = desk
            .sessions
            .receive(&store, node_id(1), session, frame, now);
        received.map(|effects| effects.loads.len())
    };
    assert_eq!(report(MAX_LOADS), Ok(MAX_LOADS));
    assert!(report(MAX_LOADS + 1).is_err());
}

#[test]
fn rules_come_into_force_with_the_feature_level() {
    let mut desk = Desk::new(1);
    let web = desk.world.create(ruled(true));
    desk.all_touched();
    assert!(!row(&desk, web).is_measured);
    let mut cluster = cluster_object();
    cluster.feature_level = LATEST_LEVEL;
    desk.commit(vec![Change::PutCluster(Box::new(cluster))]);
    assert!(row(&desk, web).is_measured);
}
