//! Replicas that follow the load of Wasm tasks and containers, what users see of it, and refused
//! labels.

use crate::harness::containers::node_with_image;
use crate::harness::{
    self, Load, Node, Root, free_tcp_port, guest_path, newest_docker, require, run, stays,
};
use crate::strict::sleep::connect;
use serde_json::Value;
use std::net::SocketAddr;
use std::time::Duration;

/// Requests of the load that all of these tests create at once.
const CLIENTS: usize = 8;

/// Number of replicas in the specification, which scaling leaves as the user wrote it.
fn specified(node: &Node, service: &str) -> (Value, Value) {
    let mut service = node.json(&format!("/services/{service}"));
    let replicas = service["Spec"]["Mode"]["Replicated"]["Replicas"].take();
    (service["Version"].take(), replicas)
}

/// Checks for two seconds that exactly `count` tasks run.
#[track_caller]
fn stays_running(node: &Node, service: &str, count: usize) {
    stays(service, Duration::from_secs(2), || {
        match node.running(service).len() {
            running if running == count => Ok(()),
            running => Err(format!("{running} tasks run, not {count}")),
        }
    });
}

/// Attributes of the events about changed numbers of replicas, once `count` of them are known.
#[track_caller]
fn changes(node: &Node, service: &str, count: usize) -> Vec<Value> {
    let parse = |events: &str| -> Vec<Value> {
        let all = events.lines().map(serde_json::from_str);
        let all = all.map(|attributes| attributes.expect("it is JSON"));
        all.filter(|attributes: &Value| attributes["replicas.new"].is_string())
            .collect()
    };
    let filter = format!("service={service}");
    let words = [
        "--filter",
        filter.as_str(),
        "--filter",
        "event=update",
        "--format",
        "{{json .Actor.Attributes}}",
    ];
    parse(&node.past_events(&words, |events| parse(events).len() >= count))
}

#[test]
fn replicas_follow_requests_in_flight() {
    let node = Node::swarm();
    let port = free_tcp_port();
    node.line(&format!(
        "service create --name web -p {port}:80 --label wsw.scale.max=6 \
         --label wsw.scale.target=inflight=2 {}",
        guest_path("hello_http")
    ))
    .ok();
    drop(connect(SocketAddr::from((node.addr(), port))));
    let before = specified(&node, "web");
    assert_eq!(before.1, 1);
    // Two requests for each replica. A steady load changes nothing further, nor does a short pause.
    let load = || {
        Load::start(port, "/wait/1000", CLIENTS, |body| {
            body.starts_with("Hello")
        })
    };
    let first = load();
    node.wait_running("web", 4);
    stays_running(&node, "web", 4);
    let (_, failures) = first.end();
    assert!(failures.is_empty(), "{failures:#?}");
    stays_running(&node, "web", 4);
    let second = load();

    // Clients that update the service need its version, and must not conflict with the decisions.
    assert_eq!(specified(&node, "web"), before);
    let shown = node.line("service ls --format {{.Replicas}}").ok();
    assert!(shown.starts_with("4/4"), "{shown}");
    let status = node.json("/services/web")["ScaleStatus"].clone();
    let reason = status["Reason"].as_str().unwrap_or_default();
    assert!(
        status["Replicas"] == 4 && reason.contains("in flight, 2 per replica"),
        "{status}"
    );
    let changes = changes(&node, "web", 1);
    let numbers = |change: &Value| {
        let number = |name: &str| change[name].as_str()?.parse::<u64>().ok();
        Some((number("replicas.old")?, number("replicas.new")?))
    };
    for change in &changes {
        let (old, new) = numbers(change).expect("both are numbers");
        assert!(old < new, "the load only grew: {changes:#?}");
        let reason = change["reason"].as_str().unwrap_or_default();
        assert!(reason.contains("in flight"), "{change}");
    }

    // Docker's client waits for the number of the specification, unless the update is completed.
    let update = ["service", "update", "--label-add", "team=b", "web"];
    run(&mut node.client(&newest_docker(), &update)).ok();
    let rollback = ["service", "rollback", "web"];
    run(&mut node.client(&newest_docker(), &rollback)).ok();

    // The number set by hand holds until the next update of the service.
    node.line("service scale -d web=2").ok();
    node.wait_running("web", 2);
    stays_running(&node, "web", 2);
    node.line("service update -d --label-add team=a web").ok();
    node.wait_running("web", 4);
    second.end();
}

#[test]
fn containers_wake_and_follow_their_load() {
    require!(Root);
    let node = node_with_image();
    let port = free_tcp_port();
    let create = |name: &str, more: &str, command: &[&str]| {
        let create = format!(
            "service create -d --name {name} --label wsw.scale.max=3 {more} eon01/infinite"
        );
        node.line_with(&create, &[command]).ok();
    };
    // A tenth of a CPU is the limit and thereby the whole share of a replica.
    create(
        "busy",
        "--limit-cpu 0.1 --label wsw.scale.target=cpu=50%",
        &["sh", "-c", "while true; do true; done"],
    );
    create(
        "web",
        &format!(
            "--replicas 0 --label wsw.scale.min=0 -p {port}:80 --label wsw.scale.target=rate=2"
        ),
        &["httpd", "-f", "-p", "80", "-h", "/www"],
    );
    create(
        "idle",
        "--label wsw.scale.min=2 --label wsw.scale.target=cpu=50%",
        &["tail", "-f", "/dev/null"],
    );
    node.wait_running("busy", 3);
    node.wait_running("idle", 2);
    assert!(node.running("web").is_empty(), "nobody has called it");
    drop(connect(SocketAddr::from((node.addr(), port))));
    let load = Load::start(port, "/", CLIENTS, |body| {
        body == "hello from a container\n"
    });
    node.wait_running("web", 3);
    let (answered, failures) = load.end();
    assert!(failures.is_empty(), "of {answered} requests: {failures:#?}");
    assert_eq!(node.running("idle").len(), 2);
}

#[test]
fn calls_of_other_containers_are_load() {
    require!(Root, crate::harness::overlay::tun());
    let node = node_with_image();
    node.line("network create -d overlay inner").ok();
    let create = |name: &str, flags: &str, script: &str| {
        let create =
            format!("service create -d --name {name} --network inner {flags} eon01/infinite sh -c");
        node.line_with(&create, &[&[script]]).ok();
    };
    for (name, target) in [("short", "rate=1"), ("long", "inflight=1")] {
        let flags = format!("--label wsw.scale.max=2 --label wsw.scale.target={target}");
        create(name, &flags, "exec busybox nc -ll -p 80 -e cat");
        node.wait_running(name, 1);
    }
    let talk = "while echo; do usleep 50000; done | busybox nc long 80";
    let call = "while :; do echo | busybox nc short 80; usleep 100000; done";
    create(
        "caller",
        "--replicas 1",
        &format!("for n in 1 2 3; do (while :; do {talk}; done) & done; {call}"),
    );
    node.wait_running("short", 2);
    node.wait_running("long", 2);
}

/// Flags of `service create`, and part of the error message.
const REFUSED: &[(&str, &[&str])] = &[
    (
        "--label wsw.scale.target=inflight=2",
        &["wsw.scale.target", "wsw.scale.max"],
    ),
    (
        "--label wsw.scale.target=rate=2 --label wsw.scale.max=2 --label wsw.scale.min=3",
        &["wsw.scale.min", "3 is more than wsw.scale.max"],
    ),
    (
        "--label wsw.scale.target=cpu=0% --label wsw.scale.max=2",
        &["wsw.scale.target", "cpu=70%"],
    ),
    (
        "--label wsw.scale.target=rate=2 --label wsw.scale.max=-1",
        &["wsw.scale.max", "1 to 1000000"],
    ),
    (
        "--mode global --label wsw.scale.target=rate=2 --label wsw.scale.max=2",
        &["wsw.scale.target", "only services of the mode replicated"],
    ),
    (
        "--container-label wsw.scale.max=2",
        &["wsw.scale.max", "set it on the service"],
    ),
    ("--label wsw.cron=@daily", &["wsw.cron", "only jobs"]),
    (
        "--mode replicated-job --label wsw.cron=@daily --label wsw.cron.zone=Mars/Olympus",
        &["wsw.cron.zone", "not a known time zone"],
    ),
    ("--label wsw.after=x:ready", &["wsw.after", "healthy"]),
    (
        "--label wsw.rebalance=yes",
        &["wsw.rebalance", "true or false"],
    ),
];

#[test]
fn contradictory_labels_are_refused() {
    let node = Node::swarm();
    harness::load_everywhere([&node], "tick", &harness::guest("tick"));
    node.line("service create -d --name kept --replicas 0 tick")
        .ok();
    let before = node.json("/services/kept");
    for (flags, wanted) in REFUSED {
        let message = node
            .line(&format!("service create -d --name new {flags} tick"))
            .failed();
        let names_all = wanted.iter().all(|word| message.contains(word));
        assert!(names_all, "{flags}: {message}");
    }
    for (cron, wanted) in [("60 * * * *", "minute"), ("0 0 30 2 *", "never occurs")] {
        let label = format!("wsw.cron={cron}");
        let create = "service create -d --name new --mode replicated-job --label";
        let message = node.line_with(create, &[&[&label, "tick"]]).failed();
        assert!(message.contains(wanted), "{cron}: {message}");
    }
    let message = node
        .line("service update -d --label-add wsw.scale.min=1 kept")
        .failed();
    assert!(
        message.contains("needs the label wsw.scale.target"),
        "{message}"
    );
    assert_eq!(node.json("/services/kept"), before);
    assert_eq!(node.json("/services").as_array().map(Vec::len), Some(1));
}
