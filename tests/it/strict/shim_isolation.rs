//! Isolation of Wasm shims as the kernel and the node report it, and the cgroups of shims.

use crate::harness::{Node, Prerequisite, guest, require, until, until_value};
use crate::strict::sandbox::{Fixture, status};
use std::collections::BTreeSet;
use std::path::PathBuf;

#[test]
fn the_node_reports_the_isolation() {
    let ground = Fixture::new(false);
    let status = status(ground.pid);
    for (name, wanted) in [
        ("Seccomp", "2"),
        ("NoNewPrivs", "1"),
        ("CapEff", "0000000000000000"),
        ("CapPrm", "0000000000000000"),
    ] {
        assert_eq!(status[name], wanted, "{name}");
    }
    let session = rustix::process::getsid(rustix::process::Pid::from_raw(ground.pid as i32))
        .expect("it runs");
    assert_eq!(
        i64::from(session.as_raw_nonzero().get()),
        ground.pid,
        "a session of its own"
    );
    let inspected = ground
        .node
        .wsw(&[
            "node",
            "inspect",
            "self",
            "--format",
            "{{ index .Description.Engine.Labels \"wsw.wasm.isolation\" }}",
        ])
        .ok();
    let info = ground.node.wsw(&["info"]).ok();
    assert!(
        info.contains(&format!("wsw.wasm.isolation={}", inspected.trim())),
        "{info}"
    );
    let features: Vec<&str> = inspected.trim().split(", ").collect();
    assert!(
        features.contains(&"landlock") && features.contains(&"seccomp"),
        "{inspected}"
    );
    if rustix::process::geteuid().is_root() {
        let uid = std::fs::read_to_string(ground.node.data_root().join("wasm-user"))
            .map_or(ground.shim_user().to_string(), |text| {
                text.trim().to_owned()
            });
        assert_eq!(
            status["Uid"].split_whitespace().collect::<Vec<_>>(),
            vec![uid.as_str(); 4]
        );
        assert!(uid != "0" && features.contains(&"user"));
        assert_eq!(status["Groups"], "");
    }
    assert!(
        ground.node.log().contains(inspected.trim()),
        "the daemon's log says it too"
    );
}

#[test]
fn each_stack_has_a_shim_of_its_own() {
    let mut node = Node::swarm();
    let shim = |node: &Node, name: &str| {
        let label = name.split_once('_').map(|parts| parts.0);
        let label = label.map(|stack| format!("-l com.docker.stack.namespace={stack} "));
        let (label, program) = (label.unwrap_or_default(), guest("hello_http"));
        let create = format!(
            "service create -d --name {name} {label}{}",
            program.display()
        );
        node.line(&create).ok();
        let running = node.wait_running(name, 1);
        running.into_values().next().expect("one runs")
    };
    let [shop, blog, plain] = ["shop_web", "blog_web", "web"].map(|name| shim(&node, name));
    assert_eq!(BTreeSet::from([shop, blog, plain]).len(), 3);
    // The next daemon process knows whose shims they are.
    node.terminate();
    node.restart();
    let more = ["shop_api", "blog_api", "api"].map(|name| shim(&node, name));
    assert_eq!(more, [shop, blog, plain]);
}

/// Cgroups that the node has recorded.
fn groups(node: &Node) -> Vec<PathBuf> {
    let note = std::fs::read_to_string(node.directory().join("e/wasm/cgroups")).unwrap_or_default();
    note.lines()
        .filter_map(|line| line.split_once(' '))
        .map(|(_, path)| PathBuf::from(path))
        .collect()
}

#[test]
fn a_cgroup_follows_the_shims_tasks() {
    let mut ground = Fixture::new(false);
    let bases = groups(&ground.node);
    let info = ground.node.wsw(&["info"]).ok();
    assert!(
        !bases.is_empty() || !info.contains(", cgroup"),
        "the node reports cgroups: {info}"
    );
    require!(Prerequisite::Feature("cgroups", !bases.is_empty()));
    let own = format!("shim-{}", ground.number);
    for base in &bases {
        let inside =
            std::fs::read_to_string(base.join(&own).join("cgroup.procs")).expect("it exists");
        assert!(
            inside.lines().any(|line| line == ground.pid.to_string()),
            "{}: {inside}",
            base.display()
        );
    }
    let limit = || {
        let files = bases.iter().flat_map(|base| {
            ["memory.max", "memory.limit_in_bytes"].map(|file| base.join(&own).join(file))
        });
        files
            .filter_map(|file| std::fs::read_to_string(file).ok())
            .next()
            .map(|text| text.trim().parse::<u64>().unwrap_or(u64::MAX))
    };
    assert!(
        limit().is_some_and(|bytes| bytes > 1 << 60),
        "a task without a limit: {:?}",
        limit()
    );
    ground
        .node
        .wsw(&["service", "update", "-d", "--limit-memory", "64m", "web"])
        .ok();
    until(
        "the limit of a shim whose tasks all have one",
        || match limit() {
            Some(bytes) if bytes < 1 << 40 => Ok(()),
            other => Err(format!("{other:?}")),
        },
    );
    ground.node.kill();
    assert!(
        bases.iter().all(|base| base.join(&own).is_dir()),
        "it survives the daemon"
    );
    ground.node.restart();
    ground.node.wait_running("web", 1);
    ground.node.wsw(&["service", "rm", "web"]).ok();
    // A shim with a task outlives the daemon, and so does its cgroup.
    until_value(
        "the task to be gone",
        || ground.node.json("/containers/json?all=1"),
        |left| left.as_array().is_some_and(Vec::is_empty),
    );
    ground.node.terminate();
    until("the shim's group to go with it", || {
        let left: Vec<_> = bases.iter().filter(|base| base.exists()).collect();
        if left.is_empty() {
            Ok(())
        } else {
            Err(format!("{left:?}"))
        }
    });
}
