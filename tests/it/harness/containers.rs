//! Container images built from Debian's static busybox, and cleanup of a killed node's containers.
//!
//! Owns: the image `eon01/infinite` (`tail -f /dev/null`) as an OCI layout and in the older format
//! of `docker save`; finding and removing the containers of one node by the identifier in their
//! names.

use super::archive::{LAYER, Layout, OCI_CONFIG, gzip, saved, tar_of};
use super::leftovers::{kill, processes_below, remove_group};
use super::node::Node;
use super::registry::digest;
use super::wait::{until, until_value};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use tar::EntryType;

/// Busybox applets in the image.
const PROGRAMS: [&str; 17] = [
    "sh", "tail", "echo", "ls", "cat", "sleep", "httpd", "ps", "id", "true", "wget", "hostname",
    "env", "yes", "mount", "stat", "tty",
];
pub const INFINITE: &str = "eon01/infinite:latest";

/// Tar entry of a layer.
pub fn entry(name: &str, kind: EntryType, mode: u32, link: &str, content: &[u8]) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(content.len() as u64);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(1_700_000_000);
    if matches!(kind, EntryType::Block | EntryType::Char) {
        // Device numbers of the first disk and of `/dev/mem`.
        let (major, minor) = if kind == EntryType::Block {
            (8, 0)
        } else {
            (1, 1)
        };
        header
            .set_device_major(major)
            .and_then(|()| header.set_device_minor(minor))
            .expect("they fit");
    }
    let gnu = header.as_gnu_mut().expect("it is valid");
    gnu.name[..name.len()].copy_from_slice(name.as_bytes());
    gnu.linkname[..link.len()].copy_from_slice(link.as_bytes());
    header.set_cksum();
    let padding = vec![0; content.len().next_multiple_of(512) - content.len()];
    [header.as_bytes().as_slice(), content, &padding].concat()
}

/// CPU architecture as images name it.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Layer with a small root file system.
pub fn system() -> Vec<u8> {
    let busybox = ["/bin/busybox", "/usr/bin/busybox"]
        .iter()
        .find_map(|path| std::fs::read(path).ok())
        .expect("busybox-static is installed: run scripts/setup");
    let directory = |name: &str, mode| entry(name, EntryType::Directory, mode, "", b"");
    let file =
        |name: &str, mode, content: &[u8]| entry(name, EntryType::Regular, mode, "", content);
    let mut entries = vec![
        directory("bin/", 0o755),
        directory("etc/", 0o755),
        directory("tmp/", 0o1777),
        directory("www/", 0o755),
        file("bin/busybox", 0o755, &busybox),
    ];
    entries.extend(PROGRAMS.iter().map(|name| {
        entry(
            &format!("bin/{name}"),
            EntryType::Symlink,
            0o777,
            "busybox",
            b"",
        )
    }));
    entries.push(file(
        "etc/passwd",
        0o644,
        b"root:x:0:0:root:/root:/bin/sh\nweb:x:33:34::/www:/bin/sh\n",
    ));
    entries.push(file(
        "etc/group",
        0o644,
        b"root:x:0:\nweb:x:34:\nlogs:x:50:web\n",
    ));
    entries.push(file("www/index.html", 0o644, b"hello from a container\n"));
    tar_of(&entries)
}

/// Image configuration for these layers.
pub fn config(layers: &[Vec<u8>], settings: &Value) -> Value {
    let ids: Vec<_> = layers.iter().map(|layer| digest(layer)).collect();
    json!({"architecture": architecture(), "os": "linux", "config": settings, "rootfs": {"type": "layers", "diff_ids": ids}})
}

/// OCI layout with compressed layers.
pub fn layout(name: &str, layers: &[Vec<u8>], config: &Value) -> Vec<u8> {
    let packed: Vec<_> = layers.iter().map(|layer| gzip(layer)).collect();
    let mut layout = Layout::default();
    let manifest = layout.manifest(
        (OCI_CONFIG, config),
        &packed
            .iter()
            .map(|layer| (LAYER, layer.as_slice()))
            .collect::<Vec<_>>(),
    );
    layout.name(manifest, name);
    layout.tar()
}

/// Archive in the older format of `docker save`, with uncompressed layers.
pub fn docker_save(name: &str, layers: &[Vec<u8>], config: &Value) -> Vec<u8> {
    let names: Vec<_> = (0..layers.len())
        .map(|at| format!("{at}/layer.tar"))
        .collect();
    let text = config.to_string();
    let mut files = vec![("config.json", text.as_bytes())];
    files.extend(
        names
            .iter()
            .map(String::as_str)
            .zip(layers.iter().map(Vec::as_slice)),
    );
    saved(
        &json!([{"Config": "config.json", "RepoTags": [name], "Layers": names}]),
        &files,
    )
}

/// Writes the image `eon01/infinite` to a file.
pub fn infinite(directory: &Path) -> PathBuf {
    let layers = [system()];
    let settings =
        json!({"Cmd": ["tail", "-f", "/dev/null"], "Env": ["PATH=/bin"], "StopSignal": "SIGKILL"});
    let file = directory.join("infinite.tar");
    std::fs::write(
        &file,
        layout(INFINITE, &layers, &config(&layers, &settings)),
    )
    .expect("the directory is writable");
    file
}

/// Identifier in all names of a node's containers, derived from its data root.
fn digits(data_root: &Path) -> String {
    digest(data_root.as_os_str().as_encoded_bytes())
        .trim_start_matches("sha256:")
        .chars()
        .take(12)
        .collect()
}

/// Processes in the cgroups of a node's containers, without those that have exited and wait
/// for their parent, since the first process of a machine may be slow to reap them.
pub fn contained(data_root: &Path) -> Vec<i32> {
    let wanted = format!("/wsw/{}/oci/", digits(data_root));
    let numbers = std::fs::read_dir("/proc")
        .expect("procfs is there")
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let lives = |pid: &i32| {
        std::fs::read_to_string(format!("/proc/{pid}/status"))
            .is_ok_and(|status| !status.contains("\nState:\tZ"))
    };
    numbers
        .filter(|pid: &i32| {
            std::fs::read_to_string(format!("/proc/{pid}/cgroup"))
                .is_ok_and(|groups| groups.contains(&wanted))
                && lives(pid)
        })
        .collect()
}

/// Directories that newer versions of crun keep beside the states of containers.
const CRUNS_OWN: [&str; 2] = [".cache", ".empty-directory"];

/// Traces of a node's containers on the machine: processes, mounts, interfaces, cgroups and
/// runc's state. Empty after a complete cleanup.
pub fn traces(data_root: &Path, exec_root: &Path) -> Vec<String> {
    let id = digits(data_root);
    let mut found: Vec<_> = contained(data_root)
        .into_iter()
        .map(|pid| format!("process {pid}"))
        .collect();
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").expect("procfs is there");
    found.extend(
        mounts
            .lines()
            .filter_map(|line| line.split(' ').nth(4))
            .filter(|point| Path::new(point).starts_with(exec_root.join("oci")))
            .map(|point| format!("mount {point}")),
    );
    found.extend(
        groups(&id)
            .into_iter()
            .map(|group| format!("group {}", group.display())),
    );
    for directory in [
        exec_root.join("oci/b"),
        exec_root.join("oci/g"),
        exec_root.join("oci/n"),
        data_root.join("containers"),
        PathBuf::from(format!("/run/containerd/runc/wsw-{id}")),
    ] {
        found.extend(
            std::fs::read_dir(directory)
                .into_iter()
                .flatten()
                .flatten()
                .filter(|entry| !CRUNS_OWN.iter().any(|name| entry.file_name() == *name))
                .map(|entry| format!("{}", entry.path().display())),
        );
    }
    found
}

/// Waits until no trace of the node's containers is left.
#[track_caller]
pub fn wait_gone(node: &Node) {
    until("all traces of containers to go", || {
        match traces(node.data_root(), &node.directory().join("e")) {
            left if left.is_empty() => Ok(()),
            left => Err(format!("{left:?}")),
        }
    });
}

/// Starts a node in its own swarm with the image `eon01/infinite`.
pub fn node_with_image() -> Node {
    let node = Node::swarm();
    let loaded = node
        .wsw(&["load", "-i", &infinite(node.directory()).to_string_lossy()])
        .ok();
    assert_eq!(loaded, format!("Loaded image: {INFINITE}\n"));
    node
}

/// Starts a node with one container of `eon01/infinite` and returns the container's ID.
pub fn node_with_container(arguments: &[&str]) -> (Node, String) {
    let node = node_with_image();
    node.line_with(
        "service create --name box --restart-delay 0s",
        &[arguments, &["eon01/infinite"]],
    )
    .ok();
    let id = container_of(&node, "box");
    (node, id)
}

/// Waits for the container of a service and returns its ID.
#[track_caller]
pub fn container_of(node: &Node, service: &str) -> String {
    let filter = format!("name=^/{service}[.]");
    let ids = || {
        node.wsw(&["ps", "-q", "--no-trunc", "--filter", &filter])
            .ok()
    };
    let id = until_value("the container to run", ids, |ids| !ids.trim().is_empty());
    id.trim().to_owned()
}

/// containerd shims of a node that run tasks of this service.
pub fn shims_of(node: &Node, service: &str) -> Vec<i32> {
    let id = node.json(&format!("/services/{service}"))["ID"]
        .as_str()
        .unwrap_or_default()
        .to_owned();
    let words = |pid: i32| {
        std::fs::read(format!("/proc/{pid}/cmdline"))
            .map(|line| String::from_utf8_lossy(&line).replace('\0', " "))
            .unwrap_or_default()
    };
    let is_shim = |words: &str| {
        words.contains("-shim-")
            && words.contains(&format!("-id {id}"))
            && !words.ends_with("start ")
            && !words.ends_with("delete ")
    };
    processes_below(node.directory())
        .into_iter()
        .filter(|pid| is_shim(&words(*pid)))
        .collect()
}

/// Base cgroups of a node's containers, one for each mounted hierarchy.
pub fn group_bases(data_root: &Path) -> Vec<PathBuf> {
    let root = Path::new("/sys/fs/cgroup");
    let own = |base: PathBuf| base.join("wsw").join(digits(data_root));
    if root.join("cgroup.procs").exists() {
        return vec![own(root.to_owned())];
    }
    let hierarchies = std::fs::read_dir(root)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    hierarchies.map(|entry| own(entry.path())).collect()
}

/// Network interfaces of a node's containers: the ports of its bridge.
pub fn network(node: &Node) -> Vec<String> {
    let ports = std::fs::read_dir(bridge(node.data_root()).join("brif"))
        .into_iter()
        .flatten()
        .flatten();
    ports
        .map(|port| port.file_name().to_string_lossy().into_owned())
        .collect()
}

/// Bridge of the node in sysfs.
pub fn bridge(data_root: &Path) -> PathBuf {
    Path::new("/sys/class/net").join(format!(
        "wsw{}",
        digits(data_root).chars().take(8).collect::<String>()
    ))
}

/// Cgroups of a node's containers, innermost first.
fn groups(id: &str) -> Vec<PathBuf> {
    let root = Path::new("/sys/fs/cgroup");
    let below = |directory: &Path| {
        std::fs::read_dir(directory)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
            .filter(|path| path.is_dir())
            .collect::<Vec<_>>()
    };
    let bases = below(root)
        .into_iter()
        .chain([root.to_owned()])
        .map(|base| base.join("wsw").join(id).join("oci"))
        .filter(|base| base.is_dir());
    bases
        .flat_map(|base| below(&base).into_iter().chain([base]))
        .collect()
}

/// Kills and removes the containers of a killed node.
pub fn remove_containers(data_root: &Path) {
    if !rustix::process::geteuid().is_root() {
        return;
    }
    let id = digits(data_root);
    for pid in contained(data_root) {
        kill(pid, Signal::KILL);
    }
    for group in groups(&id) {
        remove_group(&group);
        if group.ends_with("oci") {
            let _ = group.parent().map(std::fs::remove_dir);
        }
    }
    let _ = std::fs::remove_dir_all(format!("/run/containerd/runc/wsw-{id}"));
    super::bridges::remove(data_root, &id);
}
