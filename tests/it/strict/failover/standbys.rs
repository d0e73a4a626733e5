//! Standbys without failover: their copies, promotions by hand, and moves to them.

mod long;

use super::{entries, wait_snapshot, wait_standby};
use crate::harness::{Cluster, Node, Root, Workload, require, until_value};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

const STANDBY: [&str; 4] = [
    "-l",
    "wsw.volume.standby=1s",
    "-l",
    "wsw.volume.standby.pause=1m",
];

/// Directory of the files that a standby keeps of the volume `data`.
fn copy(standby: &Node) -> PathBuf {
    super::standby_copies(standby, "data").remove(0)
}

/// Tells one file from its copies.
fn identity(file: PathBuf) -> (u64, std::time::SystemTime) {
    let status = fs::metadata(file).unwrap();
    (
        status.ino(),
        status.created().unwrap_or(std::time::UNIX_EPOCH),
    )
}

fn standby_takes_over(workload: Workload) {
    let mut cluster = workload.database(&STANDBY);
    let ids = Vec::from_iter(cluster.workers.iter().map(Node::id));
    fs::write(
        cluster.workers[0].volume("data").join("large"),
        vec![7; 1 << 20],
    )
    .unwrap();
    wait_snapshot(&cluster.manager, "data");
    let listed = cluster.manager.line("volume ls --cluster").ok();
    assert!(
        listed.contains("ready; standby on ") && listed.contains("s old"),
        "{listed}"
    );
    let prepared = match workload {
        Workload::Container => "images/layers",
        Workload::Wasm => "images/compiled",
    };
    let count =
        || fs::read_dir(cluster.workers[1].data_root().join(prepared)).map_or(0, Iterator::count);
    until_value("the prepared image", count, |count| *count > 0);
    let refusal = cluster.manager.line("volume promote data").failed();
    assert!(refusal.contains("its home is not down"), "{refusal}");

    // Neither a restart nor a drain copies a file again.
    let first = identity(copy(&cluster.workers[1]).join("large"));
    for worker in &mut cluster.workers {
        worker.kill();
        worker.restart();
    }
    wait_snapshot(&cluster.manager, "data");
    wait_standby(&cluster.manager, "data", "State", "current");
    cluster
        .manager
        .line("service update -d --label-add wsw.volume.move=drain db")
        .ok();
    fs::write(cluster.workers[0].volume("data").join("last"), "word").unwrap();
    cluster.set_availability(&cluster.workers[0], "drain");
    cluster.workers[1].wait_starts("data", 2);
    let moved = cluster.workers[1].volume("data");
    assert_eq!(identity(moved.join("large")), first);
    assert_eq!(fs::read(moved.join("last")).unwrap(), b"word");
    cluster.manager.problem("data", "no standby");

    cluster.set_availability(&cluster.workers[0], "active");
    wait_snapshot(&cluster.manager, "data");
    wait_standby(&cluster.manager, "data", "State", "current");
    cluster.set_heartbeat("1s");
    cluster.workers[1].lose_power();
    fs::write(moved.join("lost"), "word").unwrap();
    cluster.wait_state(&ids[1], "down");
    let asked = cluster.manager.line("volume promote data");
    assert!(
        asked.code == 1 && asked.out.contains("s old, and all later writes are lost"),
        "{asked}"
    );
    assert!(asked.out.contains("all other volumes"), "{asked}");
    let refusal = cluster
        .manager
        .line(&format!("volume claim -f data {}", ids[0]))
        .failed();
    assert!(refusal.contains("wsw volume promote data"), "{refusal}");
    cluster.manager.line("volume promote -f data").ok();
    cluster.workers[0].wait_starts("data", 3);

    // The manual's way to the lost writes.
    cluster.workers[1].restart();
    let (manager, [home, old]) = (&cluster.manager, &cluster.workers[..]) else {
        unreachable!()
    };
    let aside = until_value(
        "the old copy",
        || entries(old, ".old-"),
        |all| !all.is_empty(),
    );
    let files = old
        .data_root()
        .join("volumes")
        .join(&aside[0])
        .join("_data");
    manager
        .line(&format!(
            "volume import -q rescued {}:{}",
            ids[1],
            files.display()
        ))
        .ok();
    assert!(
        old.volume("rescued").join("lost").exists() && !home.volume("data").join("lost").exists()
    );

    wait_snapshot(manager, "data");
    manager
        .line("service update -d --label-add wsw.volume.standby=off db")
        .ok();
    let left = || [entries(old, ".standby-"), entries(home, ".sent-")].concat();
    until_value("the end of the standby", left, Vec::is_empty);
    assert_eq!(entries(old, ".old-"), aside);
}

#[test]
fn standby_of_a_container_takes_over() {
    require!(Root);
    standby_takes_over(Workload::Container);
}

#[test]
fn standby_of_a_wasm_task_takes_over() {
    standby_takes_over(Workload::Wasm);
}

#[test]
fn copy_stays_if_the_standby_ends_before_the_home_is_known_to_be_dead() {
    let mut cluster = Workload::Wasm.database(&STANDBY);
    cluster.set_heartbeat("1m");
    fs::write(cluster.workers[0].volume("data").join("row"), "word").unwrap();
    wait_snapshot(&cluster.manager, "data");
    cluster.workers[0].lose_power();
    let end = "service update -d --label-add wsw.volume.standby=off db";
    cluster.manager.line(end).ok();
    let standby = &cluster.workers[1];
    until_value(
        "the end of the standby",
        || entries(standby, ".standby-"),
        Vec::is_empty,
    );
    let [aside] = &entries(standby, ".old-")[..] else {
        panic!("the only copy is gone")
    };
    assert_eq!(
        fs::read(standby.volume(aside).join("row")).unwrap(),
        b"word"
    );
}

#[test]
fn copy_of_a_volume_stays_when_its_task_drops_another() {
    let second = ["--mount", "source=log,target=/log"];
    let cluster = Workload::Wasm.database(&[&STANDBY[..], &second].concat());
    let (manager, standby) = (&cluster.manager, &cluster.workers[1]);
    wait_snapshot(manager, "log");
    fs::write(cluster.workers[0].volume("data").join("row"), "word").unwrap();
    wait_snapshot(manager, "data");
    manager.line("service update -d --mount-rm /log db").ok();
    let has_row = |name: &String| standby.volume(name).join("row").exists();
    until_value(
        "the old copy",
        || entries(standby, ".old-"),
        |all| all.iter().any(has_row),
    );
}
