//! Health checks as in Docker Swarm: a task runs once it is healthy, an unhealthy one is replaced,
//! and all clients show the state.

use crate::harness::containers::{config, docker_save, node_with_image, system};
use crate::harness::{self, Follow, Node, Root, WSW, clients, free_tcp_port, require, run, until};
use serde_json::{Value, json};
use std::path::Path;

fn only(node: &Node) -> String {
    until("the container", || {
        match node.wsw(&["ps", "-q", "--no-trunc"]).out.trim() {
            "" => Err("none yet".to_owned()),
            id => Ok(id.to_owned()),
        }
    })
}

fn state_of(node: &Node, service: &str) -> String {
    node.tasks(service)
        .iter()
        .map(|task| task["Status"]["State"].as_str().unwrap_or_default())
        .collect::<Vec<_>>()
        .join(" ")
}

/// Flags of a health check whose result the test controls, with a short interval and a long start
/// period.
const CHECK: [&str; 10] = [
    "--health-cmd",
    "echo probed; test -e /tmp/well",
    "--health-interval",
    "100ms",
    "--health-retries",
    "2",
    "--health-start-period",
    "1h",
    "--health-start-interval",
    "100ms",
];

#[test]
fn unhealthy_tasks_are_replaced() {
    require!(Root);
    let node = node_with_image();
    let wsw = Path::new(*WSW);
    let events = Follow::start(&mut node.client(
        wsw,
        &[
            "events",
            "--filter",
            "type=container",
            "--filter",
            "event=health_status",
            "--filter",
            "event=die",
            "--format",
            "{{.Action}}",
        ],
    ));
    let port = free_tcp_port();
    let publish = format!("{port}:80");
    node.line_with(
        &format!("service create -d --name web -p {publish} --restart-delay 0s"),
        &[
            &CHECK[..],
            &["eon01/infinite", "httpd", "-f", "-p", "80", "-h", "/www"],
        ],
    )
    .ok();
    let id = only(&node);
    // The task is starting until then and gets no requests.
    let state = || node.json(&format!("/containers/{id}/json"))["State"].clone();
    let before = until("five probes", || {
        let found = state();
        let log = found["Health"]["Log"].as_array();
        if log.is_some_and(|log| log.len() == 5) {
            Ok(found)
        } else {
            Err(found.to_string())
        }
    });
    let starting = &before["Health"];
    assert_eq!(
        (&starting["Status"], &starting["FailingStreak"]),
        (&json!("starting"), &json!(0)),
        "{starting}"
    );
    assert_eq!(
        (
            &starting["Log"][0]["ExitCode"],
            &starting["Log"][0]["Output"]
        ),
        (&json!(1), &json!("probed\n"))
    );
    assert_eq!(state_of(&node, "web"), "starting");
    for client in clients() {
        let shown = run(&mut node.client(&client, &["ps"])).ok();
        assert!(shown.contains("(health: starting)"), "{shown}");
    }
    assert!(harness::get(port, "/").is_err(), "nobody serves yet");
    node.wsw(&["exec", &id, "sh", "-c", "echo > /tmp/well"])
        .ok();
    node.wait_running("web", 1);
    events.line("the recovery", |line| line == "health_status: healthy");
    assert_eq!(
        state()["StartedAt"],
        before["StartedAt"],
        "it is the start of the process, not the recovery"
    );
    until("an answer", || {
        harness::get(port, "/").and_then(|answer| {
            if answer.status == 200 {
                Ok(())
            } else {
                Err(format!("{answer:?}"))
            }
        })
    });
    for client in clients() {
        let client = |words: &[&str]| run(&mut node.client(&client, words)).ok();
        assert!(client(&["ps", "--filter", "health=healthy"]).contains("(healthy)"));
        assert_eq!(client(&["ps", "-q", "--filter", "health=unhealthy"]), "");
        assert_eq!(
            client(&["inspect", "--format", "{{.State.Health.Status}}", &id]).trim(),
            "healthy"
        );
    }
    // An unhealthy container is stopped, its task fails, and another one replaces it.
    node.wsw(&["exec", &id, "busybox", "rm", "/tmp/well"]).ok();
    let failed = node.wait_task("web", "failed");
    assert!(
        failed["Status"]["Err"]
            .as_str()
            .is_some_and(|why| why.starts_with("task: non-zero exit (")
                && why.ends_with("): unhealthy container")),
        "{failed}"
    );
    events.line("the illness", |line| line == "health_status: unhealthy");
    events.line("the end", |line| line == "die");
    until("the replacement to start", || match only(&node) {
        other if other != id => Ok(()),
        _ => Err("the first is there".to_owned()),
    });
    node.wsw(&["service", "rm", "web"]).ok();
}

#[test]
fn unhealthy_task_has_failed_although_it_exits_with_0() {
    require!(Root);
    let node = node_with_image();
    let program = "trap 'exit 0' TERM; echo > /tmp/well; sleep 600 & wait";
    node.line_with(
        "service create -q --name web --restart-condition on-failure --restart-delay 0s --stop-signal TERM",
        &[&CHECK[..], &["eon01/infinite", "sh", "-c", program]],
    )
    .ok();
    node.wsw(&["exec", &only(&node), "busybox", "rm", "/tmp/well"]);
    let failed = node.wait_task("web", "failed");
    assert_eq!(failed["Status"]["Err"], "unhealthy container");
    node.wait_running("web", 1);
    node.wsw(&["service", "rm", "web"]).ok();
}

mod long {
    use super::*;

    #[test]
    fn health_checks_of_images_apply() {
        require!(Root);
        let mut node = Node::swarm();
        let layers = [system()];
        let check = json!({"Test": ["CMD", "busybox", "test", "-e", "/tmp/well"], "Interval": 100_000_000, "Retries": 1});
        let settings = json!({"Cmd": ["sh", "-c", "echo > /tmp/well; exec tail -f /dev/null"], "Env": ["PATH=/bin"], "StopSignal": "SIGKILL", "Healthcheck": check});
        let file = node.directory().join("checked.tar");
        std::fs::write(
            &file,
            docker_save("checked:1", &layers, &config(&layers, &settings)),
        )
        .expect("the directory is writable");
        node.wsw(&["load", "-i", &file.to_string_lossy()]).ok();
        node.wsw(&["service", "create", "--name", "web", "checked:1"])
            .ok();
        let health = |node: &Node, id: &str| {
            node.json(&format!("/containers/{id}/json"))["State"]["Health"].clone()
        };
        let id = only(&node);
        assert_eq!(health(&node, &id)["Status"], "healthy");
        // After the daemon was killed, the task continues to run and to be checked.
        node.kill();
        node.restart();
        until("it to be examined again", || {
            if health(&node, &id)["Status"] == "healthy" {
                Ok(())
            } else {
                Err(health(&node, &id).to_string())
            }
        });
        assert_eq!(node.running("web").len(), 1);
        node.wsw(&["service", "update", "--no-healthcheck", "web"])
            .ok();
        let other = only(&node);
        assert!(
            other != id && health(&node, &other) == Value::Null,
            "{}",
            health(&node, &other)
        );
        // A probe that exceeds its timeout is killed.
        node.wsw(&[
            "service",
            "update",
            "-d",
            "--health-cmd",
            "sleep 7777",
            "--health-timeout",
            "200ms",
            "--health-retries",
            "1000",
            "web",
        ])
        .ok();
        let late = until("a late probe", || {
            let shown = node.wsw(&["ps", "-q", "--no-trunc"]).out;
            let found = shown
                .split_whitespace()
                .map(|id| health(&node, id))
                .find(|health| health["Log"][0]["ExitCode"] == -1);
            found.ok_or(shown)
        });
        assert_eq!(
            late["Log"][0]["Output"],
            "Health check exceeded timeout (200ms)"
        );
        let shown = node.wsw(&["service", "inspect", "--pretty", "web"]).ok();
        assert!(
            shown.contains("Healthcheck:") && shown.contains("Test = sleep 7777"),
            "{shown}"
        );
        for (flag, value, names) in [
            (
                "--health-interval",
                "1us",
                "Interval in HealthConfig cannot be less than 1ms",
            ),
            (
                "--health-retries",
                "-1",
                "Retries in HealthConfig cannot be negative",
            ),
        ] {
            let message = node
                .wsw(&[
                    "service",
                    "create",
                    "--name",
                    "bad",
                    "--health-cmd",
                    "true",
                    flag,
                    value,
                    "checked:1",
                ])
                .failed();
            assert!(message.contains(names), "{message}");
        }
    }
}
