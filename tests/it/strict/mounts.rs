//! Mounts of Wasm tasks: binds, volumes and tmpfs, ownership of files, and restarts of the daemon.
//! The guest executes a list of file operations.

use crate::harness::{Node, Root, Setup, guest, module, require, until};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Creates a directory with this mode.
pub fn directory(node: &Node, name: &str, mode: u32) -> PathBuf {
    let path = node.directory().join(name);
    std::fs::create_dir_all(&path).expect("the directory is writable");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode))
        .expect("the directory is writable");
    path
}

pub fn create(node: &Node, name: &str, flags: &[&str], wasm: &Path, steps: &[&str]) {
    let wasm = wasm.to_string_lossy();
    node.line_with(
        &format!("service create -d --name {name} --restart-condition none"),
        &[flags, &[&wasm], steps],
    )
    .ok();
}

pub fn output_of(node: &Node, name: &str) -> String {
    node.wsw(&["service", "logs", "--raw", name]).out
}

/// Runs file operations in a guest to completion. Returns the result of each.
pub fn steps(node: &Node, name: &str, flags: &[&str], steps: &[&str]) -> Vec<String> {
    create(node, name, flags, &guest("files"), steps);
    node.wait_task(name, "complete");
    let lines: Vec<String> = output_of(node, name).lines().map(str::to_owned).collect();
    assert_eq!(lines.len(), steps.len(), "{lines:#?}");
    lines
}

/// Mount points below the node's directory.
fn mounted(node: &Node) -> Vec<String> {
    let table = std::fs::read_to_string("/proc/self/mountinfo").expect("procfs is there");
    let points = table
        .lines()
        .filter_map(|line| line.split(' ').nth(4))
        .filter(|point| Path::new(point).starts_with(node.directory()));
    points.map(str::to_owned).collect()
}

pub fn nothing_mounted(node: &Node) {
    until("nothing to be mounted", || match mounted(node) {
        points if points.is_empty() => Ok(()),
        points => Err(format!("{points:?}")),
    });
}

pub fn bind(source: &Path, rest: &str) -> String {
    format!("type=bind,source={},{rest}", source.display())
}

#[test]
fn binds_use_the_services_user() {
    require!(Root);
    let node = Node::swarm();
    for (name, user, uid) in [("zero", "0", 0), ("other", "1234:5", 1_234)] {
        // Only the owner has access. Without ID mapping the shim's user could not read the directory.
        let source = directory(&node, name, 0o700);
        std::os::unix::fs::chown(&source, Some(uid), None).expect("we are root");
        std::fs::write(source.join("in"), "from outside").expect("we are root");
        let flags = ["--user", user, "--mount", &bind(&source, "target=/data")];
        let lines = steps(
            &node,
            name,
            &flags,
            &[
                "read:/data/in",
                "write:/data/out:from inside",
                "mkdir:/data/sub",
                "write:/data/sub/x:y",
                "list:/data",
            ],
        );
        assert_eq!(lines[0], "read:/data/in = from outside");
        assert_eq!(lines[4], "list:/data = in out sub", "{lines:#?}");
        for file in ["out", "sub", "sub/x"] {
            assert_eq!(
                std::fs::metadata(source.join(file))
                    .expect("the guest made it")
                    .uid(),
                uid,
                "{name}: {file}"
            );
        }
        assert_eq!(
            std::fs::read_to_string(source.join("out")).expect("it exists"),
            "from inside"
        );
    }
    nothing_mounted(&node);
}

#[test]
fn read_only_mounts_reject_writes() {
    let node = Node::swarm();
    let source = directory(&node, "src", 0o777);
    std::fs::write(source.join("in"), "x").expect("the directory is writable");
    let flags = ["--mount", &bind(&source, "target=/data,readonly")];
    let lines = steps(
        &node,
        "ro",
        &flags,
        &[
            "read:/data/in",
            "write:/data/out:y",
            "append:/data/in:y",
            "rm:/data/in",
            "mkdir:/data/d",
            "rename:/data/in:/data/b",
        ],
    );
    assert_eq!(lines[0], "read:/data/in = x");
    assert!(
        lines[1..].iter().all(|line| line.contains(" ! ")),
        "{lines:#?}"
    );
    assert_eq!(
        std::fs::read_dir(&source)
            .expect("the directory is writable")
            .count(),
        1
    );
}

#[test]
fn full_file_systems_report_an_error() {
    require!(Root);
    let node = Node::swarm();
    let options = "type=volume,source=small,target=/vol,volume-opt=type=tmpfs,volume-opt=device=tmpfs,volume-opt=o=size=1m";
    let flags = [
        "--mount",
        "type=tmpfs,target=/tmp,tmpfs-size=1m,tmpfs-mode=700",
        "--mount",
        options,
    ];
    let all = [
        "fill:/tmp/x",
        "rm:/tmp/x",
        "write:/tmp/y:again",
        "fill:/vol/x",
        "read:/tmp/y",
    ];
    // A component's C library reports every stream error as "I/O error", a module's the kernel's
    // error.
    for (name, wasm, expected) in [
        ("full", guest("files"), "then "),
        ("old", module("files"), "then No space left on device"),
    ] {
        create(&node, name, &flags, &wasm, &all);
        node.wait_task(name, "complete");
        let lines: Vec<String> = output_of(&node, name).lines().map(str::to_owned).collect();
        for (line, path) in [(&lines[0], "/tmp/x"), (&lines[3], "/vol/x")] {
            let written = line
                .strip_prefix(&format!("fill:{path} = "))
                .and_then(|rest| rest.split(' ').next()?.parse::<u64>().ok());
            assert!(
                written.is_some_and(|bytes| (900_000..=1 << 20).contains(&bytes))
                    && line.contains(expected),
                "{line}"
            );
        }
        assert_eq!(lines[4], "read:/tmp/y = again");
    }
    // The component interface itself reports the reason.
    let flags = ["--mount", "type=tmpfs,target=/tmp,tmpfs-size=1m"];
    let line = &steps(&node, "reason", &flags, &["space:/tmp/x"])[0];
    assert!(line.contains("insufficient-space"), "{line}");
    nothing_mounted(&node);
}

#[test]
fn mounts_persist_over_a_daemon_restart() {
    require!(Root);
    let mut node = Node::swarm();
    let source = directory(&node, "src", 0o755);
    let flags = [
        "--replicas",
        "3",
        "--mount",
        &bind(&source, "target=/data"),
        "--mount",
        "source=vol,target=/vol",
        "--mount",
        "type=tmpfs,target=/tmp",
    ];
    create(&node, "held", &flags, &guest("files"), &["wait"]);
    let before = node.wait_running("held", 3);
    assert_eq!(mounted(&node).len(), 9, "{:?}", mounted(&node));
    node.kill();
    node.restart();
    assert_eq!(node.wait_running("held", 3), before);
    assert_eq!(mounted(&node).len(), 9);
    node.wsw(&["volume", "rm", "vol"]).failed();
    // A shim dies while the daemon is not running: its tasks' mounts are removed, and new ones
    // created.
    node.kill();
    let pid = before.values().next().copied().expect("there are three");
    crate::harness::kill(
        i32::try_from(pid).expect("a pid"),
        rustix::process::Signal::KILL,
    );
    node.restart();
    until("the dead tasks' mounts to go", || match mounted(&node) {
        points
            if points
                .iter()
                .all(|point| before.keys().all(|task| !point.contains(task.as_str()))) =>
        {
            Ok(())
        }
        points => Err(format!("{points:?}")),
    });
    node.wsw(&["swarm", "leave", "--force"]).ok();
    nothing_mounted(&node);
    assert!(source.is_dir() && node.data_root().join("volumes/vol/_data").is_dir());
}

#[test]
fn directories_work_for_modules_and_without_root() {
    let node = Node::swarm_with(Setup {
        ordinary_user: true,
        ..Setup::default()
    });
    let source = directory(&node, "src", 0o777);
    let flags = [
        "--mount",
        &bind(&source, "target=/data"),
        "--mount",
        "source=vol,target=/data/vol",
    ];
    create(
        &node,
        "old",
        &flags,
        &module("files"),
        &[
            "write:/data/a:1",
            "write:/data/vol/b:2",
            "read:/data/vol/b",
            "list:/data",
        ],
    );
    node.wait_task("old", "complete");
    assert!(
        output_of(&node, "old").contains("read:/data/vol/b = 2\n"),
        "{}",
        output_of(&node, "old")
    );
    assert_eq!(
        std::fs::read_to_string(source.join("a")).expect("it exists"),
        "1"
    );
    assert!(node.data_root().join("volumes/vol/_data/b").is_file());
    create(
        &node,
        "mem",
        &["--mount", "type=tmpfs,target=/tmp"],
        &guest("files"),
        &["list:/tmp"],
    );
    let task = node.wait_task("mem", "rejected");
    assert!(
        task["Status"]["Err"]
            .as_str()
            .unwrap_or_default()
            .contains("does not run as root"),
        "{task:#}"
    );
}

/// On file systems without ID mapping, such as ramfs, files keep their owners, and tasks have the
/// access of other users.
#[test]
fn works_without_id_mapping() {
    require!(Root);
    let node = Node::swarm();
    let ram = directory(&node, "ram", 0o755);
    rustix::mount::mount(
        "none",
        &ram,
        "ramfs",
        rustix::mount::MountFlags::empty(),
        None,
    )
    .expect("the kernel has ramfs");
    let [open, readable, closed, fresh] = [
        ("ram/open", 0o777),
        ("ram/readable", 0o755),
        ("ram/closed", 0o700),
        ("ram/fresh", 0o700),
    ]
    .map(|(name, mode)| directory(&node, name, mode));
    std::fs::write(readable.join("f"), "text").expect("the directory is writable");
    let flags = [
        "--mount",
        &bind(&open, "target=/open"),
        "--mount",
        &bind(&readable, "target=/readable"),
    ];
    let lines = steps(
        &node,
        "reader",
        &flags,
        &[
            "read:/readable/f",
            "write:/readable/g:no",
            "write:/open/g:yes",
        ],
    );
    assert_eq!(lines[0], "read:/readable/f = text");
    assert!(lines[1].contains("Permission denied"), "{lines:#?}");
    assert_eq!(lines[2], "write:/open/g:yes = done");
    let shim = std::fs::metadata(open.join("g"))
        .expect("it was written")
        .uid();
    assert!(
        shim != 0,
        "a file belongs to who wrote it, which is not root"
    );
    // The user who can write gets a new volume.
    let options = format!(
        "source=vv,target=/v,volume-opt=type=none,volume-opt=o=bind,volume-opt=device={}",
        fresh.display()
    );
    assert_eq!(
        steps(
            &node,
            "owner",
            &["--user", "1000", "--mount", &options],
            &["write:/v/x:mine"]
        )[0],
        "write:/v/x:mine = done"
    );
    assert_eq!(std::fs::metadata(&fresh).expect("it exists").uid(), shim);
    create(
        &node,
        "closed",
        &["--user", "1000", "--mount", &bind(&closed, "target=/a")],
        &guest("files"),
        &["list:/a"],
    );
    let why = node.wait_task("closed", "rejected")["Status"]["Err"]
        .as_str()
        .unwrap_or_default()
        .to_owned();
    let path = closed.display();
    let expected = format!(
        "bind source {path} belongs to 0:0 (mode 0700): Wasm runs as user {shim}, which cannot read and enter it; run: chown {shim} {path}"
    );
    assert!(why.contains(&expected), "{why}");
}
