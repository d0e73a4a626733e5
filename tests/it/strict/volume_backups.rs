//! Backups of volumes with the program restic, and restores.

use crate::harness::{
    Cluster, Managers, Node, Prerequisite::Program, Root, Workload, require, run, until_value,
};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

pub const PASSWORD: &str = "correct horse";

/// The cluster of [`Workload::database`] with a secret, and the directory that the labels name.
fn backed_up(workload: Workload, labels: &[&str]) -> (Cluster, PathBuf) {
    with_repository(workload.database(&[]), labels)
}

pub fn with_repository(cluster: Cluster, labels: &[&str]) -> (Cluster, PathBuf) {
    let directory = cluster.manager.directory().join("backups");
    fs::create_dir(&directory).unwrap();
    cluster
        .manager
        .create_secret("keys", &format!("RESTIC_PASSWORD={PASSWORD}\r\n"));
    set_labels(
        &cluster.manager,
        &[&format!(".to={}", directory.display()), ".secret=keys"],
    );
    set_labels(&cluster.manager, labels);
    (cluster, directory)
}

pub fn set_labels(manager: &Node, labels: &[&str]) {
    let flags = labels
        .iter()
        .map(|label| format!("--label-add=wsw.volume.backup{label}"));
    let flags: Vec<String> = flags.collect();
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    manager.line_with("service update -d db", &[&flags]).ok();
}

pub fn back_up(manager: &Node) -> String {
    manager.line("volume backup -q data").ok().trim().to_owned()
}

/// Waits until a backup has succeeded.
fn wait_backup(manager: &Node) {
    let backup = || manager.claim("data")["Backup"].clone();
    let backup = until_value("the end of the backup", backup, |backup| {
        backup["SentBytes"].is_null()
    });
    assert_eq!(backup["Error"], "", "{backup}");
}

pub fn rows(node: &Node, volume: &str) -> String {
    fs::read_to_string(node.volume(volume).join("rows")).unwrap_or_default()
}

fn returns_after_the_loss_of_a_node(workload: Workload) {
    require!(Program("restic"));
    let (mut cluster, directory) = backed_up(workload, &[]);
    let (manager, home) = (&cluster.manager, &cluster.workers[0]);
    let running = manager.wait_running("db", 1);
    manager.wait_claims("{{.Backup}}", "never");
    fs::write(home.volume("data").join("rows"), "first").unwrap();
    let first = back_up(manager);
    fs::write(home.volume("data").join("rows"), "second").unwrap();
    let second = back_up(manager);
    assert_eq!(manager.running("db"), running);
    assert_eq!(
        manager.line("volume snapshots -q data").ok(),
        format!("{first}\n{second}\n")
    );
    assert!(manager.line("volume ls --cluster").ok().contains(" ago"));

    let mut restic = Command::new("restic");
    restic.args(["--no-cache", "dump", &first, "/_data/rows"]);
    restic.env("RESTIC_REPOSITORY", directory.join("data"));
    assert_eq!(run(restic.env("RESTIC_PASSWORD", PASSWORD)).ok(), "first");

    manager
        .line(&format!("volume restore -f --snapshot {first} data"))
        .ok();
    home.wait_starts("data", 2);
    assert_eq!(rows(home, "data"), "first");

    // Whoever has the password can add a snapshot. This one is not the last.
    let forged = manager.directory().join("forged");
    fs::create_dir(&forged).unwrap();
    std::os::unix::fs::symlink("../other/_data", forged.join("_data")).unwrap();
    let mut restic = Command::new("restic");
    restic.args([
        "--no-cache",
        "backup",
        "--time=2001-01-01 00:00:00",
        "_data",
    ]);
    restic.env("RESTIC_REPOSITORY", directory.join("data"));
    run(restic.env("RESTIC_PASSWORD", PASSWORD).current_dir(forged)).ok();
    let refusal = manager
        .line("volume restore -f --at 2002-01-01T00:00 data")
        .failed();
    assert!(refusal.contains("is not the directory _data"), "{refusal}");

    manager.wait_running("db", 1);
    cluster.set_heartbeat("1s");
    cluster.workers[0].kill();
    let (manager, other) = (&cluster.manager, &cluster.workers[1]);
    manager.wait_reason("db", "which is down");
    cluster.set_heartbeat("10s");
    manager
        .line(&format!("volume restore -f --node {} data", other.id()))
        .ok();
    other.wait_starts("data", 2);
    assert_eq!(rows(other, "data"), "second");

    cluster.workers[0].restart();
    cluster.wait_idle(0);
    let old = cluster.workers[0].volume("data");
    until_value(
        "the old copy to be set aside",
        || old.exists(),
        |exists| !exists,
    );
}

#[test]
fn container_returns_after_the_loss_of_its_node() {
    require!(Root);
    returns_after_the_loss_of_a_node(Workload::Container);
}

#[test]
fn wasm_task_returns_after_the_loss_of_its_node() {
    returns_after_the_loss_of_a_node(Workload::Wasm);
}

#[test]
fn each_command_runs_in_its_service_and_a_broken_pipeline_fails_the_backup() {
    require!(Root, Program("restic"));
    let node = Node::swarm();
    Workload::Container.load([&node]);
    let hook = "--label=wsw.volume.backup.before=echo $NAME >>/data/rows";
    Workload::Container.create(&node, "db", "source=data", &["-e", "NAME=db"]);
    Workload::Container.create(&node, "cache", "source=data", &["-e", "NAME=cache", hook]);
    node.wait_running("db", 1);
    node.wait_running("cache", 1);
    node.create_secret("keys", PASSWORD);
    let to = format!(".to={}", node.directory().display());
    let hook = ".before=echo $NAME | busybox cat >>/data/rows";
    set_labels(&node, &[&to, ".secret=keys", ".pause=1m", hook]);
    back_up(&node);
    assert_eq!(rows(&node, "data"), "db\ncache\n");

    set_labels(&node, &[".before=pg_dump | busybox gzip >/data/dump.gz"]);
    let error = node.line("volume backup data").failed();
    assert!(error.contains("exit code 127"), "{error}");
}

/// Kills the home's daemon during the pause, then while restic runs, and then the manager.
fn survives_kills(workload: Workload) {
    require!(Program("restic"));
    let (mut cluster, _) = backed_up(workload, &[".pause=1h"]);
    let running = cluster.manager.wait_running("db", 1);
    let volumes = cluster.workers[0].data_root().join("volumes");
    let rows = cluster.workers[0].volume("data").join("rows");
    let pid = *running.values().next().unwrap();
    // A process that cgroup v2 has frozen looks like one that sleeps.
    let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap();
    let cgroup = cgroups.lines().find_map(|line| line.strip_prefix("0::"));
    let events = format!("/sys/fs/cgroup{}/cgroup.events", cgroup.unwrap_or_default());
    let is_paused = || {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        ["State:\tT", "State:\tD"]
            .iter()
            .any(|state| status.contains(state))
            || fs::read_to_string(&events).is_ok_and(|it| it.contains("frozen 1"))
    };
    // A file that keeps changing is read again in the pause.
    fs::write(&rows, vec![1; 32 << 20]).unwrap();
    let file = fs::File::open(&rows).unwrap();
    // The pause is over in milliseconds, so an attempt may miss it.
    let catch_pause = |_| {
        cluster.manager.line("volume backup -d data").ok();
        let deadline = Instant::now() + crate::harness::WAIT_TIMEOUT;
        while !volumes.join(".paused").exists() && Instant::now() < deadline {
            file.set_modified(SystemTime::now()).unwrap();
            std::thread::sleep(Duration::from_millis(1));
        }
        while !is_paused() && volumes.join(".paused").exists() && Instant::now() < deadline {}
        cluster.workers[0].hold(true);
        let is_caught = is_paused();
        if !is_caught {
            cluster.workers[0].hold(false);
            wait_backup(&cluster.manager);
        }
        is_caught
    };
    assert!((0..20).any(catch_pause), "no pause was seen");
    cluster.workers[0].kill();
    until_value("the end of the pause", is_paused, |is_paused| !is_paused);
    cluster.workers[0].restart();

    let has_shadow = || {
        let mut names = fs::read_dir(&volumes)
            .unwrap()
            .map(|entry| entry.unwrap().path());
        names.any(|path| {
            path.to_string_lossy().contains(".new-") && path.join("_data/rows").exists()
        })
    };
    until_value("the next shadow", has_shadow, |has| *has);
    cluster.workers[0].kill();
    cluster.manager.kill();
    cluster.manager.restart();
    cluster.workers[0].restart();
    wait_backup(&cluster.manager);
    assert_eq!(cluster.manager.running("db"), running);
    until_value("the removal of the shadow", has_shadow, |has| !has);

    set_labels(&cluster.manager, &[".pause=1ms"]);
    let gives_up = || {
        let error = cluster.manager.line("volume backup data").failed();
        assert!(
            error.contains("paused for more than 1ms") && !is_paused(),
            "{error}"
        );
    };
    gives_up();
    // The repository is then that of the last backup.
    let update = "service update -d --label-rm wsw.volume.backup.to db";
    cluster.manager.line(update).ok();
    gives_up();
}

mod long {
    use super::*;

    #[test]
    fn failed_backup_leaves_no_snapshot() {
        require!(Program("restic"));
        let (cluster, _) = backed_up(Workload::Wasm, &[".pause=0"]);
        let (manager, data) = (&cluster.manager, cluster.workers[0].volume("data"));
        let good = back_up(manager);
        // A path that is too long for restic.
        let (top, new) = (data.join("top"), data.join("new"));
        fs::create_dir(&top).unwrap();
        fs::write(top.join("f".repeat(69)), "deep").unwrap();
        for _ in 0..20 {
            fs::create_dir(&new).unwrap();
            fs::rename(&top, new.join("d".repeat(200))).unwrap();
            fs::rename(&new, &top).unwrap();
        }
        let error = manager.line("volume backup data").failed();
        assert!(error.contains("restic: "), "{error}");
        assert_eq!(manager.line("volume snapshots -q data").ok().trim(), good);
    }

    #[test]
    fn failures_name_their_cause_and_change_nothing() {
        require!(Program("restic"));
        let (cluster, _) = backed_up(Workload::Wasm, &[]);
        let manager = &cluster.manager;
        let running = manager.wait_running("db", 1);
        back_up(manager);
        manager.create_secret("wrong", "hunter2");
        manager.create_secret("odd", "RESTIC_PASSWORD=hunter2\nPATH=/tmp");
        for (command, words) in [
            ("backup data --secret wrong", "wrong password"),
            ("restore -f data --secret wrong", "wrong password"),
            ("backup data --secret odd", "secret odd: line 2"),
            ("backup data --secret none", "secret none not found"),
            (
                "backup data --to /no/such/disk",
                "there is no directory /no/such/disk",
            ),
            ("backup data --to backups", "absolute path"),
            ("backup other", "volume other has no claim"),
            ("snapshots other", "has no repository"),
            ("restore -f data --at 2001-01-01", "no such snapshot"),
            ("cancel data", "no move, restore or backup in progress"),
        ] {
            let error = manager.line(&format!("volume {command}")).failed();
            assert!(
                error.contains(words) && !error.contains("hunter2"),
                "{command}: {error}"
            );
        }
        set_labels(manager, &[".before=true"]);
        let error = manager.line("volume backup data").failed();
        assert!(error.contains("a Wasm task has no shell"), "{error}");
        assert!(
            manager
                .line("volume ls --cluster")
                .ok()
                .contains("backup failed")
        );
        assert_eq!(manager.running("db"), running);
    }

    #[test]
    fn schedule_reports_an_overdue_backup_and_its_success() {
        require!(Program("restic"));
        crate::harness::multiply_limits(2);
        let (cluster, directory) = backed_up(Workload::Wasm, &["=* * * * *"]);
        let manager = &cluster.manager;
        fs::remove_dir(&directory).unwrap();
        manager.past_events(&["--filter", "volume=data"], |events| {
            events.contains("backup: failed") && events.contains("backup: overdue")
        });
        let overdue = |count| {
            let line = format!("\nwsw_swarm_overdue_backups {count}\n");
            assert!(manager.api("GET", "/metrics", b"").body.contains(&line));
        };
        overdue(1);
        fs::create_dir(&directory).unwrap();
        manager.past_events(&[], |events| events.contains("backup: succeeded"));
        overdue(0);
    }

    #[test]
    fn backup_of_a_container_survives_kills() {
        require!(Root);
        survives_kills(Workload::Container);
    }

    #[test]
    fn backup_of_a_wasm_task_survives_kills() {
        survives_kills(Workload::Wasm);
    }

    #[test]
    fn backup_needs_no_particular_leader() {
        require!(Root, Program("restic"));
        let mut managers = Managers::of(3);
        let [leader, home, _] = &managers.nodes[..] else {
            unreachable!()
        };
        Workload::Container.load([home]);
        let constraint = format!("node.id=={}", managers.ids[1]);
        Workload::Container.create(leader, "db", "source=data", &["--constraint", &constraint]);
        leader.wait_running("db", 1);
        leader.create_secret("keys", PASSWORD);
        let to = format!(".to={}", home.directory().display());
        let hook =
            ".before=echo >>/data/rows; until [ -e /data/go ]; do busybox usleep 20000; done";
        set_labels(leader, &[&to, ".secret=keys", ".pause=1m", hook]);
        leader.line("volume backup -d data").ok();
        until_value("the hook", || rows(home, "data"), |rows| !rows.is_empty());

        managers.nodes[0].kill();
        let [_, home, other] = &managers.nodes[..] else {
            unreachable!()
        };
        fs::write(home.volume("data").join("go"), "").unwrap();
        wait_backup(other);
        let snapshots = other.line("volume snapshots -q data").ok();
        assert_eq!(
            (snapshots.lines().count(), rows(home, "data")),
            (1, "\n".into())
        );
    }

    #[test]
    fn retention_removes_the_snapshots_of_a_wasm_task() {
        require!(Program("restic"));
        let (cluster, _) = backed_up(Workload::Wasm, &[".keep=1"]);
        back_up(&cluster.manager);
        let last = back_up(&cluster.manager);
        let snapshots = cluster.manager.line("volume snapshots -q data").ok();
        assert_eq!(snapshots.trim(), last);
    }
}
