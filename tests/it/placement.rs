//! Placement and policies on one node: availability, constraints, replicas per node, host ports,
//! reservations and settings.

use crate::harness::{Node, Setup, free_tcp_port, guest_path, run, until, until_value};
use crate::strict::rolling::wait_update;

/// Waits until `service ps` shows all of these texts.
fn shows(node: &Node, service: &str, words: &[&str]) {
    until_value(
        &format!("{words:?} in service ps"),
        || node.wsw(&["service", "ps", "--no-trunc", service]).ok(),
        |shown| words.iter().all(|word| shown.contains(word)),
    );
}

#[test]
fn availability_controls_placement() {
    let node = Node::swarm();
    node.line(&format!(
        "service create --name ticking --replicas 2 --restart-delay 1h {}",
        guest_path("tick")
    ))
    .ok();
    node.line(&format!(
        "service create --name agent --mode global {}",
        guest_path("tick")
    ))
    .ok();
    node.wsw(&["node", "update", "--availability", "drain", "self"])
        .ok();
    node.wait_running("ticking", 0);
    node.wait_running("agent", 0);
    shows(
        &node,
        "ticking",
        &[
            "Shutdown",
            "Pending",
            "no suitable node (1 node not available for new tasks)",
        ],
    );
    // Draining does not count as a failure, so the restart delay of an hour does not apply.
    node.wsw(&["node", "update", "--availability", "active", "self"])
        .ok();
    node.wait_running("ticking", 2);
    node.wait_running("agent", 1);
    // A paused node keeps its tasks and gets no new ones.
    node.wsw(&["node", "update", "--availability", "pause", "self"])
        .ok();
    node.wsw(&["service", "scale", "-d", "ticking=3"]).ok();
    shows(
        &node,
        "ticking",
        &["no suitable node (1 node not available for new tasks)"],
    );
    assert_eq!(node.running("ticking").len(), 2);
    node.wsw(&["node", "update", "--availability", "active", "self"])
        .ok();
    node.wait_running("ticking", 3);
}

#[test]
fn removing_a_label_removes_the_task() {
    let node = Node::swarm();
    node.wsw(&["node", "update", "--label-add", "disk=ssd", "self"])
        .ok();
    node.wsw(&[
        "service",
        "create",
        "--name",
        "picky",
        "--constraint",
        "node.labels.disk == SSD",
        "--constraint",
        "node.role!=worker",
        &guest_path("tick"),
    ])
    .ok();
    let before = node.wait_running("picky", 1);
    // A constraint that the node also satisfies replaces no task.
    node.line(
        "service update --constraint-rm node.role!=worker --constraint-add \
         node.hostname!=elsewhere picky",
    )
    .ok();
    assert_eq!(node.running("picky"), before);
    node.wsw(&["node", "update", "--label-rm", "disk", "self"])
        .ok();
    shows(
        &node,
        "picky",
        &[
            "Rejected",
            "assigned node no longer meets constraints",
            "no suitable node (scheduling constraints not satisfied on 1 node)",
        ],
    );
    node.wait_running("picky", 0);
    for (constraint, why) in [
        (
            "node.role=manager",
            "constraint expected one operator from ==, !=",
        ),
        ("9a==x", "key '9a' is invalid"),
        ("node.role==a>b", "value 'a>b' is invalid"),
    ] {
        let message = node
            .wsw(&[
                "service",
                "create",
                "--name",
                "wrong",
                "--constraint",
                constraint,
                &guest_path("tick"),
            ])
            .failed();
        assert!(message.contains(why), "{message}");
    }
}

#[test]
fn respects_the_maximum_replicas_per_node() {
    let node = Node::swarm();
    node.line(&format!(
        "service create -d --name few --replicas 3 --replicas-max-per-node 2 {}",
        guest_path("tick")
    ))
    .ok();
    node.wait_running("few", 2);
    shows(
        &node,
        "few",
        &["no suitable node (max replicas per node limit exceed)"],
    );
    node.line("service update -d --replicas-max-per-node 0 few")
        .ok();
    node.wait_running("few", 3);
}

#[test]
fn a_host_port_belongs_to_one_task() {
    let node = Node::swarm();
    let port = free_tcp_port();
    let publish = format!("mode=host,published={port},target=80");
    node.line(&format!(
        "service create -d --name first --replicas 2 --publish {publish} {}",
        guest_path("hello_http")
    ))
    .ok();
    node.wait_running("first", 1);
    shows(
        &node,
        "first",
        &["no suitable node (host-mode port already in use on 1 node)"],
    );
    node.line(&format!(
        "service create -d --name second --publish {publish} {}",
        guest_path("hello_http")
    ))
    .ok();
    shows(
        &node,
        "second",
        &["no suitable node (host-mode port already in use on 1 node)"],
    );
    let message = node
        .line(&format!(
            "service create --name third --publish {port}:80 {}",
            guest_path("hello_http")
        ))
        .failed();
    assert!(
        message.contains(&format!("port '{port}' is already in use by service"))
            && message.contains("as a host-published port"),
        "{message}"
    );
    node.wsw(&["service", "rm", "first"]).ok();
    node.wait_running("second", 1);
}

#[test]
fn a_global_task_without_room_is_pending() {
    let node = Node::swarm();
    node.line(&format!(
        "service create -d --name agent --mode global --reserve-cpu 100000 {}",
        guest_path("tick")
    ))
    .ok();
    shows(
        &node,
        "agent",
        &["Pending", "insufficient resources on 1 node"],
    );
    node.wsw(&["service", "update", "-d", "--reserve-cpu", "0.01", "agent"])
        .ok();
    node.wait_running("agent", 1);
}

/// Generic resources are assigned exclusively, displayed, and passed to the task in its
/// environment.
#[test]
fn generic_resources_are_assigned_exclusively() {
    let flags = [
        "--node-generic-resource",
        "gpu=uuid-a",
        "--node-generic-resource",
        "gpu=uuid-b",
        "--node-generic-resource",
        "ssd=3",
    ];
    let node = Node::swarm_with(Setup {
        flags: flags.map(str::to_owned).to_vec(),
        ..Setup::default()
    });
    let id = node.wsw(&["node", "ls", "-q"]).ok();
    let offered =
        node.json(&format!("/nodes/{}", id.trim()))["Description"]["Resources"]["GenericResources"]
            .clone();
    assert_eq!(
        offered[0]["NamedResourceSpec"],
        serde_json::json!({"Kind": "gpu", "Value": "uuid-a"})
    );
    assert_eq!(
        offered[2]["DiscreteResourceSpec"],
        serde_json::json!({"Kind": "ssd", "Value": 3})
    );
    assert_eq!(node.json("/info")["GenericResources"], offered);
    let create = |name: &str, wants: &[&str], rest: &[&str]| {
        let flags = wants.iter().flat_map(|want| ["--generic-resource", want]);
        let words: Vec<&str> = ["service", "create", "-d", "--name", name]
            .into_iter()
            .chain(flags)
            .chain(rest.iter().copied())
            .collect();
        node.wsw(&words).ok();
    };
    create("holds", &["gpu=1"], &[&guest_path("tick")]);
    node.wait_running("holds", 1);
    create(
        "shown",
        &["gpu=1", "ssd=2"],
        &["--restart-condition", "none", &guest_path("legacy")],
    );
    let task = node.wait_task("shown", "complete");
    assert_eq!(
        task["GenericResources"][0]["NamedResourceSpec"]["Value"], "uuid-b",
        "{task:#}"
    );
    let shown = node.wsw(&["service", "logs", "--raw", "shown"]).ok();
    for line in [
        "env DOCKER_RESOURCE_GPU=uuid-b",
        "env DOCKER_RESOURCE_SSD=2",
    ] {
        assert!(
            shown.lines().any(|shown| shown == line),
            "{line} is not in {shown}"
        );
    }
    // Two units are available once the first task has exited.
    create("both", &["gpu=2"], &[&guest_path("tick")]);
    shows(
        &node,
        "both",
        &["no suitable node (insufficient resources on 1 node)"],
    );
    create("more", &["ssd=4"], &[&guest_path("tick")]);
    shows(
        &node,
        "more",
        &["no suitable node (insufficient resources on 1 node)"],
    );
    node.line("service update -d --generic-resource-rm ssd more")
        .ok();
    node.wait_running("more", 1);
    node.wsw(&["service", "rm", "holds"]).ok();
    node.wait_running("both", 1);
    let message = node
        .line(&format!(
            "service create --name named --generic-resource gpu=uuid-a {}",
            guest_path("tick")
        ))
        .failed();
    assert!(
        message.contains("Named Generic Resources is not supported for service create or update"),
        "{message}"
    );
}

#[test]
fn rejects_invalid_generic_resources() {
    let node = Node::start();
    for (term, why) in [
        ("gpu", "missing '=' or malformed expression"),
        ("gpu=-1", "cannot ask for negative resource gpu"),
    ] {
        let mut command = node.daemon_beside("x", free_tcp_port());
        let message = run(command.args(["--node-generic-resource", term])).failed();
        assert!(
            message.contains("--node-generic-resource: could not parse GenericResource: ")
                && message.contains(why),
            "{message}"
        );
    }
}

#[test]
fn a_missing_runtime_keeps_the_task_pending() {
    let node = Node::swarm();
    node.line(&format!(
        "service create -d --name odd --container-label wsw.runtime=io.example.none.v1 {}",
        guest_path("tick")
    ))
    .ok();
    shows(
        &node,
        "odd",
        &["no suitable node (missing plugin on 1 node)"],
    );
}

/// An update reports its completion, so that clients stop waiting. A rollback is reported in the
/// same way.
#[test]
fn updates_and_rollbacks_report_completion() {
    let node = Node::swarm();
    node.line(&format!(
        "service create --name ticking --replicas 2 --env A=1 --update-monitor 1s \
         --rollback-monitor 1s {}",
        guest_path("tick")
    ))
    .ok();
    let first = node.wait_running("ticking", 2);
    node.wsw(&["service", "update", "--env-add", "A=2", "ticking"])
        .ok();
    wait_update(&node, "ticking", "completed");
    let second = node.wait_running("ticking", 2);
    assert!(
        second.keys().all(|id| !first.contains_key(id)),
        "both are replaced"
    );
    node.wsw(&["service", "rollback", "ticking"]).ok();
    wait_update(&node, "ticking", "rollback_completed");
    let service = node.json("/services/ticking");
    assert_eq!(
        service["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"][0],
        "A=1"
    );
    assert_eq!(
        service["PreviousSpec"]["TaskTemplate"]["ContainerSpec"]["Env"][0],
        "A=2"
    );
    // Changing replicas or service labels replaces no task.
    let third = node.wait_running("ticking", 2);
    node.line("service update --replicas 3 --label-add a=b ticking")
        .ok();
    let fourth = node.wait_running("ticking", 3);
    assert!(third.keys().all(|id| fourth.contains_key(id)));
}

mod long {
    use super::*;

    /// Settings apply immediately, including those that equal Swarm's defaults.
    #[test]
    fn swarm_settings_apply_immediately() {
        let node = Node::swarm();
        let spec = |field: &str| node.json("/swarm")["Spec"][field].clone();
        assert_eq!(spec("Dispatcher")["HeartbeatPeriod"], 1_000_000_000_u64);
        node.line(
            "swarm update --dispatcher-heartbeat 5s --task-history-limit 1 --cert-expiry 1h \
         --snapshot-interval 77",
        )
        .ok();
        assert_eq!(spec("Dispatcher")["HeartbeatPeriod"], 5_000_000_000_u64);
        assert_eq!(
            (
                spec("Orchestration")["TaskHistoryRetentionLimit"].as_i64(),
                spec("Raft")["SnapshotInterval"].as_i64()
            ),
            (Some(1), Some(77))
        );
        let message = node
            .wsw(&["swarm", "update", "--cert-expiry", "59m"])
            .failed();
        assert!(
            message.contains("minimum certificate expiry time is: 1h0m0s"),
            "{message}"
        );
        assert!(
            node.wsw(&["node", "demote", "self"])
                .failed()
                .contains("attempting to demote the last manager of the swarm")
        );
        // The history keeps one terminated task per slot now.
        node.wsw(&[
            "service",
            "create",
            "--name",
            "ticking",
            &guest_path("tick"),
        ])
        .ok();
        for _ in 0..3 {
            node.wsw(&["service", "update", "--force", "ticking"]).ok();
        }
        until("a short history", || {
            let tasks = node.tasks("ticking").len();
            if tasks == 1 {
                Ok(())
            } else {
                Err(format!("{tasks} tasks"))
            }
        });
        assert_eq!(node.running("ticking").len(), 1);
    }
}
