//! Machines that OpenSSH reaches.
//!
//! A machine is a copy-on-write copy of this one's root file system, in namespaces of its own. A script
//! stands in for `systemctl` there. Each has another data root, because they share the cgroups.

use crate::harness::containers::remove_containers;
use crate::harness::{Follow, Host, Net, Node, Prerequisite, Run, WSW, cache, run, until};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Boots a machine in the directory `$0`, with the server `$1`, the key `$2` and this `systemctl`: `$3`.
const BOOT: &str = r#"set -e
    cd $0; mkdir system run; mount -t tmpfs machine system; cd system; mkdir upper work root
    mount -t overlay -o lowerdir=/,upperdir=upper,workdir=work root root; cd root
    mount -t proc proc proc; mount --rbind /dev dev; mount --rbind /sys sys; mount -t tmpfs run run
    mkdir -p .$0 run/wsw; mount --bind $0 .$0; mount --bind $0/run run/wsw; echo $0/data >run/data-root
    mkdir -p run/sshd run/systemd/system; cp $1 usr/sbin/sshd; cp $2 $2.pub run/
    printf %s "$3" >usr/bin/systemctl; chmod 755 usr/bin/systemctl; rm -f usr/sbin/policy-rc.d
    : >etc/apt/sources.list; rm -rf etc/apt/sources.list.d
    mkdir old; pivot_root . old; umount -l /old
    exec /usr/sbin/sshd -D -f /dev/null -h /run/key -o AuthorizedKeysFile=/run/key.pub -o StrictModes=no -o PidFile=none"#;

const SYSTEMCTL: &str = r#"#!/bin/sh
    case "$*" in
      *restart*wsw.service)
        pid=$(cat /run/wsw/wsw.pid) && kill $pid
        while [ -e /run/wsw/wsw.pid ]; do sleep 0.05; done ;;
      *start*wsw.service) [ ! -e /run/wsw/wsw.pid ] || exit 0 ;;
      *is-active*) exec test ! -e /run/by-hand ;;
      *) exit 0 ;;
    esac
    [ ! -e /run/broken ] || exit 0
    setsid /usr/bin/wsw daemon --data-root $(cat /run/data-root) </dev/null >>/run/log 2>&1 &
    for try in $(seq 600); do wsw version >/dev/null 2>&1 && exit; sleep 0.1; done
    exit 1"#;

fn sshd() -> PathBuf {
    cache().unwrap().join("sshd/usr/sbin/sshd")
}

pub fn has_sshd() -> Prerequisite<'static> {
    Prerequisite::Path(sshd(), "run make test-long PART=machines")
}

pub struct Fleet {
    servers: Vec<Follow>,
    pub manager: Node,
    pub net: Net,
}

fn executable(path: &Path, content: &str) {
    fs::write(path, content).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

impl Fleet {
    /// A manager on the first host, and bare machines on the others.
    pub fn of(machines: usize) -> Self {
        let net = Net::of(1 + machines);
        let manager = net.node(0, &[]);
        manager.line("swarm init --dispatcher-heartbeat 10s").ok();
        let (directory, key) = (manager.directory(), manager.directory().join("key"));
        run(Command::new("ssh-keygen")
            .args(["-q", "-t", "ed25519", "-N", "", "-f"])
            .arg(&key))
        .ok();
        let options = "-F none -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=error -o BatchMode=yes";
        let ssh = format!(
            "#!/bin/sh\nPATH=${{PATH#*:}} exec ssh {options} -i {} \"$@\"\n",
            key.display()
        );
        executable(&directory.join("ssh"), &ssh);
        let boot = |host: &Host| {
            let root = directory.join(host.v4.to_string());
            fs::create_dir(&root).unwrap();
            let mut command = host.enter();
            command.args([
                "unshare",
                "--mount",
                "--pid",
                "--fork",
                "--kill-child",
                "sh",
                "-c",
                BOOT,
            ]);
            Follow::start(command.args([&root, &sshd(), &key]).arg(SYSTEMCTL))
        };
        let servers = net.hosts[1..].iter().map(boot).collect();
        let fleet = Self {
            servers,
            manager,
            net,
        };
        for machine in 1..=machines {
            until("the server", || match fleet.shell(machine, "true") {
                run if run.code == 0 => Ok(()),
                run => Err(run.err),
            });
        }
        fleet
    }

    /// Runs a program on the manager's host, with the test's `ssh`.
    fn run(&self, program: &str, arguments: &[&str]) -> Run {
        let path = format!(
            "{}:{}",
            self.manager.directory().display(),
            std::env::var("PATH").unwrap()
        );
        let mut command = self.net.hosts[0].enter();
        command
            .env("PATH", path)
            .env("WSW_HOST", self.manager.host());
        run(command.arg(program).args(arguments))
    }

    /// Directory that the machine has at the same path, with its data root and its `/run/wsw`.
    pub fn directory(&self, machine: usize) -> PathBuf {
        (self.manager.directory()).join(self.net.hosts[machine].v4.to_string())
    }

    pub fn shell(&self, machine: usize, script: &str) -> Run {
        self.run("ssh", &[&self.net.hosts[machine].v4.to_string(), script])
    }

    pub fn wsw(&self, line: &str) -> Run {
        self.run(&WSW, &line.split(' ').collect::<Vec<_>>())
    }

    pub fn add(&self, machine: usize, flags: &str) -> Run {
        self.wsw(format!("node add ssh://root@{} {flags}", self.net.hosts[machine].v4).trim())
    }

    pub fn describe(&self, id: &str) -> String {
        let format = "{{.Status}}/{{.ManagerStatus}}/{{.EngineVersion}}";
        self.wsw(&format!("node ls -f id={} --format {format}", id.trim()))
            .ok()
            .trim()
            .to_owned()
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.servers.clear();
        for machine in 1..self.net.hosts.len() {
            remove_containers(&self.directory(machine).join("data"));
        }
    }
}
