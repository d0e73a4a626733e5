//! Unreliable links: a node that is offline for an hour, and a hundred nodes that lose the leader
//! together and return together.
//!
//! Owns: these scenarios, which have no other faults.

use crate::bugs::Bug;
use crate::client::ask;
use crate::cluster::World;
use crate::history::Fate;
use crate::settle::settle;
use crate::small_cluster::{SmallCluster, play};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use wsw_api::control::Write;
use wsw_api::entry::Change;
use wsw_api::id::TaskId;
use wsw_api::spec::ServiceMode;
use wsw_api::task::{TaskState, TaskStatus};
use wsw_api::time::SECOND;
use wsw_api::trust::RootChange;

/// Workers that return together.
const WORKERS: usize = 100;
/// Interval in which attempts to reach the leader are counted.
const INTERVAL: Duration = Duration::from_millis(500);
/// Largest number of attempts within an interval. On average a node makes one in four seconds, which
/// are 13 of 100 nodes.
const MAX_ATTEMPTS: usize = 50;
/// Largest number of log entries for the return of all workers. Each of them reports a session, the
/// end of a task and several states of the next one.
const MAX_ENTRIES: usize = 2 * WORKERS;
/// Part of the report about too many attempts at a time.
pub const STORM: &str = "attempts within";

/// Sets the cluster's heartbeat period.
async fn set_heartbeat(world: &World, period: Duration) -> Result<(), String> {
    let store = world.common.checks.newest().ok_or("there is no state")?;
    let cluster = store.cluster().ok_or("there is no cluster")?;
    let mut spec = cluster.spec.clone();
    spec.heartbeat_period = period.as_secs() * SECOND;
    let write = Write::UpdateCluster {
        version: cluster.meta.version,
        spec: Box::new(spec),
        worker_token: None,
        manager_token: None,
        unlock_key: None,
        rotate_unlock_key: false,
        root: RootChange::Keep,
    };
    match ask(&world.common, write).await {
        Fate::Done(_) => Ok(()),
        fate => Err(format!("the heartbeat is not changed: {fate:?}")),
    }
}

/// Cuts a worker off for an hour. Its tasks are replaced meanwhile, unless three heartbeats take
/// longer.
async fn return_after_an_hour(heartbeat: Duration) -> Result<(), String> {
    const AWAY: usize = 2;
    let is_replaced = heartbeat * 3 < Duration::from_secs(3_600);
    let mut small = SmallCluster::new(2, ServiceMode::Replicated { replicas: 9 }, None).await?;
    set_heartbeat(&small.world, heartbeat).await?;
    let before = small.running(AWAY);
    let (failed, others) = before.split_first().ok_or("the worker has no task")?;
    small.cut(AWAY, true);
    sleep(Duration::from_secs(1_800)).await;
    small.fail(AWAY, *failed);
    sleep(Duration::from_secs(1_800)).await;
    assert_eq!(small.running(AWAY), others, "the other tasks keep running");
    let index = small.index();
    small.cut(AWAY, false);
    // Requires, too, that only the tasks of the state run.
    settle(&mut small.world).await?;
    let left = small.running(AWAY);
    let has_stopped = |task| !left.contains(task);
    assert!(
        others.iter().all(|task| has_stopped(task) == is_replaced),
        "{left:?}"
    );
    let reports =
        |(task, status): &(TaskId, TaskStatus)| task == failed && status.state == TaskState::Failed;
    let entries = small.world.common.checks.entries_after(index);
    let rows = entries
        .iter()
        .flat_map(|entry| &entry.changes)
        .filter_map(|change| match change {
            Change::Statuses { rows, .. } => Some(rows),
            _ => None,
        })
        .flatten();
    assert_eq!(rows.filter(|row| reports(row)).count(), 1);
    Ok(())
}

/// Cuts all workers off for a minute and heals all links at once.
async fn return_of_all(bug: Option<Bug>) -> Result<(), String> {
    let mut small = SmallCluster::new(WORKERS, ServiceMode::Global, bug).await?;
    for worker in 1..=WORKERS {
        small.cut(worker, true);
    }
    sleep(Duration::from_secs(30)).await;
    // By now the nodes have noticed the loss and made several attempts.
    let begin = Instant::now();
    for worker in 1..=WORKERS {
        for task in small.running(worker) {
            small.fail(worker, task);
        }
    }
    sleep(Duration::from_secs(30)).await;
    let index = small.index();
    // Entries take longer than the frames that arrive meanwhile.
    small.world.hosts[0].disk.set_slow(true);
    for worker in 1..=WORKERS {
        small.cut(worker, false);
    }
    sleep(Duration::from_secs(10)).await;
    let attempts = small.world.common.net.attempts_since(begin);
    let most = most_within(&attempts, INTERVAL);
    if most > MAX_ATTEMPTS {
        return Err(format!("{most} {STORM} {INTERVAL:?}"));
    }
    settle(&mut small.world).await?;
    let entries = small.world.common.checks.entries_after(index).len();
    if entries > MAX_ENTRIES {
        return Err(format!("{entries} entries for {WORKERS} workers"));
    }
    Ok(())
}

/// Largest number of moments within an interval.
fn most_within(moments: &[Instant], interval: Duration) -> usize {
    let until = |begin: &Instant| moments.partition_point(|at| *at < *begin + interval);
    let counts = moments.iter().enumerate();
    counts
        .map(|(before, begin)| until(begin) - before)
        .max()
        .unwrap_or(0)
}

/// Plays the return of a hundred workers; the error names what exceeded its limit.
pub fn return_together(bug: Option<Bug>) -> Result<(), String> {
    play(return_of_all(bug))
}

#[test]
fn worker_returns_after_an_hour_offline() {
    let heartbeat = Duration::from_secs(1);
    play(return_after_an_hour(heartbeat)).unwrap();
}

#[test]
fn long_heartbeat_keeps_tasks_in_place() {
    let heartbeat = Duration::from_secs(1_800);
    play(return_after_an_hour(heartbeat)).unwrap();
}

#[test]
fn hundred_workers_return_without_a_storm() {
    return_together(None).unwrap();
}
