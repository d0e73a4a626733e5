//! The end of a run: without faults everything settles, and the last state agrees with the history.
//!
//! Owns: the definition of "settled".
//! Invariants: within [`SETTLE_TIMEOUT`] of virtual time there is one leader, all managers have the same
//! state, every node trusts the current root, each service has its replicas, the running tasks are
//! those of the state, and a full sweep plans nothing.

use crate::checks::{caught, state_hash};
use crate::cluster::World;
use crate::operator;
use crate::trace::event;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;
use wsw_api::entry::Change;
use wsw_api::id::ServiceId;
use wsw_api::object::NodeState;
use wsw_api::spec::{NodeRole, ServiceMode};
use wsw_api::task::{DesiredState, TaskState};
use wsw_manager::Leadership;
use wsw_planner::{Dirty, Store, checks, plan};

/// Longer than any election, restart delay, rollout and grace period of a run.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Enough for a run with an injected bug: it must be found, not survived.
const INJECTED_BUG_TIMEOUT: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Waits until everything is settled; the error names what is not after the limit.
pub async fn settle(world: &mut World) -> Result<(), String> {
    operator::change_availability(world, true).await;
    let mut missing = String::new();
    let limit = if world.common.bug.is_some() {
        INJECTED_BUG_TIMEOUT
    } else {
        SETTLE_TIMEOUT
    };
    for look in 0..limit.as_millis() / POLL_INTERVAL.as_millis() {
        sleep(POLL_INTERVAL).await;
        if look % 20 == 19 {
            // The first attempt may have met an election.
            operator::change_availability(world, true).await;
        }
        if let Some(offence) = world.common.checks.offence() {
            return Err(offence);
        }
        match settled(world) {
            Ok(store) => {
                event!(
                    world.common.trace,
                    "settled at index {}, state {:x}",
                    store.index(),
                    state_hash(&store)
                );
                return caught(|| world.history.check(&store)).map_or(Ok(()), Err);
            }
            Err(what) => missing = what,
        }
    }
    Err(format!("not settled after {limit:?}: {missing}"))
}

fn settled(world: &World) -> Result<Store, String> {
    let doors: Vec<_> = world
        .hosts
        .iter()
        .filter_map(|host| world.common.net.door(host.number))
        .collect();
    let leaders = doors
        .iter()
        .filter(|door| door.manager.leading() == Leadership::Here)
        .count();
    let store = doors
        .first()
        .map(|door| door.manager.store())
        .ok_or("no manager is up")?;
    let hash = state_hash(&store);
    if leaders != 1
        || doors
            .iter()
            .any(|door| state_hash(&door.manager.store()) != hash)
    {
        let at: Vec<u64> = doors
            .iter()
            .map(|door| door.manager.store().index())
            .collect();
        return Err(format!(
            "{leaders} managers lead; they are at the indexes {at:?}"
        ));
    }
    let mut warnings = doors.iter().flat_map(|door| door.manager.state_warnings());
    if let Some(warning) = warnings.next() {
        return Err(format!("a manager warns: {warning}"));
    }
    for node in store.nodes() {
        let known = world
            .hosts
            .iter()
            .find(|host| host.node == node.id)
            .ok_or("a node that nobody is")?;
        let enrolled = node.manager.as_ref().map(|manager| manager.raft_id);
        if node.status.state != NodeState::Ready
            || enrolled != known.raft()
            || (node.spec.role == NodeRole::Manager) != enrolled.is_some()
        {
            return Err(format!(
                "host {} is {:?}, {:?} with Raft id {enrolled:?}",
                known.number, node.status.state, node.spec.role
            ));
        }
    }
    roots(world, &store)?;
    let now = crate::host::now().after(100_000_000_000);
    let sweep = plan(
        &store,
        &Dirty::everything(),
        now.max(store.time()),
        &mut crate::chance::id,
    );
    if let Some(change) = sweep
        .changes()
        .find(|change| !matches!(change, Change::Explain { .. }))
    {
        return Err(format!("something is left to plan: {change:?}"));
    }
    if let Some(offence) = caught(|| checks::check_history(&store)) {
        return Err(offence);
    }
    if let Some(claim) = store.moving_volumes().next() {
        return Err(format!("a volume is still moving: {claim:?}"));
    }
    replicas(&store)?;
    on_workers(world, &store)?;
    Ok(store)
}

/// Checks that no replacement of the root is open, and that every node trusts the current one.
fn roots(world: &World, store: &Store) -> Result<(), String> {
    let cluster = store.cluster().ok_or("there is no cluster")?;
    if cluster.rotation.is_some() {
        return Err("the cluster's root is not replaced yet".into());
    }
    let other = world
        .hosts
        .iter()
        .find(|host| host.trusted_root().as_ref() != Some(&cluster.root_ca));
    match other {
        Some(host) => Err(format!("host {} trusts another root", host.number)),
        None => Ok(()),
    }
}

/// Checks that each service has its replicas.
fn replicas(store: &Store) -> Result<(), String> {
    for service in store.services() {
        let tasks = || store.tasks_of_service(&service.id);
        let running = tasks()
            .filter(|task| task.is_runnable() && task.status.state == TaskState::Running)
            .count() as u64;
        let most = service
            .spec
            .task
            .placement
            .max_replicas
            .saturating_mul(store.node_count() as u64);
        let wanted = match service.spec.mode {
            ServiceMode::Replicated { .. } if most > 0 => store.replicas(service).min(most),
            ServiceMode::Replicated { .. } => store.replicas(service),
            ServiceMode::Global => store.node_count() as u64,
            ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => {
                if tasks().any(|task| task.is_runnable()) {
                    return Err(format!("job {} is not complete", service.name()));
                }
                continue;
            }
        };
        if service.pending_delete || running != wanted {
            return Err(format!(
                "service {} has {running} of {wanted} replicas",
                service.name()
            ));
        }
    }
    Ok(())
}

/// Checks that the running tasks are those of the state.
fn on_workers(world: &World, store: &Store) -> Result<(), String> {
    let mut wanted: BTreeMap<ServiceId, u64> = BTreeMap::new();
    for task in store.tasks().filter(|task| {
        task.status.state == TaskState::Running && task.desired == DesiredState::Running
    }) {
        *wanted.entry(task.service).or_default() += 1;
    }
    let mut runs: BTreeMap<ServiceId, u64> = BTreeMap::new();
    for host in &world.hosts {
        for (service, count) in host.tasks.lock().running() {
            *runs.entry(service).or_default() += count;
        }
    }
    if wanted == runs {
        Ok(())
    } else {
        Err(format!(
            "what runs ({runs:?}) is not what the state says ({wanted:?})"
        ))
    }
}
