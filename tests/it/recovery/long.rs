//! The keys that workers get for a repository, and its faults.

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
