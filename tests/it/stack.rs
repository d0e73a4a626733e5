//! Stacks: deployed with `wsw stack` and docker with the same result, updated and removed.

use crate::harness::{
    self, Comparison, Node, Run, WSW, free_tcp_port, guest, image_tar, newest_docker, run, until,
};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;

/// File with all features that a stack can use.
pub fn shop(image: &str, ports: [u16; 2], more: &str) -> String {
    let [first, second] = ports;
    format!(
        r#"version: "3.8"
x-env: &env {{SHARED: "1", FROM: "${{HOME_TOWN:-nowhere}}"}}
services:
  web:
    image: {image}
    entrypoint: /x
    command: ["a", "b c"]
    environment: {{<<: *env, OWN: "$$x"}}
    ports: ["{first}:80", {{target: 81, published: {second}, mode: host, protocol: udp}}]
    labels: {{team: a}}
    hostname: h
    user: "1000:1000"
    working_dir: /srv
    stop_grace_period: 1m30s
    stop_signal: SIGINT
    read_only: true
    tty: false
    init: true
    volumes: ["data:/data:ro", "/srv:/srv:ro", {{type: tmpfs, target: /t, tmpfs: {{size: 1000000}}}}, {{type: volume, source: named, target: /n, volume: {{nocopy: true}}}}]
    networks: {{front: {{aliases: [page]}}, default: null}}
    logging: {{driver: json-file, options: {{max-size: 1m}}}}
{more}    deploy:
      replicas: 0
      labels: {{tier: front}}
      endpoint_mode: vip
      resources: {{limits: {{cpus: "0.5", memory: 64M}}, reservations: {{memory: 16M}}}}
      restart_policy: {{condition: on-failure, delay: 3s, max_attempts: 4, window: 1m}}
      update_config: {{parallelism: 2, delay: 5s, order: start-first, failure_action: continue, max_failure_ratio: 0.3, monitor: 7s}}
      rollback_config: {{parallelism: 3}}
      placement: {{constraints: [node.role == manager], preferences: [{{spread: node.labels.zone}}], max_replicas_per_node: 3}}
  every:
    image: {image}
    restart: always
    deploy: {{mode: global, placement: {{constraints: [node.labels.none == here]}}}}
networks:
  front: {{driver: overlay, attachable: true, labels: {{zone: dmz}}}}
volumes:
  data: {{labels: {{keep: "yes"}}}}
  named: {{name: own-name, driver: local}}
"#
    )
}

/// Specification of a service without the stack's name and random values.
fn spec(node: &Node, stack: &str, service: &str) -> Value {
    let text = node.json(&format!("/services/{stack}_{service}"))["Spec"].to_string();
    let mut text = text
        .replace(&format!("{stack}_"), "STACK_")
        .replace(&format!("\"{stack}\""), "\"STACK\"");
    for network in node.json("/networks").as_array().into_iter().flatten() {
        let name = network["Name"]
            .as_str()
            .unwrap_or_default()
            .replace(&format!("{stack}_"), "STACK_");
        text = text.replace(network["Id"].as_str().unwrap_or_default(), &name);
    }
    serde_json::from_str(&text).unwrap()
}

/// Compares lists and errors about the same stack.
fn compare_lists(node: &Node, docker: &Path, file: &str) {
    let mut comparison = Comparison::new(docker).ignoring_case();
    for words in [
        &["stack", "ls"][..],
        &["stack", "ls", "--format", "json"],
        &["stack", "ls", "--format", "{{.Name}}={{.Services}}"],
        &["stack", "ls", "--format", "{{.Nosuch}}"],
        &["stack", "services", "theirs"],
        &["stack", "services", "-q", "theirs"],
        &[
            "stack",
            "services",
            "--filter",
            "name=theirs_web",
            "--format",
            "{{.Name}} {{.Mode}} {{.Replicas}}",
            "theirs",
        ],
        &["stack", "services", "--filter", "nosuch=1", "theirs"],
        &["stack", "services", "nosuch"],
        &["stack", "ps", "nosuch"],
        &["stack", "ps", "theirs"],
        &["stack", "rm", "nosuch"],
        &["stack", "rm"],
        &["stack", "ps", "' '"],
        &["stack", "deploy", "x"],
        &[
            "stack",
            "deploy",
            "--resolve-image",
            "sometimes",
            "-c",
            file,
            "x",
        ],
    ] {
        comparison.words(node, words);
    }
    comparison.finish();
}

#[test]
fn both_clients_deploy_the_same() {
    let docker = newest_docker();
    let node = Node::swarm();
    let directory = tempfile::tempdir().unwrap();
    let archive = image_tar(directory.path(), "hello", &guest("hello_http"));
    node.wsw(&["load", "-i", &archive.to_string_lossy()]).ok();
    let image = node
        .wsw(&["images", "--format", "{{.Repository}}:{{.Tag}}"])
        .ok()
        .trim()
        .to_owned();
    let file = |name: &str, text: String| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_string_lossy().into_owned()
    };
    // A port belongs to one service, so each stack has its own; ports are not compared.
    let (theirs, ours) = (
        file("t.yml", shop(&image, [0; 2].map(|_| free_tcp_port()), "")),
        file("o.yml", shop(&image, [0; 2].map(|_| free_tcp_port()), "")),
    );
    let published = |mut spec: Value| {
        for port in spec["EndpointSpec"]["Ports"]
            .as_array_mut()
            .into_iter()
            .flatten()
        {
            assert!(port["PublishedPort"].take().is_u64(), "{port}");
        }
        spec
    };
    for resolve in ["never", "changed", "always"] {
        let words = |file: &str, stack: &str| {
            [
                "stack",
                "deploy",
                "--resolve-image",
                resolve,
                "-c",
                file,
                stack,
            ]
            .map(str::to_owned)
            .to_vec()
        };
        let run_with = |program: &Path, words: Vec<String>| {
            run(&mut node.client(
                program,
                &words.iter().map(String::as_str).collect::<Vec<_>>(),
            ))
        };
        let said_theirs = run_with(&docker, words(&theirs, "theirs"));
        let said_ours = run_with(Path::new(*WSW), words(&ours, "ours"));
        assert_eq!(
            (said_theirs.code, said_ours.code),
            (0, 0),
            "{said_theirs}\n{said_ours}"
        );
        let lines = |run: &Run, stack: &str| {
            let text = run.out.replace(stack, "STACK");
            // Lines without the ID of an updated service, sorted because docker's order is random.
            let mut lines: Vec<String> = text
                .lines()
                .map(|line| line.split(" (id").next().unwrap_or_default().to_owned())
                .collect();
            lines.sort();
            lines
        };
        assert_eq!(lines(&said_ours, "ours"), lines(&said_theirs, "theirs"));
        assert!(
            said_ours
                .err
                .contains("Ignoring unsupported options: restart\n\n")
                && said_ours
                    .err
                    .contains("Since --detach=false was not specified")
        );
        for service in ["web", "every"] {
            assert_eq!(
                published(spec(&node, "ours", service)),
                published(spec(&node, "theirs", service)),
                "{resolve} {service}"
            );
        }
    }
    let networks = |stack: &str| {
        let name = format!("{stack}_front");
        let mut network = node.json(&format!("/networks/{name}"));
        [
            network["Labels"].take(),
            network["Driver"].take(),
            network["Attachable"].take(),
        ]
        .map(|value| value.to_string().replace(stack, "STACK"))
    };
    assert_eq!(networks("ours"), networks("theirs"));
    compare_lists(&node, &docker, &theirs);
    assert_eq!(
        node.wsw(&["stack", "rm", "ours", "theirs"])
            .ok()
            .lines()
            .filter(|line| line.starts_with("Removing service"))
            .count(),
        4
    );
    assert_eq!(
        node.wsw(&["stack", "ls", "-q"]).code,
        125,
        "docker has no -q there"
    );
}

#[test]
fn a_stack_can_be_updated_and_removed() {
    let node = Node::swarm();
    let directory = tempfile::tempdir().unwrap();
    let archive = image_tar(directory.path(), "hello", &guest("hello_http"));
    node.wsw(&["load", "-i", &archive.to_string_lossy()]).ok();
    let image = node
        .wsw(&["images", "--format", "{{.Repository}}:{{.Tag}}"])
        .ok()
        .trim()
        .to_owned();
    let (port, path) = (free_tcp_port(), directory.path().join("s.yml"));
    let file = path.to_string_lossy().into_owned();
    let text = |services: &str| {
        format!(
            "services:\n  web: {{image: '{image}', ports: ['{port}:80'], deploy: {{replicas: 2}}}}\n{services}"
        )
    };
    std::fs::write(&path, text(&format!("  gone: {{image: '{image}'}}\n"))).unwrap();
    let deploy = |words: &[&str]| {
        node.line_with(
            "stack deploy --resolve-image never",
            &[words, &["-c", &file, "shop"]],
        )
    };
    let message = deploy(&["--detach=false", "-q"]).ok();
    assert!(
        message.contains("Creating network shop_default\n")
            && message.contains("Creating service shop_web\n"),
        "{message}"
    );
    // The command returns when everything runs.
    assert_eq!(
        (
            node.running("shop_web").len(),
            node.running("shop_gone").len()
        ),
        (2, 1)
    );
    harness::get(port, "/").unwrap();
    let before = node.running("shop_web");
    deploy(&["--detach=true"]).ok();
    assert_eq!(
        node.running("shop_web"),
        before,
        "once more changes nothing"
    );
    std::fs::write(&path, text("")).unwrap();
    assert!(
        deploy(&["--prune"])
            .ok()
            .contains("Removing service shop_gone\n")
    );
    assert_eq!(
        node.wsw(&["stack", "ls", "--format", "{{.Name}} {{.Services}}"])
            .ok(),
        "shop 1\n"
    );
    assert_eq!(
        node.line("stack ps -q shop --filter desired-state=running")
            .ok()
            .lines()
            .count(),
        2
    );
    // File on standard input (`-c -`).
    let mut child = Command::new(*WSW);
    let typed = child.args([
        "-H",
        &node.host(),
        "stack",
        "deploy",
        "--resolve-image",
        "never",
        "-c",
        "-",
        "piped",
    ]);
    let mut child = typed
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    std::io::Write::write_all(
        &mut child.stdin.take().unwrap(),
        format!("services: {{one: {{image: '{image}'}}}}").as_bytes(),
    )
    .unwrap();
    assert!(child.wait_with_output().unwrap().status.success());
    node.wait_running("piped_one", 1);
    let removed = node.wsw(&["stack", "rm", "--detach=false", "shop", "piped", "nosuch"]);
    assert_eq!(removed.code, 0, "{removed}");
    assert!(
        removed.err.contains("Nothing found in stack: nosuch"),
        "{removed}"
    );
    until("all to be gone", || {
        match (
            node.json(
                "/networks?filters=%7B%22label%22%3A%5B%22com.docker.stack.namespace%22%5D%7D",
            ),
            node.json("/services"),
        ) {
            (networks, services) if networks == json!([]) && services == json!([]) => Ok(()),
            (networks, services) => Err(format!("{networks} {services}")),
        }
    });
}

mod long {
    use super::*;

    /// An error in one service, or an unsupported feature, changes nothing.
    #[test]
    fn an_invalid_file_deploys_nothing() {
        let mut comparison = Comparison::new(&newest_docker()).once().ignoring_case();
        let node = Node::swarm();
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("f.yml");
        let file = path.to_string_lossy().into_owned();
        for (text, named) in [
            (
                "services: {w: {image: a}, v: {command: b}}",
                "invalid image reference for service v: no image specified",
            ),
            (
                "services: {w: {image: 'A B'}}",
                "invalid image reference for service w: invalid reference format",
            ),
            (
                "services: {w: {image: a, mem_limit: 5m}}",
                "compose file contains unsupported options:\n\nmem_limit: Set resource limits using deploy.resources\n",
            ),
            (
                "services: {w: {image: a, networks: [x]}}\nnetworks: {x: {external: true}}",
                "network \"x\" is declared as external, but could not be found",
            ),
            (
                "services: {w: {image: a, deploy: {mode: x}}}",
                "unknown mode: x",
            ),
            (
                "services: {w: {image: a, networks: [nosuch]}}",
                "undefined network \"nosuch\"",
            ),
            (
                "services: {w: {image: a, volumes: ['nosuch:/a']}}",
                "undefined volume \"nosuch\"",
            ),
            (
                "services: {w: {image: a, secrets: [nosuch]}}",
                "undefined secret \"nosuch\"",
            ),
            (
                "services: {w: {image: a, deploy: {resources: {limits: {cpus: x}}}}}",
                "failed to parse x as a rational number",
            ),
            (
                "services: {w: {image: a, restart: sometimes}}",
                "unknown restart policy: sometimes",
            ),
            (
                "services: {w: {image: a, healthcheck: {disable: true, test: x}}}",
                "test and disable can't be set at the same time",
            ),
            (
                "services: {w: {image: a, volumes: [{type: tmpfs, source: x, target: /t}]}}",
                "invalid tmpfs source, source must be empty",
            ),
            (
                "services: {w: {image: a, volumes: [{type: odd, target: /t}]}}",
                "volume type must be volume, bind, tmpfs, npipe, or cluster",
            ),
            (
                "services: {w: {image: a, deploy: {mode: global, replicas: 2}}}",
                "replicas can only be used with replicated or replicated-job mode",
            ),
            (
                "services: {w: {image: a, secrets: [s]}}\nsecrets: {s: {file: ./nosuch}}",
                "nosuch: no such file or directory",
            ),
            (
                "services: {w: {image: a, secrets: [s]}}\nsecrets: {s: {external: true}}",
                "secret not found: s",
            ),
        ] {
            std::fs::write(&path, text).unwrap();
            let words = [
                "stack",
                "deploy",
                "--detach=true",
                "--resolve-image",
                "never",
                "-c",
                &file,
                "bad",
            ];
            let ours = comparison.run(text, |program| {
                let mut run = run(&mut node.client(program, &words));
                // docker creates networks before it checks the services.
                run.out.clear();
                run
            });
            assert_eq!(ours.code, 1, "{text}: {ours}");
            assert!(ours.err.contains(named), "{named}: {ours}");
            assert_eq!(node.json("/services"), json!([]), "{text}");
            node.wsw(&["stack", "rm", "bad"]).ok();
        }
        comparison.finish();
        let outside = Node::start();
        std::fs::write(&path, "services: {w: {image: a}}").unwrap();
        assert!(
            outside
                .wsw(&["stack", "deploy", "-c", &file, "x"])
                .failed()
                .contains("this node is not a swarm manager")
        );
    }
}
