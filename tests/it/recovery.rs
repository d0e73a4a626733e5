//! One repository for everything: its faults, and the way back after the loss of all machines.

use crate::harness::containers::INFINITE;
use crate::harness::gateway::{Kind, Visitor, create, store};
use crate::harness::inbox::{Inbox, hurried};
use crate::harness::project::Project;
use crate::harness::repository::{PASSWORD, restore, set_repository};
use crate::harness::{
    Cluster, Follow, Net, Node, Prerequisite::Program, Root, Run, Setup, SmallDisk, Workload,
    for_each_kind, require, run, until, until_value,
};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

const NAMES: [&str; 3] = ["one", "two", "three"];

for_each_kind!(long: all_machines_are_lost);

/// Three nodes, each with a volume and a route to it. A fourth service has a volume that opts out.
fn application(net: &Net, kind: Kind) -> Cluster {
    let mut nodes = (0..3).map(|host| net.node(host, &[]));
    let cluster = Cluster {
        manager: nodes.next().unwrap(),
        workers: nodes.collect(),
    };
    cluster.manager.line("swarm init").ok();
    cluster.workers.iter().for_each(|node| cluster.join(node));
    cluster.wait_states(&["ready"], 3);
    let (target, image) = match kind {
        Kind::Wasm => {
            crate::harness::load_everywhere(
                [&cluster.manager],
                "lab",
                &crate::harness::guest("lab_http"),
            );
            ("/data", "lab".to_owned())
        }
        Kind::Container => {
            Workload::Container.load([&cluster.manager]);
            ("/www/read", format!("{INFINITE} httpd -f -h /www"))
        }
    };
    for (name, schedule) in NAMES
        .map(|name| (name, "pause=1m"))
        .into_iter()
        .chain([("cache", "")])
    {
        let label = if schedule.is_empty() {
            "=off".to_owned()
        } else {
            format!(".{schedule}")
        };
        let flags = format!(
            "route={name}.localhost --mount=source={name},target={target} --label=wsw.volume.backup{label}"
        );
        create(&cluster.manager, name, &flags, &image).ok();
    }
    for node in cluster.nodes() {
        let own: Vec<_> = NAMES
            .into_iter()
            .filter(|name| node.volume(name).exists())
            .collect();
        assert_eq!(own.len(), 1);
        fs::write(node.volume(own[0]).join("page"), own[0]).unwrap();
    }
    cluster
}

fn all_machines_are_lost(kind: Kind) {
    require!(Program("restic"));
    let (net, place) = (Net::of(4), tempfile::tempdir().unwrap());
    net.hosts[3].enter_thread();
    let (old, directory) = (application(&net, kind), place.path());
    let mut new = net.node(3, &[]);
    set_repository(&old.manager, directory);
    let saved = old.manager.line("swarm backup").ok();
    assert!(
        saved.contains("volume cache: left out") && saved.contains("volume two: snapshot "),
        "{saved}"
    );
    let authority = old.manager.line("route ca").ok();
    let refused = |mut command: Command| run(&mut command).failed();
    assert!(refused(restore(&new, directory, "wrong", &[])).contains("wrong password"));
    assert!(refused(restore(&new, directory, PASSWORD, &[])).contains("the swarm still runs"));
    drop(old);

    // With containers it is interrupted twice: while it reads images, and while it restores a volume.
    for step in ["images: reading", "volume "]
        .into_iter()
        .filter(|_| kind == Kind::Container)
    {
        let client = Follow::start(&mut restore(&new, directory, PASSWORD, &[]));
        client.line(step, |line| line.starts_with(step));
        new.kill();
        drop(client);
        new.restart();
    }
    let begun = Instant::now();
    let restored = run(&mut restore(&new, directory, PASSWORD, &[])).ok();
    assert!(
        restored
            .ends_with("Swarm restored: all services run, and this node is its only manager.\n"),
        "{restored}"
    );
    assert_eq!(new.line("route ca").ok(), authority);
    assert_eq!(new.line("images --format {{.Tag}}").ok(), "latest\n");
    let visitor = Visitor::at(&new).trusting(&new);
    for name in NAMES {
        assert_eq!(
            visitor
                .wait(&format!("https://{name}.localhost/read/page"), 200)
                .body,
            name
        );
    }
    println!(
        "{restored}the application answers after {:?}",
        begun.elapsed()
    );
    let kinds: Vec<_> = new.problems().iter().map(|it| it["Kind"].clone()).collect();
    assert_eq!(kinds, ["node down", "node down", "suspended"]);
    // The swarm goes on with the same repository, and the command does no harm a second time.
    fs::write(new.volume("one").join("page"), "newer").unwrap();
    run(&mut restore(&new, directory, PASSWORD, &[])).ok();
    assert_eq!(visitor.get("https://one.localhost/read/page").body, "newer");
    new.line("swarm backup").ok();
}

fn path_of_a_project_is_saved_and_restored(kind: Kind) {
    require!(Program("restic"));
    let (node, place) = (Node::swarm(), tempfile::tempdir().unwrap());
    Workload::from(kind).load([&node]);
    set_repository(&node, place.path());
    let project = Project::with_path(kind, "./rows:/data", "/data/starts");
    project.deploy(&node).ok();
    let rows = project.path().join("rows");
    let starts = || std::fs::read_to_string(rows.join("starts")).unwrap_or_default();
    until_value("the start", starts, |it| it == "x");
    let twin = run(&mut project.command(&node, "--yes -p other")).failed();
    assert!(twin.contains("another stack writes to"), "{twin}");
    node.wait_claims("{{.Status}}", "ready");
    let saved = node.line("swarm backup");
    assert!(
        saved.code == 0 && !saved.err.contains("not in the backup"),
        "{saved}"
    );

    let copy = Cluster::apart();
    let mut practice = restore(&copy, place.path(), PASSWORD, &["--copy"]);
    let practice = Follow::start(&mut practice);
    until("the copy", || match copy.line("service ps app_db") {
        run if run.code == 0 => Ok(()),
        run => Err(run.err),
    });
    copy.wait_reason("app_db", "--copy-allow storage");
    drop((practice, copy));

    node.line("swarm leave --force").ok();
    std::fs::remove_dir_all(&rows).unwrap();
    if kind == Kind::Container {
        // As after a new clone of the project.
        project.write("rows/.gitkeep", "");
    }
    let new = Cluster::apart();
    run(&mut restore(&new, place.path(), PASSWORD, &[])).ok();
    until_value("the start on its files", starts, |it| it == "xx");
    let name = new.line("volume ls --cluster -q").ok();
    let refusal = new
        .line_with("volume restore --force", &[&[name.trim()]])
        .failed();
    assert!(refusal.contains("move that directory away"), "{refusal}");
}

fn single_file_is_restored_in_place_of_no_other(kind: Kind) {
    require!(Program("restic"));
    let (node, place) = (Node::swarm(), tempfile::tempdir().unwrap());
    Workload::from(kind).load([&node]);
    set_repository(&node, place.path());
    let project = Project::with_path(kind, "./app.db:/data/app.db", "/data/app.db");
    let file = project.write("app.db", "seed");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o666)).unwrap();
    project.deploy(&node).ok();
    let content = || fs::read_to_string(&file).unwrap_or_default();
    until_value("the start", content, |it| it == "seedx");
    node.wait_claims("{{.Status}}", "ready");
    node.line("swarm backup").ok();

    node.line("swarm leave --force").ok();
    fs::remove_file(&file).unwrap();
    project.write("app.db", "seed");
    let new = Cluster::apart();
    let client = Follow::start(&mut restore(&new, place.path(), PASSWORD, &[]));
    client.line("the state", |line| line == "state: restored");
    drop(client);
    new.wait_reason("app_db", "not restored yet");
    let name = new.line("volume ls --cluster -q").ok();
    let again = || new.line_with("volume restore --force", &[&[name.trim()]]);
    until_value(
        "a refusal",
        || again().failed(),
        |it| it.contains("has other data"),
    );
    assert_eq!(content(), "seed");

    fs::remove_file(&file).unwrap();
    again().ok();
    until_value("the start on its file", content, |it| it == "seedxx");
}

fn task_of_a_copy_connects_to_nothing(kind: Kind) {
    require!(Root, Program("restic"));
    let (net, place) = (Net::of(3), tempfile::tempdir().unwrap());
    let (real, copy) = (net.node(0, &[]), net.node(1, &[]));
    real.line("swarm init").ok();
    set_repository(&real, place.path());
    real.line("swarm backup").ok();
    run(&mut restore(&copy, place.path(), PASSWORD, &["--copy"])).ok();

    net.hosts[2].enter_thread();
    let mail = std::net::TcpListener::bind((net.hosts[2].v4, 0)).unwrap();
    let server = mail.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut client in mail.incoming().flatten() {
            let _ = std::io::Write::write_all(&mut client, b"greetings\n");
        }
    });
    let (host, port) = (server.ip(), server.port());
    let program = match kind {
        Kind::Wasm => {
            crate::harness::load_everywhere([&copy], "reach", &crate::harness::guest("reach"));
            format!("--container-label wsw.wasm.allow-outbound={server} reach tcp={server}")
        }
        Kind::Container => {
            Workload::Container.load([&copy]);
            format!("{INFINITE} busybox nc {host} {port}")
        }
    };
    let output_of = |name: &str| {
        let create = format!("service create -d --name {name} --restart-condition none {program}");
        copy.line(&create).ok();
        let logs = || copy.line(&format!("service logs --raw {name}"));
        let both = || logs().out + &logs().err;
        until_value("its attempt", both, |it| {
            it.contains("greetings") || it.contains(&host.to_string())
        })
    };

    assert!(!output_of("first").contains("greetings"));
    copy.line("swarm update --copy-allow outbound").ok();
    assert!(output_of("second").contains("greetings"));
}

mod paths {
    use super::*;

    for_each_kind!(
        path_of_a_project_is_saved_and_restored,
        single_file_is_restored_in_place_of_no_other,
        task_of_a_copy_connects_to_nothing,
    );
}

#[test]
fn what_a_backup_lacks_is_named_or_comes_from_an_earlier_one() {
    require!(Program("restic"));
    let (mut cluster, place) = (Cluster::of(1), tempfile::tempdir().unwrap());
    Workload::Wasm.load(&cluster.workers);
    let (manager, worker) = (&cluster.manager, cluster.workers[0].id());
    let digest = cluster.workers[0]
        .line("image inspect -f {{.Id}} files")
        .ok();
    let image = format!("localhost:1/files@{}", digest.trim());
    let create = "service create -d --name db --no-resolve-image --replicas 0";
    let mount = "--mount type=bind,source=/srv/rows,target=/data";
    manager.line(&format!("{create} {mount} {image}")).ok();
    set_repository(manager, place.path());
    let warns = |run: Run| {
        assert!(
            run.err.contains("path /srv/rows is not in the backup"),
            "{run}"
        );
        run.ok()
    };
    warns(manager.line("swarm backup"));

    cluster.workers[0].kill();
    // A restart removes the blobs that the manager has fetched for the backup.
    cluster.manager.terminate();
    cluster.manager.restart();
    cluster.wait_state(&worker, "down");
    let error = cluster.manager.line("swarm backup").failed();
    assert!(
        error.contains("old ones were not removed: the new one lacks the image"),
        "{error}"
    );
    let copy = Cluster::apart();
    warns(run(&mut restore(
        &copy,
        place.path(),
        PASSWORD,
        &["--copy"],
    )));
    copy.line(&format!("image inspect {}", digest.trim())).ok();
}

/// A task of a copy does not write to shared storage until a person allows it.
fn copy_waits_for_permission(copy: &Node) {
    let storage =
        "source=nas,volume-opt=type=nfs,volume-opt=device=:/none,volume-opt=o=addr=127.0.0.1";
    Workload::Wasm.create(copy, "shared", storage, &[]);
    copy.wait_reason("shared", "--copy-allow storage");
    copy.line("service rm shared").ok();
    let refusal = copy.line("swarm update --copy-allow cron").failed();
    assert!(refusal.contains("schedules"), "{refusal}");
    copy.line("swarm update --copy-allow schedules").ok();
}

#[test]
fn a_copy_beside_the_swarm_writes_nothing_and_another_swarm_buries_nothing() {
    require!(Program("restic"));
    let (real, place, inbox) = (Node::swarm(), tempfile::tempdir().unwrap(), Inbox::start());
    Workload::Wasm.load([&real]);
    Workload::Wasm.create(
        &real,
        "db",
        "source=data,volume-label=wsw.volume.backup.pause=1m",
        &[],
    );
    real.wait_starts("data", 1);
    inbox.subscribe(&real);
    for (flags, wanted) in [
        ("--backup-to /backups", "--backup-secret"),
        ("--backup-to /b --backup-secret no", "not found"),
    ] {
        assert!(
            real.line(&format!("swarm update {flags}"))
                .failed()
                .contains(wanted)
        );
    }
    assert!(
        real.line("swarm backup")
            .failed()
            .contains("has no repository")
    );
    set_repository(&real, place.path());
    assert!(
        real.line("secret rm keys")
            .failed()
            .contains("in use by the swarm's backups")
    );
    real.line("swarm backup").ok();

    let copy = Cluster::apart();
    run(&mut restore(&copy, place.path(), PASSWORD, &["--copy"])).ok();
    copy.wait_starts("data", 2);
    assert_eq!(copy.claim("data")["Backup"]["Plan"], "manual");
    copy_waits_for_permission(&copy);
    assert!(real.problems().is_empty());
    let snapshots = || real.line("volume snapshots -q data").ok();
    let before = snapshots();

    let other = Node::swarm();
    Workload::Wasm.load([&other]);
    Workload::Wasm.create(&other, "db", "source=data", &[]);
    other.wait_starts("data", 1);
    set_repository(&other, place.path());
    for (node, command, wanted) in [
        (&copy, "swarm backup", "is a copy"),
        (&copy, "volume backup data", "is a copy"),
        (&other, "swarm backup", "belongs to another swarm"),
        (&other, "volume backup data", "may be another swarm's"),
    ] {
        let refusal = node.line(command).failed();
        assert!(refusal.contains(wanted), "{refusal}");
    }
    assert_eq!(snapshots(), before);

    let own = tempfile::tempdir().unwrap();
    let update = format!("swarm update --backup-to {}", own.path().display());
    copy.line(&update).ok();
    copy.line("swarm backup").ok();
    // A second backup on one day does not displace the first.
    real.line("swarm backup").ok();
    assert_eq!(snapshots().lines().count(), 2);
}

mod long;
