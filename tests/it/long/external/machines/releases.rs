//! `node upgrade` of a swarm that a released version has created, while clients read and write.

use super::VERSION;
use super::fleet::{Fleet, has_sshd};
use crate::harness::containers::{INFINITE, infinite};
use crate::harness::{
    Load, Recorder, Release, Version, for_each_release, get_from, guest, require, until_value,
    wait_body,
};
use std::fs;
use std::net::SocketAddr;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

for_each_release!(has_binary: long: whole_swarm_is_upgraded_under_traffic);

const ROLES: [&str; 4] = ["manager", "manager", "manager", "worker"];
/// Clients of each service without data.
const CLIENTS: usize = 1;
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

/// Installs a release on all machines, and creates a swarm with its client. The fleet's own node joins
/// without tasks, as the way of the clients to the published ports.
fn create_swarm(fleet: &Fleet, release: &Release) {
    let (first, binary) = (fleet.net.hosts[1].v4, release.binary());
    let join = |role| {
        let token = fleet.shell(1, &format!("wsw swarm join-token -q {role}"));
        format!("swarm join --token {} {first}:2377", token.ok().trim())
    };
    for (machine, role) in (1..).zip(ROLES) {
        let (directory, address) = (fleet.directory(machine), fleet.net.hosts[machine].v4);
        fs::copy(&binary, directory.join("wsw")).unwrap();
        infinite(&directory);
        let enter = match machine {
            1 => "swarm init --dispatcher-heartbeat 20s".to_owned(),
            _ => join(role),
        };
        let install = format!(
            "set -e; cd {}; install wsw /usr/bin/; systemctl start wsw.service
            wsw load -i infinite.tar >&2; wsw {enter} --advertise-addr {address} >&2
            wsw info --format {{{{.Swarm.NodeID}}}}",
            directory.display()
        );
        let id = fleet.shell(machine, &install).ok();
        let label = format!("wsw node update --label-add wsw.ssh=ssh://root@{address} {id}");
        until_value(
            "the label",
            || fleet.shell(1, &label).code,
            |code| *code == 0,
        );
    }
    fleet.wsw("swarm leave --force").ok();
    fleet.wsw(&(join("worker") + " --availability drain")).ok();
}

/// Creates two services on all nodes, and two with a volume.
fn create_services(fleet: &Fleet) {
    let lab = fleet.directory(1).join("lab.wasm");
    fs::copy(guest("lab_http"), &lab).unwrap();
    let (lab, count) = (
        lab.display(),
        "printf x >>/data/starts; exec httpd -f -h /data",
    );
    for service in [
        format!("guest -p 8001:80 --mode global {lab}"),
        format!("web -p 8002:80 --mode global {INFINITE} httpd -f -h /www"),
        format!("notes -p 8003:80 --mount source=notes,target=/data {lab}"),
        format!("rows -p 8004:80 --mount source=rows,target=/data {INFINITE} sh -c '{count}'"),
    ] {
        fleet
            .shell(1, &format!("wsw service create -q --name {service}"))
            .ok();
    }
}

fn whole_swarm_is_upgraded_under_traffic(version: Version) {
    require!(has_sshd());
    // One command sends the binary to all machines.
    crate::harness::multiply_limits(4);
    let fleet = Fleet::of(ROLES.len());
    create_swarm(&fleet, &Release::empty(version));
    create_services(&fleet);
    let socket = |machine| fleet.directory(machine).join("run/wsw.sock");
    // This version's client, on a manager that it will restart.
    let wsw = |line: &str| {
        fleet
            .wsw(&format!("-H unix://{} {line}", socket(1).display()))
            .ok()
    };
    let tasks = || wsw("service ps -q -f desired-state=running guest web notes rows");
    let [guest, web, notes, rows] =
        [8001, 8002, 8003, 8004].map(|port| SocketAddr::from((fleet.net.hosts[0].v4, port)));
    fleet.net.hosts[0].enter_thread();
    wait_body(guest, "/ignore", "ignored\n");
    wait_body(web, "/", "hello from a container\n");
    wait_body(notes, "/keep/first", "done\n");
    wait_body(rows, "/starts", "x");

    let before = tasks();
    let recorder = Recorder::start("guest", vec![socket(2)]);
    let loads = [
        Load::at(guest, "/ignore", CLIENTS, |body| body == "ignored\n"),
        Load::at(web, "/", CLIENTS, |body| body.starts_with("hello")),
    ];
    let (upgrading, done) = std::sync::mpsc::channel::<()>();
    let writer = std::thread::spawn(move || {
        let write = |number: &u32| {
            get_from(notes, &format!("/keep/{number}")).is_ok_and(|it| it.status == 200)
        };
        let goes_on = |_: &u32| done.recv_timeout(WRITE_INTERVAL) == Err(RecvTimeoutError::Timeout);
        Vec::from_iter((0..).take_while(goes_on).filter(write))
    });
    assert_eq!(wsw("node upgrade").lines().count(), ROLES.len());
    drop(upgrading);
    let written = writer.join().unwrap();
    recorder.goes_on();
    let versions = wsw("node ls --format {{.EngineVersion}}");
    assert_eq!(versions, format!("{VERSION}\n").repeat(ROLES.len() + 1));
    assert_eq!(tasks(), before, "no task was replaced");
    // When version 0.1 stops, it resets the requests in flight.
    let excused = usize::from(version == Version::V0_1) * CLIENTS * ROLES.len();
    for (answered, failures) in loads.map(Load::end) {
        assert!(
            answered > 0 && failures.len() <= excused,
            "of {answered} requests: {failures:#?}"
        );
    }

    // The successors of the old tasks find the data.
    wsw("service update -q --force notes");
    wsw("service update -q --force rows");
    wait_body(rows, "/starts", "xx");
    assert!(!written.is_empty());
    for number in written {
        wait_body(notes, &format!("/read/{number}"), "kept\n");
    }
    wsw(&format!("node promote {}", fleet.manager.id()));
    until_value(
        "the promotion",
        || fleet.wsw("node ls").code,
        |code| *code == 0,
    );
    assert!(recorder.check(&fleet.manager, "guest") > 0);
}
