//! The binary's command line. These tests also make cargo build the binary, which a test of the
//! whole binary runs (`tests/it/bench.rs`).

#![allow(clippy::unwrap_used, reason = "a failed test is a panic")]

use std::process::{Command, Output, Stdio};

fn run(arguments: &[&str]) -> Output {
    let mut command = Command::new(wsw_test_support::programs::built("wsw-bench"));
    command.args(arguments).stdin(Stdio::null());
    command.output().unwrap()
}

#[test]
fn a_missing_program_is_named() {
    let output = run(&["swarm", "--executor", "noop", "--wsw", "/no/such/wsw"]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("--wsw /no/such/wsw"), "{error}");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn a_manager_gets_its_arguments() {
    let output = run(&[
        "manager",
        "/bin/echo",
        "daemon",
        "-H",
        "unix:///s",
        "--help",
    ]);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(printed, "daemon -H unix:///s --help\n");
    let output = run(&["manager", "/no/such/wsw", "daemon"]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("cannot start /no/such/wsw"), "{error}");
}

#[test]
fn nodes_need_an_order() {
    let output = run(&["nodes"]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("no order on standard input"), "{error}");
    assert_eq!(output.status.code(), Some(1));
}
