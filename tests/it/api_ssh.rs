//! The daemon of another machine over ssh: `system dial-stdio`, and `wsw` under the name `docker`.
//!
//! A script takes the place of `ssh` and runs the command on this machine.

use crate::harness::ssh::programs;
use crate::harness::{Node, WSW, newest_docker, run};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

#[test]
fn dial_stdio_passes_requests_and_answers() {
    let node = Node::start();
    let mut dial = node
        .client(Path::new(*WSW), &["system", "dial-stdio"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the client starts");
    // The input stays open: a client that closes it during a request has hung up.
    let mut input = dial.stdin.take().expect("it is piped");
    input
        .write_all(b"GET /_ping HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        .expect("the command reads");
    let mut answer = String::new();
    let mut output = dial.stdout.take().expect("it is piped");
    output.read_to_string(&mut answer).expect("it is text");
    assert!(answer.starts_with("HTTP/1.1 200 OK\r\n"), "{answer}");
    assert!(dial.wait().expect("it is a child process").success());
}

#[test]
fn both_clients_connect_over_ssh() {
    let node = Node::start();
    let path = |directory: PathBuf| format!("{}:/usr/bin:/bin", directory.display());
    let linked = path(programs(&node, &["docker"]));
    let named = path(programs(&node, &["wsw"]));
    for (client, path) in [
        (newest_docker(), &linked),
        ((*WSW).into(), &linked),
        ((*WSW).into(), &named),
    ] {
        let words = ["-H", "ssh://somebody@elsewhere", "version"];
        let shown = run(node.client(&client, &words).env("PATH", path)).ok();
        assert!(shown.contains("Server"), "{shown}");
    }
}

#[test]
fn answers_to_the_name_docker() {
    let node = Node::start();
    let docker = programs(&node, &["docker"]).join("docker");
    let version = run(Command::new(&docker).arg("--version")).ok();
    assert!(version.starts_with("Docker version 28."), "{version}");
    let refused = run(&mut node.client(&docker, &["nosuch"])).failed();
    assert!(
        refused.contains("unknown command: docker nosuch"),
        "{refused}"
    );
    run(&mut node.client(&docker, &["ps"])).ok();
}
