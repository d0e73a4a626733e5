//! One repository for everything: its faults, and the way back after the loss of all machines.

use crate::harness::containers::INFINITE;
use crate::harness::gateway::{Kind, Visitor, create, store};
use crate::harness::inbox::{Inbox, hurried};
use crate::harness::project::Project;
use crate::harness::{
    Cluster, Follow, Net, Node, Prerequisite::Program, Root, Run, Setup, SmallDisk, WSW, Workload,
    for_each_kind, require, run, until, until_value,
};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

pub const PASSWORD: &str = "correct horse";
const NAMES: [&str; 3] = ["one", "two", "three"];

for_each_kind!(long: all_machines_are_lost);

pub fn set_repository(manager: &Node, directory: &Path) {
    store(manager, "secret", "keys", PASSWORD);
    let update = format!(
        "swarm update --backup-to {} --backup-secret keys",
        directory.display()
    );
    manager.line(&update).ok();
}

pub fn restore(node: &Node, directory: &Path, password: &str, flags: &[&str]) -> Command {
    let arguments = ["swarm", "restore", "--from", directory.to_str().unwrap()];
    let mut command = node.client(Path::new(*WSW), &[&arguments, flags].concat());
    command.env("RESTIC_PASSWORD", password);
    command
}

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

mod long {
    use super::*;
    use std::collections::BTreeSet;

    /// Starts a node whose restic notes each password in the file `passwords` of a directory.
    fn node_that_notes_passwords(directory: &Path) -> Node {
        let (program, path) = (directory.join("restic"), directory.display());
        let script = format!(
            "#!/bin/sh\necho \"$RESTIC_PASSWORD\" >>{path}/passwords\nPATH=${{PATH#*:}} exec restic \"$@\"\n"
        );
        fs::write(&program, script).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        let search = format!("{path}:{}", std::env::var("PATH").unwrap());
        Cluster::apart_of(Setup {
            env: vec![("PATH".into(), search)],
            ..Setup::default()
        })
    }

    #[test]
    fn a_stale_lock_does_not_prevent_the_binding() {
        require!(Program("restic"));
        crate::harness::multiply_limits(2);
        let (cluster, worker) = (Cluster::of(0), Cluster::apart());
        let (manager, place) = (&cluster.manager, tempfile::tempdir().unwrap());
        set_repository(manager, place.path());
        manager.line("swarm backup").ok();

        // This command holds an exclusive lock while it waits for the new password.
        let state = place.path().join("_swarm");
        let mut restic = Command::new("restic")
            .args(["--no-cache", "key", "passwd"])
            .env("RESTIC_REPOSITORY", &state)
            .env("RESTIC_PASSWORD", PASSWORD)
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        let is_locked = || {
            let mut files = fs::read_dir(state.join("locks")).unwrap();
            files.any(|it| it.unwrap().file_name().len() == 64)
        };
        until_value("the lock", is_locked, |it| *it);
        restic.kill().unwrap();
        restic.wait().unwrap();

        cluster.join(&worker);
        cluster.wait_states(&["ready"], 2);
        manager.line("swarm backup").ok();
    }

    #[test]
    fn a_repository_that_cannot_be_bound_stops_only_its_own_backups_until_it_is_back() {
        require!(Program("restic"));
        crate::harness::multiply_limits(2);
        let (cluster, worker) = (Cluster::of(0), Cluster::apart());
        let (manager, place) = (&cluster.manager, tempfile::tempdir().unwrap());
        Workload::Wasm.load([manager]);
        for name in ["one", "two"] {
            let mount = format!("source={name},volume-label=wsw.volume.backup.pause=1m");
            Workload::Wasm.create(manager, name, &mount, &[]);
            manager.wait_running(name, 1);
        }
        set_repository(manager, place.path());
        manager.line("swarm backup").ok();

        // With the first worker, the next backup binds the repositories.
        let path = |name: &str| place.path().join(name);
        fs::rename(path("two"), path("away")).unwrap();
        cluster.join(&worker);
        cluster.wait_states(&["ready"], 2);
        manager.line("volume backup one").ok();

        // The password opens another repository in its place too, but that lacks the snapshot.
        run(Command::new("cp")
            .arg("-a")
            .arg(path("one"))
            .arg(path("two")))
        .ok();
        let refusal = manager.line("volume backup two").failed();
        assert!(refusal.contains("cannot be bound"), "{refusal}");

        fs::remove_dir_all(path("two")).unwrap();
        fs::rename(path("away"), path("two")).unwrap();
        manager.line("volume backup two").ok();
        // They are the password and the binding.
        assert_eq!(fs::read_dir(path("two/keys")).unwrap().count(), 2);
    }

    #[test]
    fn the_worker_of_a_container_gets_a_key_for_its_own_volume_only() {
        require!(Root);
        a_worker_gets_a_key_for_its_own_volume_only(Workload::Container);
    }

    #[test]
    fn the_worker_of_a_wasm_task_gets_a_key_for_its_own_volume_only() {
        a_worker_gets_a_key_for_its_own_volume_only(Workload::Wasm);
    }

    fn a_worker_gets_a_key_for_its_own_volume_only(workload: Workload) {
        require!(Program("restic"));
        crate::harness::multiply_limits(2);
        let (notes, place) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (cluster, worker) = (Cluster::of(0), node_that_notes_passwords(notes.path()));
        let manager = &cluster.manager;
        let create = |name: &str, role: &str| {
            let mount = format!("source={name},volume-label=wsw.volume.backup.pause=1m");
            let constraint = format!("--constraint=node.role=={role}");
            workload.create(manager, name, &mount, &[&constraint]);
            manager.wait_running(name, 1);
        };
        // Without a worker, the repositories have only the password, like those of version 0.4.0.
        workload.load([manager, &worker]);
        create("other", "manager");
        set_repository(manager, place.path());
        manager.line("swarm backup").ok();
        let keys = fs::read_dir(place.path().join("other/keys")).unwrap();
        assert_eq!(keys.count(), 1);

        cluster.join(&worker);
        cluster.wait_states(&["ready"], 2);
        create("data", "worker");
        let restic = |repository: &str, password: &str, arguments: &[&str]| {
            let mut restic = Command::new("restic");
            restic.arg("--no-cache").args(arguments);
            restic.env("RESTIC_REPOSITORY", place.path().join(repository));
            run(restic.env("RESTIC_PASSWORD", password))
        };
        let noted = || {
            let text = fs::read_to_string(notes.path().join("passwords")).unwrap();
            BTreeSet::from_iter(text.lines().map(str::to_owned))
        };

        let rows = worker.volume("data").join("rows");
        fs::write(&rows, "first").unwrap();
        manager.line("swarm backup").ok();
        let dump = ["dump", "latest", "/_data/rows"];
        assert_eq!(restic("data", PASSWORD, &dump).ok(), "first");
        let first = noted().pop_first().unwrap();
        let refusal = restic("_swarm", &first, &["snapshots"]).failed();
        assert!(refusal.contains("wrong password"), "{refusal}");

        // The key of a new password replaces that of the old one, also for a restore.
        let file = notes.path().join("new");
        fs::write(&file, "new").unwrap();
        let change = [
            "key",
            "passwd",
            "--new-password-file",
            file.to_str().unwrap(),
        ];
        for repository in ["_swarm", "data", "other"] {
            restic(repository, PASSWORD, &change).ok();
        }
        store(manager, "secret", "keys", "new");
        fs::write(&rows, "second").unwrap();
        manager.line("volume restore -f data").ok();
        assert_eq!(fs::read_to_string(&rows).unwrap(), "first");
        restic("data", &first, &["snapshots"]).failed();

        // The last state does not have the new password yet, just like a forged one.
        let copy = Cluster::apart();
        let refusal = run(&mut restore(&copy, place.path(), "new", &["--copy"])).failed();
        assert!(
            refusal.contains("not saved with this password"),
            "{refusal}"
        );
        let flags = ["--copy", "--skip-password-check"];
        let client = Follow::start(&mut restore(&copy, place.path(), "new", &flags));
        client.line("the state", |line| line.contains("state: restored"));
        client.line("the volume", |line| line == "volume other: restored");
        drop((client, copy));

        manager.line("swarm backup").ok();
        let all = noted();
        assert!(all.len() == 2 && !all.contains(PASSWORD) && !all.contains("new"));

        // The password opens a copy of the worker's repository, but that counts under no other name.
        let replace = |name: &str| {
            let (own, replaced) = (place.path().join("data"), place.path().join(name));
            fs::remove_dir_all(&replaced).unwrap();
            run(Command::new("cp").arg("-a").arg(own).arg(replaced)).ok();
        };
        let snapshots = |name: &str| {
            let listed = restic(name, "new", &["list", "snapshots", "-q"]).ok();
            BTreeSet::from_iter(listed.lines().map(str::to_owned))
        };
        let before = snapshots("data");
        for (name, commands) in [
            ("other", ["volume restore -f other", "volume backup other"]),
            ("_swarm", ["swarm backup --check", "swarm backup"]),
        ] {
            replace(name);
            for command in commands {
                let refusal = manager.line(command).failed();
                assert!(refusal.contains("may have replaced it"), "{refusal}");
            }
            assert_eq!(snapshots(name), before);
        }
        manager.problem("other", "backup failed");
        manager.problem("swarm", "backup failed");

        for name in ["other", "_swarm"] {
            fs::remove_dir_all(place.path().join(name)).unwrap();
        }
        manager.line("swarm backup").ok();
        assert_eq!(snapshots("_swarm").len(), 1);
    }

    #[test]
    fn faults_of_the_repository_are_problems() {
        require!(Root, Program("restic"));
        let (manager, disk, inbox) = (
            Node::swarm_with(hurried(Setup::default())),
            SmallDisk::mount(),
            Inbox::start(),
        );
        inbox.subscribe(&manager);
        set_repository(&manager, disk.path());
        // The first backup does not wait for its schedule.
        let backups = || manager.json("/wsw/swarm/backups");
        until_value("the first backup", backups, |it| {
            !it["Backup"]["Last"].is_null()
        });
        let fails = |command: &str, kind, reason: &str| {
            let failed: Run = manager.line(command);
            assert!(failed.code == 1 && failed.err.contains(reason), "{failed}");
            manager.problem("swarm", kind)
        };

        store(&manager, "secret", "keys", "wrong");
        fails("swarm backup", "backup failed", "wrong password");
        store(&manager, "secret", "keys", PASSWORD);
        let filler = disk.fill();
        fails("swarm backup", "backup failed", "no space left");
        fs::remove_file(filler).unwrap();

        let repository = disk.path().join("_swarm");
        let mut other = Command::new("restic");
        other
            .args(["--no-cache", "backup", "--stdin"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null());
        other
            .env("RESTIC_REPOSITORY", &repository)
            .env("RESTIC_PASSWORD", PASSWORD);
        let locks = || fs::read_dir(repository.join("locks")).unwrap().count();
        let (before, mut other) = (locks(), other.spawn().unwrap());
        until_value("its lock", locks, |count| *count > before);
        let locked = fails("swarm backup", "backup failed", "already locked");
        inbox.follow(
            &manager,
            &locked,
            || drop((other.kill(), other.wait())),
            &[],
        );

        manager.line("swarm backup --check").ok();
        let (data, aside) = (repository.join("data"), repository.join("aside"));
        fs::rename(&data, &aside).unwrap();
        let unreadable = fails("swarm backup --check", "check failed", "the swarm's state");
        inbox.follow(
            &manager,
            &unreadable,
            || fs::rename(&aside, &data).unwrap(),
            &[],
        );
    }
}
