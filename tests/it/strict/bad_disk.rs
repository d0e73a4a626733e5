//! Full disk: writes are rejected with a reason, running tasks continue, and freeing space is
//! enough to recover. Requires root.

use crate::harness::{
    self, Node, Root, Setup, SmallDisk, free_tcp_port, guest_path, require, until,
};
use std::path::Path;

#[test]
fn a_node_survives_a_full_disk() {
    require!(Root);
    let disk = SmallDisk::mount();
    let mut node = Node::swarm_with(Setup {
        data_root: Some(disk.path().join("d")),
        ..Setup::default()
    });
    let port = free_tcp_port();
    let hello = guest_path("hello_http");
    node.line(&format!(
        "service create --name hello --replicas 2 -p {port}:80 {hello}"
    ))
    .ok();
    let before = node.running("hello");

    let filler = disk.fill();
    let refused = refuse(&node);
    let message = refused.to_lowercase();
    assert!(
        message.contains("space") || message.contains("disk") || message.contains("storage"),
        "the refusal names the cause: {refused}"
    );
    assert_eq!(node.api("GET", "/_ping", &[]).body, "OK");
    assert_eq!(
        harness::get(port, "/").expect("it is served").status,
        200,
        "running tasks go on"
    );

    std::fs::remove_file(filler).expect("the directory is writable");
    until("writes to be taken again without a restart", || match node
        .wsw(&["service", "scale", "-d", "hello=3"])
    {
        run if run.code == 0 => Ok(()),
        run => Err(run.to_string()),
    });
    let after = node.wait_running("hello", 3);
    assert!(
        before.keys().all(|task| after.contains_key(task)),
        "{before:?} {after:?}"
    );

    node.kill();
    node.restart();
    assert_eq!(node.wait_running("hello", 3), after, "the log is whole");
    drop(node);
    still_there(disk.path());
}

/// Writes until one is rejected: a few may still fit into the reserve or the last page of the log.
fn refuse(node: &Node) -> String {
    for attempt in 0..200 {
        let label = format!("filler={attempt}-{}", "x".repeat(20_000));
        let body = serde_json::json!({
            "Name": format!("filler{attempt}"), "Labels": {"filler": label}, "Mode": {"Replicated": {"Replicas": 0}},
            "TaskTemplate": {"ContainerSpec": {"Image": "hello_http:latest"}},
        });
        let answer = node.api("POST", "/services/create", body.to_string().as_bytes());
        if answer.status >= 400 {
            assert!(answer.status >= 500, "{answer:?}");
            return answer.message();
        }
    }
    panic!("the disk is full, and 200 writes of 20 kB were taken");
}

fn still_there(directory: &Path) {
    assert!(directory.join("d").is_dir());
}
