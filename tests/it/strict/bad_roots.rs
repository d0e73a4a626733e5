//! Directories with which a daemon refuses to start.

use crate::harness::{Node, WSW, free_udp_port, run};
use std::path::Path;
use std::process::Command;

fn daemon(directory: &Path, data_root: &Path, exec_root: &Path) -> Command {
    let mut command = Command::new(*WSW);
    command
        .arg("daemon")
        .arg("-H")
        .arg(format!("unix://{}", directory.join("s2").display()))
        .arg("--data-root")
        .arg(data_root);
    command
        .arg("--exec-root")
        .arg(exec_root)
        .arg("--pidfile")
        .arg(directory.join("pid2"))
        .arg("--listen-addr")
        .arg(format!("127.0.0.1:{}", free_udp_port()));
    command
}

#[test]
fn rejects_an_exec_root_with_a_long_path() {
    let directory = tempfile::tempdir().expect("there is a temporary directory");
    let long = directory.path().join("x".repeat(100));
    let message = run(&mut daemon(
        directory.path(),
        &directory.path().join("d"),
        &long,
    ))
    .failed();
    assert!(
        message.contains("exec root") || message.contains("exec-root"),
        "{message}"
    );
    assert!(
        message.contains("107") || message.contains("long"),
        "{message}"
    );
}

#[test]
fn rejects_a_data_root_of_a_newer_version() {
    let mut node = Node::swarm();
    assert_eq!(node.terminate(), Some(0));
    let file = node.data_root().join("format");
    let version: u32 = std::fs::read_to_string(&file)
        .expect("a data root carries its format version")
        .trim()
        .parse()
        .expect("it is a number");
    std::fs::write(&file, format!("{}\n", version + 1)).expect("the directory is writable");
    let message = run(&mut node.daemon_command()).failed();
    assert!(
        message.contains(&node.data_root().display().to_string())
            && message.contains(&(version + 1).to_string()),
        "{message}"
    );
    std::fs::write(&file, format!("{version}\n")).expect("the directory is writable");
    node.restart(); // nothing was changed
    assert!(node.wsw(&["node", "ls"]).ok().contains("Leader"));
}

#[test]
fn rejects_roots_that_are_not_directories() {
    let directory = tempfile::tempdir().expect("there is a temporary directory");
    let file = directory.path().join("file");
    std::fs::write(&file, "x").expect("the directory is writable");
    for (data_root, exec_root) in [
        (file.clone(), directory.path().join("e")),
        (directory.path().join("d"), file.clone()),
        (file.join("d"), directory.path().join("e")),
    ] {
        let message = run(&mut daemon(directory.path(), &data_root, &exec_root)).failed();
        assert!(
            message.contains(&file.display().to_string()),
            "it names the path: {message}"
        );
    }
    assert_eq!(
        std::fs::read_to_string(&file).expect("the directory is writable"),
        "x"
    );
}
