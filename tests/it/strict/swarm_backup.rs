//! `swarm backup` while the daemon runs, and `swarm restore` on another node.

use crate::harness::{
    Cluster, Managers, Node, Recorder, WSW, Workload, guest, run_with_input, until, until_value,
};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

fn back_up(node: &Node) -> String {
    let file = node.directory().join("swarm.backup").display().to_string();
    node.wsw(&["swarm", "backup", &file]).ok();
    file
}

fn is_in_a_swarm(node: &Node) -> bool {
    node.json("/info")["Swarm"]["LocalNodeState"] != "inactive"
}

#[test]
fn workers_keep_their_tasks_when_the_manager_is_restored() {
    let cluster = Cluster::of(1);
    cluster.set_heartbeat("20s");
    cluster.load_everywhere("tick", &guest("tick"));
    cluster.create_ticking(&["--constraint", "node.role==worker"]);
    let running = cluster.manager.wait_running("ticking", 1);
    cluster.manager.serve_users();
    cluster.manager.line("stack grant shop --port 8100").ok();
    let ana = cluster.manager.user("ana --role deploy --stack shop");
    let tokens = || ["worker", "manager"].map(|role| cluster.token(role));
    let (file, old_tokens) = (back_up(&cluster.manager), tokens());
    let mode = std::fs::metadata(&file).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let refused = cluster.workers[0].line("swarm backup other").failed();
    assert!(refused.contains("not a swarm manager"), "{refused}");

    let (manager, id) = (&cluster.manager, cluster.manager.id());
    let refused = manager.wsw(&["swarm", "restore", &file]).failed();
    assert!(refused.contains("is part of a swarm"), "{refused}");
    manager
        .line("service create -q -d --name later --replicas 0 tick:latest")
        .ok();
    manager.line("swarm leave --force").ok();
    let restored = manager.wsw(&["swarm", "restore", &file]);
    assert!(
        restored.code == 0 && restored.err.contains("--port 8100"),
        "{restored}"
    );
    assert_eq!(manager.id(), id);

    // Any of these may have been withdrawn since the backup.
    assert!(tokens().iter().all(|token| !old_tokens.contains(token)));
    let has = |wanted: &'static str| move |text: &String| text.contains(wanted);
    until_value(
        "the user's refusal",
        || ana.wsw("secret ls").err,
        has("confirm user:ana"),
    );
    until_value(
        "the worker's refusal",
        || cluster.workers[0].log(),
        has("is suspended"),
    );
    manager.line("swarm confirm user:ana").ok();
    assert!(ana.wsw("secret ls").failed().contains("confirm stack:shop"));
    assert_eq!(
        manager.line("swarm confirm --all").ok(),
        "Nothing is suspended.\n"
    );
    ana.wsw("secret ls").ok();

    assert_eq!(
        manager.line("service ls --format {{.Name}}").ok(),
        "ticking\n"
    );
    cluster.wait_state(&cluster.workers[0].id(), "ready");
    assert_eq!(manager.wait_running("ticking", 1), running);
    manager.line("service scale ticking=2").ok();
}

#[test]
fn backup_of_a_follower_has_all_acknowledged_writes() {
    let managers = Managers::of(3);
    managers.idle();
    let recorder = Recorder::start("idle", managers.sockets());
    recorder.goes_on();
    let leader = managers.leader(0);
    managers.wait_writes(leader, "before");
    let file = back_up(&managers.nodes[managers.others(leader)[0]]);
    assert!(recorder.check(&managers.nodes[leader], "idle") > 0);

    let mut restored = Cluster::apart();
    restored.wsw(&["swarm", "restore", &file]).ok();
    restored.terminate();
    restored.restart();
    until("a write", || {
        match restored.line("service update -d --label-add after=1 idle") {
            run if run.code == 0 => Ok(()),
            run => Err(run.err),
        }
    });
    let labels = &restored.json(&format!("/nodes/{}", managers.ids[0]))["Spec"]["Labels"];
    assert!(labels.get("before").is_some(), "{labels}");
}

#[test]
fn locked_backup_needs_its_key() {
    let node = Node::swarm();
    node.line("swarm update --autolock").ok();
    let (file, key) = (back_up(&node), node.line("swarm unlock-key -q").ok());
    let other = node.line("swarm unlock-key -q --rotate").ok();
    let restored = Cluster::apart();
    let restore = |key: &str| {
        let mut client = restored.client(Path::new(*WSW), &["swarm", "restore", &file]);
        run_with_input(&mut client, key.as_bytes()).1
    };
    assert_eq!([restore(&other), restore("no key")], [1, 1]);
    assert!(!is_in_a_swarm(&restored));
    assert_eq!(restore(&key), 0);
    assert_ne!(restored.line("swarm unlock-key -q").ok(), key);
    assert!(
        restored
            .problems()
            .iter()
            .all(|it| it["Kind"] != "suspended")
    );
}

#[test]
fn damaged_backup_changes_nothing() {
    let node = Node::swarm();
    let whole = std::fs::read(back_up(&node)).unwrap();
    let restored = Cluster::apart();
    let entries = || std::fs::read_dir(restored.data_root()).unwrap().count();
    let before = entries();
    let flipped = (1..20).map(|part| {
        let mut bytes = whole.clone();
        bytes[whole.len() * part / 20] ^= 1;
        bytes
    });
    let cut = [0, 100, whole.len() / 2, whole.len() - 1].map(|length| whole[..length].to_vec());
    let file = restored.directory().join("damaged");
    for bytes in flipped.chain(cut).chain([b"text".to_vec()]) {
        std::fs::write(&file, bytes).unwrap();
        let refused = restored
            .wsw(&["swarm", "restore", &file.to_string_lossy()])
            .failed();
        assert!(refused.contains("the file is damaged"), "{refused}");
    }
    assert!(!is_in_a_swarm(&restored));
    assert_eq!(entries(), before);
}

mod long {
    use super::*;

    #[test]
    fn restored_manager_does_not_start_a_task_without_its_volume() {
        let node = Node::swarm();
        Workload::Wasm.load([&node]);
        Workload::Wasm.create(&node, "db", "source=data", &[]);
        node.wait_starts("data", 1);
        let restored = Cluster::apart();
        Workload::Wasm.load([&restored]);
        restored.wsw(&["swarm", "restore", &back_up(&node)]).ok();
        restored.wait_reason("db", "has lost");
        assert!(restored.running("db").is_empty() && !restored.volume("data").exists());
    }
}
