//! An update of a fleet in rings, while nodes go offline, tasks exit and leaders fail.
//!
//! Invariants: no machine runs the new version before the stage of its ring. The update ends once all nodes
//! are back.

use crate::chance;
use crate::client::ask;
use crate::cluster::with_panics;
use crate::history::Fate;
use crate::runtime::block_on;
use crate::settle::settle;
use crate::small_cluster::SmallCluster;
use std::collections::BTreeSet;
use tokio::time::sleep;
use wsw_api::control::{Rollback, Write};
use wsw_api::labels::{OFFLINE, UPDATE_HOLD, UPDATE_STAGES};
use wsw_api::object::UpdateState;
use wsw_api::spec::{FailureAction, NodeRole, UpdateConfig};
use wsw_planner::Store;

const MANAGERS: usize = 3;
const HOSTS: usize = 7;
const RINGS: usize = 3;
/// Steps of a tenth of a second with faults, and in all.
const STEPS: (usize, usize) = (600, 6_000);

async fn begin_update(small: &SmallCluster) -> Result<(), String> {
    for host in 0..HOSTS {
        let ring = ("ring".to_owned(), (host % RINGS).to_string());
        let label = |spec: &mut wsw_api::spec::NodeSpec| spec.annotations.labels.extend([ring]);
        small.update_node(host, label).await?;
    }
    let store = small
        .world
        .common
        .checks
        .newest()
        .ok_or("there is no state")?;
    let service = store.service_by_name("web").ok_or("there is no service")?;
    let mut spec = Box::new((*service.spec).clone());
    spec.task.container.image = "app:2".into();
    spec.update = Some(UpdateConfig {
        failure_action: FailureAction::Continue,
        ..UpdateConfig::default()
    });
    let labels = [
        (UPDATE_STAGES, "node.labels.ring==0, node.labels.ring==1"),
        (UPDATE_HOLD, "20s"),
        (OFFLINE, "keep"),
    ];
    let labels = labels.into_iter().take(2 + chance::below(2));
    (spec.annotations.labels).extend(labels.map(|(name, value)| (name.into(), value.into())));
    let write = Write::UpdateService {
        id: service.id,
        version: service.meta.version,
        spec,
        rollback: Rollback::No,
        is_scaling: false,
    };
    match ask(&small.world.common, write).await {
        Fate::Done(_) => Ok(()),
        fate => Err(format!("the service is not updated: {fate:?}")),
    }
}

/// Checks what the machines run. Returns true once the update has ended.
fn check(small: &SmallCluster, store: &Store, seen: &mut BTreeSet<u32>) -> Result<bool, String> {
    let service = store.service_by_name("web").ok_or("there is no service")?;
    let state = service.update_status.as_ref().map(|it| it.state);
    if state == Some(UpdateState::Completed) {
        return Ok(true);
    }
    let stage = service.stage().map_or(0, |it| it.number);
    seen.insert(stage);
    let is_new = |id: &_| (store.task(id)).is_some_and(|it| it.template == service.template);
    let mut beyond = (0..HOSTS).filter(|host| host % RINGS > stage as usize);
    match beyond.find(|host| small.running(*host).iter().any(is_new)) {
        Some(host) => Err(format!("host {host} runs the new version in stage {stage}")),
        None => Ok(false),
    }
}

async fn update_while_nodes_fail() -> Result<(), String> {
    let mut small = SmallCluster::with_managers(MANAGERS, None).await?;
    small.add(HOSTS - MANAGERS, NodeRole::Worker).await?;
    begin_update(&small).await?;
    let (mut offline, mut seen, mut has_ended) = (None, BTreeSet::new(), false);
    for step in 0..STEPS.1 {
        sleep(chance::millis(50, 150)).await;
        let store = small
            .world
            .common
            .checks
            .newest()
            .ok_or("there is no state")?;
        // A node that returns after the end gets an update of its own.
        has_ended = has_ended || check(&small, &store, &mut seen)?;
        let host = chance::below(HOSTS);
        let has_faults = step < STEPS.0 && !has_ended;
        match offline {
            Some(host) if !has_faults || chance::per_mille(4) => {
                small.isolate(host, false);
                offline = None;
            }
            None if has_ended && seen.len() < RINGS => return Err(format!("only stages {seen:?}")),
            None if has_ended => return settle(&mut small.world).await,
            None if has_faults && chance::per_mille(50) => {
                small.isolate(*offline.insert(host), true);
            }
            _ if has_faults && chance::per_mille(10) => {
                (small.running(host).into_iter()).for_each(|task| small.fail(host, task));
            }
            _ => {}
        }
    }
    Err("the update does not end".into())
}

#[test]
fn no_machine_runs_a_version_before_its_ring() {
    for seed in 0..wsw_test_support::size::sized(5, 1_000) {
        chance::begin(seed);
        let result = with_panics(|| block_on(update_while_nodes_fail()));
        assert_eq!(result, Ok(()), "seed {seed}");
    }
}
