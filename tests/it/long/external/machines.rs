//! `node add` and `node upgrade` against OpenSSH. Requires root.

mod fleet;
mod releases;

use crate::harness::{Release, Root, Version, WSW, guest, require, run, until_value};
use fleet::{Fleet, has_sshd};
use std::fs;
use std::process::Command;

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

    fleet.shell(3, "touch /run/by-hand").ok();
    let error = fleet.wsw("node upgrade").failed();
    assert!(error.contains("not started by wsw.service"), "{error}");
    assert_eq!(versions(), [false; 3]);
    fleet.shell(3, "rm /run/by-hand").ok();

    let unit = "/etc/systemd/system/wsw.service";
    for edit in [
        "/^ExecStart/s|$| --data-root /srv/wsw|",
        "/^ExecStart/aEnvironment=HTTPS_PROXY=proxy",
    ] {
        fleet.shell(3, &format!("sed -i.old '{edit}' {unit}")).ok();
        let error = fleet.wsw("node upgrade").failed();
        assert!(error.contains(&format!("{unit} was edited")), "{error}");
        assert_eq!(versions(), [false; 3]);
        fleet.shell(3, &format!("mv {unit}.old {unit}")).ok();
    }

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
