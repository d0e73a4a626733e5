//! Slow and congested links: heartbeats, votes and writes still arrive, and no node counts as dead.
//!
//! Such a link drops packets that exceed its queue, so that a heartbeat may need several attempts.
//! The tests require that the cluster does not react to that.

use crate::harness::{
    Managers, Net, Prerequisite, Recorder, Root, guest, image_tar, large_guest, require, stays,
    until,
};
use std::time::Duration;

/// Bandwidth and queue of a slow uplink behind a simple router.
const KBIT: u32 = 2_000;
const QUEUE_MS: u32 = 200;
/// Occupies the link for about 15 seconds.
const BYTES: usize = 4 << 20;

/// Checks that all nodes are ready and the leader is still the same.
fn unmoved(managers: &Managers, leader: usize) -> Result<(), String> {
    let statuses = managers.statuses(leader)?;
    let leads = statuses
        .get(&managers.ids[leader])
        .is_some_and(|status| status == "Leader");
    let ready = managers.nodes[leader]
        .json("/nodes")
        .as_array()
        .into_iter()
        .flatten()
        .all(|node| node["Status"]["State"] == "ready");
    if leads && ready {
        Ok(())
    } else {
        Err(format!("{statuses:?}, all ready: {ready}"))
    }
}

/// netem options, applied at both ends of each link, so that each packet is affected twice: 50 ms
/// delay and 5 % loss between two nodes, with some packets reordered and some duplicated.
const ROUGH: &str = "delay 25ms 5ms loss 2.5% duplicate 1% reorder 5%";
/// Accepted number of elections while all managers run, since packet loss is random.
const LOST: usize = 2;

/// Returns how often a manager has stopped leading.
fn lost(managers: &Managers) -> usize {
    managers
        .nodes
        .iter()
        .map(|node| node.log().matches("leadership lost").count())
        .sum()
}

#[test]
fn the_cluster_works_on_unreliable_links() {
    require!(Root);
    let net = Net::of(5);
    require!(Prerequisite::Feature("netem", net.impair(0, ROUGH)));
    net.mend(0);
    let mut managers = Managers::on(&net, 3);
    managers.idle();
    let workers = [3, 4].map(|host| net.node(host, &[]));
    workers
        .iter()
        .for_each(|worker| managers.join(worker, "worker"));
    let file = guest("tick");
    managers.nodes[0]
        .line(&format!(
            "service create -d --name ticks --replicas 2 {}",
            file.display()
        ))
        .ok();
    managers.nodes[0].wait_running("ticks", 2);
    (0..5).for_each(|host| assert!(net.impair(host, ROUGH)));
    let recorder = Recorder::start("idle", managers.sockets());
    for count in [20, 3, 30] {
        until("a scale to be accepted", || {
            match managers.nodes[1].wsw(&["service", "scale", "-d", &format!("ticks={count}")]) {
                run if run.code == 0 => Ok(()),
                run => Err(run.err),
            }
        });
        managers.nodes[1].wait_running("ticks", count);
        recorder.goes_on();
    }
    // Nodes that lose a few heartbeats do not count as down.
    stays("all nodes are ready", Duration::from_secs(5), || {
        let nodes = managers.nodes[0].json("/nodes");
        let away = nodes
            .as_array()
            .into_iter()
            .flatten()
            .filter(|node| node["Status"]["State"] != "ready")
            .count();
        if away == 0 {
            Ok(())
        } else {
            Err(nodes.to_string())
        }
    });
    let times = lost(&managers);
    assert!(
        times <= LOST,
        "leadership was lost {times} times while all managers ran"
    );
    let leader = managers.leader(0);
    let mut elsewhere = managers.nodes[1].running("ticks");
    let own = managers.nodes[leader].local();
    elsewhere.retain(|task, _| !own.contains(task));
    assert!((1..30).contains(&elsewhere.len()), "{elsewhere:?}");
    managers.nodes[leader].kill();
    let other = managers.others(leader)[0];
    managers.wait_writes(other, "after");
    recorder.goes_on();
    managers.nodes[leader].restart();
    (0..5).for_each(|host| net.mend(host));
    managers.wait_settled(leader, 3);
    managers.wait_shows(leader, "after");
    managers.nodes[other].wait_running("ticks", 30);
    let after = managers.nodes[other].running("ticks");
    // On a slow machine the killed manager is away long enough to lose its own tasks.
    assert!(
        elsewhere.keys().all(|task| after.contains_key(task)),
        "no task was replaced because links are bad or another leads"
    );
    assert!(recorder.check(&managers.nodes[leader], "idle") > 0);
}

/// netem options of one host's radio link: a round trip of 300 ms, 5 % loss, 128 kbit/s.
const RADIO: &str = "delay 150ms loss 5% rate 128kbit limit 20";
/// Occupies such a link for about 15 seconds.
const SMALL: usize = 240 << 10;

#[test]
fn an_image_arrives_over_an_interrupted_radio_link() {
    require!(Root);
    let net = Net::of(2);
    require!(Prerequisite::Feature("netem", net.impair(1, RADIO)));
    net.mend(1);
    let managers = Managers::on(&net, 1);
    let (manager, worker) = (&managers.nodes[0], net.node(1, &[]));
    managers.join(&worker, "worker");
    let archive = image_tar(
        manager.directory(),
        "far",
        &large_guest(manager.directory(), SMALL, 6),
    );
    manager
        .wsw(&["image", "load", "-q", "-i", &archive.to_string_lossy()])
        .ok();
    assert!(net.impair(1, RADIO));
    manager
        .line("service create -q -d --name far --constraint node.role==worker far:latest")
        .ok();
    let downloads = worker.data_root().join("images/downloads");
    let arrived = || -> u64 {
        let parts = std::fs::read_dir(&downloads)
            .into_iter()
            .flatten()
            .flatten();
        parts
            .filter_map(|part| part.metadata().ok())
            .map(|data| data.len())
            .sum()
    };
    let is_ready = || {
        let nodes = manager.wsw(&["node", "ls", "--format", "{{.Status}}"]);
        nodes.ok().lines().all(|status| status == "Ready")
    };
    let some = until("a quarter of the image to arrive", || {
        assert!(is_ready(), "heartbeats arrive during the transfer");
        let some = arrived();
        if some > SMALL as u64 / 4 {
            Ok(some)
        } else {
            Err(format!("{some} bytes"))
        }
    });
    net.cut(0, 1);
    until("the manager to miss the worker", || {
        if is_ready() {
            Err("it is ready".to_owned())
        } else {
            Ok(())
        }
    });
    assert!(arrived() >= some, "what has arrived is kept");
    net.heal();
    manager.wait_running("far", 1);
}

mod long {
    use super::*;

    #[test]
    fn an_image_transfer_does_not_disturb_the_cluster() {
        require!(Root);
        let net = Net::of(3);
        let managers = Managers::on(&net, 3);
        let leader = managers.leader(0);
        let far = managers.others(leader)[0];
        let directory = managers.nodes[leader].directory();
        let archive = image_tar(directory, "large", &large_guest(directory, BYTES, 5));
        managers.nodes[leader]
            .wsw(&["image", "load", "-q", "-i", &archive.to_string_lossy()])
            .ok();
        net.slow(far, KBIT, QUEUE_MS);
        let constraint = format!("node.id=={}", managers.ids[far]);
        managers.nodes[leader]
            .line(&format!(
                "service create -q -d --name large --constraint {constraint} large:latest"
            ))
            .ok();
        let arriving = managers.nodes[far].data_root().join("images/downloads");
        until("the image to be on its way", || {
            let begun = std::fs::read_dir(&arriving)
                .into_iter()
                .flatten()
                .flatten()
                .any(|part| part.metadata().is_ok_and(|data| data.len() > 0));
            if begun { Ok(()) } else { Err(String::new()) }
        });
        let mut looks = 0;
        until("the image to be there", || {
            unmoved(&managers, leader)
                .unwrap_or_else(|moved| panic!("while the image is on its way: {moved}"));
            managers.wait_writes(far, &format!("from-afar{looks}"));
            looks += 1;
            let there = managers.nodes[leader].running("large").len() == 1;
            if there {
                Ok(())
            } else {
                Err(format!("{looks} looks"))
            }
        });
        assert!(
            looks > 1,
            "it was on its way for long enough to disturb somebody"
        );
        managers.wait_shows(far, "from-afar0");
        managers.wait_settled(leader, 3);
    }

    #[test]
    fn managers_work_behind_slow_links() {
        require!(Root);
        let net = Net::of(3);
        let mut managers = Managers::on(&net, 3);
        managers.idle();
        (0..3).for_each(|host| net.slow(host, KBIT / 4, QUEUE_MS));
        let leader = managers.leader(0);
        let recorder = Recorder::start("idle", managers.sockets());
        recorder.goes_on();
        stays("the leader leads on", Duration::from_secs(3), || {
            unmoved(&managers, leader)
        });
        managers.nodes[leader].kill();
        let others = managers.others(leader);
        managers.wait_writes(others[0], "after");
        managers.nodes[leader].restart();
        managers.wait_settled(leader, 3);
        managers.wait_shows(leader, "after");
        recorder.goes_on();
        assert!(recorder.check(&managers.nodes[leader], "idle") > 0);
    }
}
