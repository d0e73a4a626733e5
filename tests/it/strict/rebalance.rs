//! Tasks that move to nodes that join or return, without a lost request.

use crate::harness::{Cluster, Load, free_tcp_port, guest_path, until};
use std::collections::BTreeSet;
use std::net::SocketAddr;

const REPLICAS: usize = 4;

/// Waits until both nodes run half of the tasks of `web`. Meanwhile at least all replicas run.
#[track_caller]
fn wait_balanced(cluster: &Cluster) {
    until("half of the tasks on each node", || {
        let placed = cluster.placed("web");
        let running: usize = placed.values().map(BTreeSet::len).sum();
        assert!(
            running >= REPLICAS,
            "only {running} replicas run: {placed:?}"
        );
        let halves = placed.values().all(|tasks| tasks.len() == REPLICAS / 2);
        if placed.len() == 2 && halves {
            Ok(())
        } else {
            Err(format!("{placed:?}"))
        }
    });
}

#[test]
fn tasks_move_to_new_and_returning_nodes() {
    let mut cluster = Cluster::of(0);
    let manager = cluster.manager.id();
    let port = free_tcp_port();
    let server = guest_path("hello_http");
    for (name, flags) in [
        ("web", format!("--label wsw.rebalance=true -p {port}:80")),
        ("fixed", String::from("-q")),
    ] {
        cluster
            .manager
            .line(&format!(
                "service create --name {name} --replicas {REPLICAS} --update-parallelism 2 {flags} {server}"
            ))
            .ok();
    }
    let fixed = cluster.wait_placed("fixed", &[(&manager, REPLICAS)]);
    let address = SocketAddr::from((cluster.manager.addr(), port));
    let load = Load::at(address, "/wait/20", 4, |body| body.starts_with("Hello"));

    let worker = Cluster::apart();
    cluster.join(&worker);
    cluster.workers.push(worker);
    wait_balanced(&cluster);
    assert_eq!(cluster.placed("fixed"), fixed, "only those that ask for it");

    let worker = cluster.workers[0].id();
    let set = |availability: &str| {
        let update = format!("node update --availability {availability} {worker}");
        cluster.manager.line(&update).ok();
    };
    set("drain");
    cluster.wait_placed("web", &[(&manager, REPLICAS)]);
    set("active");
    wait_balanced(&cluster);
    let (answered, failures) = load.end();
    assert!(failures.is_empty(), "of {answered} requests: {failures:#?}");
}
