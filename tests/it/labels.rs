//! `wsw.*` labels in the Engine API: invalid values are rejected by name when a service is created
//! or updated, and nothing changes.

use crate::harness::{Node, guest, until};

/// Label, invalid value, and text expected in the error besides the label's name.
const WRONG: &[(&str, &str, &str)] = &[
    ("wsw.wasm.allow-outbound", "https://example.com", "a URL"),
    (
        "wsw.wasm.allow-outbound",
        "a.example,,b.example",
        "an empty entry",
    ),
    ("wsw.wasm.allow-outbound", "a.example:0", "1 to 65535"),
    ("wsw.wasm.allow-outbound", "10.0.0.1/8", "10.0.0.0/8"),
    (
        "wsw.wasm.allow-outbound",
        "[2001:db8::/129]:443",
        "0 to 128",
    ),
    ("wsw.wasm.max-instances", "0", "1 to 10000"),
    ("wsw.wasm.max-instances", "lots", "1 to 10000"),
    ("wsw.wasm.queue", "-1", "0 to 100000"),
    ("wsw.wasm.request-timeout", "60", "a duration"),
    ("wsw.wasm.request-timeout", "0s", "a duration"),
    ("wsw.wasm.reuse", "0", "1 to 100000"),
    ("wsw.wasm.keyvalue", "/data", "invalid characters"),
    ("wsw.wasm.group", "private", "shared, service or own"),
    ("wsw.runtime", "", "a shim's name"),
    ("wsw.runtime", "../../bin/sh", "a shim's name"),
    ("wsw.ingress.proxy-protocol", "v1", "v2"),
    ("wsw.ingress.proxy-protocol", "", "v2"),
    ("wsw.wasm.gpu", "1", "unknown label"),
    ("wsw.nosuch", "", "unknown label"),
];

fn spec(image: &str, label: &str, value: &str) -> Vec<u8> {
    let labels = serde_json::json!({ label: value });
    let spec = serde_json::json!({ "Name": "labelled", "TaskTemplate": { "ContainerSpec": { "Image": image, "Labels": labels } } });
    spec.to_string().into_bytes()
}

#[test]
fn invalid_values_are_rejected() {
    let node = Node::swarm();
    let refused = |path: &str| {
        for (label, value, says) in WRONG {
            let answer = node.api("POST", path, &spec("example:1", label, value));
            let message = answer.message();
            assert_eq!(answer.status, 400, "{label}={value}: {answer:?}");
            assert!(
                message.contains(label) && message.contains(says),
                "{label}={value}: {message}"
            );
        }
    };
    refused("/services/create");
    assert_eq!(node.json("/services"), serde_json::json!([]));
    node.wsw(&[
        "service",
        "create",
        "-d",
        "--name",
        "labelled",
        guest("tick").to_str().expect("utf-8"),
    ])
    .ok();
    let service = node.json("/services/labelled");
    let version = &service["Version"]["Index"];
    refused(&format!("/services/labelled/update?version={version}"));
    assert_eq!(node.json("/services/labelled")["Spec"], service["Spec"]);
}

#[test]
fn a_missing_runtime_is_reported() {
    let node = Node::swarm();
    let tick = guest("tick");
    let tick = tick.to_str().expect("utf-8");
    let create = |name: &str, runtime: &str| {
        let label = format!("wsw.runtime={runtime}");
        node.wsw(&[
            "service",
            "create",
            "-d",
            "--name",
            name,
            "--restart-condition",
            "none",
            "--container-label",
            &label,
            tick,
        ])
        .ok();
    };
    create("ours", "io.wsw.wasm.v1");
    node.wait_running("ours", 1);
    create("foreign", "io.example.other.v1");
    until("a task that says why", || {
        let tasks = node.tasks("foreign");
        let is_reported = tasks.iter().any(|task| {
            let error = task["Status"]["Err"].as_str().unwrap_or_default();
            // The scheduler reports it, because the runtime is known before a node is chosen.
            error.contains("no suitable node (missing plugin on 1 node)")
        });
        is_reported
            .then_some(())
            .ok_or_else(|| format!("{tasks:?}"))
    });
}

#[test]
fn mistakes_on_other_objects_give_warnings() {
    let node = Node::swarm();
    let id = node.line("node ls -q").ok();
    let update = format!("node update {} --label-add", id.trim());
    let (volume, network) = (
        "volume create --label",
        "network create n -d overlay --label",
    );
    for (command, label, warning) in [
        (volume, "wsw.stopped=true", "has no effect on a volume"),
        (volume, "wsw.volume.scope=nod", "use cluster or node"),
        (volume, "wsw.volume.scope=node", ""),
        (network, "wsw.network.prefix-length=/22", "use a number"),
        (&update, "wsw.gatway=false", "has no effect on a node"),
        (&update, "wsw.gateway=ture", "use true or false"),
        (&update, "wsw.gateway=off", ""),
    ] {
        let done = node.line(&format!("{command} {label}"));
        assert_eq!(
            (done.code, done.err.is_empty()),
            (0, warning.is_empty()),
            "{done}"
        );
        assert!(done.err.contains(warning), "{done}");
    }
}
