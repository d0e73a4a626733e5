//! Guests that listen on loopback for their own connections.

use crate::harness::{Node, guest_path, until_value};
use std::io::Read;
use std::net::TcpStream;

const RUN: &str = "run --label wsw.wasm.loopback=true";

#[test]
fn only_the_task_itself_reaches_its_loopback_ports() {
    let node = Node::start();
    node.line(&format!(
        "{RUN} -d --name other {} 127.0.0.1:0",
        guest_path("echo-tcp")
    ))
    .ok();
    let log = until_value(
        "the guest to listen",
        || node.line("logs other").ok(),
        |log| log.contains("listening on"),
    );
    let other = log.trim().trim_start_matches("listening on ");
    let greeting = TcpStream::connect(other).and_then(|mut stream| stream.read_exact(&mut [0]));
    assert!(greeting.is_err(), "a program of the node was served");

    let reach = guest_path("reach");
    let out = node
        .line(&format!(
            "{RUN} --rm {reach} own=127.0.0.1:0 own=127.0.0.1:5000 tcp={other}"
        ))
        .ok();
    assert_eq!(out.matches(": ok: itself").count(), 2, "{out}");
    assert!(
        out.contains(&format!("tcp={other}: error: PermissionDenied")),
        "{out}"
    );
    let wasi3 = guest_path("reach_async");
    let out = node
        .line(&format!(
            "{RUN} --rm {wasi3} own=127.0.0.1:0 own=127.0.0.1:5000"
        ))
        .ok();
    assert_eq!(out.matches(": ok: itself").count(), 2, "{out}");
    let out = node
        .line(&format!("run --rm {reach} own=127.0.0.1:5000"))
        .ok();
    assert!(out.contains("error: PermissionDenied"), "{out}");
}
