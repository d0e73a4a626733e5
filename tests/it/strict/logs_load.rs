//! Task logs under load: fast writers, slow followers, and shims that are killed.

use crate::harness::{self, Node, Root, WSW, peak_memory_kib, require, sized, until};
use crate::strict::logs::{files, flood, id, log_files, numbers, without_gap};
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};

fn shims(node: &Node) -> Vec<i64> {
    let command = |pid: &i32| std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let below = harness::processes_below(node.directory()).into_iter();
    below
        .filter(|pid| command(pid).windows(9).any(|part| part == b"wasm-shim"))
        .map(i64::from)
        .collect()
}

/// Client that follows a log and does not read yet.
fn follower(node: &Node, task: &str) -> std::process::Child {
    let mut command: Command =
        node.client(Path::new(*WSW), &["service", "logs", "-f", "--raw", task]);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("the client starts")
}

/// Connection of a follower whose response has begun.
fn connection(node: &Node, service: &str) -> UnixStream {
    let mut stream = UnixStream::connect(node.socket()).expect("the daemon listens");
    write!(
        stream,
        "GET /services/{service}/logs?stdout=1&follow=1 HTTP/1.1\r\nHost: localhost\r\n\r\n"
    )
    .expect("it reads");
    let mut status = [0; 15];
    stream.read_exact(&mut status).expect("it answers");
    assert_eq!(&status, b"HTTP/1.1 200 OK");
    stream
}

#[test]
fn a_killed_shim_leaves_complete_lines() {
    let node = Node::swarm();
    // A new file every 25 ms, so that many kills coincide with a rotation.
    let options = [
        "--restart-delay",
        "0s",
        "--log-driver",
        "json-file",
        "--log-opt",
        "max-size=10k",
        "--log-opt",
        "max-file=6",
    ];
    flood(&node, "torn", &options, &["0", "4000", "60"]);
    let logs = |target: &str| node.wsw(&["service", "logs", "--raw", target]).ok();
    let mut exited: BTreeMap<String, u64> = BTreeMap::new();
    for round in 0..10 {
        let (task, shim) = until("the next task", || {
            let next = node
                .running("torn")
                .into_iter()
                .find(|(task, _)| !exited.contains_key(task));
            next.ok_or_else(|| "none".to_owned())
        });
        let seen = until("it to have rotated", || {
            match numbers(&logs(&task)).last() {
                Some(last) if *last > 300 => Ok(*last),
                last => Err(format!("{last:?}")),
            }
        });
        harness::kill(i32::try_from(shim).expect("a pid"), Signal::KILL);
        until("its exit to be known", || {
            match node.json(&format!("/tasks/{task}"))["Status"]["State"].as_str() {
                Some("failed") => Ok(()),
                state => Err(format!("{state:?}")),
            }
        });
        let left = numbers(&logs(&task));
        without_gap(&left);
        let last = *left
            .last()
            .unwrap_or_else(|| panic!("round {round}: nothing is left"));
        assert!(
            last >= seen && left.len() > 100,
            "round {round}: {seen} was there, {last} is the last of {}",
            left.len()
        );
        assert_eq!(
            numbers(
                &node
                    .wsw(&["service", "logs", "--raw", "--tail", "30", &task])
                    .ok()
            ),
            left[left.len() - 30..]
        );
        exited.insert(task, last);
    }
    assert!(
        !numbers(&logs("torn")).is_empty(),
        "the service's log is that of all its tasks that are remembered"
    );
    // Log files of removed tasks are deleted, whatever state their writer left them in.
    node.wsw(&["service", "scale", "-d", "torn=0"]).ok();
    until("files of forgotten tasks to go", || {
        let known: BTreeSet<String> = node.tasks("torn").iter().map(id).collect();
        let left: BTreeSet<String> = log_files(&node)
            .into_iter()
            .map(|(task, _)| task)
            .filter(|task| !known.contains(task))
            .collect();
        if left.is_empty() && node.running("torn").is_empty() {
            Ok(())
        } else {
            Err(format!("{left:?}"))
        }
    });
}

mod long {
    use super::*;

    /// Two guests write up to 300 MB as fast as they can.
    #[test]
    fn dropped_lines_of_a_fast_writer_are_counted() {
        let lines: u64 = sized(250_000, 1_000_000);
        let node = Node::swarm();
        flood(&node, "before", &[], &["1", "1", "60", "wait"]);
        let shim = *node
            .wait_running("before", 1)
            .values()
            .next()
            .expect("one runs");
        let pid = i32::try_from(shim).expect("a pid");
        let before = peak_memory_kib(pid);
        let once = [
            "--restart-condition",
            "none",
            "--log-driver",
            "json-file",
            "--log-opt",
        ];
        flood(
            &node,
            "kept",
            &[&once[..], &["max-size=200m"]].concat(),
            &[&lines.to_string(), "0", "100"],
        );
        flood(
            &node,
            "bounded",
            &[&once[..], &["max-size=1m", "--log-opt", "max-file=3"]].concat(),
            &[&(2 * lines).to_string(), "0", "100"],
        );
        let [kept, bounded] = ["kept", "bounded"].map(|name| id(&node.wait_task(name, "complete")));
        let grown = (peak_memory_kib(pid) - before) << 10;
        assert!(grown < 64 << 20, "the shim grew by {grown} bytes");
        assert_eq!(shims(&node), [shim], "it had all of them");
        let sizes: Vec<u64> = files(&node, &bounded)
            .iter()
            .map(|path| path.metadata().expect("it exists").len())
            .collect();
        assert!(
            sizes.len() == 3 && sizes.iter().all(|size| *size <= 1_000_000),
            "{sizes:?}"
        );
        // Every line is in a file or counted as dropped.
        let (mut there, mut dropped, mut last) = (0_u64, 0_u64, 0_u64);
        for path in files(&node, &kept).iter().rev() {
            let text = std::fs::read_to_string(path).expect("it is text");
            for line in text.lines() {
                if let Some((_, text)) = line.split_once(" stdout F line ") {
                    let number = text
                        .split(' ')
                        .next()
                        .and_then(|number| number.parse().ok())
                        .expect("a number");
                    assert!(number > last, "{line}");
                    (there, last) = (there + 1, number);
                } else if let Some((_, text)) = line.split_once(" stderr F wsw: ") {
                    let (number, rest) = text.split_once(' ').expect("it has words");
                    assert!(rest.ends_with(" dropped (log rate)"), "{line}");
                    dropped += number.parse::<u64>().expect("a number");
                }
            }
        }
        assert_eq!(
            there + dropped,
            lines,
            "{there} lines are there, {dropped} were reported as dropped"
        );
    }

    #[test]
    fn slow_followers_block_nobody() {
        const LINES: u64 = 60_000;
        // The daemon hides its descriptors from its own user.
        require!(Root);
        let node = Node::swarm();
        let descriptors = || {
            std::fs::read_dir(format!("/proc/{}/fd", node.pid()))
                .expect("it runs")
                .count()
        };
        let options = [
            "--restart-condition",
            "none",
            "--log-driver",
            "json-file",
            "--log-opt",
            "max-size=100m",
        ];
        // 12 MB exceed the buffers of sockets and pipes by far.
        flood(
            &node,
            "busy",
            &options,
            &[&LINES.to_string(), "15000", "150"],
        );
        let task = id(&node.wait_task("busy", "running"));
        let before = descriptors();
        let mut slow = follower(&node, &task);
        let mut gone = follower(&node, &task);
        gone.stdout
            .as_mut()
            .expect("it is piped")
            .read_exact(&mut [0; 6])
            .expect("it has lines");
        gone.kill().expect("it is a child process");
        gone.wait().expect("it is a child process");
        let freed = || {
            until(
                "the daemon to release the closed connections",
                || match descriptors() {
                    now if now <= before + 4 => Ok(()),
                    now => Err(format!("{before} descriptors before, {now} now")),
                },
            );
        };
        // More connections than may read concurrently, each dropped in the middle.
        for _ in 0..3 {
            drop(
                (0..50)
                    .map(|_| connection(&node, "busy"))
                    .collect::<Vec<_>>(),
            );
            freed();
        }
        // Neither the guest nor other followers wait for the slow one.
        let all = numbers(&node.wsw(&["service", "logs", "-f", "--raw", &task]).ok());
        assert!(
            all.iter().copied().eq(1..=LINES),
            "{} lines, the last is {:?}",
            all.len(),
            all.last()
        );
        node.wait_task("busy", "complete");
        assert!(
            slow.try_wait().expect("it is a child process").is_none(),
            "it waits to be read"
        );
        freed();
        let mut text = String::new();
        slow.stdout
            .take()
            .expect("it is piped")
            .read_to_string(&mut text)
            .expect("it is text");
        assert!(numbers(&text) == all, "it missed nothing");
        assert!(slow.wait().expect("it is a child process").success());
    }
}
