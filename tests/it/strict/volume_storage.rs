//! Volumes on a block device or an NFS server.

use crate::harness::containers::{INFINITE, node_with_image};
use crate::harness::{Net, Node, Prerequisite, Root, Workload, require, run, until, until_value};
use std::path::{Path, PathBuf};
use std::process::Command;

fn command(line: &str) -> String {
    run(Command::new("sh").args(["-c", line])).ok()
}

/// A loop device with an empty ext4.
struct Device(String);

impl Device {
    fn new(directory: &Path, size: &str) -> Self {
        let file = directory.join("disk").display().to_string();
        let made = command(&format!(
            "mkfs.ext4 -q {file} {size} >&2 && losetup -f --show {file}"
        ));
        Self(made.trim().to_owned())
    }

    fn mount_option(&self) -> String {
        format!(
            "source=disk,volume-opt=type=ext4,volume-opt=device={},volume-opt=o=noatime",
            self.0
        )
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        let _ = Command::new("losetup").args(["-d", &self.0]).status();
    }
}

fn nothing_mounted(node: &Node) {
    let volumes = node.data_root().join("volumes").display().to_string();
    let table = || std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    until_value("the unmount", table, |table| !table.contains(&volumes));
}

fn remove_volume(node: &Node, name: &str) {
    until("the volume's removal", || {
        match node.wsw(&["volume", "rm", name]) {
            run if run.code == 0 => Ok(()),
            run => Err(run.err),
        }
    });
}

/// Runs a service on a volume twice, and removes the volume in between.
fn data_outlasts_the_volume(workload: Workload, mount: &str, mut node: Node) {
    workload.load([&node]);
    for starts in 1..=2 {
        workload.create(&node, "db", mount, &[]);
        node.wait_starts("disk", starts);
        node.wait_claims("{{.Name}}", "");
        node.terminate();
        node.restart();
        node.wait_running("db", 1);
        node.line("service rm db").ok();
        nothing_mounted(&node);
        remove_volume(&node, "disk");
    }
}

#[test]
fn tasks_of_both_kinds_use_a_block_device() {
    require!(Root, Prerequisite::Program("mkfs.ext4"));
    for workload in [Workload::Container, Workload::Wasm] {
        let directory = tempfile::tempdir().unwrap();
        let device = Device::new(directory.path(), "16m");
        data_outlasts_the_volume(workload, &device.mount_option(), Node::swarm());
    }
}

#[test]
fn new_options_replace_those_of_an_unused_volume() {
    require!(Root, Prerequisite::Program("mkfs.ext4"));
    let node = node_with_image();
    let device = Device::new(node.directory(), "16m");
    let create = |name: &str, device: &str| {
        node.line(&format!(
            "volume create -o type=ext4 -o device={device} -o o=errors=continue {name}"
        ))
    };
    create("disk", "/dev/nosuch").ok();
    let refused = node
        .line(&format!("run --rm -v disk:/data {INFINITE} true"))
        .failed();
    assert!(
        refused.contains("cannot mount /dev/nosuch as ext4"),
        "{refused}"
    );
    assert!(
        !refused.contains("errors="),
        "options may contain a password"
    );

    create("disk", &device.0).ok();
    node.line(&format!(
        "run --name once -v disk:/data {INFINITE} busybox touch /data/file"
    ))
    .ok();
    nothing_mounted(&node);
    let copy = node.directory().join("copy");
    node.line(&format!("cp once:/data/file {}", copy.display()))
        .ok();
    node.line(&format!("run -d --name user -v disk:/data {INFINITE}"))
        .ok();
    let refused = create("disk", "/dev/other").failed();
    assert!(refused.contains("in use with other options"), "{refused}");
    node.line("rm -f user once").ok();
    remove_volume(&node, "disk");

    node.line(&format!(
        "run --rm -v plain:/data {INFINITE} busybox touch /data/file"
    ))
    .ok();
    let refused = create("plain", &device.0).failed();
    assert!(refused.contains("has files on this node"), "{refused}");
}

/// A frozen file system: writes to it block, as those to a dead server do.
struct Frozen(PathBuf);

impl Frozen {
    fn thaw(&self) {
        let _ = Command::new("fsfreeze").arg("-u").arg(&self.0).output();
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        self.thaw();
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

#[test]
fn blocked_mount_delays_only_its_own_tasks() {
    require!(
        Root,
        Prerequisite::Program("mkfs.ext4"),
        Prerequisite::Program("fsfreeze")
    );
    let directory = tempfile::tempdir().unwrap();
    let node = Node::swarm();
    Workload::Wasm.load([&node]);
    let outer = Device::new(directory.path(), "48m");
    let below = directory.path().join("below");
    command(&format!(
        "mkdir {0} && mount {1} {0}",
        below.display(),
        outer.0
    ));
    let inner = Device::new(&below, "16m");
    let frozen = Frozen(below);
    command(&format!("fsfreeze -f {}", frozen.0.display()));

    Workload::Wasm.create(&node, "blocked", &inner.mount_option(), &[]);
    node.wait_reason("blocked", "waiting for the server or device of volume disk");
    Workload::Wasm.create(&node, "other", "source=plain", &[]);
    node.wait_starts("plain", 1);
    assert_eq!(node.line("volume ls -q").ok(), "disk\nplain\n");
    node.line("system df").ok();

    frozen.thaw();
    node.wait_starts("disk", 1);
    assert_eq!(node.tasks("blocked").len(), 1, "the task has waited");
    node.line("service rm blocked other").ok();
    nothing_mounted(&node);
}

/// Makes the kernel serve the directory `$0` by NFS 4 in this network namespace. The lines for
/// `/proc/net/rpc` are the answers that `rpc.mountd` would give: the client, its export, and the root.
/// The server ends when `$0.control` is unmounted.
const NFS_SERVER: &str = r"set -e
    mkdir $0 $0.control
    mount -t nfsd nfsd $0.control
    cd /proc/net/rpc
    echo nfsd 127.0.0.1 2147483647 all >auth.unix.ip/channel
    echo all $0 2147483647 9218 0 0 0 >nfsd.export/channel
    printf '%s\n' 'all 1 \x00000000 2147483647 '$0 >nfsd.fh/channel
    cd $0.control
    echo -3 +4 >versions
    echo 10 >nfsv4gracetime
    echo tcp 2049 >portlist
    echo 2 >threads";

#[test]
fn nfs_server_that_is_silent_delays_only_its_own_tasks() {
    let known = std::fs::read_to_string("/proc/filesystems").unwrap();
    let has_both = known.contains("\tnfs4\n") && known.contains("\tnfsd\n");
    require!(Root, Prerequisite::Feature("nfs", has_both));
    let net = Net::of(1);
    let directory = tempfile::tempdir().unwrap();
    let export = directory.path().join("export");
    let shell =
        |script: &str| run(net.hosts[0].enter().args(["sh", "-c", script]).arg(&export)).ok();
    shell(NFS_SERVER);
    let mount =
        "source=disk,volume-opt=type=nfs,volume-opt=device=localhost:/,volume-opt=o=vers=4.2";
    let node = net.node(0, &[]);
    node.line("swarm init").ok();
    Workload::Wasm.load([&node]);
    Workload::Container.load([&node]);

    shell(
        "nft 'table ip silent { chain in { type filter hook input priority 0; tcp dport 2049 drop; }; }'",
    );
    Workload::Container.create(&node, "first", mount, &[]);
    node.wait_reason("first", "waiting for the server or device of volume disk");
    Workload::Wasm.create(&node, "other", "source=plain", &[]);
    node.wait_starts("plain", 1);
    node.line("system df").ok();

    shell("nft delete table ip silent");
    node.wait_starts("disk", 1);
    // NFS has no ID-mapped mounts, so a guest writes as the user of its shim.
    shell("chmod 666 $0/starts");
    Workload::Wasm.create(&node, "second", mount, &[]);
    node.wait_starts("disk", 2);
    node.line("service rm first second other").ok();
    nothing_mounted(&node);
    remove_volume(&node, "disk");
    assert_eq!(std::fs::read(export.join("starts")).unwrap(), b"xx");
    shell("echo 0 >$0.control/threads && umount $0.control");
}
