//! Copies of a manager's data root: a backup restored at another address, and an outdated copy that
//! returns among other managers. Also a manager whose state is not the leader's.

use crate::harness::raft_log::falsify;
use crate::harness::{
    Cluster, Managers, Node, Recorder, Setup, WSW, guest, run, until, until_value,
};
use std::path::{Path, PathBuf};
use std::process::Command;
use wsw_api::entry::Change;
use wsw_api::keyvalue::{Key, Value};

/// Files that `docs/operate/backup.md` lists for a backup, without the volumes.
const KEPT: [&str; 4] = ["identity", "raft", "swarm.json", "format"];

/// Copies parts of a data root into a new directory.
fn copy(from: &Path, into: &Path, names: &[&str]) {
    std::fs::create_dir_all(into).unwrap();
    for name in names {
        run(Command::new("cp").arg("-a").arg(from.join(name)).arg(into)).ok();
    }
}

/// Restores the only manager of a swarm from a backup; its worker keeps running.
fn restore(autolock: bool) {
    let mut cluster = Cluster::of(1);
    // The restored manager waits longer for the worker.
    cluster.set_heartbeat("10s");
    if autolock {
        cluster.manager.wsw(&["swarm", "update", "--autolock"]).ok();
    }
    cluster.load_everywhere("tick", &guest("tick"));
    let constraint = ["--constraint", "node.role==worker"];
    cluster
        .manager
        .line_with(
            "service create -q --name ticking --replicas 2",
            &[&constraint[..], &["tick:latest"]],
        )
        .ok();
    let running = cluster.manager.wait_running("ticking", 2);
    let (token, key) = (
        cluster.token("worker"),
        cluster
            .manager
            .wsw(&["swarm", "unlock-key", "-q"])
            .out
            .trim()
            .to_owned(),
    );

    assert_eq!(cluster.manager.terminate(), Some(0));
    let backup = tempfile::tempdir().unwrap();
    copy(cluster.manager.data_root(), backup.path(), &KEPT);
    let worker = &cluster.workers[0];
    let elsewhere = worker
        .wsw(&["swarm", "join", "--token", &token, "127.0.0.1:9"])
        .failed();
    assert!(
        elsewhere.contains("This node is already part of a swarm"),
        "{elsewhere}"
    );
    let restored = Cluster::apart_of(Setup {
        data_root: Some(backup.path().to_owned()),
        ..Setup::default()
    });
    if autolock {
        assert!(
            restored
                .wsw(&["node", "ls"])
                .failed()
                .contains("needs to be unlocked")
        );
        let unlock = "printf '%s\\n' \"$1\" | exec \"$0\" swarm unlock";
        run(&mut restored.client(Path::new("sh"), &["-c", unlock, *WSW, &key])).ok();
    }
    restored
        .line(&format!(
            "swarm init --force-new-cluster --advertise-addr {}",
            restored.remote()
        ))
        .ok();

    // A copy of a data root is a backup like any other.
    assert_ne!(
        restored.line("swarm join-token -q worker").ok().trim(),
        token
    );
    restored.problem("swarm", "suspended");
    restored.line("swarm confirm --all").ok();

    // The worker first finishes its round over the managers that are gone, which may take longer than
    // the command waits. Without this reason for an error, it has a session.
    until("the worker to find its manager", || {
        let joined = worker.wsw(&["swarm", "join", "--token", &token, &restored.remote()]);
        if joined.code == 0 || !joined.err.contains("No manager of its own swarm") {
            Ok(())
        } else {
            Err(joined.err)
        }
    });
    let id = worker.id();
    until("the worker to be ready", || {
        let state = restored.json(&format!("/nodes/{id}"))["Status"]["State"].clone();
        if state == "ready" {
            Ok(())
        } else {
            Err(state.to_string())
        }
    });
    assert_eq!(
        restored.wait_running("ticking", 2),
        running,
        "a worker that comes within the grace period keeps its tasks"
    );
    restored.wsw(&["service", "scale", "ticking=3"]).ok();
    assert_eq!(worker.local().len(), 3);
}

#[test]
fn restores_a_manager_at_another_address() {
    restore(false);
}

/// Copying the files of a suspended daemon is equivalent to a snapshot of the file system.
#[test]
fn a_snapshot_contains_all_acknowledged_writes() {
    let node = Node::swarm();
    node.line("service create -q -d --name idle --replicas 0 nothing:latest")
        .ok();
    let recorder = Recorder::start("idle", vec![node.socket(); 2]);
    for round in 0..3 {
        recorder.goes_on();
        node.hold(true);
        let acknowledged = recorder.acknowledged();
        let copied = tempfile::tempdir().unwrap();
        copy(node.data_root(), copied.path(), &KEPT);
        node.hold(false);
        let restored = Node::start_with(Setup {
            data_root: Some(copied.path().to_owned()),
            ..Setup::default()
        });
        // Each client numbers its writes, so the highest number is the count of completed ones.
        let labels = restored.json("/services/idle")["Spec"]["Labels"].clone();
        let newest = |index: usize| {
            let own = labels
                .as_object()
                .into_iter()
                .flatten()
                .filter(|(name, _)| name.starts_with(&format!("a{index}.")));
            own.filter_map(|(_, number)| number.as_str()?.parse::<usize>().ok())
                .max()
                .map_or(0, |newest| newest + 1)
        };
        let held = newest(0) + newest(1);
        assert!(
            held >= acknowledged,
            "round {round}: {held} of {acknowledged} acknowledged writes"
        );
        restored
            .line("service update -q --label-add restored=yes idle")
            .ok();
    }
    assert!(recorder.check(&node, "idle") > 0);
}

#[test]
fn an_outdated_data_root_catches_up() {
    let mut managers = Managers::of(3);
    let leader = managers.leader(0);
    let [restored, third] = managers.others(leader)[..] else {
        panic!("there are three")
    };
    assert_eq!(managers.nodes[restored].terminate(), Some(0));
    let data_root: PathBuf = managers.nodes[restored].data_root().to_owned();
    let copied = tempfile::tempdir().unwrap();
    copy(&data_root, copied.path(), &KEPT);
    managers.nodes[restored].restart();
    managers.wait_settled(leader, 3);
    // A manager shows entries before it has acknowledged them, but without the third one the leader
    // waits for that.
    managers.nodes[third].kill();
    for label in ["since", "and", "more"] {
        managers.wait_writes(leader, label);
    }
    managers.nodes[third].restart();
    managers.wait_shows(third, "more");

    managers.nodes[restored].kill();
    for name in KEPT {
        run(Command::new("rm").arg("-r").arg(data_root.join(name))).ok();
    }
    copy(copied.path(), &data_root, &KEPT);
    managers.nodes[restored].restart();
    managers.wait_shows(restored, "more");
    assert!(
        managers.nodes[restored]
            .log()
            .contains("this manager's data is a copy")
    );
    managers.wait_settled(restored, 3);
    assert_eq!(
        managers.leader(restored),
        leader,
        "nobody else had to lead for it"
    );

    managers.nodes[third].kill();
    managers.wait_writes(restored, "after");
    managers.wait_shows(leader, "after");
}

/// Waits until `wsw info` has a warning with this text, and returns all of them.
#[track_caller]
fn wait_warning(node: &Node, text: &str) -> String {
    let warnings = || node.json("/info")["Warnings"].to_string();
    until_value("a warning", warnings, |found| found.contains(text))
}

#[test]
fn a_manager_that_differs_says_what_it_drops() {
    // With three, the leader keeps its office while the follower is away.
    let mut managers = Managers::of(3);
    let follower = managers.others(managers.leader(0))[0];
    let node = &mut managers.nodes[follower];
    node.line("kv set shop orders 1").ok();
    assert_eq!(node.terminate(), Some(0));
    let key = Key {
        store: "shop".into(),
        key: "extra".into(),
        ..Key::default()
    };
    let value = Value::new(b"sesame".to_vec());
    falsify(node, Change::SetValues(vec![(key, Some(value))]));
    node.restart();

    let warnings = wait_warning(node, "of store shop (removed)");
    assert!(warnings.contains("extra"), "{warnings}");
    let log = node.log();
    assert!(log.contains("of store shop (removed)"), "{log}");
    assert!(!(log + &warnings).contains("sesame"));
    managers.wait_writes(follower, "after");
    let keys = managers.nodes[follower].line("kv ls shop").ok();
    assert!(keys.contains("orders") && !keys.contains("extra"), "{keys}");
}

mod long {
    use super::*;

    #[test]
    fn restores_a_locked_manager_with_its_key() {
        restore(true);
    }

    #[test]
    fn a_copy_of_the_leader_loses_no_write() {
        let mut managers = Managers::of(3);
        let leader = managers.leader(0);
        let [witness, behind] = managers.others(leader)[..] else {
            panic!("there are three")
        };
        let data_root = managers.nodes[leader].data_root().to_owned();
        let copied = tempfile::tempdir().unwrap();
        managers.nodes[leader].hold(true);
        copy(&data_root, copied.path(), &["raft"]);
        managers.nodes[leader].hold(false);
        managers.nodes[behind].kill();
        managers.wait_writes(leader, "acknowledged");

        managers.nodes[witness].kill();
        managers.nodes[leader].kill();
        std::fs::remove_dir_all(data_root.join("raft")).unwrap();
        copy(copied.path(), &data_root, &["raft"]);
        managers.nodes[leader].restart();
        managers.nodes[behind].restart();
        wait_warning(&managers.nodes[leader], "this manager's data is a copy");
        let refusal = managers.nodes[behind].line("kv set shop other 1").failed();
        assert!(refusal.contains("does not have a leader"), "{refusal}");

        managers.nodes[witness].restart();
        (0..3).for_each(|at| managers.wait_shows(at, "acknowledged"));
    }
}
