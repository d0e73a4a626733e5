//! Faults of a node: a full disk, a clock that jumps, joins during an election, and leaders that
//! die during changes.

use crate::harness::{
    Cluster, Managers, Node, Prerequisite, Recorder, Root, Setup, SmallDisk, WAN, guest, image_tar,
    require, sized, until, until_value,
};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Library that gives a process its own clock; `scripts/setup` installs it.
pub fn faketime() -> PathBuf {
    let directories = std::fs::read_dir("/usr/lib")
        .expect("it exists")
        .flatten()
        .map(|entry| entry.path().join("faketime/libfaketime.so.1"));
    directories
        .into_iter()
        .find(|file| file.is_file())
        .unwrap_or_else(|| "libfaketime.so.1".into())
}

/// Starts a node whose wall clock differs from the machine's by the offset in a file.
pub fn clocked(file: &Path) -> Node {
    let env = [
        ("LD_PRELOAD", faketime().to_string_lossy().into_owned()),
        (
            "FAKETIME_TIMESTAMP_FILE",
            file.to_string_lossy().into_owned(),
        ),
        ("FAKETIME_NO_CACHE", "1".into()),
        // Only the wall clock changes: on a real machine the monotonic clock continues, too.
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
    ];
    let env = env.map(|(name, value)| (name.to_owned(), value)).to_vec();
    Cluster::apart_of(Setup {
        flags: WAN.map(str::to_owned).to_vec(),
        env,
        ..Setup::default()
    })
}

/// Sets a node's clock ahead by this number of hours.
pub fn step(file: &Path, hours: i32) {
    let beside = file.with_extension("new");
    std::fs::write(&beside, format!("{hours:+}h\n")).unwrap();
    std::fs::rename(beside, file).unwrap();
}

/// Waits until a node is part of its swarm again.
#[track_caller]
fn wait_active(node: &Node) {
    until_value(
        "the node to be part of the swarm again",
        || node.json("/info")["Swarm"].clone(),
        |swarm| swarm["LocalNodeState"] == "active",
    );
}

#[test]
fn lone_manager_continues_when_its_clock_is_corrected() {
    require!(Prerequisite::Path(faketime(), "run scripts/setup"));
    let directory = tempfile::tempdir().unwrap();
    let clock = directory.path().join("clock");
    step(&clock, 0);
    let mut node = clocked(&clock);
    node.wsw(&["swarm", "init"]).ok();
    let id = node.id();
    node.terminate();
    step(&clock, 24 * 200);
    node.restart();
    let swarm = node.json("/info")["Swarm"].clone();
    assert_eq!(swarm["LocalNodeState"], "error");
    let error = swarm["Error"].as_str().unwrap_or_default().to_owned();
    assert!(
        error.contains("this node's clock is wrong: it says ") && error.contains("set it"),
        "{error}"
    );
    step(&clock, 0);
    wait_active(&node);
    assert_eq!(node.id(), id);
    // Its state has not taken over the wrong time: a node that joins gets a valid certificate.
    let worker = Cluster::apart_of(Setup::default());
    let token = node
        .wsw(&["swarm", "join-token", "-q", "worker"])
        .ok()
        .trim()
        .to_owned();
    worker
        .wsw(&["swarm", "join", "--token", &token, &node.remote()])
        .ok();
    wait_active(&worker);
}

/// Hour of an RFC 3339 timestamp.
fn hour_of(time: &str) -> i64 {
    time.split('T')
        .nth(1)
        .and_then(|rest| rest.get(..2))
        .and_then(|hour| hour.parse().ok())
        .unwrap_or(-100)
}

fn utc() -> String {
    let message = std::process::Command::new("date")
        .args(["-u", "+%FT%TZ"])
        .output()
        .expect("date is there");
    String::from_utf8_lossy(&message.stdout).into_owned()
}

#[test]
fn scaling_continues_when_leaders_die() {
    let mut managers = Managers::of(3);
    let archive = image_tar(managers.nodes[0].directory(), "tick", &guest("tick"));
    for node in &managers.nodes {
        node.wsw(&["image", "load", "-q", "-i", &archive.to_string_lossy()])
            .ok();
    }
    managers.nodes[0]
        .wsw(&["swarm", "update", "--dispatcher-heartbeat", "20s"])
        .ok();
    managers.nodes[0]
        .line("service create -d --name ticking --replicas 0 tick:latest")
        .ok();
    for round in 0..sized(4, 10) {
        let leader = managers.leader(round % 3);
        let other = managers.others(leader)[0];
        let replicas = if round % 2 == 0 { 200 } else { 0 };
        scale(&managers.nodes[leader], replicas);
        // The leader dies during the change.
        managers.nodes[leader].kill();
        managers.wait_writes(other, "killed");
        managers.nodes[leader].restart();
    }
    let at = managers.leader(0);
    scale(&managers.nodes[at], 200);
    let running = managers.nodes[at].wait_running("ticking", 200);
    let real = || {
        managers
            .nodes
            .iter()
            .flat_map(Node::local)
            .collect::<BTreeSet<String>>()
    };
    until(
        "each node to run what the state says, and nothing else",
        || {
            let real = real();
            if real.iter().eq(running.keys()) {
                Ok(())
            } else {
                Err(format!("{} of {}", real.len(), running.len()))
            }
        },
    );
    // Each slot has exactly one runnable task.
    let tasks = managers.nodes[at].tasks("ticking");
    let slots: Vec<i64> = tasks
        .iter()
        .filter(|task| task["DesiredState"] == "running")
        .filter_map(|task| task["Slot"].as_i64())
        .collect();
    assert_eq!(
        (slots.len(), slots.iter().collect::<BTreeSet<_>>().len()),
        (200, 200)
    );
    scale(&managers.nodes[at], 0);
    until("all to end", || {
        if real().is_empty() {
            Ok(())
        } else {
            Err(format!("{} run", real().len()))
        }
    });
    managers.wait_settled(at, 3);
}

/// Scales the service, with retries because a leader may die in the meantime.
fn scale(at: &Node, replicas: usize) {
    until(&format!("the scale to {replicas} to be taken"), || {
        let run = at.wsw(&["service", "scale", "-d", &format!("ticking={replicas}")]);
        if run.code == 0 {
            Ok(())
        } else {
            Err(run.to_string())
        }
    });
}

mod long {
    use super::*;

    #[test]
    fn clock_jumps_do_not_disturb_the_cluster() {
        require!(Prerequisite::Path(faketime(), "run scripts/setup"));
        let directory = tempfile::tempdir().unwrap();
        let clocks: Vec<PathBuf> = (0..3)
            .map(|at| directory.path().join(at.to_string()))
            .collect();
        clocks.iter().for_each(|clock| step(clock, 0));
        let managers = Managers::with(3, |at| clocked(&clocks[at]));
        managers.idle();
        let archive = image_tar(managers.nodes[0].directory(), "tick", &guest("tick"));
        for node in &managers.nodes {
            node.wsw(&["image", "load", "-q", "-i", &archive.to_string_lossy()])
                .ok();
        }
        managers.nodes[0]
            .line("service create --name ticking --replicas 6 --restart-delay 1h tick:latest")
            .ok();
        let running = managers.nodes[0].wait_running("ticking", 6);
        let recorder = Recorder::start("idle", managers.sockets());
        let leader = managers.leader(0);
        // The leader's clock moves forward and back, then one follower's, then all others'.
        let others = managers.others(leader);
        for (at, hours) in [
            (leader, 1),
            (leader, -1),
            (others[0], 1),
            (others[1], 1),
            (leader, 0),
        ] {
            step(&clocks[at], hours);
            until("the daemon to show its new time", || {
                let shown = managers.nodes[at].json("/info")["SystemTime"]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned();
                let (shown, now) = (hour_of(&shown), hour_of(&utc()));
                if (shown - now - i64::from(hours)).rem_euclid(24) == 0 {
                    Ok(())
                } else {
                    Err(format!("{shown} {now}"))
                }
            });
            recorder.goes_on();
            managers.wait_writes(others[1], "stepped");
            managers.wait_settled(others[0], 3);
            assert_eq!(
                managers.leader(others[0]),
                leader,
                "nobody else was elected for that"
            );
        }
        assert_eq!(
            managers.nodes[0].running("ticking"),
            running,
            "no task was replaced"
        );
        assert_eq!(managers.nodes[0].tasks("ticking").len(), 6);
        assert!(recorder.check(&managers.nodes[1], "idle") > 0);
    }

    #[test]
    fn a_wrong_clock_is_reported() {
        require!(Prerequisite::Path(faketime(), "run scripts/setup"));
        let directory = tempfile::tempdir().unwrap();
        let clock = directory.path().join("clock");
        step(&clock, 0);
        let cluster = Cluster::of(0);
        let (token, remote) = (cluster.token("worker"), cluster.manager.remote());
        let mut node = clocked(&clock);
        // Beyond the validity of all certificates of the cluster.
        let far = 24 * 200;
        let both = |message: &str| {
            assert!(
                message.contains("this node's clock is wrong: it says ")
                    && message.matches("Z").count() >= 2,
                "{message}"
            )
        };
        step(&clock, far);
        both(
            &node
                .wsw(&["swarm", "join", "--token", &token, &remote])
                .failed(),
        );
        step(&clock, 0);
        cluster.join(&node);
        node.terminate();
        step(&clock, far);
        node.restart();
        both(
            node.json("/info")["Swarm"]["Error"]
                .as_str()
                .unwrap_or_default(),
        );
        // It continues without a restart of its daemon.
        step(&clock, 0);
        wait_active(&node);
        node.terminate();
        // A clock that was never set: the certificates are not valid yet.
        step(&clock, -24 * 200);
        node.restart();
        until_value(
            "the node to compare its clock",
            || {
                node.json("/info")["Swarm"]["Error"]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned()
            },
            |error| error.contains("this node's clock is wrong"),
        );
        step(&clock, 0);
        wait_active(&node);
    }

    #[test]
    fn a_leader_whose_clock_is_ahead_is_named() {
        require!(Prerequisite::Path(faketime(), "run scripts/setup"));
        let directory = tempfile::tempdir().unwrap();
        let clock = directory.path().join("clock");
        step(&clock, 0);
        let mut managers = Managers::with(1, |_| clocked(&clock));
        managers.nodes[0].terminate();
        step(&clock, 24);
        managers.nodes[0].restart();
        managers.wait_writes(0, "ahead");
        let (leader, other) = (&managers.nodes[0], Managers::node());
        let token = leader.line("swarm join-token -q worker").ok();
        let refused = other
            .wsw(&["swarm", "join", "--token", token.trim(), &leader.remote()])
            .failed();
        assert!(
            refused.contains("the clocks of the joining node and"),
            "{refused}"
        );
        assert_eq!(managers.statuses(0).unwrap().len(), 1);
        // Cluster time stays a day ahead; certificates must not.
        step(&clock, 0);
        managers.join(&other, "manager");
        assert_eq!(other.api("GET", "/readyz", &[]).status, 200);
        for hours in [2, 0] {
            step(&clock, hours);
            until_value(
                "the warning to follow the clock",
                || other.json("/info")["Warnings"].to_string(),
                |warnings| warnings.contains("the clocks of this manager and") == (hours != 0),
            );
        }
    }

    #[test]
    fn a_leader_with_a_full_disk_is_replaced() {
        require!(Root);
        let disk = SmallDisk::mount();
        let small = disk.path().join("d");
        let managers = Managers::with(3, |at| {
            let flags = WAN.map(str::to_owned).to_vec();
            Cluster::apart_of(Setup {
                flags,
                data_root: (at == 0).then(|| small.clone()),
                ..Setup::default()
            })
        });
        managers.idle();
        let archive = image_tar(managers.nodes[0].directory(), "tick", &guest("tick"));
        managers.nodes[0]
            .wsw(&["image", "load", "-q", "-i", &archive.to_string_lossy()])
            .ok();
        managers.nodes[0]
            .line("service create --name ticking --mode global tick:latest")
            .ok();
        let running = managers.nodes[0].wait_running("ticking", 3);
        assert_eq!(managers.leader(1), 0);
        let recorder = Recorder::start("idle", managers.sockets());
        let filler = disk.fill();
        until("another one to lead", || match managers.leader(1) {
            0 => Err("it still leads".into()),
            other => Ok(other),
        });
        managers.wait_writes(1, "full");
        managers.wait_writes(2, "full");
        recorder.goes_on();
        assert_eq!(managers.nodes[0].local().len(), 1, "its own task goes on");
        assert_eq!(managers.nodes[1].running("ticking"), running);
        std::fs::remove_file(filler).unwrap();
        managers.wait_settled(1, 3);
        managers.wait_writes(0, "room");
        assert!(managers.shows(0, "full") && managers.shows(1, "room"));
        assert!(recorder.check(&managers.nodes[0], "idle") > 0);
    }

    #[test]
    fn nodes_can_join_during_an_election() {
        let mut managers = Managers::of(3);
        let token = managers.nodes[0]
            .wsw(&["swarm", "join-token", "-q", "worker"])
            .ok()
            .trim()
            .to_owned();
        let remotes: Vec<String> = managers.nodes.iter().map(Node::remote).collect();
        let nodes: Vec<Node> = (0..21).map(|_| Managers::node()).collect();
        let leader = managers.leader(0);
        let others = managers.others(leader);
        // The contacted manager has no leader to forward the join to and waits for the next one.
        managers.nodes[leader].kill();
        let message = nodes[20]
            .wsw(&["swarm", "join", "--token", &token, &remotes[others[0]]])
            .ok();
        assert_eq!(message, "This node joined a swarm as a worker.\n");
        managers.nodes[leader].restart();
        std::thread::scope(|scope| {
            for (at, node) in nodes[..20].iter().enumerate() {
                let (token, remote) = (&token, &remotes[at % 3]);
                scope.spawn(move || node.wsw(&["swarm", "join", "--token", token, remote]).ok());
            }
        });
        until("all of them to be ready", || {
            let found = managers.nodes[others[0]].json("/nodes");
            let ready = found
                .as_array()
                .into_iter()
                .flatten()
                .filter(|node| node["Status"]["State"] == "ready")
                .count();
            let all = found.as_array().map_or(0, Vec::len);
            if (ready, all) == (24, 24) {
                Ok(())
            } else {
                Err(format!("{ready} of {all}"))
            }
        });
        let ids: BTreeSet<String> = nodes.iter().map(Node::id).collect();
        assert_eq!(ids.len(), 21, "each is a node of its own");
        managers.wait_settled(others[1], 3);
    }
}
