//! Tasks that run on while their daemon is stopped. Requires root.

use crate::harness::gateway::Kind;
use crate::harness::{Cluster, Net, Workload, for_each_kind, until_value};

for_each_kind!(
    task_keeps_its_slot_until_its_machine_goes,
    goodbye_counts_without_a_leader,
);

fn goodbye_counts_without_a_leader(kind: Kind) {
    let (net, workload) = (Net::of(2), Workload::from(kind));
    let manager = net.node(0, &[]);
    manager.line("swarm init --availability drain").ok();
    let workers = vec![net.node(1, &[])];
    let mut cluster = Cluster { manager, workers };
    cluster.join(&cluster.workers[0]);
    workload.load(cluster.nodes());
    // The net shim of the overlay network answers for the container.
    cluster.manager.line("network create -d overlay back").ok();
    let flags = ["-lwsw.volume.scope=node", "--network=back"];
    workload.create(&cluster.manager, "db", "source=data", &flags);
    cluster.manager.wait_running("db", 1);
    cluster.set_availability(&cluster.manager, "active");

    let id = cluster.workers[0].id();
    cluster.manager.terminate();
    cluster.workers[0].terminate();
    cluster.manager.restart();
    cluster.wait_state(&id, "down");
    let tasks = cluster.manager.tasks("db");
    assert_eq!(
        Vec::from_iter(tasks.iter().map(|it| &it["DesiredState"])),
        ["running"]
    );

    // The goodbye does not outlast the next start.
    cluster.workers[0].restart();
    cluster.wait_state(&id, "ready");
    cluster.manager.terminate();
    cluster.workers[0].kill();
    cluster.manager.restart();
    cluster.manager.wait_starts("data", 1);
    cluster.workers[0].restart();
}

fn task_keeps_its_slot_until_its_machine_goes(kind: Kind) {
    let (net, workload) = (Net::of(2), Workload::from(kind));
    let manager = net.node(0, &[]);
    manager.line("swarm init --availability drain").ok();
    let workers = vec![net.node(1, &[])];
    let mut cluster = Cluster { manager, workers };
    cluster.join(&cluster.workers[0]);
    workload.load(cluster.nodes());
    workload.create(
        &cluster.manager,
        "db",
        "source=data",
        &["-lwsw.volume.scope=node"],
    );
    let running = cluster.manager.wait_running("db", 1);
    cluster.set_availability(&cluster.manager, "active");

    let id = cluster.workers[0].id();
    cluster.workers[0].terminate();
    cluster.wait_state(&id, "down");
    let manager = &cluster.manager;
    let problem = manager.problem("", "node down");
    assert!(
        problem["Reason"].to_string().contains("its tasks run on"),
        "{problem}"
    );
    let tasks = manager.tasks("db");
    assert_eq!(
        Vec::from_iter(tasks.iter().map(|it| &it["DesiredState"])),
        ["running"]
    );

    net.isolate(1);
    until_value(
        "a successor",
        || manager.running("db"),
        |now| now.keys().any(|it| !running.contains_key(it)),
    );
    manager.wait_starts("data", 1);
    net.heal();
    cluster.workers[0].restart();
}
