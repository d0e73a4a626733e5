//! Stopping containers: the signal of the image or the service, then SIGKILL after the grace
//! period, for services and for `docker stop`.

use crate::harness::containers::{INFINITE, config, layout, system};
use crate::harness::{Follow, Node, Root, clients, require, run, until};
use serde_json::json;
use std::path::Path;

/// Starts a node with an image whose `STOPSIGNAL` is SIGUSR1.
fn node() -> Node {
    let node = Node::swarm();
    let (layers, file) = (vec![system()], node.directory().join("image.tar"));
    let settings =
        json!({"Cmd": ["tail", "-f", "/dev/null"], "StopSignal": "SIGUSR1", "Env": ["PATH=/bin"]});
    std::fs::write(
        &file,
        layout(INFINITE, &layers, &config(&layers, &settings)),
    )
    .expect("the directory is writable");
    node.wsw(&["load", "-i", &file.to_string_lossy()]).ok();
    node
}

/// Prints the signal that it received and exits with a matching code, unless configured to ignore it.
const SCRIPT: &str = "for s in USR1:31 TERM:32 HUP:33; do trap \"echo got ${s%:*}; exit ${s#*:}\" ${s%:*}; done; echo ready; while :; do sleep 1 & wait; done";
const DEAF: &str = "trap '' TERM USR1; echo ready; while :; do sleep 1; done";

/// Creates a service with one container and waits until its script is ready. Returns the
/// container's ID.
fn serve(node: &Node, name: &str, script: &str, more: &[&str]) -> String {
    let words = [
        &[
            "service",
            "create",
            "--name",
            name,
            "--restart-condition",
            "none",
        ],
        more,
        &["eon01/infinite", "busybox", "sh", "-c", script],
    ]
    .concat();
    node.wsw(&words).ok();
    until("the container to be ready", || {
        let id = node
            .line(&format!("ps -q --no-trunc --filter name=^/{name}[.]"))
            .ok()
            .trim()
            .to_owned();
        if !id.is_empty() && node.wsw(&["logs", &id]).out.contains("ready") {
            Ok(id)
        } else {
            Err(id)
        }
    })
}

/// Waits for the exit event of a service's only container, which may already have been removed.
fn ends_with(node: &Node, name: &str, code: i32) {
    let words = [
        "events",
        "--since",
        "1h",
        "--filter",
        "event=die",
        "--format",
        "{{.Actor.Attributes.name}} {{.Actor.Attributes.exitCode}}",
    ];
    let line = Follow::start(&mut node.client(&clients()[0], &words))
        .line("its end", |line| line.starts_with(&format!("{name}.1.")));
    assert!(line.ends_with(&format!(" {code}")), "{line}");
}

#[test]
fn uses_the_stop_signal_of_image_or_service() {
    require!(Root);
    let node = node();
    for (name, more, signal, wanted) in [
        ("image", &[][..], "got USR1", 31),
        ("own", &["--stop-signal", "SIGHUP"], "got HUP", 33),
        ("number", &["--stop-signal", "15"], "got TERM", 32),
        ("short", &["--stop-signal", "hup"], "got HUP", 33),
    ] {
        serve(&node, name, SCRIPT, more);
        node.wsw(&["service", "scale", &format!("{name}=0")]).ok();
        ends_with(&node, name, wanted);
        // Directly, with every client.
        for (number, client) in clients().iter().enumerate() {
            let name = format!("{name}{number}");
            let id = serve(&node, &name, SCRIPT, more);
            assert_eq!(
                run(&mut node.client(client, &["stop", &id])).ok().trim(),
                id
            );
            ends_with(&node, &name, wanted);
            assert!(node.wsw(&["logs", &id]).ok().contains(signal), "{name}");
        }
    }
    let own = node.wsw(&["ps", "-aq", "--filter", "name=^/own0[.]"]).ok();
    for client in &clients() {
        let shown = run(&mut node.client(
            client,
            &["inspect", "--format", "{{.Config.StopSignal}}", own.trim()],
        ))
        .ok();
        assert_eq!(shown.trim(), "SIGHUP");
    }
}

mod long {
    use super::*;

    #[test]
    fn kills_containers_after_the_grace_period() {
        require!(Root);
        let node = node();
        serve(&node, "scaled", DEAF, &["--stop-grace-period", "2s"]);
        node.wsw(&["service", "scale", "scaled=0"]).ok();
        ends_with(&node, "scaled", 137);
        for (number, client) in clients().iter().enumerate() {
            let id = serve(&node, &format!("stopped{number}"), DEAF, &[]);
            assert_eq!(
                run(&mut node.client(client, &["stop", "-t", "1", &id]))
                    .ok()
                    .trim(),
                id
            );
            ends_with(&node, &format!("stopped{number}"), 137);
            // Signal chosen by the user.
            let id = serve(&node, &format!("signalled{number}"), SCRIPT, &[]);
            run(&mut node.client(client, &["kill", "--signal", "HUP", &id])).ok();
            ends_with(&node, &format!("signalled{number}"), 33);
        }
        // The container of a removed service is stopped in the same way.
        let id = serve(&node, "removed", DEAF, &["--stop-grace-period", "1s"]);
        let pid = node.json(&format!("/containers/{id}/json"))["State"]["Pid"]
            .as_i64()
            .expect("a process");
        node.wsw(&["service", "rm", "removed"]).ok();
        until("its process to be gone", || {
            let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
            if status.is_empty()
                || status.contains("\nState:\tZ")
                || !Path::new(&format!("/proc/{pid}")).exists()
            {
                Ok(())
            } else {
                Err(status)
            }
        });
    }
}
