//! Resource limits of containers in cgroups of both versions: in force, displayed, and kept
//! over a crash of the daemon.

use crate::harness::containers::{container_of, group_bases, infinite, node_with_image, wait_gone};
use crate::harness::{self, Node, Prerequisite, Root, Setup, guest, require, until, until_value};
use std::path::{Path, PathBuf};

/// File names in both versions, and the content of each.
const FORCED: [([&str; 2], [&str; 2]); 3] = [
    (
        ["memory.max", "memory.limit_in_bytes"],
        ["50331648", "50331648"],
    ),
    (["cpu.max", "cpu.cfs_quota_us"], ["25000 100000", "25000"]),
    (["pids.max", "pids.max"], ["30", "30"]),
];
const LIMITS: [&str; 6] = [
    "--limit-memory",
    "48m",
    "--limit-cpu",
    "0.25",
    "--limit-pids",
    "30",
];

/// Name of the cgroups of a task's container: its full id.
fn group_name(node: &Node, service: &str) -> String {
    let short = container_of(node, service);
    let found = node.json(&format!("/containers/{short}/json"));
    found["Id"].as_str().expect("it runs").to_owned()
}

/// Cgroups of a task's container, one per hierarchy.
fn groups(node: &Node, service: &str) -> Vec<PathBuf> {
    let name = group_name(node, service);
    group_bases(node.data_root())
        .into_iter()
        .map(|base| base.join("oci").join(&name))
        .filter(|group| group.is_dir())
        .collect()
}

/// Contents of these files in the container's groups, from the hierarchies that have them.
fn read(groups: &[PathBuf], names: &[&str]) -> Vec<String> {
    let files = groups
        .iter()
        .flat_map(|group| names.iter().map(|name| group.join(name)));
    files
        .filter_map(|file| std::fs::read_to_string(file).ok())
        .map(|text| text.trim().to_owned())
        .collect()
}

/// Processes in groups that have children. Version 2 must have none, or the kernel applies no
/// limits.
fn processes_of_parents(groups: &[PathBuf]) -> Vec<String> {
    let parents = groups.iter().flat_map(|group| {
        group
            .ancestors()
            .skip(1)
            .take(3)
            .map(Path::to_owned)
            .collect::<Vec<_>>()
    });
    parents
        .filter_map(|parent| std::fs::read_to_string(parent.join("cgroup.procs")).ok())
        .filter(|text| !text.is_empty())
        .collect()
}

#[test]
fn limits_are_in_force_and_displayed() {
    require!(Root);
    let mut node = node_with_image();
    let reserved = ["--reserve-memory", "16m", "--reserve-cpu", "0.1"];
    // Endless computation, which must be limited to a quarter of a CPU.
    let busy = ["eon01/infinite", "sh", "-c", "while true; do :; done"];
    node.line_with(
        "service create --name busy",
        &[&LIMITS[..], &reserved, &busy],
    )
    .ok();
    let groups = groups(&node, "busy");
    assert!(!groups.is_empty());
    let check = || {
        for (names, values) in &FORCED {
            let found = read(&groups, names);
            assert!(
                found.iter().any(|found| values.contains(&found.as_str())),
                "{names:?}: {found:?}"
            );
        }
    };
    check();
    until("the CPU to be throttled", || {
        let text = read(&groups, &["cpu.stat"]).join("\n");
        let held = text
            .lines()
            .find_map(|line| line.strip_prefix("nr_throttled ")?.parse::<u64>().ok());
        if held.is_some_and(|count| count > 3) {
            Ok(())
        } else {
            Err(text)
        }
    });
    let stats = node
        .wsw(&[
            "stats",
            "--no-stream",
            "--format",
            "{{.MemUsage}} {{.PIDs}}",
        ])
        .ok();
    assert!(
        stats.contains("/ 48MiB") && stats.trim().ends_with(" 1"),
        "{stats}"
    );
    assert_eq!(processes_of_parents(&groups), Vec::<String>::new());
    // Commands of `exec` run in the same cgroups.
    let id = node.wsw(&["ps", "-q", "--no-trunc"]).ok().trim().to_owned();
    node.wsw(&["exec", "-d", &id, "sleep", "600"]).ok();
    until_value(
        "the command to be in all of them",
        || read(&groups, &["cgroup.procs"]),
        |pids| pids.iter().all(|pids| pids.lines().count() == 2),
    );
    node.kill();
    node.restart();
    node.wait_running("busy", 1);
    check();
    node.wsw(&["service", "rm", "busy"]).ok();
    wait_gone(&node);
    assert!(groups.iter().all(|group| !group.exists()));
}

#[test]
fn exhausting_memory_ends_only_the_command() {
    require!(Root);
    let node = node_with_image();
    node.line_with(
        "service create --name box",
        &[&LIMITS[..], &["eon01/infinite"]],
    )
    .ok();
    let before = node.running("box");
    let id = node.wsw(&["ps", "-q", "--no-trunc"]).ok().trim().to_owned();
    // The container's first process is small, so the kernel kills the growing one.
    let run = node.wsw(&["exec", &id, "sh", "-c", "x=x; while true; do x=$x$x; done"]);
    assert_eq!(run.code, 137, "{run}");
    assert_eq!(node.running("box"), before);
    node.wsw(&["service", "rm", "box"]).ok();
    wait_gone(&node);
}

/// Daemon in a cgroup of version 2 that looks like the root but has processes in it, as in a
/// container.
struct NestedDaemon {
    node: Node,
    group: GroupCleanup,
}

/// Cgroup that is removed after the node.
struct GroupCleanup(PathBuf);

impl Drop for GroupCleanup {
    fn drop(&mut self) {
        below(&self.0)
            .iter()
            .rev()
            .for_each(|group| harness::remove_group(group));
    }
}

/// A cgroup and its descendants, outer ones first.
fn below(group: &Path) -> Vec<PathBuf> {
    let inner = std::fs::read_dir(group)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.is_dir());
    std::iter::once(group.to_owned())
        .chain(inner.flat_map(|inner| below(&inner)))
        .collect()
}

/// Cgroup v2 without those of version 1 beside them.
fn unified_cgroups() -> Prerequisite<'static> {
    let mounted = Path::new("/sys/fs/cgroup/cgroup.controllers").is_file();
    Prerequisite::Feature("cgroup2", mounted)
}

impl NestedDaemon {
    /// The group's parent gives it these controllers.
    fn start(controllers: &str) -> Self {
        let root = Path::new("/sys/fs/cgroup");
        // Concurrent tests have different controllers.
        let suffix = controllers.replace(' ', "");
        let outer = root.join(format!("wswt-{}{suffix}", std::process::id()));
        let group = outer.join("box");
        std::fs::create_dir_all(&group).expect("groups can be made");
        for (group, controllers) in [(root, "+cpu +memory +pids"), (&outer, controllers)] {
            std::fs::write(group.join("cgroup.subtree_control"), controllers)
                .expect("the root has them");
        }
        let inner = "mount --make-rprivate / && umount /sys/fs/cgroup && mount -t cgroup2 cgroup2 /sys/fs/cgroup && \"$@\"";
        let script = format!(
            "echo 0 >{}/cgroup.procs && exec unshare --mount --cgroup sh -c '{inner}; exit $?' sh \"$@\"",
            group.display()
        );
        let node = Node::swarm_with(Setup {
            prefix: ["sh", "-c", &script, "sh"].map(str::to_owned).to_vec(),
            ..Setup::default()
        });
        node.wsw(&["load", "-i", &infinite(node.directory()).to_string_lossy()])
            .ok();
        Self {
            node,
            group: GroupCleanup(outer),
        }
    }
}

#[test]
fn a_daemon_works_inside_a_container() {
    require!(Root, unified_cgroups());
    let NestedDaemon { node, group } = NestedDaemon::start("+cpu +memory +pids");
    node.line_with(
        "service create --name box",
        &[&LIMITS[..], &["eon01/infinite"]],
    )
    .ok();
    node.line(&format!(
        "service create --name ticks --limit-memory 64m {}",
        guest("tick").display()
    ))
    .ok();
    let name = group_name(&node, "box");
    let all = below(&group.0);
    let container: Vec<_> = all
        .iter()
        .filter(|group| group.ends_with(&name))
        .cloned()
        .collect();
    for (names, values) in &FORCED {
        assert_eq!(read(&container, &names[..1]), [values[0]], "{names:?}");
    }
    let shim = all
        .iter()
        .find(|group| {
            group
                .file_name()
                .is_some_and(|name| name.to_string_lossy().starts_with("shim-"))
        })
        .expect("a shim's group");
    until("the limit of the Wasm shim", || {
        match read(std::slice::from_ref(shim), &["memory.max"]).as_slice() {
            [limit] if limit != "max" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    // The shell that started the daemon is beside it.
    assert!(
        read(&[group.0.join("box/init")], &["cgroup.procs"])[0]
            .lines()
            .count()
            >= 2
    );
    for parent in all.iter().filter(|group| below(group).len() > 1) {
        assert_eq!(
            read(std::slice::from_ref(parent), &["cgroup.procs"]),
            [""],
            "{}",
            parent.display()
        );
    }
    node.wsw(&["service", "rm", "box", "ticks"]).ok();
    until("the container's group to go", || {
        if container[0].exists() {
            Err(String::new())
        } else {
            Ok(())
        }
    });
}

#[test]
fn missing_controllers_are_reported() {
    require!(Root, unified_cgroups());
    let NestedDaemon {
        node,
        group: _group,
    } = NestedDaemon::start("-cpu -memory -pids");
    let shown = node.wsw(&["node", "inspect", "self", "--pretty"]).ok();
    assert!(!shown.contains(", cgroup"), "{shown}");
    assert_eq!(node.json("/info")["PidsLimit"], false);
    node.line_with(
        "service create -d --name box",
        &[&LIMITS[..], &["eon01/infinite"]],
    )
    .ok();
    let why = || node.line("service why box").ok();
    until_value("the reason", why, |why| why.contains("lacks memory limits"));
    node.line(&format!(
        "service create --name ticks {}",
        guest("tick").display()
    ))
    .ok();
}
