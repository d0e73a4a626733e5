//! `node add` and `node upgrade` against OpenSSH. Requires root.
//!
//! A machine is a copy-on-write copy of this one's root file system, in namespaces of its own. A script
//! stands in for `systemctl` there.

use crate::harness::{
    Follow, Host, Net, Node, Prerequisite, Release, Root, Run, Version, WSW, cache, guest, require,
    run, until, until_value,
};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Boots a machine in the directory `$0`, with the server `$1`, the key `$2` and this `systemctl`: `$3`.
const BOOT: &str = r#"set -e
    mount -t tmpfs machine $0; cd $0; mkdir upper work root
    mount -t overlay -o lowerdir=/,upperdir=upper,workdir=work root root; cd root
    mount -t proc proc proc; mount --rbind /dev dev; mount -t tmpfs run run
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
      *) exit 0 ;;
    esac
    [ ! -e /run/broken ] || exit 0
    setsid /usr/bin/wsw daemon </dev/null >>/run/log 2>&1 &
    for try in $(seq 600); do wsw version >/dev/null 2>&1 && exit; sleep 0.1; done
    exit 1"#;

fn sshd() -> PathBuf {
    cache().unwrap().join("sshd/usr/sbin/sshd")
}

fn has_sshd() -> Prerequisite<'static> {
    Prerequisite::Path(sshd(), "run make test-long PART=machines")
}

struct Fleet {
    _servers: Vec<Follow>,
    manager: Node,
    net: Net,
}

fn executable(path: &Path, content: &str) {
    fs::write(path, content).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

impl Fleet {
    /// A manager on the first host, and bare machines on the others.
    fn of(machines: usize) -> Self {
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
        let _servers = net.hosts[1..].iter().map(boot).collect();
        let fleet = Self {
            _servers,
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

    fn shell(&self, machine: usize, script: &str) -> Run {
        self.run("ssh", &[&self.net.hosts[machine].v4.to_string(), script])
    }

    fn wsw(&self, line: &str) -> Run {
        self.run(&WSW, &line.split(' ').collect::<Vec<_>>())
    }

    fn add(&self, machine: usize, flags: &str) -> Run {
        self.wsw(format!("node add ssh://root@{} {flags}", self.net.hosts[machine].v4).trim())
    }

    fn describe(&self, id: &str) -> String {
        let format = "{{.Status}}/{{.ManagerStatus}}/{{.EngineVersion}}";
        self.wsw(&format!("node ls -f id={} --format {format}", id.trim()))
            .ok()
            .trim()
            .to_owned()
    }
}

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
fn bare_machine_becomes_a_node_and_a_second_run_changes_nothing() {
    require!(Root, has_sshd());
    let fleet = Fleet::of(1);
    let empty = format!("--packages {}", fleet.manager.data_root().display());
    assert!(
        fleet
            .add(1, &empty)
            .failed()
            .contains("it needs wsw_VERSION_amd64.deb or wsw-VERSION-")
    );
    assert!(
        fleet
            .wsw("node add ssh://stranger@10.77.0.2")
            .failed()
            .contains("Permission denied")
    );

    let id = fleet.add(1, "").ok();
    assert_eq!(fleet.describe(&id), format!("Ready//{VERSION}"));
    let create = "service create -q --name hello --constraint node.role==worker -p 8080:80";
    fleet
        .wsw(&format!("{create} {}", guest("hello_http").display()))
        .ok();

    let state = || {
        let version = fleet
            .wsw(&format!("node inspect -f {{{{.Spec}}}} {}", id.trim()))
            .ok();
        version
            + &fleet
                .shell(1, "cat /run/wsw/wsw.pid && stat /usr/bin/wsw -c %i%z")
                .ok()
    };
    let before = state();
    assert_eq!((fleet.add(1, "").ok(), state()), (id.clone(), before));
    fleet.add(1, "--role manager").ok();
    assert_eq!(fleet.describe(&id), format!("Ready/Reachable/{VERSION}"));
}

#[test]
fn debian_package_is_installed_by_apt() {
    require!(Root, has_sshd());
    let fleet = Fleet::of(1);
    let packages = fleet.manager.directory().join("packages");
    let pack = r#"set -e
        mkdir -p $0/tree/DEBIAN; cd $0
        install -D $1 tree/usr/bin/wsw
        install -D -m 644 -t tree/usr/lib/systemd/system $2/wsw.service $2/wsw.socket
        install -D -m 644 $2/wsw.sysusers tree/usr/lib/sysusers.d/wsw.conf
        install $2/debian/postinst tree/DEBIAN/
        printf 'Package: wsw\nVersion: %s\nArchitecture: amd64\nMaintainer: test\nDescription: test\n' $3 >tree/DEBIAN/control
        dpkg-deb -Znone --build tree wsw_$3_amd64.deb"#;
    let dist = wsw_tidy::root().join("dist");
    run(Command::new("sh")
        .args(["-c", pack])
        .arg(&packages)
        .arg(*WSW)
        .arg(dist)
        .arg(VERSION))
    .ok();
    let id = fleet
        .add(
            1,
            &format!("--role manager --packages {}", packages.display()),
        )
        .ok();
    assert_eq!(fleet.describe(&id), format!("Ready/Reachable/{VERSION}"));
    assert_eq!(
        fleet.shell(1, "dpkg -S /usr/bin/wsw").ok(),
        "wsw: /usr/bin/wsw\n"
    );
    assert_eq!(fleet.add(1, "").ok(), id);
}

#[test]
fn rpm_package_is_installed_where_there_is_no_dpkg() {
    require!(Root, has_sshd());
    let fleet = Fleet::of(1);
    let packages = fleet.manager.directory().join("packages");
    let mut pack = Command::new(wsw_tidy::root().join("scripts/package"));
    pack.env("PACKAGE_DIR", &packages)
        .env("COMPRESSION", "none");
    run(pack.arg(*WSW)).ok();
    // The database of rpm does not know Debian's packages.
    let prepare = r#"rm /usr/bin/dpkg; mv /usr/bin/rpm /usr/bin/real-rpm
        printf '#!/bin/sh\nexec real-rpm --nodeps "$@"' >/usr/bin/rpm; chmod 755 /usr/bin/rpm"#;
    fleet.shell(1, prepare).ok();
    let flags = format!("--packages {}", packages.display());
    let id = fleet.add(1, &flags).ok();
    assert_eq!(fleet.describe(&id), format!("Ready//{VERSION}"));
    let owner = fleet.shell(1, "real-rpm -qf /usr/bin/wsw").ok();
    assert_eq!(owner, format!("wsw-{VERSION}-1.x86_64\n"));
    assert_eq!(fleet.add(1, &flags).ok(), id);
}

#[test]
fn manager_is_not_restarted_beside_an_unreachable_one() {
    require!(Root, has_sshd());
    let fleet = Fleet::of(2);
    let [first, second] = [1, 2].map(|machine| fleet.add(machine, "--role manager").ok());
    fleet.net.isolate(2);
    let state = || fleet.describe(&second);
    until_value("the loss", state, |state| state.contains("Unreachable"));
    let newer = fleet.manager.directory().join("newer");
    fs::create_dir(&newer).unwrap();
    fs::write(newer.join("wsw-99.0.0-x86_64-unknown-linux-gnu"), "").unwrap();
    let upgrade = format!("node upgrade --packages {} {first}", newer.display());
    let error = fleet.wsw(upgrade.trim()).failed();
    assert!(error.contains("so no other one is restarted"), "{error}");
}

#[test]
fn upgrade_stops_at_the_first_node_that_does_not_return() {
    let version = Version::V0_2;
    require!(Root, has_sshd(), version.is_present());
    let (fleet, release) = (Fleet::of(3), Release::unpack(version, "one-manager"));
    let old = fleet.manager.directory().join("old");
    fs::create_dir(&old).unwrap();
    // That release calls itself 0.1.0.
    fs::copy(
        release.binary(),
        old.join("wsw-0.1.0-x86_64-unknown-linux-gnu"),
    )
    .unwrap();
    let ids = [1, 2, 3].map(|machine| {
        fleet
            .add(machine, &format!("--packages {}", old.display()))
            .ok()
    });
    fleet
        .wsw(&format!(
            "service create -q --name tick --replicas 4 {}",
            guest("tick").display()
        ))
        .ok();
    let running = fleet.manager.wait_running("tick", 4);
    fleet.wsw("swarm update --dispatcher-heartbeat 1m").ok();
    let versions = || {
        ids.each_ref()
            .map(|id| fleet.describe(id).ends_with(VERSION))
    };

    fleet.shell(2, "touch /run/broken").ok();
    let error = fleet.wsw("node upgrade --timeout 10s").failed();
    assert!(
        error.contains("ssh://root@10.77.0.3: the node is not ready after 10s"),
        "{error}"
    );
    assert_eq!(versions(), [true, false, false]);

    fleet.shell(2, "rm /run/broken").ok();
    assert_eq!(fleet.add(2, "").ok(), ids[1]);
    assert_eq!(fleet.wsw("node upgrade").ok(), ids[2]);
    assert_eq!(
        (versions(), fleet.manager.wait_running("tick", 4)),
        ([true; 3], running)
    );
    assert_eq!(fleet.wsw("node upgrade").ok(), "");
}
