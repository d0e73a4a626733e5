//! Standalone containers (`docker run`) with the stock docker client, on a node without a swarm: exit
//! codes, restarts, a restart of the daemon, removal.

use crate::harness::containers::{INFINITE, infinite, wait_gone};
use crate::harness::{self, Node, Root, Run, require, run, sized, until};
use serde_json::json;
use std::path::Path;

/// Clients of the test with many containers, and containers of each.
const CLIENTS: usize = 8;
/// Characters of an id in the names of files.
const ID_LENGTH: usize = 25;

fn node() -> Node {
    let node = Node::start();
    let file = infinite(node.directory());
    node.wsw(&["load", "-i", &file.to_string_lossy()]).ok();
    node
}

fn docker(node: &Node, words: &[&str]) -> Run {
    run(&mut node.client(&harness::newest_docker(), words))
}

fn inspect(node: &Node, name: &str, format: &str) -> String {
    let shown = docker(node, &["inspect", "--format", format, name]);
    shown.ok().trim().to_owned()
}

/// Counts the containers' directories or logs.
fn entries(directory: &Path) -> usize {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    // Directories with a short name belong to shims of Wasm tasks.
    let of_containers = entries.filter(|entry| entry.file_name().len() >= ID_LENGTH);
    of_containers.count()
}

#[test]
fn runs_a_command_and_returns_its_code() {
    require!(Root);
    let mut node = node();
    let script = "echo one; echo two >&2; exit 3";
    let done = docker(&node, &["run", "--rm", INFINITE, "sh", "-c", script]);
    assert_eq!((done.code, done.out.as_str()), (3, "one\n"), "{done}");
    assert!(done.err.contains("two"), "{done}");
    let missing = docker(&node, &["run", "--rm", INFINITE, "nosuch"]);
    assert_eq!(missing.code, 127, "{missing}");
    let script = "busybox stat -c %a /t; busybox ls /dev";
    let words = ["run", "--rm", "--tmpfs", "/t", "--ipc", "none", INFINITE];
    let shown = docker(&node, &[&words[..], &["sh", "-c", script]].concat()).ok();
    assert!(
        shown.starts_with("1777\n") && !shown.contains("shm"),
        "{shown}"
    );
    assert_eq!(docker(&node, &["ps", "-aq"]).ok(), "");
    // A killed daemon leaves the shim that waits for the next container, one that is stopped does not.
    node.kill();
    node.restart();
    wait_gone(&node);
    docker(&node, &["run", "--rm", INFINITE, "true"]).ok();
    assert_eq!(node.terminate(), Some(0));
    wait_gone(&node);
}

#[test]
fn restarts_a_failing_container_as_often_as_allowed() {
    require!(Root);
    let node = node();
    let policy = "--restart=on-failure:2";
    let command = [INFINITE, "sh", "-c", "exit 1"];
    let words = [&["run", "-d", policy, "--name", "job"][..], &command].concat();
    docker(&node, &words).ok();
    let format = "{{.State.Status}} {{.State.ExitCode}} {{.RestartCount}}";
    until("the last restart to fail", || {
        match inspect(&node, "job", format) {
            state if state == "exited 1 2" => Ok(()),
            state => Err(state),
        }
    });
}

mod long {
    use super::*;

    #[test]
    fn many_clients_leave_no_trace() {
        require!(Root);
        let node = node();
        let socket = node.socket();
        let ask = |method: &str, path: &str, body: &str| {
            let answer = harness::over_unix(&socket, method, path, body.as_bytes());
            let answer = answer.expect("the daemon answers");
            assert!((200..300).contains(&answer.status), "{path}: {answer:?}");
        };
        let body = json!({"Image": INFINITE}).to_string();
        std::thread::scope(|scope| {
            for client in 0..CLIENTS {
                let (ask, body) = (&ask, &body);
                scope.spawn(move || {
                    for number in 0..sized(5, 25) {
                        let name = format!("c{client}-{number}");
                        ask("POST", &format!("/containers/create?name={name}"), body);
                        ask("POST", &format!("/containers/{name}/start"), "");
                        ask("DELETE", &format!("/containers/{name}?force=1&v=1"), "");
                    }
                });
            }
        });
        assert_eq!(docker(&node, &["ps", "-aq"]).ok(), "");
        wait_gone(&node);
        for directory in ["standalone", "containers", "logs"] {
            assert_eq!(entries(&node.data_root().join(directory)), 0, "{directory}");
        }
    }
}

mod strict {
    use super::*;

    #[test]
    fn stopped_containers_keep_their_files_and_log() {
        require!(Root);
        let node = node();
        let script = "echo run >> /runs; busybox cat /runs";
        let words = ["run", "--name", "box", INFINITE, "sh", "-c", script];
        assert_eq!(docker(&node, &words).ok(), "run\n");
        assert_eq!(docker(&node, &["start", "-a", "box"]).ok(), "run\nrun\n");
        assert_eq!(docker(&node, &["logs", "box"]).ok(), "run\nrun\nrun\n");
        let again = docker(&node, &words);
        assert_eq!(again.code, 125, "{again}");
        assert!(
            again.err.contains("is already in use by container"),
            "{again}"
        );
        docker(&node, &["rm", "box"]).ok();
        wait_gone(&node);
    }

    #[test]
    fn containers_outlive_the_daemon_and_a_swarm() {
        require!(Root);
        let mut node = node();
        let script = "echo ready; tail -f /dev/null";
        let words = ["run", "-d", "--name", "web", INFINITE, "sh", "-c", script];
        docker(&node, &words).ok();
        docker(&node, &["run", "-d", "--name", "other", INFINITE]).ok();
        let shims = node.directory().join("e/oci/g");
        let count = std::fs::read_dir(shims).unwrap().count();
        assert_eq!(count, 1, "both containers share a shim");
        let format = "{{.State.Status}} {{.State.Pid}}";
        let before = inspect(&node, "web", format);
        assert!(before.starts_with("running "), "{before}");
        node.kill();
        node.restart();
        assert_eq!(inspect(&node, "web", format), before);
        node.wsw(&[
            "swarm",
            "init",
            "--advertise-addr",
            &node.addr().to_string(),
        ])
        .ok();
        node.wsw(&["swarm", "leave", "--force"]).ok();
        assert_eq!(inspect(&node, "web", format), before);
        assert_eq!(docker(&node, &["logs", "web"]).ok(), "ready\n");
        docker(&node, &["rm", "-f", "web", "other"]).ok();
        wait_gone(&node);
    }
}
