//! Shims that die: error reports, and separation of services that may have caused it.

use crate::harness::{
    self, Node, Prerequisite, free_tcp_port, guest, guest_path, kill, require, shims_below, until,
    wat,
};
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

fn create(node: &Node, name: &str, more: &[&str], image: &Path) {
    let image = image.to_string_lossy();
    node.line_with(
        &format!("service create --name {name} --restart-delay 0s"),
        &[more, &[&*image]],
    )
    .ok();
}

fn pids(running: &BTreeMap<String, i64>) -> BTreeSet<i64> {
    running.values().copied().collect()
}

/// Waits until all of the service's tasks have been replaced.
fn replaced(node: &Node, service: &str, before: &BTreeMap<String, i64>) -> BTreeMap<String, i64> {
    until(&format!("the tasks of {service} to be replaced"), || {
        let now = node.running(service);
        if now.len() == before.len() && now.keys().all(|task| !before.contains_key(task)) {
            Ok(now)
        } else {
            Err(format!("{now:?}"))
        }
    })
}

/// After the shim of two services was killed twice, each service gets its own. A third death
/// affects only one of them.
#[test]
fn services_are_separated_after_two_shim_deaths() {
    let node = Node::swarm();
    let port = free_tcp_port();
    create(&node, "one", &["--replicas", "2"], &guest("tick"));
    create(
        &node,
        "two",
        &["-p", &format!("{port}:80")],
        &guest("hello_http"),
    );
    let mut tasks = ["one", "two"].map(|name| node.running(name));
    for _ in 0..2 {
        let shared: BTreeSet<i64> = tasks.iter().flat_map(pids).collect();
        assert_eq!(shared.len(), 1, "they share a shim: {tasks:?}");
        kill(
            i32::try_from(*shared.first().expect("one")).expect("a pid"),
            Signal::KILL,
        );
        tasks = [
            replaced(&node, "one", &tasks[0]),
            replaced(&node, "two", &tasks[1]),
        ];
    }
    assert_eq!(
        (pids(&tasks[0]).len(), pids(&tasks[1]).len()),
        (1, 1),
        "{tasks:?}"
    );
    assert!(
        pids(&tasks[0]).is_disjoint(&pids(&tasks[1])),
        "each has its own: {tasks:?}"
    );
    // An uninvolved service does not share their shims.
    create(&node, "three", &[], &guest("tick"));
    assert!(pids(&node.running("three")).is_disjoint(&tasks.iter().flat_map(pids).collect()));
    // Third death.
    let (two, three) = (node.running("two"), node.running("three"));
    let first = *pids(&tasks[0]).first().expect("one");
    kill(i32::try_from(first).expect("a pid"), Signal::KILL);
    let after = replaced(&node, "one", &tasks[0]);
    assert!(!pids(&after).contains(&first));
    assert_eq!(
        (node.running("two"), node.running("three")),
        (two, three),
        "the others did not notice"
    );
    assert_eq!(harness::get(port, "/").map(|answer| answer.status), Ok(200));
    let dead: Vec<_> = node
        .tasks("one")
        .into_iter()
        .filter(|task| task["Status"]["State"] == "failed")
        .collect();
    assert!(
        dead.iter().all(|task| task["Status"]["Err"]
            .as_str()
            .is_some_and(|text| text.contains("shim died: signal: 9 (SIGKILL)"))),
        "{dead:#?}"
    );
}

/// Memory cgroup of the only shim; none if the node has no writable cgroups.
fn memory_group(node: &Node) -> Option<PathBuf> {
    let note = std::fs::read_to_string(node.directory().join("e/wasm/cgroups")).ok()?;
    let base = note.lines().find_map(|line| {
        line.strip_prefix("memory ")
            .or_else(|| line.strip_prefix("unified "))
    })?;
    let inside = std::fs::read_dir(base)
        .ok()?
        .flatten()
        .map(|entry| entry.path());
    inside
        .filter(|path| {
            std::fs::read_to_string(path.join("cgroup.procs"))
                .is_ok_and(|pids| !pids.trim().is_empty())
        })
        .last()
}

fn number(file: &Path) -> Option<u64> {
    std::fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// The kernel kills a shim that exceeds its group's memory limit, and the tasks report that reason.
#[test]
fn out_of_memory_kills_are_reported() {
    let node = Node::swarm();
    let memory = 600_u64 << 20;
    let image = guest_path("files");
    let flags = [
        "--restart-condition",
        "none",
        "--limit-memory",
        "600M",
        "--mount",
        "type=volume,source=vv,target=/data",
    ];
    let create = [
        &["service", "create", "--name", "fat"],
        &flags[..],
        &[&image, "await:/data/go", "eat:500", "wait"],
    ]
    .concat();
    node.wsw(&create).ok();
    let group = memory_group(&node);
    let info = node.wsw(&["info"]).ok();
    assert!(
        group.is_some() || !info.contains("cgroup"),
        "the node reports cgroups: {info}"
    );
    require!(Prerequisite::Feature("cgroups", group.is_some()));
    let group = group.expect("it is required");
    let (limit, used) = match group.join("memory.max") {
        unified if unified.exists() => (unified, group.join("memory.current")),
        _ => (
            group.join("memory.limit_in_bytes"),
            group.join("memory.usage_in_bytes"),
        ),
    };
    // The daemon sets a limit that covers the task's memory and the shim's own.
    until("the group to have its limit", || match number(&limit) {
        Some(bytes) if (memory..16 * memory).contains(&bytes) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let small = number(&used).expect("a number") + (64 << 20);
    std::fs::write(&limit, small.to_string()).expect("it is above what is used");
    let swap = group.join("memory.swap.max");
    let _ = std::fs::write(swap, "0");
    std::fs::write(node.data_root().join("volumes/vv/_data/go"), "")
        .expect("the directory is writable");
    let task = node.wait_task("fat", "failed");
    let error = task["Status"]["Err"].as_str().unwrap_or_default();
    assert!(
        error.contains("shim died: out of memory: its cgroup's limit is "),
        "{task:#}"
    );
    assert!(
        node.wsw(&["service", "ps", "--no-trunc", "fat"])
            .ok()
            .contains("out of memory")
    );
}

/// A guest that repeatedly kills its shim ends up in one of its own. Another service loses only the
/// requests in that shim.
#[test]
fn services_recover_from_a_neighbour_killing_shims() {
    let node = Node::swarm();
    let port = free_tcp_port();
    create(
        &node,
        "hello",
        &["-p", &format!("{port}:80")],
        &guest("hello_http"),
    );
    create(&node, "killer", &[], &wat(node.directory(), "spin"));
    for _ in 0..3 {
        // Simulated by killing the shim from outside.
        let killer = node.wait_running("killer", 1);
        let pid = *pids(&killer).first().expect("one");
        kill(i32::try_from(pid).expect("a pid"), Signal::KILL);
        replaced(&node, "killer", &killer);
        until("requests to be answered", || {
            match harness::get(port, "/") {
                Ok(answer) if answer.status == 200 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    }
    let (hello, killer) = (node.running("hello"), node.wait_running("killer", 1));
    assert!(pids(&hello).is_disjoint(&pids(&killer)));
    kill(
        i32::try_from(*pids(&killer).first().expect("one")).expect("a pid"),
        Signal::KILL,
    );
    replaced(&node, "killer", &killer);
    assert_eq!(node.running("hello"), hello, "this time it was alone");
    assert!(shims_below(node.directory()).len() >= 2);
}
