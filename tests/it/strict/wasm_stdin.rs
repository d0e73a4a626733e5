//! Standard input of Wasm guests.

use crate::harness::{
    Node, WSW, docker_clients, guest_path, run_with_input, sized, until_value, wat,
};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;

#[test]
fn a_guest_is_a_filter_for_any_bytes() {
    let node = Node::start();
    let copy = wat(node.directory(), "copy").display().to_string();
    node.line(&format!("create -i --log-driver none --name copy {copy}"))
        .ok();
    let large: Vec<u8> = (0..=250).cycle().take(sized(1 << 20, 40 << 20)).collect();
    for program in std::iter::once(PathBuf::from(*WSW)).chain(docker_clients()) {
        for input in [&b""[..], b"no newline", &large] {
            let (out, code) =
                run_with_input(&mut node.client(&program, &["start", "-ai", "copy"]), input);
            assert!(
                out == input && code == 0,
                "{} of {} bytes, exit code {code}",
                out.len(),
                input.len()
            );
        }
    }
    let run = |words: &[&str]| run_with_input(&mut node.client(Path::new(*WSW), words), b"text");
    assert_eq!(run(&["run", "--rm", &copy]), (Vec::new(), 0));
    let wasi3 = run(&["run", "--rm", "-i", &guest_path("reach_async"), "stdin"]);
    assert_eq!(wasi3, (b"stdin: ok: text\n".to_vec(), 0));
}

#[test]
fn the_log_has_the_bytes_of_each_run_with_their_tag() {
    let node = Node::start();
    let copy = wat(node.directory(), "copy").display().to_string();
    let options = "--log-opt mode=non-blocking --log-opt tag={{.Name}}";
    node.line(&format!("create -i --name copy {options} {copy}"))
        .ok();
    for input in [b"one", b"two"] {
        run_with_input(
            &mut node.client(Path::new(*WSW), &["start", "-ai", "copy"]),
            input,
        );
    }
    assert_eq!(node.line("logs copy").ok(), "onetwo");
    assert_eq!(
        node.line("logs --tail 1 --details copy").ok(),
        "tag=copy two"
    );
}

#[test]
fn an_open_input_outlives_clients_and_the_daemon() {
    let mut node = Node::start();
    node.line(&format!(
        "run -di --name copy {}",
        wat(node.directory(), "copy").display()
    ))
    .ok();
    for line in ["one\n", "two\n"] {
        let out = node.directory().join("out");
        let mut client = node
            .client(Path::new(*WSW), &["attach", "copy"])
            .stdin(Stdio::piped())
            .stdout(fs::File::create(&out).expect("it is writable"))
            .spawn()
            .expect("the client starts");
        let input = client.stdin.as_mut().expect("it is piped");
        input.write_all(line.as_bytes()).expect("the client runs");
        until_value(
            "the line to be copied",
            || fs::read_to_string(&out).expect("it exists"),
            |text| text == line,
        );
        client.kill().expect("it is a child process");
        client.wait().expect("it is a child process");
        node.kill();
        node.restart();
    }
    node.line("stop copy").ok();
    assert_eq!(node.line("wait copy").ok().trim(), "143");
}
