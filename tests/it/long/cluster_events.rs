//! Cluster events: every manager reports each event exactly once, whichever node caused it.

use crate::harness::{Follow, Managers, Node, WSW, until, until_value};
use std::path::Path;

/// Streams all events about services and nodes from a manager, from the beginning.
fn follow(node: &Node) -> Follow {
    let format =
        "{{.Type}} {{.Action}} {{.Scope}} {{.Actor.Attributes.name}} {{json .Actor.Attributes}}";
    let arguments = [
        "events",
        "--since",
        "1",
        "--filter",
        "type=service",
        "--filter",
        "type=node",
        "--format",
        format,
    ];
    Follow::start(&mut node.client(Path::new(*WSW), &arguments))
}

#[test]
fn every_manager_reports_each_event_once() {
    let managers = Managers::of(3);
    let mut worker = Managers::node();
    managers.join(&worker, "worker");
    let id = worker.id();
    let node_state = |wanted: &str| {
        until(&format!("the worker to be {wanted}"), || {
            let state = managers.nodes[0].json(&format!("/nodes/{id}"))["Status"]["State"].clone();
            if state == wanted {
                Ok(())
            } else {
                Err(state.to_string())
            }
        });
    };
    node_state("ready");
    let following: Vec<Follow> = managers.nodes.iter().map(follow).collect();
    // One request to each manager.
    managers.nodes[0]
        .line("service create -d --name web --replicas 0 nothing:1")
        .ok();
    managers.nodes[1]
        .wsw(&["service", "update", "-d", "--image", "nothing:2", "web"])
        .ok();
    managers.nodes[2]
        .wsw(&["node", "update", "--availability", "drain", &id])
        .ok();
    // An event that the leader creates by itself.
    worker.kill();
    node_state("down");
    managers.nodes[1].wsw(&["service", "rm", "web"]).ok();
    managers.nodes[2]
        .line("service create -d --name last --replicas 0 nothing:1")
        .ok();
    for (at, events) in following.iter().enumerate() {
        let mut lines = Vec::new();
        while !lines
            .last()
            .is_some_and(|line: &String| line.starts_with("service create swarm last "))
        {
            lines.push(events.line("the last event", |_| true));
        }
        let of = |wanted: &[&str]| {
            lines
                .iter()
                .filter(|line| wanted.iter().all(|word| line.contains(word)))
                .count()
        };
        for wanted in [
            &["service create swarm web {\"name\":\"web\"}"][..],
            &[
                "service update swarm web ",
                "\"image.new\":\"nothing:2",
                "\"image.old\":\"nothing:1",
            ],
            &[
                "node update swarm ",
                "\"availability.new\":\"drain\"",
                "\"availability.old\":\"active\"",
            ],
            &[
                "node update swarm ",
                "\"state.new\":\"down\"",
                "\"state.old\":\"ready\"",
            ],
            &["service remove swarm web "],
        ] {
            assert_eq!(of(wanted), 1, "manager {at}: {wanted:?} in {lines:#?}");
        }
        assert_eq!(of(&["service "]), 4, "manager {at}: {lines:#?}");
    }
}

#[test]
fn streams_continue_when_the_nodes_role_changes() {
    let managers = Managers::of(3);
    let id = managers.ids[2].clone();
    let events = follow(&managers.nodes[2]);
    let make = |name: &str| {
        managers.nodes[0]
            .line(&format!(
                "service create -d --name {name} --replicas 0 nothing:1"
            ))
            .ok()
    };
    make("first");
    events.line("the first", |line| {
        line.starts_with("service create swarm first ")
    });
    managers.nodes[0].wsw(&["node", "demote", &id]).ok();
    until_value(
        "it to be a worker",
        || managers.nodes[2].json("/info")["Swarm"].clone(),
        |swarm| swarm["ControlAvailable"] == false,
    );
    make("meanwhile");
    managers.nodes[0].wsw(&["node", "promote", &id]).ok();
    events.line("what it missed", |line| {
        assert!(
            !line.starts_with("service create swarm first "),
            "reported twice: {line}"
        );
        line.starts_with("service create swarm meanwhile ")
    });
    make("last");
    events.line("the last", |line| {
        line.starts_with("service create swarm last ")
    });
}
