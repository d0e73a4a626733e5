//! Output and input of containers: complete logs for followers, input that ends immediately, and
//! clients without a connection upgrade.

use crate::harness::containers::{INFINITE, node_with_image};
use crate::harness::{Follow, Node, Root, WSW, clients, require, run, run_with_input, until_value};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use wsw_api::access::ACTIONS_LOG;

fn only(node: &Node) -> String {
    node.wsw(&["ps", "-q", "--no-trunc"]).ok().trim().to_owned()
}

#[test]
fn followers_get_the_last_line() {
    require!(Root);
    let node = node_with_image();
    // The last line has no newline.
    let script = "trap 'echo asked; echo last; printf rest; exit 0' TERM; echo ready; while :; do sleep 0.05; done";
    node.wsw(&[
        "service",
        "create",
        "--name",
        "web",
        "--replicas",
        "0",
        "--stop-signal",
        "SIGTERM",
        INFINITE,
        "busybox",
        "sh",
        "-c",
        script,
    ])
    .ok();
    for client in &clients() {
        node.wsw(&["service", "scale", "web=1"]).ok();
        let id = only(&node);
        let followers = [
            ["service", "logs", "-f", "--raw", "web"].as_slice(),
            &["logs", "-f", &id],
        ];
        let followers = followers.map(|words| Follow::start(&mut node.client(client, words)));
        followers.iter().for_each(|follower| {
            drop(follower.line("the first line", |line| line.contains("ready")))
        });
        node.wsw(&["service", "scale", "web=0"]).ok();
        for follower in &followers {
            for wanted in ["asked", "last", "rest"] {
                follower.line(wanted, |line| line.contains(wanted));
            }
        }
        until_value(
            "its log to go",
            || {
                std::fs::read_dir(node.data_root().join("logs"))
                    .expect("the directory is there")
                    .flatten()
                    .filter(|entry| entry.path().is_file())
                    .filter(|entry| entry.file_name() != *format!("{ACTIONS_LOG}.log"))
                    .count()
            },
            |left| *left == 0,
        );
    }
}

#[test]
fn empty_input_ends_the_command() {
    require!(Root);
    let node = node_with_image();
    node.wsw(&["service", "create", "--name", "box", INFINITE])
        .ok();
    let (id, wsw) = (only(&node), Path::new(*WSW));
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for input in [&b""[..], b"line\n"].repeat(5) {
                    let (out, code) =
                        run_with_input(&mut node.client(wsw, &["exec", "-i", &id, "cat"]), input);
                    assert_eq!((out.as_slice(), code), (input, 0));
                }
            });
        }
    });
}

#[test]
fn exec_works_without_a_connection_upgrade() {
    require!(Root);
    let node = node_with_image();
    node.wsw(&["service", "create", "--name", "box", INFINITE])
        .ok();
    let id = only(&node);
    let config = br#"{"Cmd":["sh","-c","cat; echo said; echo wrong >&2"],"AttachStdin":true,"AttachStdout":true,"AttachStderr":true}"#;
    let exec = node
        .api("POST", &format!("/containers/{id}/exec"), config)
        .json()["Id"]
        .as_str()
        .expect("an id")
        .to_owned();
    let started = node.api(
        "POST",
        &format!("/exec/{exec}/start"),
        br#"{"Detach":false,"Tty":false}"#,
    );
    assert_eq!(
        (started.status, started.header("content-type")),
        (200, Some("application/vnd.docker.multiplexed-stream"))
    );
    for frame in ["\x01\0\0\0\0\0\0\x05said\n", "\x02\0\0\0\0\0\0\x06wrong\n"] {
        assert!(started.body.contains(frame), "{:?}", started.body);
    }
    assert_eq!(node.json(&format!("/exec/{exec}/json"))["ExitCode"], 0);
    // Output that the container writes after the request.
    let mut stream = UnixStream::connect(node.socket()).expect("the daemon listens");
    write!(stream, "POST /containers/{id}/attach?stream=1&stdout=1 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").expect("the daemon reads");
    let mut head = [0; 15];
    stream.read_exact(&mut head).expect("the daemon answers");
    assert_eq!(&head, b"HTTP/1.1 200 OK");
    run(&mut node.client(Path::new(*WSW), &["kill", &id])).ok();
    let mut rest = Vec::new();
    stream
        .read_to_end(&mut rest)
        .expect("it ends with the container");
}
