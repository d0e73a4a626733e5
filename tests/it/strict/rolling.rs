//! Rolling updates: parallelism, delay, order, rollback, and an update that a newer one
//! replaces.
//!
//! The variable `V` identifies the version of a service. Parallelism is checked on the recorded
//! times of all tasks, so that no moment between two requests is missed.

use crate::harness::{
    Cluster, Comparison, Node, Root, Workload, free_tcp_port, guest_path, newest_docker, require,
    until, until_value,
};
use serde_json::Value;
use std::time::Duration;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Creates a service of the guest `tick` with `V=1`, and waits until it runs.
pub fn create(node: &Node, name: &str, replicas: usize, flags: &[&str]) {
    let tick = guest_path("tick");
    node.line_with(
        &format!("service create -d --name {name} --replicas {replicas} --env V=1"),
        &[flags, &[&tick]],
    )
    .ok();
    node.wait_running(name, replicas);
}

/// Starts an update without waiting for it.
pub fn update(node: &Node, name: &str, flags: &[&str]) {
    node.line_with("service update -d", &[flags, &[name]]).ok();
}

/// Running tasks with this value of `V`.
pub fn running_of<'a>(tasks: &'a [Value], version: &str) -> Vec<&'a Value> {
    let variable = format!("V={version}");
    tasks
        .iter()
        .filter(|task| {
            task["Spec"]["ContainerSpec"]["Env"][0] == variable.as_str()
                && task["Status"]["State"] == "running"
                && task["DesiredState"] == "running"
        })
        .collect()
}

/// Highest number of slots that the update to this version had in progress at once. A slot is in
/// progress from the creation of its new task until `delay` after the leader has heard of its start. The
/// time in a task's status is that of another clock.
pub fn most_in_progress(tasks: &[Value], version: &str, delay: Duration) -> usize {
    let time = |value: &Value| {
        let text = value.as_str().unwrap_or_default();
        OffsetDateTime::parse(text, &Rfc3339).unwrap_or_else(|error| panic!("{text:?}: {error}"))
    };
    let spans: Vec<(OffsetDateTime, OffsetDateTime)> = running_of(tasks, version)
        .into_iter()
        .map(|task| (time(&task["CreatedAt"]), time(&task["UpdatedAt"]) + delay))
        .collect();
    let in_progress = |moment: OffsetDateTime| {
        let spans = spans.iter();
        spans
            .filter(|(from, to)| *from <= moment && moment < *to)
            .count()
    };
    let most = spans.iter().map(|(from, _)| in_progress(*from)).max();
    most.unwrap_or_default()
}

/// Succeeds once the last update of a service is in this state. A manager without a leader answers
/// with an error, which counts as another state.
pub fn update_is(node: &Node, name: &str, state: &str) -> Result<(), String> {
    let answer = node.api("GET", &format!("/services/{name}"), &[]);
    if answer.status != 200 {
        return Err(answer.body);
    }
    let status = answer.json()["UpdateStatus"].clone();
    if status["State"] == state {
        Ok(())
    } else {
        Err(status.to_string())
    }
}

/// Waits until the last update of a service is in this state.
#[track_caller]
pub fn wait_update(node: &Node, name: &str, state: &str) {
    until(&format!("the update of {name} to be {state}"), || {
        update_is(node, name, state)
    });
}

/// The example of Docker's own tests.
#[test]
fn updates_follow_parallelism_and_delay() {
    const DELAY: Duration = Duration::from_secs(4);
    let node = Node::swarm();
    let flags = ["--update-parallelism", "2", "--update-delay", "4s"];
    create(&node, "web", 5, &flags);
    update(&node, "web", &["--env-add", "V=2"]);
    for step in [2, 4, 5] {
        until(&format!("{step} new tasks"), || {
            let tasks = node.tasks("web");
            let (old, new) = (running_of(&tasks, "1").len(), running_of(&tasks, "2").len());
            assert!(old + new >= 3, "{old} old and {new} new tasks run");
            if new == step {
                Ok(())
            } else {
                Err(format!("{old} old and {new} new tasks run"))
            }
        });
    }
    assert_eq!(most_in_progress(&node.tasks("web"), "2", DELAY), 2);
    let mut comparison = Comparison::new(&newest_docker());
    let shown = comparison.words(&node, &["service", "inspect", "--pretty", "web"]);
    assert!(shown.out.contains("UpdateStatus:"), "{shown}");
    comparison.finish();
}

/// A new task cannot start beside an old one with the same host-mode port. Such a slot stops first.
#[test]
fn start_first_keeps_all_replicas() {
    let node = Node::swarm();
    let first = ["--update-order", "start-first", "--update-monitor", "2s"];
    create(&node, "web", 3, &first);
    let port = free_tcp_port().to_string();
    let publish = format!("mode=host,published={port},target=80");
    let hello = guest_path("hello_http");
    node.line_with(
        "service create -d --name fixed --env V=1",
        &[&first, &["-p", &publish, &hello]],
    )
    .ok();
    node.wait_running("fixed", 1);
    for name in ["web", "fixed"] {
        update(&node, name, &["--env-add", "V=2"]);
    }
    until("the update to complete", || {
        let running = node.running("web").len();
        assert!(running >= 3, "{running} of 3 replicas run");
        update_is(&node, "web", "completed")
    });
    assert_eq!(running_of(&node.tasks("web"), "2").len(), 3);
    wait_update(&node, "fixed", "completed");
    assert_eq!(running_of(&node.tasks("fixed"), "2").len(), 1);
    // The status shows the reason while the update is in progress.
    update(&node, "fixed", &["--env-add", "V=3"]);
    until("the port in the status of the update", || {
        let status = node.json("/services/fixed")["UpdateStatus"].take();
        let message = status["Message"].as_str().unwrap_or_default();
        if message.contains(&port) {
            Ok(())
        } else {
            Err(status.to_string())
        }
    });
}

fn stays_on_a_paused_node(workload: Workload) {
    let cluster = Cluster::of(1);
    let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
    cluster.set_heartbeat("10s");
    workload.load(cluster.nodes());
    let flags =
        "--replicas 2 --replicas-max-per-node 1 --update-order start-first --update-monitor 1s";
    let flags = Vec::from_iter(flags.split(' '));
    let cache = "type=volume,volume-label=wsw.volume.scope=node";
    workload.create(manager, "web", cache, &flags);
    manager.wait_running("web", 2);
    let (id, tasks) = (worker.id(), || manager.tasks("web"));
    let old = tasks().into_iter().find(|it| it["NodeID"] == id).unwrap();
    let before = cluster.placed("web").remove(&id);

    cluster.set_availability(worker, "pause");
    update(manager, "web", &["--env-add", "V=2"]);
    let waits = |task: &Value| task["Slot"] == old["Slot"] && task["Status"]["State"] == "pending";
    until_value("its successor", tasks, |all| all.iter().any(waits));
    assert_eq!(cluster.placed("web").remove(&id), before);

    cluster.set_availability(worker, "active");
    wait_update(manager, "web", "completed");
    assert_eq!(running_of(&tasks(), "2").len(), 2);
}

#[test]
fn start_first_keeps_a_container_on_a_paused_node() {
    require!(Root);
    stays_on_a_paused_node(Workload::Container);
}

#[test]
fn start_first_keeps_a_wasm_task_on_a_paused_node() {
    stays_on_a_paused_node(Workload::Wasm);
}

#[test]
fn newer_updates_and_rollbacks_replace_older_ones() {
    let node = Node::swarm();
    let flags = [
        "--update-delay",
        "10m",
        "--update-monitor",
        "1s",
        "--rollback-monitor",
        "1s",
        "--rollback-parallelism",
        "2",
    ];
    create(&node, "web", 4, &flags);
    let refused = node.wsw(&["service", "rollback", "web"]).failed();
    assert!(
        refused.contains("does not have a previous spec"),
        "{refused}"
    );
    // The first update alone would take half an hour.
    update(&node, "web", &["--env-add", "V=2"]);
    update(
        &node,
        "web",
        &["--env-add", "V=3", "--update-delay", "100ms"],
    );
    wait_update(&node, "web", "completed");
    let tasks = node.tasks("web");
    assert_eq!(running_of(&tasks, "3").len(), 4);
    assert_eq!(most_in_progress(&tasks, "3", Duration::from_millis(100)), 1);
    let second = |task: &&Value| task["Spec"]["ContainerSpec"]["Env"][0] == "V=2";
    assert!(tasks.iter().filter(second).count() <= 1, "{tasks:#?}");
    // There is one previous spec, so that a second rollback returns to the newest.
    for (words, version) in [
        (&["service", "rollback", "-d", "web"][..], "2"),
        (&["service", "update", "--rollback", "-d", "web"], "3"),
    ] {
        node.wsw(words).ok();
        wait_update(&node, "web", "rollback_completed");
        let tasks = node.tasks("web");
        assert_eq!(running_of(&tasks, version).len(), 4, "{words:?}");
        let most = most_in_progress(&tasks, version, Duration::ZERO);
        assert!(most <= 2, "{words:?}: {most} slots at once");
    }
}

/// Command lines that are refused, with the same error as docker's client prints.
const REFUSED: &[&str] = &[
    "service update --update-parallelism -1 web",
    "service update --update-parallelism 99999999999999999999 web",
    "service update --update-delay -1s web",
    "service update --update-delay soon web",
    "service update --update-monitor -1s web",
    "service update --update-max-failure-ratio 1.5 web",
    "service update --update-max-failure-ratio -0.1 web",
    "service update --update-failure-action explode web",
    "service update --rollback-max-failure-ratio 2 web",
    "service update --rollback-delay -1s web",
    "service update --update-parallelism 2 batch",
];

#[test]
fn invalid_update_settings_change_nothing() {
    let node = Node::swarm();
    create(&node, "web", 1, &[]);
    let tick = guest_path("tick");
    let job = [
        "service",
        "create",
        "-d",
        "--name",
        "batch",
        "--mode",
        "replicated-job",
        &tick,
    ];
    node.wsw(&job).ok();
    node.wait_task("batch", "running");
    let state = || (node.json("/services"), node.json("/tasks"));
    let before = state();
    let mut comparison = Comparison::new(&newest_docker());
    for line in REFUSED {
        let words: Vec<&str> = line.split(' ').collect();
        let ours = comparison.words(&node, &words);
        assert_ne!(ours.code, 0, "{ours}");
    }
    comparison.finish();
    assert_eq!(state(), before);
    let job = r#"{"Name":"sweep","TaskTemplate":{"ContainerSpec":{"Image":"tick"}},"Mode":{"GlobalJob":{}},"UpdateConfig":{"Parallelism":1}}"#;
    let answer = node.api("POST", "/services/create", job.as_bytes());
    assert!(
        answer.status == 400
            && answer
                .message()
                .contains("Jobs may not have an update config"),
        "{answer:?}"
    );
}
