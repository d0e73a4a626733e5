//! The harness itself: a test that fails or is killed leaves the evidence of its nodes, and nothing else.

use crate::harness::{Follow, Home, Node, guest_path, kill, processes_below};
use rustix::process::Signal;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Set for the process that plays the failing test: `panic`, or `hang`.
const ENDING: &str = "WSW_TEST_ENDING";
const NAME: &str = "evidence::failed_and_ended_tests_keep_logs_and_lists";

fn fail(ending: &str) {
    let node = Node::swarm();
    let create = format!("service create --name witness {}", guest_path("tick"));
    node.line(&create).ok();
    println!("\nnode in {}", node.directory().display());
    assert_eq!(ending, "hang", "the test fails on purpose");
    loop {
        std::thread::park();
    }
}

#[test]
fn failed_and_ended_tests_keep_logs_and_lists() {
    if let Ok(ending) = std::env::var(ENDING) {
        fail(&ending);
    }
    for ending in ["panic", "hang"] {
        let evidence = Home::new();
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", NAME, "--nocapture"]);
        command
            .env(ENDING, ending)
            .env("WSW_TEST_EVIDENCE", evidence.path());
        let test = Follow::start(&mut command);
        let line = test.line("its node", |line| line.starts_with("node in "));
        let directory = PathBuf::from(&line["node in ".len()..]);
        if ending == "hang" {
            kill(test.pid(), Signal::TERM);
        }
        assert_ne!(test.end(), 0);

        let of_test = evidence.path().join(NAME.replace("::", "."));
        let kept = of_test.join(directory.file_name().unwrap());
        assert!(read(&kept, "daemon.log").contains("INFO"), "{ending}");
        let tasks: Value = serde_json::from_str(&read(&kept, "tasks.json")).unwrap();
        assert_eq!(tasks[0]["Status"]["State"], "running", "{ending}");
        assert!(read(&kept, "nodes.json").contains("manager"), "{ending}");
        assert_eq!(processes_below(&directory), [0; 0], "{ending}");
        assert!(!directory.exists(), "{ending}");
    }
}

fn read(directory: &Path, name: &str) -> String {
    let file = directory.join(name);
    std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}
