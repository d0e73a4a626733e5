//! The binary without a daemon, as it is for any architecture: `scripts/test-architectures` runs these
//! tests on emulated ones.

#![allow(clippy::expect_used, reason = "a failed test is a panic")]

use std::process::{Command, Output};

fn run(arguments: &[&str]) -> Output {
    let mut command = Command::new(wsw_test_support::programs::built("wsw"));
    command.args(arguments).env_clear();
    command.output().expect("the program starts")
}

#[test]
fn prints_its_version() {
    let output = run(&["--version"]);
    let version = concat!("wsw version ", env!("CARGO_PKG_VERSION"), "\n");
    assert_eq!(String::from_utf8_lossy(&output.stdout), version);
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn names_a_missing_daemon() {
    let output = run(&["-H", "unix:///no/such/socket", "node", "ls"]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("Is the wsw daemon running?"), "{error}");
    assert_eq!(output.status.code(), Some(1));
}
