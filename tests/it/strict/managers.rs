//! Several managers: each serves reads and writes, and the swarm recovers from the loss of a
//! minority, the leader, a majority, and all managers.

use crate::harness::{Managers, Recorder, WSW, guest, load_everywhere, run, until};
use std::path::Path;

#[test]
fn every_manager_serves_reads_and_writes() {
    let mut managers = Managers::of(3);
    managers.idle();
    for at in 0..3 {
        managers.wait_settled(at, 3);
        // A write acknowledged by one manager is visible on the next one at once.
        managers.wait_writes(at, &format!("l{at}"));
        assert!(managers.shows((at + 1) % 3, &format!("l{at}")));
    }
    let recorder = Recorder::start("idle", managers.sockets());
    for round in 0..3 {
        let leader = managers.leader(round);
        managers.nodes[leader].kill();
        let other = managers.others(leader)[0];
        managers.wait_writes(other, &format!("k{round}"));
        let next = managers.leader(other);
        assert_ne!(next, leader);
        until("the dead one to be unreachable", || {
            let statuses = managers.statuses(other)?;
            if statuses[&managers.ids[leader]] == "Unreachable" {
                Ok(())
            } else {
                Err(format!("{statuses:?}"))
            }
        });
        managers.nodes[leader].restart();
        managers.wait_settled(leader, 3);
        assert!(
            managers.shows(leader, &format!("k{round}")),
            "it has caught up"
        );
    }
    assert!(recorder.check(&managers.nodes[1], "idle") > 0);
}

#[test]
fn acknowledged_writes_survive_killing_all_managers() {
    let mut managers = Managers::of(3);
    managers.idle();
    let recorder = Recorder::start("idle", managers.sockets());
    for round in 0..2 {
        managers.wait_writes(round, &format!("a{round}"));
        for node in &mut managers.nodes {
            node.kill();
        }
        for node in &mut managers.nodes {
            node.restart();
        }
        managers.wait_writes(2, &format!("b{round}"));
        assert!(managers.shows(0, &format!("a{round}")) && managers.shows(1, &format!("b{round}")));
    }
    managers.wait_settled(0, 3);
    assert!(recorder.check(&managers.nodes[0], "idle") > 0);
}

mod long {
    use super::*;

    #[test]
    fn a_resumed_leader_follows_the_new_one() {
        let managers = Managers::of(3);
        managers.idle();
        let recorder = Recorder::start("idle", managers.sockets()[1..].to_vec());
        let leader = managers.leader(0);
        let others = managers.others(leader);
        managers.nodes[leader].hold(true);
        managers.wait_writes(others[0], "held");
        let next = managers.leader(others[1]);
        managers.nodes[leader].hold(false);
        managers.wait_settled(leader, 3);
        assert!(managers.shows(leader, "held"));
        assert_eq!(
            managers.leader(leader),
            next,
            "the one that was held follows"
        );
        assert!(recorder.check(&managers.nodes[leader], "idle") > 0);
    }

    #[test]
    fn without_a_majority_requests_fail_with_a_reason() {
        let mut managers = Managers::of(3);
        managers.wait_writes(0, "before");
        managers.nodes[1].kill();
        managers.nodes[2].kill();
        let refused = until("writes to be refused", || {
            let done = managers.nodes[0].wsw(&[
                "node",
                "update",
                "--label-add",
                "lost=yes",
                &managers.ids[0],
            ]);
            if done.code == 0 || !done.err.contains("does not have a leader") {
                Err(format!("{done}"))
            } else {
                Ok(done.err)
            }
        });
        assert!(
            refused.contains(
                "The swarm does not have a leader. It's possible that too few managers are online."
            ),
            "{refused}"
        );
        for read in [
            &["node", "ls"][..],
            &["service", "ls"],
            &["node", "inspect", "self"],
            &["swarm", "join-token", "worker"],
        ] {
            let message = managers.nodes[0].wsw(read).failed();
            assert!(
                message.contains("The swarm does not have a leader."),
                "{read:?}: {message}"
            );
        }
        let swarm = managers.nodes[0].json("/info")["Swarm"].clone();
        assert!(
            swarm["LocalNodeState"] == "active"
                && swarm["Error"]
                    .as_str()
                    .is_some_and(|error| error.contains("does not have a leader")),
            "{swarm}"
        );
        // A client that requests stale reads gets this manager's own state.
        let listed = ["node", "ls", "--format", "{{.ManagerStatus}}"];
        let stale = run(managers.nodes[0]
            .client(Path::new(*WSW), &listed)
            .env("WSW_READ", "stale"))
        .ok();
        let mut shown: Vec<&str> = stale.lines().collect();
        shown.sort_unstable();
        assert_eq!(
            shown,
            ["Reachable", "Unreachable", "Unreachable"],
            "nobody leads"
        );
        managers.nodes[1].restart();
        managers.wait_writes(0, "after");
        managers.wait_writes(1, "after");
        managers.nodes[2].restart();
        managers.wait_settled(2, 3);
        assert!(managers.shows(2, "after"));
    }

    #[test]
    fn a_stopping_leader_transfers_its_leadership() {
        let mut managers = Managers::of(3);
        let leader = managers.leader(0);
        let others = managers.others(leader);
        assert_eq!(managers.nodes[leader].terminate(), Some(0));
        managers.wait_writes(others[0], "over");
        assert!(
            !managers.nodes[leader]
                .log()
                .contains("leadership transfer failed"),
            "it was handed over"
        );
        managers.nodes[leader].restart();
        managers.wait_settled(leader, 3);
    }

    #[test]
    fn a_worker_finds_the_next_leader() {
        let mut managers = Managers::of(3);
        let worker = Managers::node();
        managers.join(&worker, "worker");
        load_everywhere(
            managers.nodes.iter().chain([&worker]),
            "tick",
            &guest("tick"),
        );
        managers.nodes[0]
            .line("service create --name ticking --mode global tick:latest")
            .ok();
        // The killed manager keeps its task if it is back in time, and a busy machine starts it late.
        managers.nodes[0]
            .line("swarm update --dispatcher-heartbeat 20s")
            .ok();
        let running = managers.nodes[0].wait_running("ticking", 4);
        for _ in 0..2 {
            let leader = managers.leader(0);
            managers.nodes[leader].kill();
            let other = managers.others(leader)[0];
            until("the worker to be ready at the next leader", || {
                let found = managers.nodes[other].json("/nodes");
                let state = found
                    .as_array()
                    .into_iter()
                    .flatten()
                    .find(|node| node["ID"] == worker.id().as_str())
                    .map(|node| node["Status"]["State"].clone());
                let next = managers.leader(other);
                if next != leader && state == Some("ready".into()) {
                    Ok(())
                } else {
                    Err(format!("{state:?}, {next} leads"))
                }
            });
            managers.nodes[leader].restart();
            managers.wait_settled(leader, 3);
        }
        assert_eq!(
            managers.nodes[0]
                .wait_running("ticking", 4)
                .keys()
                .collect::<Vec<_>>(),
            running.keys().collect::<Vec<_>>(),
            "no task was replaced"
        );
    }
}
