//! Longer steps in which a planned action meets another feature. None may lose an acknowledged write.

use super::commands::Command;
use super::operator::{Operator, PATIENCE, VOLUMES};
use crate::harness::within;
use crate::strict::faults_nodes::faketime;
use std::time::Duration;

pub const CROSSINGS: &[Command] = &[
    (24, |_| {}),
    (1, shut_down_in_any_order),
    (1, stop_daemon),
    (1, mistype_volume),
    (1, start_with_wrong_clock),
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

/// The tasks of the database's node keep their slots.
fn stop_daemon(it: &mut Operator) {
    it.repair();
    let node = it.holder(0).max(it.first_victim()).max(1);
    let id = it.node(node).id();
    let database = |it: &Operator| {
        let filter = format!(
            "stack ps -q --filter desired-state=running --filter name=app_db --filter node={id} app"
        );
        it.wsw(&filter).out
    };
    let before = database(it);
    it.note(&format!("the daemon of node {node} is stopped"));
    it.node_mut(node).terminate();
    let is_down = |it: &serde_json::Value| it["ID"] == id && it["Status"]["State"] == "down";
    within(ABSENCE, || it.list("/nodes").iter().any(is_down));
    assert_eq!(database(it), before);
    it.node_mut(node).restart();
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
