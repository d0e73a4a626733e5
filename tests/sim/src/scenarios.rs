//! Histories of managers that once went wrong, step by step.
//!
//! A seed does not keep its history when the code changes, so a bug that a seed finds gets a
//! scenario here.

use crate::bugs::Bug;
use crate::settle::settle;
use crate::small_cluster::{SmallCluster, play};
use std::time::Duration;
use tokio::time::sleep;
use wsw_api::spec::NodeRole;

/// Virtual time that suffices for an election or a change of membership.
const CHANGE_PERIOD: Duration = Duration::from_secs(10);
/// Virtual time that a slow snapshot takes: longer than everything that happens meanwhile.
const SLOW_SNAPSHOT_DELAY: Duration = Duration::from_secs(120);
/// Writes of [`grow_log`] that are enough for several snapshots and purges.
const WRITES: usize = 40;

async fn set_role(small: &SmallCluster, host: usize, role: NodeRole) -> Result<(), String> {
    small.update_node(host, |spec| spec.role = role).await?;
    sleep(CHANGE_PERIOD).await;
    Ok(())
}

/// Adds a large entry to the log, and leaves time for a compaction.
async fn grow_log(small: &SmallCluster) -> Result<(), String> {
    let labels = [("padding".to_owned(), "x".repeat(4_000))];
    small
        .update_node(0, |spec| spec.annotations.labels = labels.into())
        .await?;
    sleep(Duration::from_millis(300)).await;
    Ok(())
}

/// A follower receives the leader's snapshot while it writes an older one, and restarts afterwards.
pub async fn overtake_a_snapshot(bug: Option<Bug>) -> Result<(), String> {
    const FOLLOWER: usize = 2;
    let mut small = SmallCluster::with_managers(3, bug).await?;
    let net = small.world.common.net.clone();
    let door = net.door(FOLLOWER).ok_or("the follower is down")?;
    // The only blocking work of a follower that keeps up is its own snapshot.
    door.machine.delay_next_blocking(SLOW_SNAPSHOT_DELAY);
    for _ in 0..WRITES {
        grow_log(&small).await?;
    }
    assert!(!door.machine.has_delay(), "its snapshot has begun");
    small.isolate(FOLLOWER, true);
    // Clients must not wait for the isolated manager.
    net.set_door(FOLLOWER, None);
    for _ in 0..WRITES {
        grow_log(&small).await?;
    }
    net.set_door(FOLLOWER, Some(door));
    small.isolate(FOLLOWER, false);
    sleep(SLOW_SNAPSHOT_DELAY).await;
    settle(&mut small.world)
        .await
        .expect("only a restart reads the snapshot");
    small.world.hosts[FOLLOWER].kill();
    small.world.hosts[FOLLOWER].start();
    settle(&mut small.world).await
}

#[test]
fn received_snapshot_outlasts_an_older_own_one() {
    play(overtake_a_snapshot(None)).unwrap();
}

/// A leader that hands over refuses reads at once. If it retried them without a pause, virtual time
/// would stop.
#[test]
fn demoted_leader_hands_over() {
    play(async {
        let mut small = SmallCluster::with_managers(3, None).await?;
        set_role(&small, 0, NodeRole::Worker).await?;
        settle(&mut small.world).await?;
        assert!(!small.world.hosts[0].is_managing());
        Ok(())
    })
    .unwrap();
}

/// The other managers refuse its heartbeats from then on.
#[test]
fn leader_that_was_demoted_while_cut_off_becomes_a_worker() {
    play(async {
        let mut small = SmallCluster::with_managers(3, None).await?;
        small.isolate(0, true);
        sleep(CHANGE_PERIOD).await;
        set_role(&small, 0, NodeRole::Worker).await?;
        small.isolate(0, false);
        settle(&mut small.world).await?;
        assert!(!small.world.hosts[0].is_managing());
        Ok(())
    })
    .unwrap();
}

/// It has left Raft meanwhile, while its own state still lists it as a member.
#[test]
fn manager_that_was_demoted_and_promoted_while_cut_off_rejoins() {
    for away in [0, 2] {
        play(async {
            let mut small = SmallCluster::with_managers(3, None).await?;
            small.isolate(away, true);
            sleep(CHANGE_PERIOD).await;
            set_role(&small, away, NodeRole::Worker).await?;
            set_role(&small, away, NodeRole::Manager).await?;
            small.isolate(away, false);
            settle(&mut small.world).await?;
            assert!(small.world.hosts[away].is_managing());
            Ok(())
        })
        .unwrap();
    }
}

/// Its session with its own node outlasts the loss of the quorum, and is replaced once.
#[test]
fn leader_that_regains_its_quorum_keeps_one_session() {
    play(async {
        let mut small = SmallCluster::with_managers(2, None).await?;
        small.isolate(0, true);
        sleep(CHANGE_PERIOD).await;
        small.isolate(0, false);
        sleep(CHANGE_PERIOD).await;
        let sessions = || small.world.hosts[0].tasks.lock().sessions;
        let before = sessions();
        sleep(CHANGE_PERIOD).await;
        assert_eq!(sessions(), before);
        settle(&mut small.world).await
    })
    .unwrap();
}

/// In the state of the returning manager, every node that can send it the log is a worker.
#[test]
fn returning_manager_follows_a_former_worker() {
    const AWAY: usize = 2;
    play(async {
        let mut small = SmallCluster::with_managers(3, None).await?;
        small.add(2, NodeRole::Worker).await?;
        small.world.hosts[AWAY].kill();
        sleep(CHANGE_PERIOD).await;
        for (promoted, demoted) in [(3, 1), (4, 0)] {
            set_role(&small, promoted, NodeRole::Manager).await?;
            set_role(&small, demoted, NodeRole::Worker).await?;
        }
        small.world.hosts[AWAY].start();
        settle(&mut small.world).await
    })
    .unwrap();
}
