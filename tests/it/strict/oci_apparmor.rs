//! AppArmor profile: applied to containers and to commands in them, omitted when a service disables
//! it, and reported when the node cannot load it.
//!
//! `scripts/vm` runs these tests on a kernel with AppArmor.

use crate::harness::containers::{INFINITE, infinite, node_with_image};
use crate::harness::{Node, Prerequisite, Root, Setup, require};
use wsw_test_support::prerequisites::is_installed;

/// Prints the container's profile and tries to mount a file system, which capabilities and system
/// call filter permit.
const PROBE: &str =
    "cat /proc/self/attr/current; mount -t tmpfs none /tmp && echo mounted || echo refused";
/// Writes to a kernel parameter through the container's own mount of procfs, so that only the
/// profile can prevent it.
const OWN: &str = "mkdir /tmp/p && mount -t proc proc /tmp/p && echo 1 >/tmp/p/sys/vm/overcommit_ratio && echo written || echo refused";

fn apparmor() -> Prerequisite<'static> {
    // Containers and minimal systems often have the kernel's part alone.
    let is_enabled = std::path::Path::new("/sys/kernel/security/apparmor").is_dir();
    Prerequisite::Feature("apparmor", is_enabled && is_installed("apparmor_parser"))
}

/// Log of a job, with its labels as they are when the runtime has no profile.
fn logs(node: &Node, service: &str) -> String {
    node.wait_task(service, "complete");
    let logs = node.wsw(&["service", "logs", "--raw", service]).ok();
    // From AppArmor 4 on, each runtime has a profile that allows everything. crun can stack others on it.
    logs.replace("crun//&wsw-default (mixed)", "wsw-default (enforce)")
        .replace("crun (unconfined)", "unconfined")
        .replace("runc (unconfined)", "unconfined")
}

#[test]
fn containers_run_with_the_profile() {
    require!(Root, apparmor());
    let node = node_with_image();
    let label = node.wsw(&["node", "inspect", "self", "--pretty"]).ok();
    assert!(label.contains(", AppArmor profile wsw-default"), "{label}");
    let create = |name: &str, privileges: serde_json::Value, script: &str| {
        let container = serde_json::json!({"Image": "eon01/infinite", "Command": ["sh", "-c", script], "CapabilityAdd": ["CAP_SYS_ADMIN"], "Privileges": privileges});
        let body = serde_json::json!({"Name": name, "TaskTemplate": {"ContainerSpec": container, "RestartPolicy": {"Condition": "none"}}});
        let answer = node.api("POST", "/services/create", body.to_string().as_bytes());
        assert_eq!(answer.status, 201, "{answer:?}");
        logs(&node, name)
    };
    for (name, privileges, found) in [
        (
            "plain",
            serde_json::json!({}),
            "wsw-default (enforce)\nrefused\n",
        ),
        (
            "locked",
            serde_json::json!({"NoNewPrivileges": true}),
            "wsw-default (enforce)\nrefused\n",
        ),
        (
            "named",
            serde_json::json!({"AppArmor": {"Mode": "default"}}),
            "wsw-default (enforce)\nrefused\n",
        ),
        (
            "free",
            serde_json::json!({"AppArmor": {"Mode": "disabled"}}),
            "unconfined\nmounted\n",
        ),
    ] {
        let message = create(name, privileges, PROBE);
        // The error message of `mount` is between the two lines.
        let lines = message
            .lines()
            .filter(|line| !line.contains("mount:"))
            .map(|line| format!("{line}\n"))
            .collect::<String>();
        assert_eq!(lines, found, "{name}: {message}");
    }
    let free = create(
        "kernel",
        serde_json::json!({"AppArmor": {"Mode": "disabled"}}),
        OWN,
    );
    assert!(
        free.contains("written"),
        "what the profile forbids is possible without it: {free}"
    );
}

#[test]
fn commands_run_with_the_profile() {
    require!(Root, apparmor());
    let node = node_with_image();
    node.line("service create --name box --cap-add SYS_ADMIN eon01/infinite")
        .ok();
    let id = node.wsw(&["ps", "-q", "--no-trunc"]).ok().trim().to_owned();
    let message = node.wsw(&["exec", &id, "sh", "-c", PROBE]).ok();
    assert!(
        message.starts_with("wsw-default (enforce)\n") && message.ends_with("refused\n"),
        "{message}"
    );
    // Signals from outside the profile work, and signals within a container.
    node.wsw(&[
        "exec",
        &id,
        "sh",
        "-c",
        "sleep 600 & kill $!; wait $!; test $? = 143",
    ])
    .ok();
    node.wsw(&["kill", "-s", "TERM", &id]).ok();
    node.wsw(&["service", "rm", "box"]).ok();
    crate::harness::containers::wait_gone(&node);
}

#[test]
fn processes_of_a_container_reach_each_other() {
    require!(Root, apparmor());
    let node = node_with_image();
    let signals = "sleep 600 & cat /proc/$!/environ >/dev/null && kill $!; wait $!; test $? = 143";
    for (name, options) in [
        ("plain", ""),
        ("locked", "--security-opt no-new-privileges "),
    ] {
        let run = format!("run -d --name {name} {options}{INFINITE} sleep 600");
        node.line(&run).ok();
        node.wsw(&["exec", name, "sh", "-c", signals]).ok();
        // An exec can have another label than the first process.
        let first = "kill -0 1 && cat /proc/1/environ";
        node.wsw(&["exec", name, "sh", "-c", first]).ok();
        node.wsw(&["rm", "-f", name]).ok();
    }
}

#[test]
fn containers_run_without_the_parser() {
    require!(Root, apparmor());
    let hidden = "mount --make-rprivate / && mount --bind /dev/null /usr/sbin/apparmor_parser && exec \"$@\"";
    let prefix = [
        "unshare",
        "--mount",
        "--propagation",
        "private",
        "sh",
        "-c",
        hidden,
        "sh",
    ]
    .map(str::to_owned)
    .to_vec();
    let node = Node::swarm_with(Setup {
        prefix,
        ..Setup::default()
    });
    let label = node.wsw(&["node", "inspect", "self", "--pretty"]).ok();
    assert!(
        label.contains(
            ", without AppArmor: apparmor_parser is not installed (Debian: package apparmor)"
        ),
        "{label}"
    );
    node.wsw(&["load", "-i", &infinite(node.directory()).to_string_lossy()])
        .ok();
    node.line(&format!(
        "service create -d --restart-condition none --name box {INFINITE} cat \
         /proc/self/attr/current"
    ))
    .ok();
    assert_eq!(logs(&node, "box"), "unconfined\n");
}
