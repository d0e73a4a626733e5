//! The daemon's configuration file, and the defaults that it gives to containers and Wasm tasks.

use crate::harness::containers::{INFINITE, container_of, infinite};
use crate::harness::{Node, Root, Setup, WSW, guest_path, require, run, until_value};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;

fn write(directory: &Path, name: &str, content: &Value) -> String {
    let path = directory.join(name);
    std::fs::write(&path, content.to_string()).expect("the directory is writable");
    path.display().to_string()
}

fn node_with(config: &Value) -> Node {
    let directory = tempfile::tempdir().expect("there is a temporary directory");
    let file = write(directory.path(), "daemon.json", config);
    Node::swarm_with(Setup {
        flags: vec!["--config-file".into(), file],
        ..Setup::default()
    })
}

#[test]
fn containers_get_the_defaults_of_the_file() {
    require!(Root);
    let cdi = tempfile::tempdir().unwrap();
    let device = json!({"name": "one", "containerEdits": {"env": ["CARD=1"]}});
    let spec = json!({"cdiVersion": "0.6.0", "kind": "example.com/card", "devices": [device]});
    write(cdi.path(), "card.json", &spec);
    // The opposite of what the machine's version of cgroups implies.
    let is_v2 = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    let mode = if is_v2 { "host" } else { "private" };
    let node = node_with(&json!({
        "labels": ["disk=ssd"], "log-driver": "local", "log-opts": {"max-file": "3"},
        "default-cgroupns-mode": mode, "default-ipc-mode": "shareable", "cdi-spec-dirs": [cdi.path()],
        "bip": "172.28.79.1/24", "default-shm-size": "8M", "no-new-privileges": true, "max-concurrent-downloads": 1,
        "proxies": {"http-proxy": "http://me:secret@127.0.0.1:9"}, "shutdown-timeout": 5, "userland-proxy": false,
    }));
    assert_eq!(node.json("/info")["LoggingDriver"], "local");
    assert_eq!(
        node.json("/info")["HttpProxy"],
        "http://xxxxx:xxxxx@127.0.0.1:9"
    );
    assert!(node.log().contains("\"shutdown-timeout\" has no effect"));
    node.wsw(&["load", "-i", &infinite(node.directory()).to_string_lossy()])
        .ok();
    let line = |typed: &str| node.line(&typed.replace("IMAGE", INFINITE)).ok();
    line("service create -d --name box --constraint engine.labels.disk==ssd IMAGE");
    line("run -d --name one --device example.com/card=one IMAGE");
    assert!(line("exec one env").contains("CARD=1"));
    let inspect = |name: &str| node.json(&format!("/containers/{name}/json"));
    let cgroups = |pid: &str| std::fs::read_link(format!("/proc/{pid}/ns/cgroup")).unwrap();
    for name in ["one", &container_of(&node, "box")] {
        let found = inspect(name);
        let host = &found["HostConfig"];
        assert_eq!(found["NetworkSettings"]["Gateway"], "172.28.79.1");
        let facts = line(&format!("exec {name} cat /proc/self/status /proc/mounts"));
        assert!(
            facts.contains("NoNewPrivs:\t1") && facts.contains("size=8192k"),
            "{facts}"
        );
        assert_eq!(
            host["LogConfig"],
            json!({"Type": "local", "Config": {"max-file": "3"}})
        );
        assert_eq!(
            [&host["CgroupnsMode"], &host["IpcMode"]],
            [mode, "shareable"]
        );
        assert_eq!(
            cgroups(&found["State"]["Pid"].to_string()) == cgroups("self"),
            is_v2
        );
        line(&format!(
            "run --rm --ipc container:{name} --entrypoint true IMAGE"
        ));
    }
    for (flags, expected) in [
        ("--log-driver json-file", json!({})),
        ("--log-opt max-file=2", json!({"max-file": "2"})),
        (
            "--log-opt max-size=1m",
            json!({"max-file": "3", "max-size": "1m"}),
        ),
    ] {
        let id = line(&format!("create {flags} IMAGE"));
        assert_eq!(
            inspect(id.trim())["HostConfig"]["LogConfig"]["Config"],
            expected
        );
    }
}

#[test]
fn wasm_tasks_get_the_default_log_driver() {
    let node = node_with(&json!({"log-driver": "none"}));
    let guest = guest_path("tick");
    for flags in ["--name quiet", "--name loud --log-driver local"] {
        node.line(&format!("service create {flags} {guest}")).ok();
    }
    let logs = |name: &str| node.line(&format!("service logs {name}")).out;
    until_value("a line", || logs("loud"), |lines| !lines.is_empty());
    assert_eq!(logs("quiet"), "");
}

#[test]
fn validation_names_the_wrong_setting() {
    let directory = tempfile::tempdir().unwrap();
    let validate =
        |file: &str| run(Command::new(*WSW).args(["daemon", "--validate", "--config-file", file]));
    let with = |config: &Value| validate(&write(directory.path(), "daemon.json", config));
    assert_eq!(with(&json!({"labels": ["a=b"]})).ok(), "configuration OK\n");
    assert!(validate("/no/such.json").failed().contains("/no/such.json"));
    for (config, expected) in [
        (
            json!({"userns-remap": "default"}),
            "daemon.json: \"userns-remap\"",
        ),
        (json!({"labels": ["a"]}), "--label: \"a\" is not KEY=VALUE"),
        (json!({"labels": ["a=1", "a=2"]}), "two values"),
        (json!({"bip": "10.1.0.7/24"}), "--bip"),
        (
            json!({"proxies": {"http-proxy": "htp://proxy"}}),
            "--http-proxy",
        ),
        (
            json!({"registry-mirrors": ["mirror.example"]}),
            "--registry-mirror",
        ),
        (json!({"default-shm-size": "much"}), "--default-shm-size"),
        (json!({"labels": ["WSW.feature-level=9"]}), "reserved"),
        (
            json!({"log-driver": "splunk"}),
            "\"splunk\" is not supported",
        ),
        (json!({"log-driver": "gelf"}), "gelf-address"),
        (json!({"log-opts": {"max-size": "x"}}), "max-size"),
        (json!({"cdi-spec-dirs": ["x"]}), "--cdi-spec-dir"),
    ] {
        let error = with(&config).failed();
        assert!(error.contains(expected), "{error}");
    }
}
