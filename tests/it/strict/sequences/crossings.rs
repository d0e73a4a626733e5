//! Longer steps in which a planned action meets another feature. None may lose an acknowledged write.

use super::commands::Command;
use super::operator::{Operator, PATIENCE, VOLUMES, WORKERS};
use crate::harness::{Net, WSW, Workload, run, run_for, until, until_value, within};
use crate::strict::faults_nodes::faketime;
use std::path::Path;
use std::time::Duration;

pub const CROSSINGS: &[Command] = &[
    (59, |_| {}),
    (1, replace_task_on_anonymous_volume),
    (1, stop_daemon),
    (1, start_on_full_disk),
    (1, mistype_volume),
    (1, shut_down_in_any_order),
    (1, start_with_wrong_clock),
    (1, restore_copy),
    (1, use_name_again),
];

/// Longer than the window of a failover, and than the time after which a stopped daemon is down.
const ABSENCE: Duration = Duration::from_secs(16);

fn shuffled(it: &mut Operator) -> Vec<usize> {
    let mut all = Vec::from_iter(it.numbers().skip(it.first_victim()));
    all.sort_by_cached_key(|_| it.dice.number());
    all
}

fn has_claim(it: &Operator, test: impl Fn(&serde_json::Value) -> bool) -> bool {
    it.list("/wsw/volumes").iter().any(test)
}

/// Failovers are allowed meanwhile, and the home of the database comes back late.
fn shut_down_in_any_order(it: &mut Operator) {
    it.file.has_failover = it.file.has_standbys;
    it.repair();
    within(PATIENCE, || {
        has_claim(it, |claim| claim["Standby"]["Protected"] == true)
    });
    let home = it.holder(0);
    for node in shuffled(it) {
        it.note(&format!("node {node} is shut down"));
        it.node_mut(node).shut_down();
    }

    let (late, early): (Vec<_>, Vec<_>) = shuffled(it)
        .into_iter()
        .partition(|node| *node == home && home > 0);
    early
        .into_iter()
        .for_each(|node| it.node_mut(node).restart());
    let has_moved = |it: &Operator| {
        it.numbers()
            .any(|node| node != home && it.node(node).volume(VOLUMES[0]).exists())
    };
    for node in late {
        within(ABSENCE, || has_moved(it));
        it.node_mut(node).restart();
    }
    // The faults of other steps may lose the window.
    it.file.has_failover = false;
    it.repair();
    let is_over = || !has_claim(it, |claim| !claim["Standby"]["Window"].is_null());
    assert!(within(PATIENCE, is_over), "a failover is still allowed");
}

/// The tasks of the database's node keep their slots, also one that no claim holds there.
fn stop_daemon(it: &mut Operator) {
    it.repair();
    let node = it.holder(0).max(it.first_victim()).max(1);
    let id = it.node(node).id();
    let pin = format!("node.id=={id}");
    let flags = ["-lwsw.volume.scope=node", "--constraint", &pin];
    Workload::Container.create(it.node(0), "bystander", "source=cache", &flags);
    it.node(0).wait_running("bystander", 1);
    let free = format!("service update -d --constraint-rm {pin} bystander");
    it.node(0).line(&free).ok();
    let wanted = |it: &Operator| {
        let filter = format!("service ps -q --filter desired-state=running --filter node={id}");
        let line = format!("{filter} app_db{} bystander", it.file.db.name);
        it.node(0).line(&line).ok()
    };
    let before = wanted(it);
    it.note(&format!("the daemon of node {node} is stopped"));
    it.node_mut(node).terminate();
    let is_down = |it: &serde_json::Value| it["ID"] == id && it["Status"]["State"] == "down";
    within(ABSENCE, || it.list("/nodes").iter().any(is_down));
    assert_eq!(wanted(it), before, "a task that runs on was replaced");
    it.node_mut(node).restart();
    remove_bystander(it, node);
}

fn mistype_volume(it: &mut Operator) {
    it.repair();
    let text = it.file.text().replace("rows:", "row:");
    let refusal = it.deploy_text(&text, "", PATIENCE);
    assert!(
        refusal.code != 0 && !it.node(it.holder(0)).volume("app_row").exists(),
        "{refusal}"
    );
}

/// The database's node runs with a clock that is hours or years off, and is asked for a backup meanwhile.
fn start_with_wrong_clock(it: &mut Operator) {
    let node = it.holder(0).max(it.first_victim()).max(1);
    let offset = ["+3h", "-3h", "+2y", "-2y"][it.dice.below(4)];
    let restart_with = |it: &mut Operator, library: &str| {
        let node = it.node_mut(node);
        node.terminate();
        node.set_env("LD_PRELOAD", library);
        node.set_env("FAKETIME", offset);
        node.set_env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        node.restart();
    };
    it.note(&format!("the clock of node {node} is off by {offset}"));
    restart_with(it, &faketime().to_string_lossy());
    super::commands::back_up(it);
    it.look();
    restart_with(it, "");
}

/// Starts a service beside the application. It adds an `x` to a file of the volume `scratch`.
fn start_bystander(it: &Operator, workload: Workload, node: Option<usize>) {
    let constraint = node.map(|node| format!("--constraint=node.id=={}", it.node(node).id()));
    let flags = Vec::from_iter(constraint.as_deref());
    workload.create(it.node(0), "bystander", "source=scratch", &flags);
    it.node(0).wait_running("bystander", 1);
}

fn remove_bystander(it: &Operator, node: usize) {
    it.node(0).line("service rm bystander").ok();
    let running = || it.node(node).line("ps -aq --filter name=bystander").ok();
    until_value("the end of the bystander", running, String::is_empty);
}

fn remove_with_volume(it: &Operator, node: usize, volume: &str) {
    remove_bystander(it, node);
    until("the removal of the volume", || {
        let removal = it.node(node).wsw(&["volume", "rm", volume]);
        (removal.code == 0).then_some(()).ok_or(removal.err)
    });
    let is_claimed = || has_claim(it, |claim| claim["Name"] == volume);
    assert!(within(PATIENCE, || !is_claimed()), "its claim stays");
}

/// The daemon knows its containers all the time, and the node is ready once there is room.
fn start_on_full_disk(it: &mut Operator) {
    it.repair();
    start_bystander(it, Workload::Container, Some(WORKERS));
    let running = |it: &Operator| it.node(WORKERS).line("ps -q --filter name=bystander").out;
    let before = running(it);

    it.note(&format!("node {WORKERS} starts on a full disk"));
    it.node_mut(WORKERS).kill();
    let filler = it.disk.fill();
    it.disk.limit_inodes(0);
    it.node_mut(WORKERS).restart();
    within(PATIENCE, || running(it) == before);
    assert_eq!(running(it), before, "a container was not taken over");
    it.disk.limit_inodes(1 << 20);
    std::fs::remove_file(filler).unwrap();
    it.gather_nodes();
    remove_with_volume(it, WORKERS, "scratch");
}

/// A service with the name of a removed one gets its volume. A volume with the name of a removed one is new.
fn use_name_again(it: &mut Operator) {
    it.repair();
    let count = it.numbers().len();
    let first = it.dice.below(count);
    start_bystander(it, Workload::Wasm, Some(first));
    it.node(first).wait_starts("scratch", 1);
    remove_bystander(it, first);
    start_bystander(it, Workload::Wasm, None);
    it.node(first).wait_starts("scratch", 2);
    remove_with_volume(it, first, "scratch");

    let second = it.dice.below(count);
    start_bystander(it, Workload::Wasm, Some(second));
    it.node(second).wait_starts("scratch", 1);
    remove_with_volume(it, second, "scratch");
}

/// Each next task of a replica gets its anonymous volume, whatever has ended the last one.
fn replace_task_on_anonymous_volume(it: &mut Operator) {
    it.repair();
    let node = (1 + it.dice.below(WORKERS)).max(it.first_victim());
    let (id, workload) = (
        it.node(node).id(),
        [Workload::Container, Workload::Wasm][it.dice.below(2)],
    );
    let pin = format!("node.id=={id}");
    workload.create(
        it.node(0),
        "bystander",
        "type=volume",
        &["--constraint", &pin],
    );
    it.node(0).wait_running("bystander", 1);
    let container = it.node(node).line("ps -q --filter name=bystander").ok();
    let format = "{{range.Mounts}}{{.Name}}{{end}}";
    let mounts = it
        .node(node)
        .wsw(&["inspect", "-f", format, container.trim()]);
    let volume = mounts.ok().trim().to_owned();
    it.node(node).wait_starts(&volume, 1);

    let free = format!("service update -d --force --constraint-rm {pin} bystander");
    it.node(0).line(&free).ok();
    it.node(node).wait_starts(&volume, 2);
    match it.dice.below(3) {
        0 => {
            it.node(0).line("service scale bystander=0").ok();
            it.node(0).line("service scale -d bystander=1").ok();
        }
        1 => {
            it.cluster.set_availability(it.node(node), "drain");
            it.node(0).wait_reason("bystander", "which is drained");
        }
        _ => {
            it.note(&format!("node {node} loses power"));
            it.node_mut(node).lose_power();
            it.node_mut(node).restart();
        }
    }
    it.gather_nodes();
    it.node(node).wait_starts(&volume, 3);
    remove_with_volume(it, node, &volume);
}

/// The copy gets the data, and leaves the swarm, its floating address and its backups alone.
fn restore_copy(it: &mut Operator) {
    it.repair();
    let place = tempfile::tempdir().unwrap();
    let path = place.path().to_str().unwrap();
    let secret = format!("copy-{:x}", it.dice.number());
    it.node(0).create_secret(&secret, &secret);
    it.wsw(&format!(
        "swarm update --backup-to {path} --backup-secret {secret}"
    ))
    .ok();
    let uploads = it.clients[1].last();
    let is_saved = it.type_on(0, "swarm backup", 5 * PATIENCE).code == 0;
    it.wsw("swarm update --backup-to off").ok();
    if !is_saved {
        return;
    }

    it.note("a copy is restored");
    let snapshots =
        || run(std::process::Command::new("find").args([path, "-path", "*/snapshots/*"])).ok();
    let (before, site) = (snapshots(), Net::of(1));
    let copy = site.node(0, &[]);
    let mut restore = copy.client(
        Path::new(*WSW),
        &["swarm", "restore", "--copy", "--from", path],
    );
    let restored = run_for(restore.env("RESTIC_PASSWORD", &secret), 5 * PATIENCE);
    let has_upload = |number: u64| copy.volume(VOLUMES[1]).join(number.to_string()).exists();
    assert!((1..=uploads).all(has_upload), "{restored}");
    assert_eq!(snapshots(), before);
    assert_eq!(site.hosts[0].address("10.77.0.50"), None);
    assert_eq!(site.hosts[0].address("10.77.0.51"), None);
    it.look();
}
