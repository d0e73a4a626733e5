//! Differential tests: the same cases on wsw and on dockerd, whose results are recorded in
//! `tests/it/recorded/`.
//!
//! | `WSW_DOCKERD` | the cases run on | their results |
//! |---|---|---|
//! | unset | wsw | must be the recorded ones, except for the listed differences |
//! | `live` | dockerd | must be the recorded ones |
//! | `record` | dockerd | replace the recording |
//!
//! A result must be the same in each run and on each machine: no IDs, times or temporary paths. If
//! it is an object, its member `message` is an exception: an error text that is not recorded or
//! compared, but shown, and that a [`Difference`] can quote.

use super::command::{Run, run};
use super::containers::{config, docker_save, system};
use super::dockerd::Dockerd;
use super::http::{Response, over_unix_with};
use super::node::Node;
use super::{buildx, link_plugins, newest_docker};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Results by the name of their case.
pub type Results = BTreeMap<String, Value>;

/// Case in which wsw differs from dockerd on purpose.
pub struct Difference<'a> {
    pub case: &'a str,
    /// Part of wsw's result, as compact JSON.
    pub wsw: &'a str,
    pub reason: &'a str,
}

/// wsw or dockerd, outside any swarm. It has the image `busybox`, whose files are those of
/// [`system`].
pub struct Engine {
    directory: PathBuf,
    pid: i32,
}

impl Engine {
    fn new(directory: &Path, pid: i32) -> Self {
        let directory = directory.to_owned();
        link_plugins(&directory.join("docker"), &[buildx()]);
        let engine = Self { directory, pid };
        let layers = [system()];
        let settings = json!({"Cmd": ["sh"], "Env": ["PATH=/bin"]});
        let image = docker_save("busybox:latest", &layers, &config(&layers, &settings));
        let loaded = engine.api("POST", "/images/load", &[], &image);
        assert!(loaded.body.contains("Loaded image"), "{loaded:?}");
        engine
    }

    /// Directory for files of the test. The engine sees it under the same path.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Command line of the stock client, with buildx.
    pub fn client(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(newest_docker());
        let host = format!("unix://{}/s", self.directory.display());
        command
            .args(arguments)
            .env("DOCKER_HOST", host)
            .env("DOCKER_CONFIG", self.directory().join("docker"))
            .env_remove("DOCKER_CONTEXT")
            .env_remove("DOCKER_API_VERSION");
        command
    }

    /// Runs the stock client.
    #[track_caller]
    pub fn docker(&self, arguments: &[&str]) -> Run {
        run(&mut self.client(arguments))
    }

    /// Sends a request to the Engine API, in the newest version that both engines know.
    #[track_caller]
    pub fn api(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Response {
        let (socket, path) = (self.directory.join("s"), format!("/v1.50{path}"));
        over_unix_with(&socket, method, &path, headers, body)
            .unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// Listens on a free port of the engine's 127.0.0.1.
    pub fn listen(&self) -> TcpListener {
        let network = std::fs::File::open(format!("/proc/{}/ns/net", self.pid));
        let network = network.expect("the engine runs");
        let inside = std::thread::spawn(move || {
            move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))
                .expect("root can enter a namespace");
            TcpListener::bind("127.0.0.1:0").expect("a port is free")
        });
        inside.join().expect("the thread does not panic")
    }
}

/// Runs the cases and compares their results with `tests/it/recorded/NAME.json`. Needs root.
#[track_caller]
pub fn compare(name: &str, differences: &[Difference<'_>], cases: impl FnOnce(&Engine) -> Results) {
    let file = PathBuf::from(format!("tests/it/recorded/{name}.json"));
    let mode = std::env::var("WSW_DOCKERD").unwrap_or_default();
    if mode.is_empty() {
        let node = Node::start();
        let results = cases(&Engine::new(node.directory(), node.pid()));
        return check(&file, &results, differences);
    }
    let dockerd = Dockerd::start();
    let results = cases(&Engine::new(dockerd.directory(), dockerd.pid()));
    match mode.as_str() {
        "live" => check(&file, &results, &[]),
        "record" => record(&file, &results),
        other => panic!("WSW_DOCKERD={other}: use live or record"),
    }
}

fn without_message(result: &Value) -> Value {
    let mut result = result.clone();
    if let Some(members) = result.as_object_mut() {
        members.remove("message");
    }
    result
}

/// Writes a JSON object with one case on each line.
pub fn record(file: &Path, results: &Results) {
    let line =
        |(case, result): (&String, &Value)| format!("{}: {}", json!(case), without_message(result));
    let lines: Vec<String> = results.iter().map(line).collect();
    std::fs::write(file, format!("{{\n{}\n}}\n", lines.join(",\n")))
        .unwrap_or_else(|error| panic!("{}: {error}", file.display()));
}

#[track_caller]
pub fn check(file: &Path, results: &Results, differences: &[Difference<'_>]) {
    let text = std::fs::read_to_string(file);
    let text = text.unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let recorded: Results = serde_json::from_str(&text).expect("a recording is JSON");
    let listed = differences.iter().map(|difference| difference.case);
    let cases = recorded.keys().chain(results.keys()).map(String::as_str);
    let mut faults = Vec::new();
    for case in cases.chain(listed).collect::<BTreeSet<_>>() {
        let (Some(expected), Some(result)) = (recorded.get(case), results.get(case)) else {
            faults.push(format!("{case}: is not both a case and in the recording"));
            continue;
        };
        let both = format!("{case}:\n  recorded {expected}\n  got      {result}");
        let is_same = without_message(result) == *expected;
        match differences.iter().find(|listed| listed.case == case) {
            None if !is_same => faults.push(both),
            Some(Difference { wsw, reason, .. })
                if is_same || !result.to_string().contains(wsw) =>
            {
                faults.push(format!("{both}\n  should differ, with {wsw}: {reason}"));
            }
            _ => {}
        }
    }
    assert!(
        faults.is_empty(),
        "{} cases differ from {}, which `make test-long` writes with WSW_DOCKERD or WSW_TRAEFIK set to record:\n{}",
        faults.len(),
        file.display(),
        faults.join("\n")
    );
}
