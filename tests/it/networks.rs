//! Network objects, and `docker stack deploy`, which requires them.

use crate::harness::{self, Node, free_tcp_port, guest, image_tar, run, until};

/// Query for the networks that stacks created.
const OF_STACKS: &str =
    "/networks?filters=%7B%22label%22%3A%5B%22com.docker.stack.namespace%22%5D%7D";

/// Docker's four predefined networks exist from the beginning and cannot be removed.
#[test]
fn predefined_networks_cannot_be_removed() {
    let node = Node::swarm();
    let names = |filter: &str| {
        node.wsw(&[
            "network",
            "ls",
            "--filter",
            filter,
            "--format",
            "{{.Name}}/{{.Driver}}/{{.Scope}}",
        ])
        .ok()
    };
    assert_eq!(
        names("type=builtin"),
        "bridge/bridge/local\nhost/host/local\nnone/null/local\n"
    );
    assert_eq!(names("type=custom"), "ingress/overlay/swarm\n");
    for name in ["bridge", "host", "none", "ingress"] {
        assert_eq!(
            node.wsw(&["network", "inspect", "--format", "{{.Name}}", name])
                .ok()
                .trim(),
            name
        );
        assert!(
            node.wsw(&["network", "rm", name])
                .failed()
                .contains(&format!(
                    "{name} is a pre-defined network and cannot be removed"
                ))
        );
    }
    assert!(
        node.wsw(&["network", "create", "host"])
            .failed()
            .contains("network with name host already exists")
    );
    assert!(
        node.wsw(&["network", "create", "none"])
            .failed()
            .contains("operation is not permitted on predefined none network")
    );
    for docker in harness::docker_clients() {
        let create = ["service", "create", "-d", "--network", "ingress", "app"];
        let refused = run(&mut node.client(&docker, &create)).failed();
        let expected = "cannot be explicitly attached to the ingress";
        assert!(refused.contains(expected), "{refused}");
    }
}

#[test]
fn networks_can_be_created_and_removed() {
    let node = Node::swarm();
    let made = node.line(
        "network create -d overlay --label a=b --subnet 10.9.0.0/24 --gateway 10.9.0.1 \
         front",
    );
    assert_eq!(made.err, "");
    let id = made.ok().trim().to_owned();
    assert!(
        node.wsw(&["network", "create", "front"])
            .failed()
            .contains("network with name front already exists")
    );
    assert!(
        node.line("network create -d overlay --subnet 10.9.0.128/25 other")
            .failed()
            .contains("overlaps")
    );
    assert_eq!(
        node.wsw(&[
            "network",
            "ls",
            "--no-trunc",
            "--filter",
            "name=front",
            "--format",
            "{{.ID}} {{.Name}} {{.Driver}} {{.Scope}}"
        ])
        .ok()
        .trim(),
        format!("{id} front overlay swarm")
    );
    assert_eq!(
        node.wsw(&[
            "inspect",
            "--type",
            "network",
            "--format",
            "{{(index .IPAM.Config 0).Gateway}}",
            "front"
        ])
        .ok()
        .trim(),
        "10.9.0.1"
    );
    node.line(&format!(
        "service create --name ticking --network front {}",
        guest("tick").display()
    ))
    .ok();
    assert!(
        node.wsw(&["network", "rm", "front"])
            .failed()
            .contains("is in use by service")
    );
    assert_eq!(node.wsw(&["network", "prune", "-f"]).ok(), "");
    assert!(
        node.line("ps --filter network=front --format {{.Networks}}")
            .ok()
            .contains("front")
    );
    node.wsw(&["service", "rm", "ticking"]).ok();
    node.wsw(&["network", "create", "-d", "overlay", "idle"])
        .ok();
    assert_eq!(node.wsw(&["network", "rm", "front"]).ok().trim(), "front");
    let pruned = node.wsw(&["network", "prune", "-f"]).ok();
    assert!(pruned.contains("Deleted Networks:\nidle\n"), "{pruned}");
    let events = node.past_events(
        &[
            "--filter",
            "type=network",
            "--format",
            "{{.Action}} {{.Actor.ID}}",
        ],
        |events| events.matches("prune").count() == 2,
    );
    let ids: Vec<&str> = events
        .lines()
        .filter_map(|line| line.strip_prefix("create "))
        .collect();
    let events: Vec<String> = events
        .lines()
        .map(|line| {
            line.replace(ids[0], "front")
                .replace(ids[1], "idle")
                .trim()
                .to_owned()
        })
        .collect();
    assert_eq!(
        events,
        [
            "create front",
            "prune",
            "create idle",
            "remove front",
            "remove idle",
            "prune"
        ]
    );
}

#[test]
fn docker_deploys_a_stack() {
    let node = Node::swarm();
    let directory = tempfile::tempdir().unwrap();
    let archive = image_tar(directory.path(), "hello", &guest("hello_http"));
    node.wsw(&["load", "-i", &archive.to_string_lossy()]).ok();
    let image = node
        .wsw(&["images", "--format", "{{.Repository}}:{{.Tag}}"])
        .ok();
    let port = free_tcp_port();
    let file = directory.path().join("stack.yml");
    let text = format!(
        "version: \"3.8\"\nservices:\n  web:\n    image: {}\n    ports: [\"{port}:80\"]\n    labels: {{team: a}}\n    deploy: {{replicas: 2, labels: {{tier: front}}}}\n    networks: {{front: {{aliases: [page]}}, default: null}}\nnetworks:\n  front: {{driver: overlay, attachable: true, labels: {{zone: dmz}}}}\n",
        image.trim()
    );
    std::fs::write(&file, text).unwrap();
    let file = file.to_string_lossy().into_owned();
    for docker in harness::docker_clients() {
        let stack = |words: &[&str]| run(&mut node.client(&docker, words));
        let message = stack(&[
            "stack",
            "deploy",
            "--resolve-image",
            "never",
            "-c",
            &file,
            "shop",
        ])
        .ok();
        assert!(
            message.contains("Creating network shop_default")
                && message.contains("Creating service shop_web"),
            "{message}"
        );
        let attached = node.json("/services/shop_web")["Spec"]["TaskTemplate"]["Networks"].take();
        assert_eq!(attached.as_array().map(Vec::len), Some(2), "{attached}");
        assert!(attached.to_string().contains("page"), "{attached}");
        assert_eq!(node.json("/networks/shop_front")["Labels"]["zone"], "dmz");
        node.wait_running("shop_web", 2);
        until("the page", || harness::get(port, "/").map(drop));
        // Deploying again has no effect.
        stack(&[
            "stack",
            "deploy",
            "--resolve-image",
            "never",
            "-c",
            &file,
            "shop",
        ])
        .ok();
        assert!(stack(&["stack", "ls"]).ok().contains("shop"));
        assert!(
            stack(&["stack", "services", "shop"])
                .ok()
                .contains("shop_web")
        );
        assert!(stack(&["stack", "ps", "shop"]).ok().contains("shop_web.1"));
        stack(&["stack", "rm", "shop"]).ok();
        until("all to be gone", || {
            match (node.json(OF_STACKS), node.json("/services")) {
                (networks, services)
                    if networks == serde_json::json!([]) && services == serde_json::json!([]) =>
                {
                    Ok(())
                }
                (networks, services) => Err(format!("{networks} {services}")),
            }
        });
    }
}

mod strict {
    use super::*;

    /// Networks persist over a restart, from the log as well as from a snapshot.
    #[test]
    fn networks_persist_over_a_restart() {
        let mut node = Node::swarm();
        node.wsw(&["network", "create", "-d", "overlay", "lasting"])
            .ok();
        node.kill();
        node.restart();
        assert!(node.wsw(&["network", "ls"]).ok().contains("lasting"));
    }
}
