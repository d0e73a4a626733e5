//! Everyday commands of the newest docker, Compose and buildx, compared with dockerd.

use crate::harness::differential::{Difference, Engine, Results, compare};
use crate::harness::{
    Root, conda_program, free_tcp_port, has_conda_programs, link_plugins, require, run,
};
use serde_json::json;
use std::process::Command;

const FILES: [(&str, &str); 4] = [
    (
        "Dockerfile",
        "FROM busybox AS first\nFROM first\nARG WORD=none\nRUN echo $WORD >/word",
    ),
    (
        "bake.json",
        r#"{"target": {"default": {"tags": ["baked"], "args": {"WORD": "baked"}}}}"#,
    ),
    (
        "compose.yaml",
        "name: shop
services:
  web:
    image: busybox
    command: sh -c 'echo up; sleep 600'
    stop_signal: SIGKILL
    volumes: ['files:/data']
    healthcheck: {test: 'true', interval: 100ms}
  worker:
    image: busybox
    command: sleep 600
    stop_signal: SIGKILL
    depends_on: {web: {condition: service_healthy}}
volumes: {files: {}}
",
    ),
    (
        "stack.yaml",
        "services: {web: {image: busybox, deploy: {replicas: 0}}}",
    ),
];
const DIFFERENCES: &[Difference<'_>] = &[Difference {
    case: "docker build -q --check .",
    wsw: "no build checks",
    reason: "docs/guides/images.md lists it as refused",
}];

/// Replaces the ids of containers, networks and objects of the swarm.
fn without_ids(text: &str) -> String {
    let is_id = |word: &str| {
        matches!(word.len(), 25 | 64) && word.bytes().all(|it| it.is_ascii_alphanumeric())
    };
    let line = |line: &str| format!("{}\n", if is_id(line) { "ID" } else { line });
    text.lines().map(line).collect()
}

fn cases(engine: &Engine) -> Results {
    let [project, config] = ["project", "newest"].map(|name| engine.directory().join(name));
    link_plugins(
        &config,
        &["docker-buildx", "docker-compose"].map(conda_program),
    );
    std::fs::create_dir(&project).unwrap();
    for (name, text) in FILES {
        std::fs::write(project.join(name), text).unwrap();
    }
    let addr = format!("127.0.0.1:{}", free_tcp_port());
    let mut results = Results::new();
    for line in include_str!("cases/everyday.txt").lines().skip(1) {
        let done = run(Command::new("sh")
            .args(["-c", line])
            .current_dir(&project)
            .env(
                "PATH",
                format!("{}:/usr/bin:/bin", conda_program("").display()),
            )
            .env(
                "DOCKER_HOST",
                format!("unix://{}/s", engine.directory().display()),
            )
            .env("DOCKER_CONFIG", &config)
            .env("ADDR", &addr)
            .env_remove("DOCKER_CONTEXT")
            .env_remove("DOCKER_API_VERSION"));
        let result = json!({"code": done.code, "out": without_ids(&done.out), "message": done.err});
        assert!(
            results.insert(line.into(), result).is_none(),
            "twice: {line}"
        );
    }
    results
}

#[test]
fn newest_clients_get_dockerds_results() {
    require!(Root, has_conda_programs());
    compare("everyday", DIFFERENCES, cases);
}
