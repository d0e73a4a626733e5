//! Misbehaving containers and machines: ignored signals, too many processes, full disks, crash
//! loops and a broken runtime. Requires root.

use crate::harness::containers::{INFINITE, contained, infinite, node_with_image, wait_gone};
use crate::harness::{Node, Root, Setup, SmallDisk, guest, require, stays, until, until_value};
use serde_json::Value;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

/// Time to watch for events that must not happen.
const QUIET_PERIOD: Duration = Duration::from_secs(1);

fn code(task: &Value) -> Option<i64> {
    task["Status"]["ContainerStatus"]["ExitCode"].as_i64()
}

fn error_of(task: &Value) -> &str {
    task["Status"]["Err"].as_str().unwrap_or_default()
}

#[test]
fn ignoring_the_stop_signal_leads_to_sigkill() {
    require!(Root);
    let node = node_with_image();
    // The second one has time to exit on a busy machine.
    for (name, trap, grace, ends) in [
        ("deaf", "trap '' TERM", "700ms", 137),
        ("polite", "trap 'exit 7' TERM", "10s", 7),
    ] {
        let script = format!("{trap}; echo listens; while true; do sleep 0.05; done");
        let flags = [
            "--stop-signal",
            "TERM",
            "--stop-grace-period",
            grace,
            "--name",
            name,
            "eon01/infinite",
            "sh",
            "-c",
            &script,
        ];
        node.line_with("service create", &[&flags[..]]).ok();
        until("the trap to be set", || {
            match node.wsw(&["service", "logs", "--raw", name]).ok() {
                logs if logs.contains("listens") => Ok(()),
                logs => Err(logs),
            }
        });
        node.wsw(&["service", "update", "-d", "--force", name]).ok();
        let task = node.wait_task(name, "shutdown");
        assert_eq!(code(&task), Some(ends), "{name}: {task}");
        node.wait_running(name, 1);
    }
    node.wsw(&["service", "rm", "deaf", "polite"]).ok();
    wait_gone(&node);
}

#[test]
fn the_process_limit_is_enforced() {
    require!(Root);
    let node = node_with_image();
    // The process that exceeds the limit fails to start others; existing ones remain.
    let script = "(while true; do sleep 1000 & done); echo full; exec sleep 1000";
    node.wsw(&[
        "service",
        "create",
        "--name",
        "many",
        "--limit-pids",
        "20",
        "eon01/infinite",
        "sh",
        "-c",
        script,
    ])
    .ok();
    until("the limit to be reached", || {
        match node.wsw(&["service", "logs", "--raw", "many"]) {
            logs if logs.err.contains("can't fork") && logs.out.contains("full") => Ok(()),
            logs => Err(logs.to_string()),
        }
    });
    let before = node.running("many");
    stays(
        "no more than its limit",
        QUIET_PERIOD,
        || match contained(node.data_root()).len() {
            count if (2..=20).contains(&count) => Ok(()),
            count => Err(format!("{count} processes")),
        },
    );
    // Other containers can still start processes.
    node.line("service create --name other --replicas 3 eon01/infinite")
        .ok();
    assert_eq!(node.running("many"), before);
    node.wsw(&["service", "rm", "many", "other"]).ok();
    wait_gone(&node);
}

#[test]
fn crash_loops_follow_the_restart_policy() {
    require!(Root);
    let node = node_with_image();
    let policy = [
        "--restart-condition",
        "any",
        "--restart-delay",
        "400ms",
        "--restart-max-attempts",
        "3",
    ];
    node.line_with(
        "service create -d --name brief",
        &[&policy[..], &["eon01/infinite", "sh", "-c", "exit 3"]],
    )
    .ok();
    let all_failed = || {
        let tasks = node.tasks("brief");
        let failed = tasks
            .iter()
            .filter(|task| task["Status"]["State"] == "failed" && code(task) == Some(3))
            .count();
        if (tasks.len(), failed) == (4, 4) {
            Ok(tasks)
        } else {
            Err(format!("{failed} of {} have failed", tasks.len()))
        }
    };
    let tasks = until("three further attempts", all_failed);
    stays("no fifth", QUIET_PERIOD, || all_failed().map(drop));
    let mut ends = tasks
        .iter()
        .map(|task| {
            task["Status"]["Timestamp"]
                .as_str()
                .unwrap_or_default()
                .to_owned()
        })
        .collect::<Vec<_>>();
    ends.sort();
    let at = |text: &str| {
        time::OffsetDateTime::parse(text, &time::format_description::well_known::Rfc3339)
            .expect("it is a time")
    };
    for pair in ends.windows(2) {
        assert!(
            at(&pair[1]) - at(&pair[0]) >= Duration::from_millis(390),
            "the delay lies between two ends: {ends:?}"
        );
    }
}

fn program(directory: &Path, name: &str, text: &str) {
    let (file, new) = (directory.join(name), directory.join(format!("{name}.new")));
    std::fs::write(&new, format!("#!/bin/sh\n{text}\n")).expect("the directory is writable");
    std::fs::set_permissions(&new, PermissionsExt::from_mode(0o755)).expect("the file is writable");
    std::fs::rename(new, file).expect("the directory is writable");
}

#[test]
fn missing_cgroups_are_reported() {
    require!(Root);
    let hidden =
        "mount --make-rprivate / && umount --recursive --lazy /sys/fs/cgroup && exec \"$@\"";
    let prefix = ["unshare", "--mount", "sh", "-c", hidden, "sh"]
        .map(str::to_owned)
        .to_vec();
    let node = Node::swarm_with(Setup {
        prefix,
        ..Setup::default()
    });
    let shown = node.wsw(&["node", "inspect", "self", "--pretty"]).ok();
    assert!(
        shown.contains("wsw.containers=none: no cgroups are mounted at /sys/fs/cgroup"),
        "{shown}"
    );
    node.wsw(&["load", "-i", &infinite(node.directory()).to_string_lossy()])
        .ok();
    node.wsw(&["service", "create", "-d", "--name", "box", "eon01/infinite"])
        .ok();
    until("the scheduler's reason", || {
        match node.tasks("box").first() {
            Some(task) if error_of(task).contains("unsupported platform on 1 node") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    node.line(&format!(
        "service create --name ticks {}",
        guest("tick").display()
    ))
    .ok();
}

#[test]
fn missing_firewall_tools_are_reported() {
    require!(Root);
    // A device file does not count as a program.
    let hidden = "for file in $(which -a nft iptables); do mount --bind /dev/null $file || exit; done; exec \"$@\"";
    let prefix = ["unshare", "--mount", "sh", "-c", hidden, "sh"]
        .map(str::to_owned)
        .to_vec();
    let node = Node::start_with(Setup {
        prefix,
        ..Setup::default()
    });
    let info = node.wsw(&["info"]);
    assert!(
        info.code == 0
            && info.err.contains(
                "WARNING: containers cannot reach other machines: neither nft nor iptables is installed"
            ),
        "{info}"
    );
}

mod long {
    use super::*;

    #[test]
    fn an_image_too_large_leaves_no_files() {
        require!(Root);
        let disk = SmallDisk::mount();
        let node = Node::swarm_with(Setup {
            data_root: Some(disk.path().join("d")),
            ..Setup::default()
        });
        node.wsw(&["load", "-i", &infinite(node.directory()).to_string_lossy()])
            .ok();
        // Room for the node's own records, but not for the layer.
        let filler = disk.fill();
        let length = std::fs::metadata(&filler)
            .expect("the directory is writable")
            .len();
        std::fs::OpenOptions::new()
            .write(true)
            .open(&filler)
            .and_then(|file| file.set_len(length - (900 << 10)))
            .expect("the directory is writable");
        node.line("service create -d --name box --restart-condition none eon01/infinite")
            .ok();
        let task = node.wait_task("box", "rejected");
        assert!(
            error_of(&task)
                .to_lowercase()
                .contains("no space left on device"),
            "{task}"
        );
        let left = std::fs::read_dir(node.data_root().join("images/layers"))
            .expect("it exists")
            .flatten()
            .map(|entry| entry.path())
            .collect::<Vec<_>>();
        assert!(left.is_empty(), "nothing half unpacked stays: {left:?}");
        std::fs::remove_file(filler).expect("the directory is writable");
        node.wsw(&["service", "create", "--name", "again", "eon01/infinite"])
            .ok();
        assert_eq!(node.running("again").len(), 1);
    }

    #[test]
    fn a_broken_runtime_fails_only_new_tasks() {
        require!(Root);
        let directory = tempfile::tempdir().expect("there is room for a directory");
        let works = r#"exec /usr/sbin/runc "$@""#;
        program(
            directory.path(),
            "crun",
            "echo not on this machine >&2; exit 1",
        );
        program(directory.path(), "runc", works);
        let path = format!(
            "{}:/usr/sbin:/usr/bin:/sbin:/bin",
            directory.path().display()
        );
        let node = Node::swarm_with(Setup {
            env: vec![("PATH".into(), path)],
            ..Setup::default()
        });
        node.wsw(&["load", "-i", &infinite(node.directory()).to_string_lossy()])
            .ok();
        node.line("service create --name kept --replicas 2 eon01/infinite")
            .ok();
        let before = node.running("kept");
        let announces = |is_broken: bool| {
            let shown = || node.line("node inspect self").ok();
            until_value("the lack of a runtime to change", shown, |it| {
                it.contains("wsw.lacks.runtime") == is_broken
            });
        };
        // The runtime's output goes to the shim, which reports the exit status.
        for (name, text, expected) in [
            (
                "loud",
                "echo this one is broken >&2; exit 5",
                "runc did not terminate successfully: exit status 5",
            ),
            (
                "killed",
                "kill -9 $$",
                "runc did not terminate successfully",
            ),
        ] {
            // A node that lacks its runtime gets no task.
            program(directory.path(), "runc", works);
            announces(false);
            program(directory.path(), "runc", text);
            node.line(&format!(
                "service create -d --restart-condition none --name {name} {INFINITE}"
            ))
            .ok();
            let task = node.wait_task(name, "failed");
            assert!(
                error_of(&task).contains(expected) && code(&task) == Some(128),
                "{name}: {task}"
            );
            announces(true);
            let why = node.line(&format!("service why {name}")).to_string();
            assert!(
                why.contains("wsw doctor") && !why.contains("service update"),
                "{why}"
            );
        }
        assert_eq!(node.running("kept"), before);
        node.line(&format!(
            "service create --name ticks {}",
            guest("tick").display()
        ))
        .ok();
        // Containers whose removal failed are removed once the runtime works again.
        node.wsw(&["service", "rm", "loud", "killed", "kept"]).ok();
        program(directory.path(), "runc", works);
        announces(false);
        node.wsw(&["service", "create", "--name", "again", "eon01/infinite"])
            .ok();
        node.wsw(&["service", "rm", "again"]).ok();
        wait_gone(&node);
    }
}

mod strict {
    use super::*;

    #[test]
    fn a_full_disk_affects_only_the_container() {
        require!(Root);
        let disk = SmallDisk::mount();
        let node = Node::swarm_with(Setup {
            data_root: Some(disk.path().join("d")),
            ..Setup::default()
        });
        node.wsw(&["load", "-i", &infinite(node.directory()).to_string_lossy()])
            .ok();
        node.wsw(&["service", "create", "--name", "other", "eon01/infinite"])
            .ok();
        let before = node.running("other");
        // The container fills its root file system, which is the node's disk, and then a mount of its
        // own.
        let script = "dd if=/dev/zero of=/big bs=65536 && exit 1; rm /big; dd if=/dev/zero of=/own/big bs=65536 && exit 2; test $(stat -c %s /own/big) = 1048576 || exit 3; exit 40";
        let own = [
            "--mount",
            "type=tmpfs,target=/own,tmpfs-size=1m",
            "--restart-condition",
            "none",
            "--name",
            "greedy",
        ];
        node.line_with(
            "service create -d",
            &[&own[..], &["eon01/infinite", "sh", "-c", script]],
        )
        .ok();
        let task = node.wait_task("greedy", "failed");
        assert_eq!(code(&task), Some(40), "{task}");
        assert_eq!(node.running("other"), before);
        until("the node to take writes again", || {
            match node.wsw(&["service", "scale", "-d", "other=3"]) {
                run if run.code == 0 => Ok(()),
                run => Err(run.to_string()),
            }
        });
        node.wait_running("other", 3);
    }
}
