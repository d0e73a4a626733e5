//! Volume plugins, with `rclone serve docker` beside the daemon and as a managed plugin. Requires root.

use crate::harness::{
    Cluster, Follow, Node, Prerequisite, Registry, Root, WSW, Workload, newest_docker, require,
    run, run_with_input, until_value,
};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn require_rclone() -> [Prerequisite<'static>; 3] {
    let device = Prerequisite::Feature("fuse", fs::File::open("/dev/fuse").is_ok());
    [
        Prerequisite::Program("rclone"),
        Prerequisite::Program("fusermount3"),
        device,
    ]
}

/// Directory of a node that rclone serves as a volume.
fn remote(node: &Node) -> PathBuf {
    let remote = node.directory().join("remote");
    fs::create_dir_all(&remote).unwrap();
    remote
}

fn wait_file(path: &Path, content: &str) {
    until_value(
        "the file",
        || fs::read_to_string(path).unwrap_or_default(),
        |found| found == content,
    );
}

fn task_runs_where_the_plugin_is(workload: Workload) {
    let [rclone, mounter, device] = require_rclone();
    require!(Root, rclone, mounter, device);
    let cluster = Cluster::of(1);
    let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
    workload.load(cluster.nodes());
    let (directory, remote) = (worker.directory(), remote(worker));
    let mount = format!(
        "source=data,volume-driver=rclone,volume-opt=remote={},volume-opt=vfs-cache-mode=writes,volume-opt=vfs-write-back=0,volume-opt=allow-other=true",
        remote.display()
    );
    workload.create(manager, "db", &mount, &[]);
    manager.wait_reason("db", "missing plugin on 2 nodes");

    fs::create_dir(directory.join("plugins")).unwrap();
    let mut rclone = Command::new("rclone");
    rclone
        .args(["serve", "docker", "--no-spec", "--config=", "--socket-addr"])
        .arg(directory.join("plugins/rclone.sock"));
    rclone
        .arg("--base-dir")
        .arg(directory.join("mounts"))
        .arg("--cache-dir")
        .arg(directory.join("cache"));
    let _plugin = Follow::start(&mut rclone);
    wait_file(&remote.join("starts"), "x");
    manager.wait_running("db", 1);
    manager.wait_claims("{{.Name}}", "");
    assert_eq!(
        worker.line("volume ls --format {{.Driver}}:{{.Name}}").ok(),
        "rclone:data\n"
    );

    manager.line("service rm db").ok();
    let unused = || worker.line("volume ls -q --filter dangling=true").ok();
    until_value("the volume to be unused", unused, |names| names == "data\n");
    assert_eq!(
        worker.line("volume prune -af").ok(),
        "Total reclaimed space: 0B\n"
    );
    worker.line("volume rm data").ok();
    assert_eq!(worker.line("volume ls -q").ok(), "");
    wait_file(&remote.join("starts"), "x");
}

#[test]
fn container_runs_where_the_plugin_is() {
    task_runs_where_the_plugin_is(Workload::Container);
}

#[test]
fn wasm_task_runs_where_the_plugin_is() {
    task_runs_where_the_plugin_is(Workload::Wasm);
}

/// Writes a plugin of this machine's rclone. Returns its directory and configuration.
fn plugin_directory(node: &Node) -> (PathBuf, Value) {
    let directory = node.directory().join("plugin");
    let copy = "mkdir -p $0/mnt $0/usr/bin && for f in $(command -v rclone) $(command -v fusermount3); do cp -L --parents $f $(ldd $f | grep -o '/[^ ]*') $0; done && ln -s $f $0/usr/bin/fusermount";
    run(Command::new("sh")
        .args(["-c", copy])
        .arg(directory.join("rootfs")))
    .ok();
    let config = json!({
        "description": "rclone volumes",
        "interface": {"socket": "rclone.sock", "types": ["docker.volumedriver/1.0"]},
        "entrypoint": ["rclone", "serve", "docker", "--base-dir=/mnt", "--cache-dir=/cache", "--socket-addr=/run/docker/plugins/rclone.sock"],
        "args": {"name": "args", "settable": ["value"]},
        "linux": {"capabilities": ["CAP_SYS_ADMIN"], "devices": [{"path": "/dev/fuse"}]},
        "mounts": [{"name": "remote", "source": "/srv", "destination": "/remote", "type": "bind", "settable": ["source"]}],
        "propagatedMount": "/mnt",
    });
    fs::write(directory.join("config.json"), config.to_string()).unwrap();
    (directory, config)
}

mod long {
    use super::*;

    /// The texts are those of Docker 28.
    #[test]
    fn managed_plugin_serves_volumes_and_outlives_the_daemon() {
        let [rclone, mounter, device] = require_rclone();
        require!(Root, rclone, mounter, device);
        let mut node = Node::start();
        Workload::Container.load([&node]);
        let ((directory, mut config), remote) = (plugin_directory(&node), remote(&node));
        let docker = |node: &Node, line: &str| {
            run(&mut node.client(&newest_docker(), &line.split(' ').collect::<Vec<_>>()))
        };
        let refused = |node: &Node, line: &str, words: &str| {
            let error = node.line(line).failed();
            assert!(error.contains(words), "{line}: {error}");
        };
        let create = format!("plugin create rc {}", directory.display());
        assert_eq!(docker(&node, &create).ok(), "rc\n");
        refused(&node, &create, "plugin rc:latest already exists");
        refused(
            &node,
            "volume create -d rc vol",
            "plugin rc found but disabled",
        );
        node.line(&format!(
            "plugin set rc remote={} args=--no-such-flag",
            remote.display()
        ))
        .ok();
        refused(
            &node,
            "plugin enable rc",
            "has exited; see `wsw logs wsw-plugin-",
        );
        docker(&node, "plugin set rc args=-v").ok();
        assert_eq!(docker(&node, "plugin enable rc").ok(), "rc\n");
        for line in ["plugin ls", "plugin ls --format json", "plugin inspect rc"] {
            assert_eq!(node.line(line).ok(), docker(&node, line).ok());
        }
        assert_eq!(
            node.line("ps -aq").ok() + &node.line("info --format {{.Containers}}").ok(),
            "0\n"
        );

        refused(
            &node,
            "volume create -d rc -o bad=1 vol",
            "VolumeDriver.Create: unsupported backend option",
        );
        node.line("volume create -d rc -o remote=/remote -o allow-other=true vol")
            .ok();
        node.line("run -d --name user -v vol:/v eon01/infinite")
            .ok();
        node.kill();
        node.restart();
        node.wsw(&["exec", "user", "sh", "-c", "echo one >/v/a"])
            .ok();
        node.line("rm -f user").ok();
        assert_eq!(
            node.line("run --rm -v vol:/v eon01/infinite cat /v/a").ok(),
            "one\n"
        );
        wait_file(&remote.join("a"), "one\n");
        refused(
            &node,
            "volume create -d local vol",
            "driver 'rc:latest' already has volume 'vol'",
        );
        refused(
            &node,
            "plugin set rc args=",
            "cannot set on an active plugin",
        );
        refused(&node, "plugin disable rc", "plugin rc:latest is in use");

        Workload::Wasm.load([&node]);
        node.line("run --rm -v vol:/v files:latest append:/v/b:two")
            .ok();
        wait_file(&remote.join("b"), "two");

        node.line("plugin disable -f rc").ok();
        refused(
            &node,
            "run --rm -v vol:/v eon01/infinite true",
            "found but disabled",
        );
        node.line("plugin enable rc").ok();
        assert_eq!(
            node.line("run --rm -v vol:/v eon01/infinite cat /v/a").ok(),
            "one\n"
        );
        node.line("volume rm vol").ok();
        let filter = ["--filter", "type=volume"];
        let events = node.past_events(&filter, |events| events.contains("destroy"));
        assert!(
            events.lines().all(|line| line.contains("driver=rc:latest")),
            "{events}"
        );
        refused(&node, "plugin rm rc", "plugin rc:latest is enabled");
        assert_eq!(docker(&node, "plugin rm -f rc").ok(), "rc\n");
        wait_file(&remote.join("a"), "one\n");

        config["interface"]["types"] = json!(["docker.networkdriver/1.0"]);
        fs::write(directory.join("config.json"), config.to_string()).unwrap();
        refused(&node, &create, "not [docker.networkdriver/1.0]");
        assert_eq!(
            fs::read_dir(node.data_root().join("plugins"))
                .unwrap()
                .count(),
            0
        );
    }

    #[test]
    fn installation_asks_for_the_privileges() {
        let [rclone, mounter, device] = require_rclone();
        require!(Root, rclone, mounter, device, Registry::PROGRAM);
        let (node, registry) = (Node::start(), Registry::start());
        let (directory, config) = plugin_directory(&node);
        let mut layer = tar::Builder::new(Vec::new());
        layer.follow_symlinks(false);
        layer.append_dir_all(".", directory.join("rootfs")).unwrap();
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": "application/vnd.docker.distribution.manifest.v2+json",
            "config": registry.blob("rc", "application/vnd.docker.plugin.v1+json", config.to_string().as_bytes()),
            "layers": [registry.blob("rc", "application/vnd.docker.image.rootfs.diff.tar", &layer.into_inner().unwrap())],
        });
        registry.manifest("rc", "latest", &manifest);
        let name = format!("{}/rc", registry.host());
        let prompt = format!(
            "Plugin \"{name}\" is requesting the following privileges:\n - mount: [/srv]\n - device: [/dev/fuse]\n - capabilities: [CAP_SYS_ADMIN]\nDo you grant the above permissions? [y/N] "
        );
        let setting = format!("remote={}", remote(&node).display());
        let install = |client: &Path, answer: &str| {
            let mut command = node.client(
                client,
                &["plugin", "install", "--alias", "rc", &name, &setting],
            );
            let (printed, code) = run_with_input(&mut command, answer.as_bytes());
            let printed = String::from_utf8(printed).unwrap();
            assert!(printed.starts_with(&prompt), "{printed}");
            code
        };
        let ungranted = node.api("POST", &format!("/plugins/pull?remote={name}"), b"[]");
        assert_eq!(ungranted.message(), "incorrect privileges");
        for client in [PathBuf::from(*WSW), newest_docker()] {
            assert_eq!(
                (install(&client, "n\n"), node.line("plugin ls -q").ok()),
                (1, String::new())
            );
            assert_eq!(install(&client, "y\n"), 0);
            assert_eq!(
                node.line("plugin ls --format {{.Name}}={{.Enabled}}").ok(),
                "rc:latest=true\n"
            );
            node.line("plugin rm -f rc").ok();
        }
    }
}
