//! Datagrams that wait for a service.

use super::*;
use crate::fixture::endpoint;
use crate::routes::RouteChange;
use wsw_api::session::ServiceEndpoint;

#[tokio::test(start_paused = true)]
async fn datagrams_wait_only_for_services_that_sleep() {
    let (dialer, _) = dialer();
    let [web, db] = [1, 2].map(|network| IpAddr::from([10, 0, network, 2]));
    assert!(dialer.wake(web).await, "it has tasks");
    assert!(!dialer.wake(db).await, "it has none, and does not sleep");
    let asleep = ServiceEndpoint {
        nodes: Vec::new(),
        is_asleep: true,
        ..endpoint(2, 80)
    };
    dialer.relay.routes().apply(&RouteChange {
        endpoints: vec![asleep],
        ..RouteChange::default()
    });
    let start = async {
        dialer.waking.requested.notified().await;
        assert_eq!(dialer.waking.take_request(), Some(service_id(2)));
        dialer.networks.apply(TableChange {
            tasks: vec![task(2, 5, 2, 1)],
            ..TableChange::default()
        });
        dialer.waking.has_task(service_id(2));
    };
    let (is_awake, ()) = tokio::join!(dialer.wake(db), start);
    assert!(is_awake);
}
