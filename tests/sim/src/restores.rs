//! Managers that return with older data, and managers whose state is not the leader's.

use crate::checks::state_hash;
use crate::disk::Restore;
use crate::settle::settle;
use crate::small_cluster::{SmallCluster, play};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use wsw_manager::Manager;
use wsw_manager::raft::divergence::DIFFERS;
use wsw_manager::raft::wire::{PeerRequest, Reply};

/// Virtual time that suffices for an election.
const ELECTION_PERIOD: Duration = Duration::from_secs(10);
/// Longer than a manager waits for the others after its start.
const LONG_ABSENCE: Duration = Duration::from_secs(30);
/// Time within which a manager that differs is noticed.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(60);
/// More calls of the disk than the replacement of a state takes.
const REPLACEMENT_CALLS: u64 = 70;

fn manager(small: &SmallCluster, host: usize) -> Manager<crate::runtime::Simulated> {
    let door = small.world.common.net.door(host);
    door.expect("the manager runs").manager
}

fn warnings(small: &SmallCluster, host: usize) -> String {
    manager(small, host).state_warnings().join("\n")
}

async fn set_label(small: &SmallCluster, value: &str) -> Result<(), String> {
    let labels = [("orders".to_owned(), value.to_owned())];
    (small.update_node(0, |spec| spec.annotations.labels = labels.into())).await
}

async fn label(small: &SmallCluster, host: usize) -> Result<String, String> {
    let store = manager(small, host).read().await.map_err(|it| it.message)?;
    let node = store.node(&small.world.hosts[0].node).ok_or("no node")?;
    Ok(node.spec.annotations.labels["orders"].clone())
}

async fn until(what: &str, is_met: impl Fn() -> bool) -> Result<(), String> {
    let deadline = Instant::now() + NOTICE_TIMEOUT;
    while !is_met() {
        if Instant::now() > deadline {
            return Err(format!("not within {NOTICE_TIMEOUT:?}: {what}"));
        }
        sleep(Duration::from_millis(1)).await;
    }
    Ok(())
}

fn are_equal(small: &SmallCluster) -> bool {
    let hash = |host| state_hash(&manager(small, host).store());
    (1..small.world.hosts.len()).all(|host| hash(host) == hash(0))
}

/// Hosts 0 and 1 acknowledge a write. Host 0, the leader, then returns without it, and meets host 2,
/// which never had it, before host 1 ends its `absence`.
async fn restore_the_leader(how: Restore, absence: Duration) -> Result<SmallCluster, String> {
    let small = SmallCluster::with_managers(3, None).await?;
    let hosts = &small.world.hosts;
    set_label(&small, "1").await?;
    sleep(ELECTION_PERIOD).await;
    hosts[0].back_up();
    hosts[2].kill();
    set_label(&small, "2").await?;
    sleep(Duration::from_millis(200)).await;
    if how == Restore::Machine {
        small.world.common.checks.suspend();
    }
    small.isolate(1, true);
    hosts[0].restore(how);
    hosts[0].start();
    hosts[2].start();
    sleep(absence).await;
    small.isolate(1, false);
    sleep(ELECTION_PERIOD).await;
    Ok(small)
}

#[test]
fn copy_of_the_leader_loses_no_write() {
    play(async {
        let mut small = restore_the_leader(Restore::Files, LONG_ABSENCE).await?;
        for host in 0..3 {
            assert_eq!(label(&small, host).await?, "2");
        }
        settle(&mut small.world).await
    })
    .unwrap();
}

#[test]
fn snapshot_of_the_leader_waits_for_a_slow_manager() {
    play(async {
        let small = restore_the_leader(Restore::Machine, ELECTION_PERIOD).await?;
        for host in 0..3 {
            assert_eq!(label(&small, host).await?, "2");
        }
        until("equal states", || are_equal(&small)).await
    })
    .unwrap();
}

#[test]
fn manager_reports_entries_that_a_leader_lacks() {
    play(async {
        let small = restore_the_leader(Restore::Machine, LONG_ABSENCE).await?;
        for host in 0..3 {
            assert_eq!(label(&small, host).await?, "1");
        }
        let (report, node) = (warnings(&small, 1), small.world.hosts[0].node);
        assert!(
            report.contains(&format!("node {node} (replaced)")),
            "{report}"
        );
        until("equal states", || are_equal(&small)).await
    })
    .unwrap();
}

/// Only the longest log may lead: host 0 has an entry that the copies of the others lack.
#[test]
fn copies_of_all_managers_elect_once_all_run() {
    for managers in 1..=3 {
        play(async {
            let mut small = SmallCluster::with_managers(managers, None).await?;
            let hosts = small.world.hosts.clone();
            hosts.iter().for_each(|host| host.back_up());
            set_label(&small, "2").await?;
            hosts[0].back_up();
            hosts.iter().for_each(|host| host.restore(Restore::Files));
            hosts[1..].iter().for_each(|host| host.start());
            sleep(ELECTION_PERIOD).await;
            for host in 1..managers {
                let refusal = label(&small, host).await.unwrap_err();
                assert!(refusal.contains("--force-new-cluster"), "{refusal}");
            }
            hosts[0].start();
            settle(&mut small.world).await?;
            assert_eq!(label(&small, managers - 1).await?, "2");
            Ok(())
        })
        .unwrap();
    }
}

/// Lets host 1 apply an entry that was changed on its way. Its log has the same ids as the leader's.
async fn falsify(small: &SmallCluster, value: &str) -> Result<(), String> {
    small.world.common.checks.suspend();
    small.world.common.net.corrupt(Some(1));
    set_label(small, value).await?;
    sleep(Duration::from_millis(100)).await;
    small.world.common.net.corrupt(None);
    Ok(())
}

/// With two managers, the leader has no quorum without the one that differs.
#[test]
fn idle_manager_that_differs_takes_the_leaders_state() {
    for managers in [2, 3] {
        play(async {
            let small = SmallCluster::with_managers(managers, None).await?;
            falsify(&small, "1").await?;
            assert!(!are_equal(&small));
            let (begun, index) = (Instant::now(), manager(&small, 0).store().index());
            until("a warning", || warnings(&small, 1) == DIFFERS).await?;
            println!("noticed after {:?}", begun.elapsed());
            assert_eq!(
                manager(&small, 0).store().index(),
                index,
                "the swarm is idle"
            );
            assert_eq!(label(&small, 1).await.unwrap_err(), DIFFERS);
            sleep(ELECTION_PERIOD).await;
            assert!(are_equal(&small));
            assert!(warnings(&small, 1).contains("was dropped"));

            // It has the state on disk, and counts for the quorum again.
            small.world.hosts[1..].iter().for_each(|host| host.kill());
            small.world.hosts[1].start();
            sleep(NOTICE_TIMEOUT).await;
            assert_eq!(warnings(&small, 1), "");
            assert_eq!(label(&small, 1).await?, "1");
            Ok(())
        })
        .unwrap();
    }
}

#[test]
fn difference_is_found_among_constant_writes() {
    play(async {
        let small = SmallCluster::with_managers(3, None).await?;
        falsify(&small, "1").await?;
        let begun = Instant::now();
        while warnings(&small, 1).is_empty() {
            assert!(begun.elapsed() < NOTICE_TIMEOUT, "it is not noticed");
            // Another node than the one that differs. A refusal follows a version that is outdated.
            let _refused = small.update_node(2, |_| {}).await;
        }
        assert_eq!(warnings(&small, 2), "");
        Ok(())
    })
    .unwrap();
}

#[test]
fn replacement_survives_power_failures_at_each_step() {
    play(async {
        let small = SmallCluster::with_managers(3, None).await?;
        let host = &small.world.hosts[1];
        for calls in 0..REPLACEMENT_CALLS {
            falsify(&small, &calls.to_string()).await?;
            until("a warning", || warnings(&small, 1).contains(DIFFERS)).await?;
            host.disk.set_fuse(calls);
            sleep(Duration::from_secs(2)).await;
            host.kill();
            host.start();
            sleep(Duration::from_secs(4)).await;
            assert!(are_equal(&small), "after {calls} calls");
            assert_eq!(label(&small, 1).await?, calls.to_string());
        }
        Ok(())
    })
    .unwrap();
}

#[test]
fn other_versions_get_no_checksum() {
    play(async {
        let small = SmallCluster::with_managers(2, None).await?;
        let version = "0.9.0 level 12".to_owned();
        let (request, pieces) = (
            PeerRequest::Checksum { version },
            futures_util::stream::empty(),
        );
        let (leader, node) = (manager(&small, 0), small.world.hosts[1].node);
        let reply = leader.answer(node, request, pieces).await;
        assert!(matches!(reply, Reply::Failed(_)), "{reply:?}");
        Ok(())
    })
    .unwrap();
}
