//! Control of a single container: pause, restart, stop, kill and remove. Commands return when their
//! effect is complete, events are in Docker's order, and the service keeps its task.

use crate::harness::containers::{INFINITE, node_with_image};
use crate::harness::{Follow, Node, Root, WSW, clients, guest, require, run, until, until_value};
use serde_json::{Value, json};
use std::path::Path;

fn only(node: &Node, service: &str) -> String {
    node.line(&format!(
        "ps -q --no-trunc --filter name=^/{service}[.]1[.]"
    ))
    .ok()
    .trim()
    .to_owned()
}

fn serve(node: &Node, name: &str, more: &[&str], words: &[&str]) -> String {
    node.line_with(
        &format!("service create --name {name} --restart-condition none"),
        &[more, &[INFINITE], words],
    )
    .ok();
    only(node, name)
}

fn state(node: &Node, id: &str) -> Value {
    node.json(&format!("/containers/{id}/json"))["State"].clone()
}

/// Streams all events about containers and volumes of the node, from the beginning.
fn follow(node: &Node) -> Follow {
    let words = [
        "events",
        "--since",
        "1h",
        "--filter",
        "type=container",
        "--filter",
        "type=volume",
        "--format",
        "{{.Type}} {{.Action}}{{with .Actor.Attributes.signal}} {{.}}{{end}}",
    ];
    Follow::start(&mut node.client(Path::new(*WSW), &words))
}

#[track_caller]
fn expect(events: &Follow, wanted: &[&str]) {
    let next = || {
        events.line(&format!("the next of {wanted:?}"), |line| {
            !line.contains(" exec_")
        })
    };
    let lines: Vec<String> = wanted.iter().map(|_| next()).collect();
    assert_eq!(lines, wanted);
}

#[test]
fn top_resize_and_lack_of_memory_have_events() {
    require!(Root);
    let node = node_with_image();
    let events = follow(&node);
    let id = serve(&node, "terminal", &["--tty"], &[]);
    expect(&events, &["container create", "container start"]);
    node.wsw(&["top", &id]).ok();
    let resized = node.api("POST", &format!("/containers/{id}/resize?h=33&w=99"), &[]);
    assert_eq!(resized.status, 200, "{resized:?}");
    expect(&events, &["container top", "container resize"]);
    let script = "x=x; while true; do x=$x$x; done";
    node.line_with(
        "service create -d --name greedy --restart-condition none --limit-memory 48m",
        &[&[INFINITE, "sh", "-c", script]],
    )
    .ok();
    expect(
        &events,
        &[
            "container create",
            "container start",
            "container oom",
            "container die",
        ],
    );
}

#[test]
fn a_paused_container_keeps_its_task() {
    require!(Root);
    let node = node_with_image();
    let check = [
        "--health-cmd",
        "true",
        "--health-interval",
        "100ms",
        "--health-timeout",
        "3s",
        "--health-retries",
        "1",
    ];
    let id = serve(
        &node,
        "web",
        &check,
        &["sh", "-c", "while :; do echo tick; sleep 0.05; done"],
    );
    let lines = || node.wsw(&["logs", &id]).ok().lines().count();
    for client in &clients() {
        let client = |words: &[&str]| run(&mut node.client(client, words));
        assert_eq!(client(&["pause", &id]).ok().trim(), id);
        let found = state(&node, &id);
        assert_eq!(
            (&found["Status"], &found["Running"], &found["Paused"]),
            (&json!("paused"), &json!(true), &json!(true))
        );
        assert!(client(&["ps"]).ok().contains("(Paused)"));
        assert!(
            client(&["ps", "-q", "--no-trunc", "--filter", "status=paused"])
                .ok()
                .contains(&id)
        );
        for (words, message) in [
            (["pause", id.as_str()].as_slice(), "is already paused"),
            (
                &["exec", &id, "true"],
                "is paused, unpause the container before exec",
            ),
        ] {
            let refused = client(words);
            assert!(
                refused.code != 0 && format!("{}{}", refused.out, refused.err).contains(message),
                "{refused}"
            );
        }
        // Longer than the timeout of a health check: a paused container is not probed, and its task
        // stays.
        let (before, log) = (lines(), found["Health"]["Log"].clone());
        crate::harness::stays(
            "it to stand still",
            std::time::Duration::from_secs(4),
            || match (lines(), state(&node, &id)["Status"].clone()) {
                (now, status) if now == before && status == "paused" => Ok(()),
                other => Err(format!("{other:?}")),
            },
        );
        assert_eq!(state(&node, &id)["Health"]["Log"], log);
        node.problem("web", "degraded");
        assert_eq!(client(&["unpause", &id]).ok().trim(), id);
        crate::harness::until_value("no problem", || node.problems(), Vec::is_empty);
        until("it to go on", || {
            if lines() > before && state(&node, &id)["Status"] == "running" {
                Ok(())
            } else {
                Err(lines())
            }
            .map_err(|lines| lines.to_string())
        });
        let refused = client(&["unpause", &id]);
        assert!(
            refused.code != 0 && refused.err.contains("is not paused"),
            "{refused}"
        );
    }
    assert_eq!(
        (
            node.running("web").len(),
            node.tasks("web").len(),
            only(&node, "web")
        ),
        (1, 1, id.clone())
    );
    // Stopping a service stops its paused containers, too.
    node.wsw(&["pause", &id]).ok();
    node.wsw(&["service", "scale", "web=0"]).ok();
    until("its exit", || {
        if only(&node, "web").is_empty() {
            Ok(())
        } else {
            Err("it is there")
        }
        .map_err(str::to_owned)
    });
}

#[test]
fn restart_keeps_the_container() {
    require!(Root);
    let mut node = node_with_image();
    let id = serve(
        &node,
        "web",
        &[],
        &[
            "sh",
            "-c",
            "echo begun; echo x >> /tmp/lives; exec tail -f /dev/null",
        ],
    );
    let events = follow(&node);
    expect(&events, &["container create", "container start"]);
    // The script writes its line a moment after the start.
    let wait_lives = |count: usize| {
        let written = || node.wsw(&["exec", &id, "cat", "/tmp/lives"]).out;
        until_value("a line of each run", written, |lines| {
            lines.lines().count() == count
        });
    };
    wait_lives(1);
    for (number, client) in clients().iter().enumerate() {
        let before = state(&node, &id);
        assert_eq!(
            run(&mut node.client(client, &["restart", "-t", "5", &id]))
                .ok()
                .trim(),
            id
        );
        let after = state(&node, &id);
        assert_eq!(after["Status"], "running");
        assert!(
            after["Pid"] != before["Pid"]
                && after["StartedAt"].as_str() > before["StartedAt"].as_str(),
            "{before} {after}"
        );
        expect(
            &events,
            &[
                "container kill 9",
                "container die",
                "container stop",
                "container start",
                "container restart",
            ],
        );
        // Files written before the restart remain, and the log continues.
        wait_lives(number + 2);
        until("its log", || {
            match node.wsw(&["logs", &id]).ok().matches("begun").count() {
                found if found == number + 2 => Ok(()),
                found => Err(found.to_string()),
            }
        });
        assert_eq!(
            (node.running("web").len(), node.tasks("web").len()),
            (1, 1),
            "its service knows one task"
        );
    }
    // A new daemon recognizes the restarted container and notices its exit.
    node.terminate();
    node.restart();
    assert_eq!(only(&node, "web"), id);
    node.wsw(&["kill", &id]).ok();
    assert_eq!(state(&node, &id)["ExitCode"], 137);
    let refused = node.wsw(&["restart", &id]).failed();
    assert!(refused.contains("it has ended"), "{refused}");
}

#[test]
fn files_of_exited_containers_can_be_copied() {
    require!(Root);
    let mut node = node_with_image();
    let words = ["sh", "-c", "echo left > /tmp/file; echo kept > /data/file"];
    node.line_with(
        &format!(
            "service create -d --name job --restart-condition none --mount \
             type=volume,source=data,target=/data {INFINITE}"
        ),
        &[&words[..]],
    )
    .ok();
    node.wait_task("job", "complete");
    let id = node
        .wsw(&["ps", "-aq", "--no-trunc"])
        .ok()
        .trim()
        .to_owned();
    let file = node.directory().join("file");
    std::fs::write(&file, "new").expect("the directory is writable");
    let file = file.to_string_lossy().into_owned();
    for round in 0..2 {
        for (number, client) in clients().iter().enumerate() {
            let copy = |from: &str, to: &str| run(&mut node.client(client, &["cp", from, to])).ok();
            let back = node.directory().join(format!("back{round}{number}"));
            let read = |path: &str| {
                copy(&format!("{id}:{path}"), &back.to_string_lossy());
                std::fs::read_to_string(&back).expect("it was copied")
            };
            assert_eq!(
                (read("/tmp/file"), read("/data/file")),
                ("left\n".to_owned(), "kept\n".to_owned())
            );
            copy(&file, &format!("{id}:/tmp/put{number}"));
            assert_eq!(read(&format!("/tmp/put{number}")), "new");
        }
        // The files persist over a restart of the daemon.
        node.terminate();
        node.restart();
    }
    node.wsw(&["rm", &id]).ok();
    let left = std::fs::read_dir(node.data_root().join("containers"))
        .expect("the directory is there")
        .count();
    assert_eq!(left, 0, "they go with it");
}

#[test]
fn wasm_tasks_reject_pause_and_restart() {
    let node = Node::swarm();
    node.line(&format!(
        "service create --name ticks {}",
        guest("tick").display()
    ))
    .ok();
    let id = only(&node, "ticks");
    for (word, why) in [
        ("pause", "no processes of its own that could be frozen"),
        ("restart", "never started again in its place"),
    ] {
        let message = node.wsw(&[word, &id]).failed();
        assert!(message.contains(why), "{message}");
    }
}

mod long {
    use super::*;

    #[test]
    fn events_are_in_dockers_order() {
        require!(Root);
        let node = node_with_image();
        let events = follow(&node);
        for (number, client) in clients().iter().enumerate() {
            let client = |words: &[&str]| run(&mut node.client(client, words));
            let (killed, stopped) = (format!("killed{number}"), format!("stopped{number}"));
            let volume = format!("type=volume,source={killed},target=/data");
            let id = serve(&node, &killed, &["--mount", &volume], &[]);
            expect(
                &events,
                &[
                    "volume create",
                    "container create",
                    "volume mount",
                    "container start",
                ],
            );
            client(&["kill", &id]).ok();
            assert_eq!(
                state(&node, &id)["Status"],
                "exited",
                "it has ended when the answer is there"
            );
            client(&["stop", &id]).ok();
            expect(
                &events,
                &["container kill 9", "volume unmount", "container die"],
            );
            client(&["rm", &id]).ok();
            client(&["volume", "rm", &killed]).ok();
            expect(&events, &["container destroy", "volume destroy"]);
            let volume = format!("type=volume,source={stopped},target=/data");
            let id = serve(
                &node,
                &stopped,
                &["--mount", &volume, "--stop-signal", "SIGTERM"],
                &[
                    "busybox",
                    "sh",
                    "-c",
                    "trap exit TERM; echo ready; while :; do sleep 0.1; done",
                ],
            );
            expect(
                &events,
                &[
                    "volume create",
                    "container create",
                    "volume mount",
                    "container start",
                ],
            );
            // Without the trap, it would have to be killed.
            let log = || node.wsw(&["logs", &id]).out;
            until_value("the trap to be set", log, |log| log.contains("ready"));
            client(&["stop", &id]).ok();
            expect(
                &events,
                &[
                    "container kill 15",
                    "volume unmount",
                    "container die",
                    "container stop",
                ],
            );
            client(&["rm", &id]).ok();
            events.line("its removal", |line| line == "container destroy");
            client(&["volume", "rm", &stopped]).ok();
            events.line("its volume's removal", |line| line == "volume destroy");
            // Removal by force does all of this at once.
            let volume = format!("type=volume,source={killed},target=/data");
            let id = serve(
                &node,
                &format!("forced{number}"),
                &["--mount", &volume],
                &[],
            );
            client(&["rm", "-f", &id]).ok();
            client(&["volume", "rm", &killed]).ok();
            events.line("the last removal", |line| line == "volume destroy");
        }
    }

    #[test]
    fn commands_can_start_during_pauses() {
        require!(Root);
        let node = node_with_image();
        let id = serve(&node, "web", &[], &["tail", "-f", "/dev/null"]);
        let over = std::sync::atomic::AtomicBool::new(false);
        std::thread::scope(|scope| {
            let commands = scope.spawn(|| {
                let mut done = 0;
                while !over.load(std::sync::atomic::Ordering::Relaxed) {
                    let result = node.wsw(&["exec", &id, "true"]);
                    assert!(
                        result.code == 0
                            || format!("{}{}", result.out, result.err).contains("is paused"),
                        "{result}"
                    );
                    done += usize::from(result.code == 0);
                }
                done
            });
            for _ in 0..30 {
                node.wsw(&["pause", &id]).ok();
                node.wsw(&["unpause", &id]).ok();
            }
            over.store(true, std::sync::atomic::Ordering::Relaxed);
            assert!(
                commands.join().expect("it ended") > 0,
                "some ran between the pauses"
            );
        });
        assert_eq!(only(&node, "web"), id, "the same container");
    }
}
