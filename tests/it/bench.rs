//! Small runs of `wsw-bench`.

use crate::harness::{Follow, Prerequisite, kill, multiply_limits, processes_below, require, run};
use rustix::process::Signal;
use serde_json::Value;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Factor of the time limit for a whole run, whose parts wait for some fifty states in turn.
const SLOWER: u32 = 6;
/// Figures of all parts of a run.
const FIGURES: [&str; 14] = [
    "join.time",
    "reads.idle.nodes",
    "reads.idle.inspect",
    "scale.assigned",
    "scale.running",
    "leader.memory",
    "reads.loaded.services",
    "one.running",
    "port.time",
    "network.time",
    "node_killed.time",
    "leader_killed.time",
    "update.time",
    "run.elections",
];

fn binary() -> PathBuf {
    wsw_test_support::programs::built("wsw-bench")
}

/// Directory for the managers' one. Shims of root run as another user, who must be able to enter it.
fn open_directory() -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("there is a temporary directory");
    std::fs::set_permissions(directory.path(), PermissionsExt::from_mode(0o755))
        .expect("the directory is ours");
    directory
}

fn read(json: &Path) -> Value {
    let text = std::fs::read(json).expect("it was written");
    serde_json::from_slice(&text).expect("it is JSON")
}

/// Starts a run, and returns once shims run its tasks: six of one service, and one of another.
fn loaded_swarm(directory: &Path, json: &Path) -> Follow {
    let mut command = Command::new(binary());
    command
        .args(["swarm", "--managers", "1", "--nodes", "3", "--tasks", "6"])
        .args(["--executor", "wasm", "--idle-seconds", "0"])
        .arg("--folder")
        .arg(directory)
        .arg("--json")
        .arg(json);
    let bench = Follow::start(&mut command);
    bench.line("the loaded swarm", |line| {
        line.contains("reads at full load")
    });
    bench
}

/// The places where a run may keep the data of its nodes.
fn node_directories(pid: i32) -> [PathBuf; 2] {
    let bases = [PathBuf::from("/dev/shm"), std::env::temp_dir()];
    bases.map(|base| base.join(format!("wsw-bench-{pid}-nodes")))
}

#[test]
fn an_interrupted_run_leaves_nothing() {
    require!(Prerequisite::Path(
        binary(),
        "run `cargo build -p wsw-bench`"
    ));
    let parent = open_directory();
    let (directory, json) = (parent.path().join("run"), parent.path().join("json"));
    let bench = loaded_swarm(&directory, &json);
    let pid = bench.pid();
    kill(pid, Signal::INT);
    assert_eq!(bench.end(), 1);

    let found = read(&json);
    assert_eq!(found["error"], "ended by SIGINT");
    assert_eq!(found["figures"][0]["name"], "join.time");

    for directory in node_directories(pid).iter().chain([&directory]) {
        assert!(!directory.exists(), "{} is removed", directory.display());
        let left = processes_below(directory);
        assert!(left.is_empty(), "processes {left:?} still run");
    }
}

mod long {
    use super::*;
    use crate::harness::shims_below;

    fn figure<'a>(run: &'a Value, name: &str) -> &'a Value {
        let figures = run["figures"].as_array().expect("it is a list");
        let found = figures.iter().find(|figure| figure["name"] == name);
        found.unwrap_or_else(|| panic!("{name} is missing: {run}"))
    }

    #[test]
    fn tasks_of_killed_shims_count_as_failed() {
        require!(Prerequisite::Path(
            binary(),
            "run `cargo build -p wsw-bench`"
        ));
        multiply_limits(SLOWER);
        let parent = open_directory();
        let json = parent.path().join("json");
        let bench = loaded_swarm(&parent.path().join("run"), &json);
        let nodes = node_directories(bench.pid());
        for shim in nodes.iter().flat_map(|directory| shims_below(directory)) {
            kill(shim, Signal::KILL);
        }
        assert_eq!(bench.end(), 0);
        let found = read(&json);
        let failed = figure(&found, "run.failed_tasks");
        assert!(failed["value"].as_f64() >= Some(7.0), "{failed}");
    }

    #[test]
    fn measures_a_small_swarm() {
        require!(Prerequisite::Path(
            binary(),
            "run `cargo build -p wsw-bench`"
        ));
        multiply_limits(SLOWER);
        let parent = open_directory();
        let (directory, json) = (parent.path().join("run"), parent.path().join("json"));
        let mut command = Command::new(binary());
        command
            .args(["swarm", "--managers", "3", "--nodes", "20", "--tasks", "20"])
            .args(["--executor", "noop", "--nodes-per-process", "10"])
            .args(["--raft-timing", "wan", "--idle-seconds", "0"])
            .arg("--folder")
            .arg(&directory)
            .arg("--json")
            .arg(&json);
        let table = run(&mut command).ok();
        assert!(table.contains("20 nodes joined and ready"), "{table}");
        assert!(table.contains("(limit 20 s"), "{table}");

        let found = read(&json);
        assert_eq!(found["error"], Value::Null);
        for name in FIGURES {
            figure(&found, name);
        }
        assert_eq!(figure(&found, "run.failed_tasks")["value"], 0.0);
        let assigned = figure(&found, "scale.assigned");
        // The first task ran before the others were created.
        assert!(assigned["count"].as_f64() >= Some(19.0), "{assigned}");

        assert!(!directory.exists(), "the managers' directory is removed");
        let left = processes_below(&directory);
        assert!(left.is_empty(), "processes {left:?} still run");
    }
}
