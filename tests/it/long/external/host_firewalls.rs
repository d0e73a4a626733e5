//! Containers behind the real firewalld, ufw and iptables, and beside dockerd.
//!
//! `fetch_firewalls` in `scripts/lib.sh` unpacks the programs. They are installed only in a mount
//! namespace, and run in the network namespace of a test's host.

use crate::harness::containers::{INFINITE, system};
use crate::harness::dockerd::Dockerd;
use crate::harness::{self, Follow, Net, Node, Root, Setup, require, run, settled, until_value};
use crate::strict::firewall::{Lan, Peer};
use std::process::Command;
use std::time::Duration;

/// Installs the packages of `$0` with iptables of the kind `$2`, and writes commands to `$1` that run
/// their programs from outside. Its processes exit with it.
const INSTALL: &str = r#"
    mount -t tmpfs tmpfs /run
    mount -t tmpfs tmpfs /var/log
    for top in usr etc; do
        mkdir /run/$top /run/$top.work
        mount -t overlay -o "lowerdir=$0/$top:/$top,upperdir=/run/$top,workdir=/run/$top.work" overlay /$top
    done
    [ ! -d "$0/lib" ] || cp -r "$0/lib/ufw" /usr/lib/
    cp /usr/share/ufw/{ufw.conf,iptables/*.rules} /etc/ufw/
    for name in ip{,6}tables{,-restore,-save}; do ln -sf "xtables-$2-multi" /usr/sbin/$name; done
    cp /usr/share/polkit-1/actions/org.fedoraproject.FirewallD1.{server.policy.choice,policy}
    read -r pid _ </proc/self/stat
    for name in ip{,6}tables{,-restore} ufw firewall-cmd; do
        printf '#!/bin/sh\nPATH=/usr/sbin:/usr/bin exec nsenter -t %s -m -n %s "$@"\n' $pid $name >"$1/$name"
        chmod +x "$1/$name"
    done
    mkfifo "$1/start"
    echo installed
    read -r _ <"$1/start"
    mkdir /run/dbus
    dbus-daemon --system --fork
    firewalld --nofork --nopid --log-target console"#;

/// Host on which the firewalls are installed.
struct Machine {
    lan: Lan,
    path: String,
    commands: tempfile::TempDir,
    _processes: Follow,
    net: Net,
}

impl Machine {
    /// `hidden` is a program that the daemon does not find.
    fn start(iptables: &str, hidden: &str) -> Self {
        let net = Net::of(2);
        let commands = tempfile::tempdir().expect("there is a temporary directory");
        let processes = Follow::start(
            net.hosts[0]
                .enter()
                .args([
                    "unshare",
                    "--mount",
                    "--pid",
                    "--kill-child",
                    "bash",
                    "-ec",
                    INSTALL,
                ])
                .arg(harness::cache().expect("HOME is set").join("firewalls"))
                .arg(commands.path())
                .arg(iptables),
        );
        processes.line("the installation", |line| line == "installed");
        let path = format!("{}:/usr/sbin:/usr/bin", commands.path().display());
        let hide = format!(
            "for file in $(which -a {hidden}); do mount --bind /dev/null $file; done; exec \"$@\""
        );
        let pid = processes.pid().to_string();
        let prefix = [
            "nsenter", "-t", &pid, "-n", "unshare", "--mount", "sh", "-c", &hide, "sh",
        ];
        let node = Node::start_with(Setup {
            prefix: prefix.map(str::to_owned).to_vec(),
            env: vec![("PATH".into(), path.clone())],
            ..Setup::default()
        });
        Self {
            lan: Lan::on(&net, node),
            path,
            commands,
            _processes: processes,
            net,
        }
    }

    fn sh(&self, script: &str) -> String {
        self.lan.host.sh(&format!("PATH={}; {script}", self.path))
    }

    /// Checks a container after each command, and then one in a new network.
    fn check(&self, commands: &[&str]) -> Peer {
        let lan = &self.lan;
        let old = lan.container("bridge -p 8080:80");
        for command in commands {
            println!("{command}");
            self.sh(command);
            lan.works(&old);
            lan.neighbour.reaches_published(&old);
        }
        lan.network("app -o com.docker.network.bridge.name=app0");
        let new = lan.container("app");
        lan.works(&new);
        lan.container("app").reaches(&new, 80);
        old.misses(&new, 80);
        new.reaches_published(&old);
        until_value(
            "no warning",
            || lan.warnings(),
            |text| !text.contains("cannot reach"),
        );
        // Handles change with each write.
        settled("the rules", Duration::from_secs(1), || {
            Some(self.sh("nft --handle --stateless list ruleset"))
        });
        new
    }
}

const IPTABLES: [&str; 4] = [
    "iptables -w -A FORWARD -j REJECT --reject-with icmp-host-prohibited",
    "iptables -w -F; iptables -w -t nat -F; iptables -w -P FORWARD DROP",
    "iptables -w -I FORWARD -m comment --comment all -j DROP",
    "iptables -w -S | grep -e '-j wsw-'",
];

#[test]
fn behind_iptables() {
    require!(Root);
    for kind in ["nft", "legacy"] {
        Machine::start(kind, "").check(&IPTABLES);
    }
}

#[test]
fn with_iptables_instead_of_nft() {
    require!(Root);
    for kind in ["nft", "legacy"] {
        let mut machine = Machine::start(kind, "nft");
        machine.check(&IPTABLES);
        let node = &mut machine.lan.node;
        for id in node.line("ps -q").ok().lines() {
            node.wsw(&["rm", "-f", id]).ok();
        }
        assert_eq!(node.terminate(), Some(0));
        let left = machine.sh("iptables -S; iptables -t nat -S");
        assert!(!left.contains("wsw"), "{left}");
    }
}

#[test]
fn behind_ufw() {
    require!(Root);
    let machine = Machine::start("nft", "");
    let container = machine.check(&[
        "ufw --force enable",
        "ufw default reject routed",
        "ufw route reject 25/tcp",
        "ufw reload",
    ]);
    container.misses(&machine.lan.neighbour, 25);
    machine.lan.neighbour.misses(&machine.lan.host, 80);
}

#[test]
fn behind_firewalld() {
    require!(Root);
    let machine = Machine::start("nft", "");
    let start = format!(
        "echo >{}/start; for _ in $(seq 60); do firewall-cmd --state && exit; sleep 0.2; done; false",
        machine.commands.path().display()
    );
    let container = machine.check(&[
        &start,
        "firewall-cmd --reload",
        "firewall-cmd --complete-reload",
    ]);
    let trusted = machine.sh("firewall-cmd --zone=trusted --list-interfaces");
    assert!(
        trusted.contains("app0") && trusted.contains("wsw"),
        "{trusted}"
    );
    container.reaches(&machine.lan.host, 80);
    machine.lan.neighbour.misses(&machine.lan.host, 80);
}

#[test]
fn beside_dockerd() {
    require!(Root);
    // The first engine enables forwarding, and restricts it.
    for is_first in [true, false] {
        let machine = Machine::start("nft", "");
        let lan = &machine.lan;
        let early = is_first.then(|| lan.container("bridge"));
        let dockerd = Dockerd::start_on(Some(&machine.net.hosts[0]));
        let docker = |line: &str| {
            let host = format!("--host=unix://{}/s", dockerd.directory().display());
            run(Command::new(harness::newest_docker())
                .arg(host)
                .args(line.split(' ')))
            .ok()
        };
        let image = dockerd.directory().join("image.tar");
        std::fs::write(&image, system()).expect("the directory is writable");
        docker(&format!("import {} {INFINITE}", image.display()));
        docker(&format!("run -d --name other {INFINITE} tail -f /dev/null"));
        let shown = |field: &str| docker(&format!("inspect -f {{{{{field}}}}} other"));
        let its_root = format!("{}/root", dockerd.pid());
        let other = Peer::of(&format!(
            "{its_root}/proc/{} {}",
            shown(".State.Pid").trim(),
            shown(".NetworkSettings.Networks.bridge.IPAddress")
        ));
        for own in early.into_iter().chain([machine.check(&[])]) {
            lan.works(&own);
            own.misses(&other, 80);
            other.misses(&own, 80);
        }
        docker("network create later");
        lan.works(&other);
    }
}
