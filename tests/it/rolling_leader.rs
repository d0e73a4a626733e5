//! Rolling updates while nodes fail: a new leader continues where the old one stopped, and an update
//! completes without half of the nodes.

use crate::harness::{Cluster, Managers, until};
use crate::strict::rolling::{
    create, most_in_progress, running_of, update, update_is, wait_update,
};
use std::time::Duration;

#[test]
fn new_leader_continues_the_update() {
    const DELAY: Duration = Duration::from_secs(1);
    let mut managers = Managers::of(3);
    let leader = managers.leader(0);
    let other = managers.others(leader)[0];
    // The leader runs no task, so that all replacements belong to the update.
    let elsewhere = format!("node.id!={}", managers.ids[leader]);
    let flags = [
        "--constraint",
        &elsewhere,
        "--update-parallelism",
        "2",
        "--update-delay",
        "1s",
        "--update-monitor",
        "1s",
    ];
    create(&managers.nodes[leader], "web", 12, &flags);
    update(&managers.nodes[leader], "web", &["--env-add", "V=2"]);
    until("a part of the update", || {
        let tasks = managers.nodes[leader].tasks("web");
        match running_of(&tasks, "2").len() {
            new if new >= 4 => Ok(()),
            new => Err(format!("{new} new tasks run")),
        }
    });
    managers.nodes[leader].kill();
    let node = &managers.nodes[other];
    until("the update to complete", || {
        update_is(node, "web", "completed")
    });
    let tasks = node.tasks("web");
    assert_eq!(running_of(&tasks, "2").len(), 12);
    assert_eq!(most_in_progress(&tasks, "2", DELAY), 2);
}

#[test]
fn update_completes_without_half_of_the_nodes() {
    let mut cluster = Cluster::of(1);
    cluster.set_heartbeat("1s");
    let (manager, worker) = (cluster.manager.id(), cluster.workers[0].id());
    create(&cluster.manager, "web", 4, &["--update-monitor", "1s"]);
    cluster.wait_placed("web", &[(&manager, 2), (&worker, 2)]);
    cluster.workers[0].kill();
    // The manager does not know yet that the node is gone.
    update(&cluster.manager, "web", &["--env-add", "V=2"]);
    wait_update(&cluster.manager, "web", "completed");
    cluster.wait_placed("web", &[(&manager, 4)]);
    assert_eq!(running_of(&cluster.manager.tasks("web"), "2").len(), 4);
}
