//! Task logs: size limits, log drivers, and the last line of a task. `compare_logs` compares the
//! output with docker's client.

use crate::harness::{Node, guest, guest_path, until, wat};
use std::path::{Path, PathBuf};

pub fn flood(node: &Node, name: &str, flags: &[&str], arguments: &[&str]) {
    let wasm = guest("flood");
    let wasm = wasm.to_string_lossy();
    node.line_with(
        &format!("service create -d --name {name}"),
        &[flags, &[&wasm], arguments],
    )
    .ok();
}

pub fn id(task: &serde_json::Value) -> String {
    task["ID"].as_str().expect("a task has an id").to_owned()
}

/// Number of each line, which must be complete.
#[track_caller]
pub fn numbers(text: &str) -> Vec<u64> {
    let number = |line: &str| {
        let (number, rest) = line.strip_prefix("line ")?.split_once(' ')?;
        rest.bytes().all(|byte| byte == b'.').then_some(())?;
        number.parse().ok()
    };
    text.lines()
        .map(|line| number(line).unwrap_or_else(|| panic!("not a whole line: {line:?}")))
        .collect()
}

#[track_caller]
pub fn without_gap(numbers: &[u64]) {
    if let Some(pair) = numbers.windows(2).find(|pair| pair[1] != pair[0] + 1) {
        panic!("{} comes after {}", pair[1], pair[0]);
    }
}

/// Files of a task's log, the current one first.
pub fn files(node: &Node, task: &str) -> Vec<PathBuf> {
    let all = log_files(node);
    let number = |path: &Path| {
        path.extension()
            .and_then(|end| end.to_str()?.parse::<u32>().ok())
            .unwrap_or(0)
    };
    let mut files: Vec<PathBuf> = all
        .into_iter()
        .filter(|(owner, _)| owner == task)
        .map(|(_, path)| path)
        .collect();
    files.sort_by_key(|path| number(path));
    files
}

/// All log files with the IDs of their tasks.
pub fn log_files(node: &Node) -> Vec<(String, PathBuf)> {
    let directories = std::fs::read_dir(node.data_root().join("logs"))
        .expect("the data root has logs")
        .flatten();
    let paths = directories.flat_map(|directory| {
        std::fs::read_dir(directory.path())
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
    });
    let owner = |path: &Path| {
        path.file_name()
            .and_then(|name| Some(name.to_str()?.split_once('.')?.0.to_owned()))
    };
    paths
        .filter_map(|path| Some((owner(&path)?, path)))
        .collect()
}

#[test]
fn rotation_keeps_the_requested_files() {
    let node = Node::swarm();
    // A record has 100 bytes, so a file holds 40.
    let options = [
        "--restart-condition",
        "none",
        "--log-driver",
        "json-file",
        "--log-opt",
        "max-size=4k",
        "--log-opt",
        "max-file=5",
    ];
    flood(&node, "some", &options, &["1000", "0", "60"]);
    let task = id(&node.wait_task("some", "complete"));
    let (files, logs) = (files(&node, &task), |words: &[&str]| {
        node.line_with("service logs --raw", &[words]).ok()
    });
    let sizes: Vec<u64> = files
        .iter()
        .map(|path| path.metadata().expect("it exists").len())
        .collect();
    assert!(
        sizes.len() == 5
            && sizes.iter().all(|size| *size <= 4_000)
            && sizes[1..].iter().all(|size| *size > 3_800),
        "{sizes:?}"
    );
    let all = numbers(&logs(&["some"]));
    without_gap(&all);
    assert!(
        all.last() == Some(&1_000) && (161..=200).contains(&all.len()),
        "{} lines up to {:?}",
        all.len(),
        all.last()
    );
    assert_eq!(
        numbers(&logs(&["--tail", "150", "some"])),
        (851..=1_000).collect::<Vec<_>>()
    );
    assert_eq!(
        numbers(&logs(&["-f", &task])),
        all,
        "by task; it has ended, and so does its follower"
    );
    // From the first line of the previous file on.
    let text = std::fs::read_to_string(&files[1]).expect("it is text");
    let since = text
        .split(' ')
        .next()
        .expect("a record begins with its time");
    let later = numbers(&logs(&["--since", since, "some"]));
    assert_eq!(later, all[all.len() - later.len()..]);
    assert_eq!(
        later.len(),
        text.lines().count()
            + std::fs::read_to_string(&files[0])
                .expect("it is text")
                .lines()
                .count()
    );
    let until_then = node
        .wsw(&["logs", "--until", since, &format!("some.1.{task}")])
        .ok();
    assert_eq!(
        numbers(&until_then),
        all[..=all.len() - later.len()],
        "that moment is in it"
    );
    // Removing a task removes all of its log files.
    node.wsw(&["service", "rm", "some"]).ok();
    until("its files to go", || match log_files(&node).len() {
        0 => Ok(()),
        left => Err(format!("{left} files")),
    });
}

#[test]
fn log_drivers_store_as_configured() {
    let node = Node::swarm();
    flood(
        &node,
        "none",
        &["--log-driver", "none"],
        &["10", "0", "60", "wait"],
    );
    let local = [
        "--log-driver",
        "local",
        "--log-opt",
        "max-size=1m",
        "--log-opt",
        "max-file=3",
        "--log-opt",
        "compress=true",
    ];
    flood(&node, "local", &local, &["10", "0", "60", "wait"]);
    until("its lines", || {
        match node.wsw(&["service", "logs", "--raw", "local"]) {
            run if numbers(&run.out).len() == 10 && run.err == "done\n" => Ok(()),
            run => Err(run.to_string()),
        }
    });
    let task = id(&node.wait_task("none", "running"));
    assert_eq!(node.wsw(&["service", "logs", "none"]).ok(), "");
    let message = node.wsw(&["logs", &format!("none.1.{task}")]).failed();
    assert!(
        message.contains("configured logging driver does not support reading"),
        "{message}"
    );
    assert!(files(&node, &task).is_empty());
    for (flags, message) in [
        (
            &["--log-driver", "splunk"][..],
            "TaskTemplate.LogDriver.Name: log driver \"splunk\" is not supported; use json-file, local, none, journald, syslog, fluentd, gelf or loki",
        ),
        (
            &["--log-driver", "json-file", "--log-opt", "max-file=0"],
            "max-file: \"0\" is not valid; use a number from 1 to 100",
        ),
        (
            &["--log-driver", "json-file", "--log-opt", "max-size=many"],
            "max-size: \"many\" is not valid",
        ),
        (
            &["--log-driver", "json-file", "--log-opt", "mode=fast"],
            "mode: \"fast\" is not valid",
        ),
        (
            &["--log-driver", "json-file", "--log-opt", "colour=red"],
            "unknown log opt 'colour' for json-file log driver; use max-size",
        ),
        (
            &["--log-driver", "local", "--log-opt", "labels=a"],
            "unknown log opt 'labels' for local log driver",
        ),
    ] {
        let wasm = guest_path("flood");
        let refused = node
            .line_with("service create --name refused", &[flags, &[wasm.as_str()]])
            .failed();
        assert!(refused.contains(message), "{flags:?}: {refused}");
    }
    assert_eq!(
        node.json("/services").as_array().map(Vec::len),
        Some(2),
        "nothing was made"
    );
}

/// However a task exits, all of its output is in the log when its exit is reported, an incomplete
/// last line included.
#[test]
fn the_last_line_is_always_logged() {
    let node = Node::swarm();
    let half = wat(node.directory(), "half").to_string_lossy().into_owned();
    let create = |name: &str, arguments: &[&str]| {
        node.line_with(
            &format!("service create -d --name {name} --restart-condition none"),
            &[&[&half], arguments],
        )
        .ok();
    };
    create("trapped", &[]);
    node.wait_task("trapped", "failed");
    create("stopped", &["more"]);
    create("killed", &["more"]);
    for (name, how) in [("stopped", "stop"), ("killed", "kill")] {
        let task = node
            .wait_running(name, 1)
            .into_keys()
            .next()
            .expect("one runs");
        until("it to have begun", || {
            match node.wsw(&["service", "logs", "--raw", name]) {
                run if run.out == "begun\n" => Ok(()),
                run => Err(run.to_string()),
            }
        });
        node.wsw(&[how, &format!("{name}.1.{task}")]).ok();
        node.wait_task(name, "failed");
    }
    for name in ["trapped", "stopped", "killed"] {
        assert_eq!(
            node.wsw(&["service", "logs", "--raw", name]).ok(),
            "begun\nhalf a line\n",
            "{name}"
        );
    }
}
