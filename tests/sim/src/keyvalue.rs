//! Guests on three nodes increment one number of the swarm while leaders fail.
//!
//! Invariant: a sum exceeds every sum that any guest had got before the call began, and no sum is
//! returned twice.

use crate::chance;
use crate::client::ask;
use crate::cluster::with_panics;
use crate::host::Common;
use crate::runtime::block_on;
use crate::settle::settle;
use crate::small_cluster::{SmallCluster, service};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use wsw_api::control::Write;
use wsw_api::keyvalue::{Action, Call, Operation, Reply, Request, Response};
use wsw_api::spec::{NodeRole, ServiceMode};
use wsw_api::{Error, NodeId, Result, labels};
use wsw_manager::{KeyValueClient, ManagerLink};

/// Way to any manager, which loses answers and delivers requests a second time, much later.
struct LossyLink {
    common: Arc<Common>,
    node: NodeId,
}

#[async_trait]
impl ManagerLink for LossyLink {
    async fn ask(&self, request: &Request) -> Result<Response> {
        let lost = || Error::unavailable("no answer");
        let send = |delay| {
            let door = self.common.net.door(chance::below(3))?;
            let (manager, node, request) = (door.manager.clone(), self.node, request.clone());
            Some(door.machine.spawn(async move {
                sleep(delay).await;
                manager.serve_values(node, request).await
            }))
        };
        if chance::per_mille(50) {
            drop(send(chance::millis(100, 3_000)));
        }
        let sent = send(chance::millis(0, 5)).ok_or_else(lost)?;
        match timeout(Duration::from_secs(3), sent).await {
            Ok(Ok(answer)) if !chance::per_mille(100) => answer,
            _ => Err(lost()),
        }
    }
}

#[derive(Default)]
struct Sums {
    calls: u64,
    returned: BTreeSet<u64>,
}

async fn increment(client: Arc<KeyValueClient>, call: Call, sums: Arc<Mutex<Sums>>) {
    loop {
        sleep(chance::millis(1, 300)).await;
        let before = sums.lock().returned.last().copied();
        sums.lock().calls += 1;
        if let Ok(Reply::Value(Some(sum))) = client.call(call.clone()).await {
            let sum = str::from_utf8(sum.reveal()).unwrap().parse().unwrap();
            let mut sums = sums.lock();
            assert!(before < Some(sum), "{sum} came after {before:?}");
            assert!(sum <= sums.calls, "a call was applied twice");
            assert!(sums.returned.insert(sum), "{sum} was returned twice");
        }
    }
}

async fn count_while_leaders_fail() -> Result<(), String> {
    let mut small = SmallCluster::with_managers(3, None).await?;
    small.add(3, NodeRole::Worker).await?;
    let (common, mut spec) = (
        small.world.common.clone(),
        Box::new(service(ServiceMode::Global)),
    );
    spec.annotations.name = "counter".into();
    spec.task.container.labels = [(labels::KEYVALUE.into(), "swarm:shop".into())].into();
    ask(&common, Write::CreateService { spec }).await;
    settle(&mut small.world).await?;
    let (store, sums) = (
        common.checks.newest().unwrap(),
        Arc::<Mutex<Sums>>::default(),
    );
    let counter = store.service_by_name("counter").ok_or("no service")?.id;
    let mut guests = JoinSet::new();
    for round in 0..8 {
        // Every other round the workers' daemons are new, and the old ones' requests still on their way.
        if round % 2 == 0 {
            guests.abort_all();
            for node in small.world.hosts[3..].iter().map(|host| host.node) {
                let task = store
                    .tasks()
                    .find(|it| it.service == counter && it.node == Some(node));
                let operation = Operation {
                    bucket: "b".into(),
                    key: "visits".into(),
                    action: Action::Add(1),
                };
                let call = Call {
                    task: task.ok_or("no task")?.id,
                    store: "shop".into(),
                    operation,
                };
                let link = Arc::new(LossyLink {
                    common: common.clone(),
                    node,
                });
                let client = Arc::new(KeyValueClient::new(link, chance::next()));
                for _ in 0..3 {
                    guests.spawn(increment(client.clone(), call.clone(), sums.clone()));
                }
            }
        }
        sleep(chance::millis(1_000, 3_000)).await;
        let leads = |host: &usize| {
            common
                .net
                .door(*host)
                .is_some_and(|door| door.manager.leads())
        };
        let (leader, is_killed) = ((0..3).find(leads).unwrap_or(0), chance::per_mille(500));
        match is_killed {
            true => small.world.hosts[leader].kill(),
            false => small.isolate(leader, true),
        }
        sleep(chance::millis(100, 4_000)).await;
        match is_killed {
            true => small.world.hosts[leader].start(),
            false => small.isolate(leader, false),
        }
    }
    guests.shutdown().await;
    let returned = sums.lock().returned.len();
    assert!(returned > 100, "only {returned} calls were answered");
    settle(&mut small.world).await
}

#[test]
fn increments_are_linearizable_while_leaders_fail() {
    for seed in 0..wsw_test_support::size::sized(3, 200) {
        chance::begin(seed);
        let result = with_panics(|| block_on(count_while_leaders_fail()));
        assert_eq!(result, Ok(()), "seed {seed}");
    }
}
