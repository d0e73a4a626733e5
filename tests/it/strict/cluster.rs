//! One manager with workers: joining, spreading of tasks, and what happens to tasks when a node
//! dies, returns, leaves, is drained or is removed.

use crate::harness::{Cluster, guest, stays, until, until_value};
use std::collections::BTreeSet;
use std::time::Duration;

/// Starts a cluster with the image `tick` on every node.
fn ticking(workers: usize) -> Cluster {
    let cluster = Cluster::of(workers);
    cluster.load_everywhere("tick", &guest("tick"));
    cluster
}

#[test]
fn a_service_spreads_over_two_nodes() {
    let cluster = ticking(1);
    let (manager, worker) = (cluster.manager.id(), cluster.workers[0].id());
    assert_ne!(manager, worker);
    cluster.create_ticking(&["--replicas", "4"]);
    let placed = cluster.wait_placed("ticking", &[(&manager, 2), (&worker, 2)]);
    assert_eq!(
        cluster.workers[0].local(),
        placed[&worker],
        "what runs there is what the manager says"
    );
    assert_eq!(cluster.manager.local(), placed[&manager]);
    let listed = cluster
        .manager
        .wsw(&[
            "node",
            "ls",
            "--format",
            "{{.ID}} {{.Status}} {{.Availability}} {{.ManagerStatus}}",
        ])
        .ok();
    let mut lines: Vec<&str> = listed.lines().collect();
    lines.sort_unstable();
    let mut expected = [
        format!("{manager} Ready Active Leader"),
        format!("{worker} Ready Active "),
    ];
    expected.sort_unstable();
    assert_eq!(lines, expected);
    let tasks = cluster
        .manager
        .wsw(&[
            "node",
            "ps",
            &worker,
            "--format",
            "{{.Name}} {{.CurrentState}}",
        ])
        .ok();
    assert_eq!(
        tasks
            .lines()
            .filter(|line| line.contains("Running"))
            .count(),
        2,
        "{tasks}"
    );
    let inspected = cluster.manager.json(&format!("/nodes/{worker}"));
    assert_eq!(inspected["Spec"]["Role"], "worker");
    assert_eq!(
        inspected["Status"]["Addr"],
        cluster.workers[0].addr().to_string()
    );
    // A worker reports its role and refers to the managers.
    let info = cluster.workers[0].json("/info");
    assert_eq!(
        (
            &info["Swarm"]["LocalNodeState"],
            &info["Swarm"]["ControlAvailable"]
        ),
        (&"active".into(), &false.into())
    );
    let message = cluster.workers[0].wsw(&["node", "ls"]).failed();
    assert!(message.contains("This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state."), "{message}");
    // A global service has one task on each node, including nodes that join later.
    cluster
        .manager
        .line("service create -d --name agent --mode global tick:latest")
        .ok();
    cluster.wait_placed("agent", &[(&manager, 1), (&worker, 1)]);
}

#[test]
fn a_quick_daemon_restart_replaces_no_task() {
    let mut cluster = ticking(1);
    cluster.set_heartbeat("10s");
    let (manager, worker) = (cluster.manager.id(), cluster.workers[0].id());
    cluster.create_ticking(&["--replicas", "4"]);
    cluster.wait_placed("ticking", &[(&manager, 2), (&worker, 2)]);
    let before = cluster.manager.running("ticking");
    for _ in 0..3 {
        cluster.workers[0].kill();
        cluster.workers[0].restart();
        cluster.wait_state(&worker, "ready");
        assert_eq!(cluster.workers[0].id(), worker);
    }
    stays(
        "the same tasks with the same processes",
        Duration::from_secs(4),
        || {
            let now = cluster.manager.running("ticking");
            if now == before {
                Ok(())
            } else {
                Err(format!("{now:?}"))
            }
        },
    );
    assert_eq!(
        cluster.manager.tasks("ticking").len(),
        4,
        "no task was ever replaced"
    );
}

#[test]
fn a_returning_worker_stops_replaced_tasks() {
    let mut cluster = ticking(1);
    let (manager, worker) = (cluster.manager.id(), cluster.workers[0].id());
    cluster.create_ticking(&["--replicas", "4"]);
    let placed = cluster.wait_placed("ticking", &[(&manager, 2), (&worker, 2)]);
    cluster.workers[0].kill();
    cluster.wait_state(&worker, "down");
    let after = cluster.wait_placed("ticking", &[(&manager, 4)]);
    assert!(
        after[&manager].is_superset(&placed[&manager]),
        "what ran elsewhere was left alone"
    );
    let message = cluster
        .manager
        .wsw(&["service", "ps", "--no-trunc", "ticking"])
        .ok();
    assert_eq!(
        message
            .lines()
            .filter(|line| line.contains("Running"))
            .count(),
        4,
        "nothing that is down is called running:\n{message}"
    );
    cluster.workers[0].restart();
    cluster.wait_state(&worker, "ready");
    cluster.wait_idle(0);
    // The node gets new tasks like any other.
    cluster
        .manager
        .wsw(&["service", "scale", "-d", "ticking=8"])
        .ok();
    let grown = cluster.wait_placed("ticking", &[(&manager, 4), (&worker, 4)]);
    assert!(grown[&worker].is_disjoint(&placed[&worker]));
}

#[test]
fn workers_survive_a_restart_of_the_manager() {
    let mut cluster = ticking(1);
    cluster.set_heartbeat("10s");
    let (manager, worker) = (cluster.manager.id(), cluster.workers[0].id());
    cluster.create_ticking(&["--replicas", "2"]);
    cluster.wait_placed("ticking", &[(&manager, 1), (&worker, 1)]);
    let before = (
        cluster.manager.running("ticking"),
        cluster.workers[0].local(),
    );
    cluster.manager.kill();
    assert_eq!(
        cluster.workers[0].local(),
        before.1,
        "a worker does not need its manager"
    );
    cluster.restart_manager(&[&manager, &worker]);
    cluster.wait_states(&["ready"], 2);
    assert_eq!(
        (
            cluster.manager.running("ticking"),
            cluster.workers[0].local()
        ),
        before
    );
    // The session works in both directions.
    cluster.manager.wsw(&["service", "scale", "ticking=4"]).ok();
    cluster.wait_placed("ticking", &[(&manager, 2), (&worker, 2)]);
    assert_eq!(cluster.manager.terminate(), Some(0));
    cluster.restart_manager(&[&manager, &worker]);
    cluster.wait_states(&["ready"], 2);
    cluster.manager.wsw(&["service", "rm", "ticking"]).ok();
    until("all tasks to end", || {
        let left: BTreeSet<String> = cluster
            .manager
            .local()
            .union(&cluster.workers[0].local())
            .cloned()
            .collect();
        if left.is_empty() {
            Ok(())
        } else {
            Err(format!("{left:?}"))
        }
    });
}

#[test]
fn a_drained_worker_runs_no_tasks() {
    let cluster = ticking(1);
    let (manager, worker) = (cluster.manager.id(), cluster.workers[0].id());
    cluster.create_ticking(&["--replicas", "4"]);
    cluster.wait_placed("ticking", &[(&manager, 2), (&worker, 2)]);
    cluster
        .manager
        .wsw(&["node", "update", "--availability", "drain", &worker])
        .ok();
    cluster.wait_placed("ticking", &[(&manager, 4)]);
    assert_eq!(cluster.states()[&worker], "ready");
    assert!(cluster.workers[0].local().is_empty());
    cluster
        .manager
        .wsw(&["node", "update", "--availability", "active", &worker])
        .ok();
    cluster
        .manager
        .wsw(&["service", "scale", "-d", "ticking=8"])
        .ok();
    cluster.wait_placed("ticking", &[(&manager, 4), (&worker, 4)]);
}

#[test]
fn a_worker_can_leave_and_join_again() {
    let cluster = ticking(1);
    let (manager, worker) = (cluster.manager.id(), cluster.workers[0].id());
    cluster.create_ticking(&["--replicas", "2"]);
    cluster.wait_placed("ticking", &[(&manager, 1), (&worker, 1)]);
    let message = cluster.manager.wsw(&["node", "rm", &worker]).failed();
    assert!(
        message.contains(&format!("node {worker} is not down and can't be removed")),
        "{message}"
    );
    assert_eq!(
        cluster.workers[0].wsw(&["swarm", "leave"]).ok(),
        "Node left the swarm.\n"
    );
    cluster.wait_state(&worker, "down");
    cluster.wait_placed("ticking", &[(&manager, 2)]);
    assert!(cluster.workers[0].local().is_empty());
    assert_eq!(
        cluster.workers[0].json("/info")["Swarm"]["LocalNodeState"],
        "inactive"
    );
    assert!(
        !cluster.workers[0].data_root().join("identity").exists(),
        "its key is gone"
    );
    assert_eq!(
        cluster.manager.wsw(&["node", "rm", &worker]).ok(),
        format!("{worker}\n")
    );
    cluster.wait_states(&["ready"], 1);
    cluster.join(&cluster.workers[0]);
    cluster.wait_states(&["ready"], 2);
    assert_ne!(cluster.workers[0].id(), worker, "a new key is a new node");
    cluster
        .manager
        .wsw(&["service", "scale", "-d", "ticking=4"])
        .ok();
    cluster.wait_placed("ticking", &[(&manager, 2), (&cluster.workers[0].id(), 2)]);
}

#[test]
fn a_node_can_rejoin_immediately() {
    let cluster = Cluster::of(1);
    let node = &cluster.workers[0];
    for round in 0..6 {
        let role = if round % 2 == 0 { "manager" } else { "worker" };
        node.wsw(&["swarm", "leave", "--force"]).ok();
        let message = node
            .line(&format!(
                "swarm join --token {} {}",
                cluster.token(role),
                cluster.manager.remote()
            ))
            .ok();
        assert_eq!(message, format!("This node joined a swarm as a {role}.\n"));
    }
    cluster.wait_state(&node.id(), "ready");
}

#[test]
fn a_removed_node_is_disconnected() {
    let mut cluster = ticking(2);
    let ids: Vec<String> = cluster
        .workers
        .iter()
        .map(crate::harness::Node::id)
        .collect();
    cluster
        .manager
        .wsw(&["node", "rm", "--force", &ids[0]])
        .ok();
    let refused = |cluster: &Cluster| {
        until("the removed node to know it", || {
            let swarm = cluster.workers[0].json("/info")["Swarm"].clone();
            let is_removed = swarm["LocalNodeState"] == "error"
                && swarm["Error"]
                    .as_str()
                    .is_some_and(|text| text.contains("removed from the cluster"));
            if is_removed {
                Ok(())
            } else {
                Err(swarm.to_string())
            }
        });
        assert_eq!(cluster.states().len(), 2);
    };
    refused(&cluster);
    // A restarted daemon with the old certificate is rejected, too.
    cluster.workers[0].kill();
    cluster.workers[0].restart();
    refused(&cluster);
    assert!(
        cluster
            .manager
            .log()
            .contains("the node was removed from the cluster"),
        "the manager says why"
    );
    // The other worker is not affected. The removed node can leave and join again.
    cluster.create_ticking(&["--replicas", "2"]);
    cluster.wait_placed("ticking", &[(&cluster.manager.id(), 1), (&ids[1], 1)]);
    cluster.workers[0].wsw(&["swarm", "leave"]).ok();
    cluster.join(&cluster.workers[0]);
    cluster.wait_states(&["ready"], 3);
}

mod long {
    use super::*;

    #[test]
    fn a_worker_gets_images_from_the_manager() {
        let mut cluster = Cluster::of(1);
        cluster.set_heartbeat("10s");
        let (manager, worker) = (cluster.manager.id(), cluster.workers[0].id());
        // No registry is involved: the image's name does not lead to one.
        cluster
            .manager
            .line(&format!(
                "service create --name ticking --replicas 2 {}",
                guest("tick").display()
            ))
            .ok();
        cluster.wait_placed("ticking", &[(&manager, 1), (&worker, 1)]);
        let images = cluster.workers[0].json("/images/json");
        assert_eq!(images.as_array().map(Vec::len), Some(1), "{images}");
        assert_eq!(
            images[0]["Id"],
            cluster.manager.json("/images/json")[0]["Id"],
            "the very same image"
        );
        assert!(
            cluster.workers[0]
                .log()
                .contains("image copied from another node")
        );
        // The worker has its own copy now and can restart the task without its manager.
        cluster.manager.kill();
        cluster.workers[0].kill();
        cluster.workers[0].restart();
        until_value(
            "the task to be there again",
            || cluster.workers[0].local(),
            |found| found.len() == 1,
        );
        cluster.restart_manager(&[&manager, &worker]);
        cluster.wait_states(&["ready"], 2);
        // An image that no node has is requested from its registry, and the failure is reported.
        let unknown = "127.0.0.1:1/nobody/has@sha256:0000000000000000000000000000000000000000000000000000000000000000";
        cluster
            .manager
            .wsw(&[
                "service",
                "create",
                "-d",
                "--name",
                "lost",
                "--mode",
                "global",
                "--restart-delay",
                "1h",
                unknown,
            ])
            .ok();
        until("both to be rejected", || {
            let tasks = cluster.manager.tasks("lost");
            let rejected = tasks.iter().filter(|task| {
                task["Status"]["State"] == "rejected"
                    && task["Status"]["Err"]
                        .as_str()
                        .is_some_and(|err| err.contains("No such image"))
            });
            if rejected.count() == 2 {
                Ok(())
            } else {
                Err(format!("{tasks:?}"))
            }
        });
    }
}

#[test]
fn a_join_waits_for_a_slow_manager() {
    let (cluster, node) = (Cluster::of(0), Cluster::apart());
    let (token, remote) = (cluster.token("worker"), cluster.manager.remote());
    cluster.manager.hold(true);
    std::thread::scope(|scope| {
        let join = scope.spawn(|| {
            node.wsw(&["swarm", "join", "--token", &token, &remote])
                .ok()
        });
        // Longer than the idle timeout of connections between members.
        stays("the join", Duration::from_secs(4), || {
            (!join.is_finished())
                .then_some(())
                .ok_or("it has ended".into())
        });
        cluster.manager.hold(false);
    });
    cluster.wait_states(&["ready"], 2);
}
