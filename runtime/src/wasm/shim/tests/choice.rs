//! Tests of the assignment of tasks to shims.

use super::super::Group;
use super::fixture::*;
use wsw_api::TaskId;
use wsw_api::shim::Network;

/// Binary that never becomes a shim: a test that starts one by mistake fails with its message.
const BROKEN: &str = "echo 'cannot map the pool' >&2; exit 3";

#[tokio::test]
async fn start_error_quotes_the_shims_log() {
    let dir = tempfile::tempdir().unwrap();
    let pool = pool(dir.path(), BROKEN);
    let taken = futures_util::future::join_all(
        (0..2).map(|_| pool.take(Group::Shared, Network::None, service(9))),
    )
    .await;
    for error in taken.into_iter().map(|lease| lease.err().unwrap()) {
        assert!(error.is_temporary());
        assert_eq!(
            error.to_string(),
            "Wasm shim 1 did not start: exit status: 3: cannot map the pool"
        );
    }
    let error = pool
        .take(Group::Shared, Network::None, service(9))
        .await
        .err()
        .unwrap()
        .to_string();
    assert!(error.starts_with("Wasm shim 2 did not start"), "{error}");
    assert!(!dir.path().join("1.shim.json").exists());
}

#[tokio::test]
async fn fills_existing_shims_before_starting_new_ones() {
    let dir = tempfile::tempdir().unwrap();
    let one = ListeningShim::new(dir.path(), 1).await;
    let two = ListeningShim::new(dir.path(), 2).await;
    record(dir.path(), 1, Group::Shared, |_| ());
    record(dir.path(), 2, Group::Shared, |_| ());
    record(dir.path(), 3, Group::Shared, |_| ());
    let pool = pool(dir.path(), BROKEN);
    pool.reconnect().await;
    assert!(
        !dir.path().join("3.shim.json").exists(),
        "nobody listens there"
    );
    let mut leases = Vec::new();
    for wanted in [1, 1, 2, 2] {
        let lease = pool
            .take(Group::Shared, Network::None, service(9))
            .await
            .unwrap();
        assert_eq!(lease.shim.number, wanted);
        leases.push(lease);
    }
    let error = pool
        .take(Group::Shared, Network::None, service(9))
        .await
        .err()
        .unwrap()
        .to_string();
    assert!(
        error.starts_with("Wasm shim 4"),
        "numbers are not used again: {error}"
    );
    leases.swap_remove(0);
    assert_eq!(
        pool.take(Group::Shared, Network::None, service(9))
            .await
            .unwrap()
            .shim
            .number,
        1
    );
    drop((one, two));
}

#[tokio::test]
async fn skips_a_shim_that_reports_no_room() {
    let dir = tempfile::tempdir().unwrap();
    let one = ListeningShim::new(dir.path(), 1).await;
    let two = ListeningShim::new(dir.path(), 2).await;
    record(dir.path(), 1, Group::Shared, |record| record.capacity = 10);
    record(dir.path(), 2, Group::Shared, |record| record.capacity = 10);
    let pool = pool(dir.path(), BROKEN);
    pool.reconnect().await;
    let kept = pool
        .take(Group::Shared, Network::None, service(9))
        .await
        .unwrap();
    pool.take(Group::Shared, Network::None, service(9))
        .await
        .unwrap()
        .refused();
    assert_eq!(
        pool.take(Group::Shared, Network::None, service(9))
            .await
            .unwrap()
            .shim
            .number,
        2
    );
    // Of two empty shims of one group one is stopped.
    drop(kept);
    assert_eq!(
        pool.take(Group::Shared, Network::None, service(9))
            .await
            .unwrap()
            .shim
            .number,
        2
    );
    pool.end_idle(true).await;
    assert!(*one.fake.shut_down.lock() && *two.fake.shut_down.lock());
}

#[tokio::test]
async fn separates_groups_and_skips_outdated_shims() {
    let dir = tempfile::tempdir().unwrap();
    let task = TaskId::from_bytes([7; 16]);
    let mut all = Vec::new();
    for number in 1..=6 {
        all.push(ListeningShim::new(dir.path(), number).await);
    }
    record(dir.path(), 1, Group::Shared, |record| {
        record.engine = "engine-0".into()
    });
    record(dir.path(), 2, Group::Service(service(9)), |_| ());
    record(dir.path(), 3, Group::Own(task), |_| ());
    record(dir.path(), 4, Group::Shared, |record| record.contract = 0);
    record(dir.path(), 5, Group::Shared, |record| {
        record.boot = "boot-0".into()
    });
    record(dir.path(), 6, Group::Shared, |record| {
        record.network = Network::Inet
    });
    let pool = pool(dir.path(), BROKEN);
    pool.reconnect().await;
    let held = pool.resume(1, service(9), None).unwrap();
    assert_eq!(
        pool.take(Group::Service(service(9)), Network::None, service(9))
            .await
            .unwrap()
            .shim
            .number,
        2
    );
    assert_eq!(
        pool.take(Group::Own(task), Network::None, service(9))
            .await
            .unwrap()
            .shim
            .number,
        3
    );
    assert_eq!(
        pool.take(Group::Shared, Network::Inet, service(9))
            .await
            .unwrap()
            .shim
            .number,
        6
    );
    assert!(
        pool.take(Group::Shared, Network::None, service(9))
            .await
            .is_err()
    );
    assert!(pool.resume(5, service(9), None).is_none());
    assert_eq!(pool.outdated(), [1, 4]);
    pool.end_idle(false).await;
    assert!(*all[3].fake.shut_down.lock());
    assert!(!*all[0].fake.shut_down.lock(), "it has a task");
    drop(held);
}

#[tokio::test]
async fn isolates_a_service_after_two_shim_deaths() {
    let dir = tempfile::tempdir().unwrap();
    let mut all = Vec::new();
    for number in 1..=3 {
        all.push(ListeningShim::new(dir.path(), number).await);
        record(dir.path(), number, Group::Shared, |_| ());
    }
    let pool = pool(dir.path(), BROKEN);
    pool.reconnect().await;
    for listening in &all[..2] {
        let lease = pool
            .take(Group::Shared, Network::None, service(9))
            .await
            .unwrap();
        listening.die();
        lease.shim.life().exited().await;
        while pool.get(lease.shim.number).is_some() {
            tokio::task::yield_now().await;
        }
    }
    assert_eq!(
        pool.take(Group::Shared, Network::None, service(8))
            .await
            .unwrap()
            .shim
            .number,
        3
    );
    let error = pool
        .take(Group::Shared, Network::None, service(9))
        .await
        .err()
        .unwrap()
        .to_string();
    assert!(error.starts_with("Wasm shim 4"), "{error}");
}
