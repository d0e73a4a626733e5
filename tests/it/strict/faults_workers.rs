//! Workers that are disconnected, restart with their tasks, or change their address.

use crate::harness::{
    Cluster, Net, Node, Root, Setup, guest, kill, require, stays, until, until_value,
};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

/// Starts a manager on the first host and workers on the others, with the image `tick` on all.
fn ticking(net: &Net, setup: impl Fn(usize) -> Setup) -> Cluster {
    let mut nodes: Vec<Node> = (0..net.hosts.len())
        .map(|at| net.node_with(at, setup(at)))
        .collect();
    let workers = nodes.split_off(1);
    let manager = nodes.pop().expect("there is one");
    manager
        .wsw(&[
            "swarm",
            "init",
            "--advertise-addr",
            &manager.addr().to_string(),
        ])
        .ok();
    let cluster = Cluster { manager, workers };
    cluster
        .workers
        .iter()
        .for_each(|worker| cluster.join(worker));
    cluster.wait_states(&["ready"], net.hosts.len());
    cluster.load_everywhere("tick", &guest("tick"));
    cluster
}

/// Waits for a session of the worker after the first `sessions`.
fn wait_session(cluster: &Cluster, worker: &str, sessions: usize) {
    let count = || cluster.sessions(worker);
    until_value("a new session", count, |count| *count > sessions);
}

/// Waits until the service's log has lines of so many tasks.
fn wait_log_lines(cluster: &Cluster, tasks: usize) {
    // Without a leader for a moment, the command fails.
    let log = || cluster.manager.wsw(&["service", "logs", "ticking"]).out;
    until_value("lines of all tasks", log, |log| {
        let names = log
            .lines()
            .filter_map(|line| line.split_whitespace().next());
        names.collect::<BTreeSet<&str>>().len() == tasks
    });
}

/// Number of tasks that `service ps` reports as running.
fn called_running(cluster: &Cluster) -> usize {
    let message = cluster
        .manager
        .line("service ps --no-trunc --format {{.CurrentState}} ticking")
        .ok();
    message
        .lines()
        .filter(|line| line.contains("Running"))
        .count()
}

#[test]
fn a_worker_is_replaced_after_a_shutdown_and_not_after_a_stop() {
    let mut cluster = Cluster::of(1);
    cluster.load_everywhere("tick", &guest("tick"));
    let (manager, worker) = (cluster.manager.id(), cluster.workers[0].id());
    cluster
        .manager
        .line("service create --name ticking --replicas 4 tick:latest")
        .ok();
    let placed = cluster.wait_placed("ticking", &[(&manager, 2), (&worker, 2)]);
    let sessions = cluster.sessions(&worker);
    cluster.workers[0].terminate();
    cluster.workers[0].restart();
    wait_session(&cluster, &worker, sessions);
    cluster.wait_state(&worker, "ready");
    assert_eq!(cluster.placed("ticking"), placed);
    // The manager knows of a session before the worker does, which needs one to sign off.
    let probe = format!("service create --name probe --constraint node.id=={worker} tick:latest");
    cluster.manager.line(&probe).ok();
    cluster.manager.line("service rm probe").ok();
    // The node's tasks stop counting as running when it signs off, although they continue.
    let counted = |cluster: &Cluster, wanted: &str| {
        until(&format!("{wanted} replicas"), || {
            let message = cluster
                .manager
                .wsw(&["service", "ls", "--format", "{{.Replicas}}"])
                .ok();
            if message.trim() == wanted {
                Ok(())
            } else {
                Err(message)
            }
        });
    };
    counted(&cluster, "4/4");
    cluster.workers[0].terminate();
    cluster.wait_state(&worker, "down");
    counted(&cluster, "2/4");
    cluster.workers[0].restart();
    counted(&cluster, "4/4");
    assert_eq!(cluster.placed("ticking"), placed);

    let before = Instant::now();
    cluster.workers[0].shut_down();
    let after = cluster.wait_placed("ticking", &[(&manager, 4)]);
    eprintln!(
        "four tasks run {:.1} s after a worker was shut down",
        before.elapsed().as_secs_f64()
    );
    counted(&cluster, "4/4");
    assert!(after[&manager].is_superset(&placed[&manager]));
}

#[test]
fn tasks_are_replaced_after_a_reboot() {
    let mut cluster = Cluster::of(1);
    cluster.load_everywhere("tick", &guest("tick"));
    let (manager, worker) = (cluster.manager.id(), cluster.workers[0].id());
    cluster.set_heartbeat("10s");
    cluster
        .manager
        .line("service create --name ticking --replicas 4 --restart-delay 0s tick:latest")
        .ok();
    let placed = cluster.wait_placed("ticking", &[(&manager, 2), (&worker, 2)]);
    cluster.workers[0].lose_power();
    cluster.workers[0].restart();
    until("four tasks to run, and none of those that died", || {
        let now = cluster.placed("ticking");
        let all: BTreeSet<&String> = now.values().flatten().collect();
        let dead = placed[&worker].iter().any(|task| all.contains(task));
        let real = now.get(&worker).cloned().unwrap_or_default() == cluster.workers[0].local();
        if all.len() == 4 && !dead && real {
            Ok(())
        } else {
            Err(format!("{now:?}, there {:?}", cluster.workers[0].local()))
        }
    });
    assert!(cluster.placed("ticking")[&manager].is_superset(&placed[&manager]));
    let failed: Vec<_> = cluster
        .manager
        .tasks("ticking")
        .into_iter()
        .filter(|task| placed[&worker].contains(task["ID"].as_str().unwrap()))
        .collect();
    assert!(
        failed
            .iter()
            .all(|task| task["Status"]["State"] == "failed"),
        "{failed:?}"
    );
}

#[test]
fn a_cluster_works_with_ipv6_only() {
    require!(Root);
    let net = Net::of(3);
    let cluster = ticking(&net, |at| Setup {
        addr: Some(net.hosts[at].v6.into()),
        ..Setup::default()
    });
    cluster.create_ticking(&["--replicas", "3"]);
    let ids = [
        cluster.manager.id(),
        cluster.workers[0].id(),
        cluster.workers[1].id(),
    ];
    cluster.wait_placed("ticking", &[(&ids[0], 1), (&ids[1], 1), (&ids[2], 1)]);
    assert_eq!(
        cluster.manager.json(&format!("/nodes/{}", ids[1]))["Status"]["Addr"],
        cluster.workers[0].addr().to_string()
    );
    // Promotion and log transfer work over IPv6, too.
    cluster.manager.wsw(&["node", "promote", &ids[1]]).ok();
    until("it to be a manager", || {
        let run = cluster.workers[0].wsw(&["node", "ls", "--format", "{{.ID}} {{.ManagerStatus}}"]);
        if run.out.contains(&format!("{} Reachable", ids[1])) {
            Ok(())
        } else {
            Err(run.to_string())
        }
    });
    wait_log_lines(&cluster, 3);
}

#[test]
fn a_node_can_change_its_address() {
    require!(Root);
    let mut net = Net::of(2);
    let mut cluster = ticking(&net, |at| Setup {
        everywhere: at == 1,
        ..Setup::default()
    });
    let (manager, worker) = (cluster.manager.id(), cluster.workers[0].id());
    cluster.create_ticking(&["--replicas", "2"]);
    let placed = cluster.wait_placed("ticking", &[(&manager, 1), (&worker, 1)]);
    let sessions = cluster.sessions(&worker);
    let moved = IpAddr::V4(Ipv4Addr::new(10, 77, 0, 77));
    net.readdress(1, moved);
    cluster.workers[0].moved(moved);
    until("the node to be known by its new address", || {
        let node = cluster.manager.json(&format!("/nodes/{worker}"));
        if node["Status"]["Addr"] == moved.to_string() && node["Status"]["State"] == "ready" {
            Ok(())
        } else {
            Err(node["Status"].to_string())
        }
    });
    assert_eq!(cluster.sessions(&worker), sessions, "the session went on");
    assert_eq!(cluster.placed("ticking"), placed);
    // The manager reaches the node at its new address to read the task's log.
    wait_log_lines(&cluster, 2);
}

mod long {
    use super::*;

    #[test]
    fn a_disconnected_worker_keeps_its_tasks() {
        require!(Root);
        let net = Net::of(2);
        let cluster = ticking(&net, |_| Setup::default());
        let (manager, worker) = (cluster.manager.id(), cluster.workers[0].id());
        cluster.create_ticking(&["--replicas", "4"]);
        let placed = cluster.wait_placed("ticking", &[(&manager, 2), (&worker, 2)]);
        // A short interruption moves no task: the session continues, or a new one starts in time.
        cluster.set_heartbeat("10s");
        let sessions = cluster.sessions(&worker);
        for _ in 0..2 {
            net.isolate(1);
            until("the session to be over", || {
                if cluster.workers[0]
                    .log()
                    .contains("no session with this manager")
                {
                    Ok(())
                } else {
                    Err("it goes on".into())
                }
            });
            net.heal();
            wait_session(&cluster, &worker, sessions);
        }
        assert_eq!(cluster.placed("ticking"), placed);
        cluster.set_heartbeat("1s");
        // A long interruption makes the node count as down.
        net.isolate(1);
        cluster.wait_state(&worker, "down");
        let after = cluster.wait_placed("ticking", &[(&manager, 4)]);
        assert!(
            after[&manager].is_superset(&placed[&manager]),
            "what ran elsewhere was left alone"
        );
        assert_eq!(
            cluster.workers[0].local(),
            placed[&worker],
            "it keeps its tasks while nobody tells it otherwise"
        );
        assert_eq!(
            called_running(&cluster),
            4,
            "what nobody hears of is not called running"
        );
        net.heal();
        cluster.wait_state(&worker, "ready");
        cluster.wait_idle(0);
        assert_eq!(cluster.placed("ticking"), after);
        // Interruptions of a single direction: the manager receives nothing from the worker, then the
        // worker nothing from the manager.
        for (from, to) in [(1, 0), (0, 1)] {
            net.cut_from_to(from, to);
            cluster.wait_state(&worker, "down");
            net.heal();
            cluster.wait_state(&worker, "ready");
        }
        assert_eq!(
            cluster.placed("ticking"),
            after,
            "none of this touched the others"
        );
    }

    #[test]
    fn workers_that_stall_together_keep_their_tasks() {
        let cluster = Cluster::of(3);
        cluster.set_heartbeat("2s");
        cluster.load_everywhere("tick", &guest("tick"));
        cluster.create_ticking(&["--replicas", "4"]);
        let ids: Vec<String> = cluster.nodes().map(Node::id).collect();
        let one_each: Vec<(&str, usize)> = ids.iter().map(|id| (id.as_str(), 1)).collect();
        let placed = cluster.wait_placed("ticking", &one_each);

        for worker in &cluster.workers {
            kill(worker.pid(), Signal::STOP);
        }
        // A single one would be down by now.
        for id in &ids[1..] {
            cluster.wait_state(id, "unknown");
        }
        for worker in &cluster.workers[..2] {
            kill(worker.pid(), Signal::CONT);
        }
        cluster.wait_state(&ids[3], "down");
        let running = || cluster.placed("ticking");
        let after = until_value("the successor of the lost task", running, |after| {
            after.values().flatten().count() == 4 && !after.contains_key(&ids[3])
        });
        for id in &ids[..3] {
            assert!(after[id].is_superset(&placed[id]), "the task of {id} stays");
        }
        kill(cluster.workers[2].pid(), Signal::CONT);
        cluster.wait_state(&ids[3], "ready");
    }

    #[test]
    fn an_unstable_connection_does_not_move_tasks() {
        require!(Root);
        let net = Net::of(3);
        let cluster = ticking(&net, |_| Setup::default());
        let ids = [
            cluster.manager.id(),
            cluster.workers[0].id(),
            cluster.workers[1].id(),
        ];
        cluster.create_ticking(&["--replicas", "6"]);
        cluster.wait_placed("ticking", &[(&ids[0], 2), (&ids[1], 2), (&ids[2], 2)]);
        // Each interruption is long enough for the node to count as down.
        for round in 0..3 {
            net.isolate(1);
            cluster.wait_state(&ids[1], "down");
            let moved = cluster.wait_placed("ticking", &[(&ids[0], 3), (&ids[2], 3)]);
            net.heal();
            cluster.wait_state(&ids[1], "ready");
            cluster.wait_idle(0);
            assert_eq!(
                cluster.placed("ticking"),
                moved,
                "round {round}: its return moves nothing"
            );
        }
        // Two tasks were replaced, once: later interruptions do not affect their replacements.
        assert_eq!(cluster.manager.tasks("ticking").len(), 8);
        // Interruptions shorter than the heartbeat timeout have no effect.
        let before = (
            cluster.placed("ticking"),
            cluster.manager.tasks("ticking").len(),
        );
        cluster.set_heartbeat("20s");
        stays("everything as it was", Duration::from_secs(4), || {
            net.isolate(2);
            net.heal();
            let now = (
                cluster.placed("ticking"),
                cluster.manager.tasks("ticking").len(),
            );
            if now == before {
                Ok(())
            } else {
                Err(format!("{now:?}"))
            }
        });
    }
}
