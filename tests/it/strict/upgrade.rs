//! A rolling upgrade from each released version: one node after the other, while clients send
//! requests, change services and scale them.
//!
//! Version 0.1 closes the connections between nodes when it receives SIGTERM, which resets the
//! requests that these carry. The test therefore accepts a failure of requests in flight at that
//! moment, and none when a later version stops.

use crate::harness::raft_log::encodings;
use crate::harness::{
    Failure, Load, Net, Node, Recorder, Release, Setup, Version, for_each_release, until,
    until_value,
};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

for_each_release!(long: a_rolling_upgrade_loses_nothing);

const NEW: &str = env!("CARGO_PKG_VERSION");
/// Published port of the service `hello` in the released data roots.
const PORT: u16 = 8080;
/// Services that the test does not change once the upgrade has begun.
const UNCHANGED: [&str; 3] = ["hello", "box", "every"];
/// Services of the stack in the data roots from 0.3 on: one has a claim, the other a route.
const STACK: [&str; 2] = ["shop_db", "shop_web"];

fn right(body: &str) -> bool {
    body.starts_with("Hello from hello.") && body.ends_with("!\n")
}

/// Running tasks of the unchanged services, with the processes that run them.
fn tasks(node: &Node, version: Version) -> BTreeMap<String, i64> {
    let stack = STACK.iter().filter(|_| version >= Version::V0_3);
    stack
        .clone()
        .for_each(|service| drop(node.wait_running(service, 1)));
    UNCHANGED
        .iter()
        .chain(stack)
        .flat_map(|service| node.running(service))
        .collect()
}

/// Waits until a manager shows `count` nodes, all ready, and all managers as reachable.
#[track_caller]
fn wait_ready(node: &Node, count: usize) {
    until("all nodes to be ready", || {
        let output = node.wsw(&["node", "ls", "--format", "{{.Status}} {{.ManagerStatus}}"]);
        let ready = output.out.lines().filter(|line| line.starts_with("Ready"));
        if ready.count() == count && !output.out.contains("Unreachable") {
            Ok(())
        } else {
            Err(output.to_string())
        }
    });
}

/// Waits until `node ls` shows these versions for these nodes, and checks that `version` agrees.
#[track_caller]
fn wait_versions(manager: &Node, expected: [(&Node, &str); 3]) {
    for (node, version) in expected {
        let id = node.line("info --format {{.Swarm.NodeID}}").ok();
        let list = format!(
            "node ls -f id={} --format {{{{.EngineVersion}}}}",
            id.trim()
        );
        let listed = || manager.line(&list).ok();
        until_value("the node's version", listed, |found| {
            found.trim() == version
        });
        let own = node.line("version --format {{.Server.Version}}").ok();
        assert_eq!(own.trim(), version);
    }
}

/// Scales through one manager and waits until another one shows the tasks.
fn scale(through: &Node, shown_by: &Node, replicas: usize) {
    through
        .wsw(&["service", "scale", "-d", &format!("tick={replicas}")])
        .ok();
    shown_by.wait_running("tick", replicas);
}

/// Period in which a daemon was stopping.
struct Stop {
    begun: Instant,
    finished: Instant,
}

impl Stop {
    fn of(node: &mut Node) -> Self {
        let begun = Instant::now();
        assert_eq!(node.terminate(), Some(0));
        Self {
            begun,
            finished: Instant::now(),
        }
    }

    /// Returns true if a failed request was in flight at some time of the period.
    fn affects(&self, failure: &Failure) -> bool {
        failure.begun <= self.finished && failure.finished >= self.begun
    }
}

/// Starts three managers on the released data roots, the first with the released binary, and a
/// worker with the released binary.
fn mixed_cluster(release: &Release, net: &Net) -> ([Node; 3], Node) {
    let old = release.binary();
    let managers = [
        release.start(net, 1, Some(&old)),
        release.start(net, 2, None),
        release.start(net, 3, None),
    ];
    wait_ready(&managers[0], 3);
    let worker = Node::start_with(Setup {
        host: Some(net.hosts[0].clone()),
        addr: Some(Release::address(4).into()),
        binary: Some(old),
        ..Setup::default()
    });
    let token = managers[0].wsw(&["swarm", "join-token", "-q", "worker"]);
    let remote = managers[0].remote();
    worker
        .wsw(&["swarm", "join", "--token", token.ok().trim(), &remote])
        .ok();
    wait_ready(&managers[1], 4);
    // Restarts take long on a busy machine, and must not count as failures of the node.
    managers[1]
        .wsw(&["swarm", "update", "--dispatcher-heartbeat", "20s"])
        .ok();
    managers[1].wsw(&["service", "scale", "-d", "hello=4"]).ok();
    for (service, count) in [("hello", 4), ("box", 1), ("every", 4), ("tick", 5)] {
        managers[1].wait_running(service, count);
    }
    (managers, worker)
}

fn a_rolling_upgrade_loses_nothing(version: Version) {
    let (release, net) = (Release::unpack(version, "three-managers"), Net::of(1));
    let ([mut old, running, mut new], mut worker) = mixed_cluster(&release, &net);
    let (released, continued) = (version.reported(), version.continued_encodings());
    let before = tasks(&running, version);
    let sockets = [&old, &running, &new].map(Node::socket).to_vec();
    let recorder = Recorder::start("every", sockets);
    // Requests go through a manager that runs throughout, to tasks on all nodes.
    let address = SocketAddr::from((Release::address(2), PORT));
    let load = Load::inside(&net.hosts[0], address, "/", 4, right);
    let wait_answers = || {
        let answered = load.answered();
        until("requests to be answered", || {
            let now = load.answered();
            if now > answered + 100 {
                Ok(())
            } else {
                Err(format!("{now} after {answered}"))
            }
        });
    };
    wait_answers();

    wait_versions(
        &running,
        [(&worker, released), (&old, released), (&new, NEW)],
    );
    scale(&old, &new, 7);
    let mut old_stops = vec![Stop::of(&mut worker)];
    worker.restart_upgraded();
    wait_ready(&running, 4);
    wait_versions(&old, [(&worker, NEW), (&old, released), (&new, NEW)]);
    scale(&new, &old, 4);
    recorder.goes_on();
    old_stops.push(Stop::of(&mut old));
    assert_eq!(encodings(&old), continued[..1]);
    old.restart_upgraded();
    wait_ready(&running, 4);
    wait_versions(&running, [(&worker, NEW), (&old, NEW), (&new, NEW)]);
    scale(&old, &running, 6);
    wait_answers();

    // All nodes run the new version now: stopping one loses no request.
    for (node, is_manager) in [(&mut worker, false), (&mut new, true)] {
        node.terminate();
        if is_manager {
            assert_eq!(encodings(node), continued);
        }
        node.restart();
        wait_ready(&running, 4);
        wait_answers();
    }
    recorder.goes_on();

    assert_eq!(tasks(&running, version), before, "no task was replaced");
    let (answered, failures) = load.end();
    let is_excused = |failure: &Failure| {
        version == Version::V0_1 && old_stops.iter().any(|stop| stop.affects(failure))
    };
    let lost: Vec<&Failure> = failures
        .iter()
        .filter(|failure| !is_excused(failure))
        .collect();
    assert!(lost.is_empty(), "of {answered} requests: {lost:#?}");
    assert!(recorder.check(&old, "every") > 0);
    if version >= Version::V0_3 {
        assert_eq!(old.line("kv get shop visits").ok(), "41");
    }
    for manager in [&old, &running, &new] {
        assert!(!manager.log().contains("differs from the leader's"));
    }
}
