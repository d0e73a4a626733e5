//! Faults that a swarm outlasts and names: stalled managers, damaged files, a full disk, a lost node.

use crate::harness::{
    Cluster, Managers, Node, Root, Setup, SmallDisk, WAN, guest_path, require, until_value,
};
use std::time::Duration;

#[track_caller]
fn wait_logged(node: &Node, words: &[&str]) {
    let has_all = |line: &str| words.iter().all(|word| line.contains(word));
    until_value(
        &format!("{words:?} in the log"),
        || node.log(),
        |log| log.lines().any(has_all),
    );
}

/// Stops the daemons for a time, as an overloaded machine does.
fn stall(nodes: &[Node], millis: u64) {
    nodes.iter().for_each(|node| node.hold(true));
    std::thread::sleep(Duration::from_millis(millis));
    nodes.iter().for_each(|node| node.hold(false));
}

#[test]
fn the_leader_logs_a_lost_node_by_name() {
    let mut cluster = Cluster::of(1);
    let id = cluster.workers[0].id();
    let info = cluster.workers[0].json("/info");
    cluster.workers[0].kill();
    wait_logged(
        &cluster.manager,
        &["node is down", &id, info["Name"].as_str().unwrap()],
    );
    cluster.workers[0].restart();
    wait_logged(&cluster.manager, &["node is back", &id]);
}

#[test]
fn a_task_is_orphaned_since_its_node_is_down() {
    let mut cluster = Cluster::of(1);
    let create = "service create -d --name web --constraint node.role==worker";
    let create = format!("{create} {}", guest_path("hello_http"));
    cluster.manager.line(&create).ok();
    cluster.manager.wait_running("web", 1);
    let id = cluster.workers[0].id();
    cluster.workers[0].kill();
    let task = cluster.manager.wait_task("web", "orphaned");
    let node = cluster.manager.json(&format!("/nodes/{id}"));
    assert_eq!(task["Status"]["Timestamp"], node["UpdatedAt"]);
}

mod long {
    use super::*;

    #[test]
    fn a_follower_names_its_full_disk() {
        require!(Root);
        let disk = SmallDisk::mount();
        let mut managers = Managers::with(2, |at| {
            Cluster::apart_of(Setup {
                flags: WAN.map(str::to_owned).to_vec(),
                data_root: (at == 1).then(|| disk.path().join("d")),
                ..Setup::default()
            })
        });
        disk.fill();
        let warnings = managers.nodes[1].json("/info")["Warnings"].to_string();
        assert!(
            warnings.contains("raft: no space left on device"),
            "{warnings}"
        );
        managers.nodes[0].kill();
        let error = managers.nodes[1].line("service ls").failed();
        assert!(error.contains("raft: no space left on device"), "{error}");
    }
}

mod strict {
    use super::*;

    #[test]
    fn tasks_survive_damaged_files() {
        let mut node = Node::swarm();
        node.line_with("service create --name ticking", &[&[&guest_path("tick")]])
            .ok();
        let running = node.wait_running("ticking", 1);
        let logs = || node.line("service logs --raw ticking").ok();
        let before = until_value("output", logs, |output| !output.is_empty());
        for file in [
            "raft/0000000000000000.log",
            "raft/id.json",
            "identity/node.crt",
        ] {
            node.terminate();
            let path = node.data_root().join(file);
            let whole = std::fs::read(&path).unwrap();
            let half = &whole[..whole.len() / 2];
            std::fs::write(&path, half).unwrap();
            node.restart();
            let error = node.line("service ls").failed();
            assert!(error.contains(file) && error.contains("backup"), "{error}");
            assert_eq!(std::fs::read(&path).unwrap(), half);
            std::fs::write(&path, whole).unwrap();
        }
        node.terminate();
        std::fs::write(node.data_root().join("tasks/assignments"), "").unwrap();
        node.restart();
        wait_logged(&node, &["missing from the file of assignments"]);
        until_value(
            "the task to be listed",
            || node.local(),
            |tasks| tasks.len() == 1,
        );
        assert_eq!(node.wait_running("ticking", 1), running);
        assert!(
            node.line("service logs --raw ticking")
                .ok()
                .starts_with(&before)
        );
    }

    #[test]
    fn slow_managers_keep_their_leader_and_nodes() {
        let managers = Managers::with(3, |_| Cluster::apart());
        for round in 0..3 {
            stall(&managers.nodes, 1_100);
            managers.wait_writes(round, "stalled");
        }
        for node in &managers.nodes {
            wait_logged(node, &["time-outs extended"]);
        }
        managers.wait_settled(0, 3);
        let leader = managers.leader(0);
        let count = |text| {
            managers
                .nodes
                .iter()
                .map(Node::log)
                .collect::<String>()
                .matches(text)
                .count()
        };
        let elections = count("is the leader now");
        // Longer than the usual time-outs of an election and of a session.
        for (at, millis) in [(leader, 1_500), ((leader + 1) % 3, 3_500)] {
            stall(&managers.nodes[at..=at], millis);
            managers.wait_writes(at, "again");
        }
        assert_eq!(
            (count("is the leader now"), count("node is down")),
            (elections, 0)
        );
    }
}
