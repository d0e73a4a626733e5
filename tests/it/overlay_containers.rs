//! Standalone containers in attachable networks of the swarm, on two nodes. Requires root.

use crate::harness::containers::container_of;
use crate::harness::overlay::{Container, SERVER, create_server, tun};
use crate::harness::{Cluster, Net, Node, Root, require, until};

const NAMED: &str = "com.docker.network.endpoint.ifname=mesh";

/// Starts a standalone web server.
#[track_caller]
fn serve(node: &Node, name: &str, flags: &str) -> Container {
    let run = format!("run -d --name {name} {flags} eon01/infinite sh -c");
    node.line_with(&run, &[&[SERVER]]).ok();
    Container::standalone(node, name)
}

/// Waits until a client does not reach a host any more.
#[track_caller]
fn wait_gone(client: &Container, host: &str) {
    until("the host to be gone", || {
        match client.load(&format!("http://{host}/")) {
            Err(_) => Ok(()),
            Ok(page) => Err(format!("{host} answers {page}")),
        }
    });
}

#[test]
fn standalone_containers_join_networks_of_the_swarm() {
    require!(Root, tun());
    let net = Net::of(2);
    let mut cluster = Cluster::on(&net);
    // The worker's node does not count as down while the manager's daemon is dead.
    cluster.set_heartbeat("30s");
    let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
    let create = "network create -d overlay --attachable --subnet 10.77.0.0/24 open";
    manager.line(create).ok();
    manager.line("network create -d overlay closed").ok();
    create_server(
        manager,
        "web",
        &format!("--network name=open,driver-opt={NAMED} --constraint node.role==manager"),
    );
    let refused = worker.line("run --rm --network closed eon01/infinite true");
    let refused = refused.failed();
    let text = "Could not attach to network closed: rpc error: code = PermissionDenied desc = network closed not manually attachable";
    assert!(refused.contains(text), "{refused}");

    // Containers on both nodes and the service reach each other by name.
    let db = serve(
        worker,
        "db",
        "--network open --network-alias store --ip 10.77.0.99",
    );
    let web = Container::only(manager, "web");
    assert_eq!(db.address(manager, "open"), "10.77.0.99");
    let cache = serve(manager, "cache", "--hostname cache");
    manager
        .line(&format!(
            "network connect --alias fast --driver-opt {NAMED} open cache"
        ))
        .ok();
    for name in [&container_of(manager, "web"), "cache"] {
        manager
            .line(&format!("exec {name} ls /sys/class/net/mesh"))
            .ok();
    }
    let reached = [
        (&db, "web"),
        (&db, "tasks.web"),
        (&db, "fast"),
        (&web, "db"),
        (&web, "store"),
        (&cache, "store"),
    ];
    for (client, host) in reached {
        until("a page", || client.load(&format!("http://{host}/")));
    }
    let shown = worker.json("/networks/open")["Containers"].to_string();
    assert!(shown.contains("10.77.0.99/24"), "{shown}");

    // Names and connections need no daemon of a manager.
    cluster.manager.kill();
    db.load("http://web/").expect("the service answers");
    cluster.manager.restart();
    let (manager, worker) = (&cluster.manager, &cluster.workers[0]);

    // Addresses are released when containers leave, end and are removed.
    manager.line("network disconnect open cache").ok();
    let name = "{{.Actor.Attributes.name}}";
    let of_disconnects = ["--filter", "event=disconnect", "--format", name];
    let left = manager.past_events(&of_disconnects, |events| !events.is_empty());
    assert_eq!(left, "open\n");
    wait_gone(&db, "fast");
    manager.line("service rm web").ok();
    let used = manager.line("network rm open").failed();
    assert!(used.contains("is in use"), "{used}");
    // A running container keeps a DNS server when its node leaves the swarm.
    worker.line("swarm leave").ok();
    let servers = worker.line("exec db cat /etc/resolv.conf").ok();
    assert!(!servers.contains("127.0.0.11"), "{servers}");
    worker.line("rm -f db").ok();
    manager.line("rm -f cache").ok();
    until("the network to be unused", || {
        let removed = manager.line("network rm open");
        if removed.code == 0 {
            Ok(())
        } else {
            Err(removed.err)
        }
    });
}

#[test]
fn overlay_network_avoids_the_subnet_of_a_bridge_network() {
    require!(Root, tun());
    let net = Net::of(2);
    let cluster = Cluster::on(&net);
    let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
    worker.line("network create --subnet 10.0.1.0/24 near").ok();
    until("the worker's report", || {
        let node = manager.wsw(&["node", "inspect", &worker.id()]).ok();
        node.contains("10.0.1.0/24").then_some(()).ok_or(node)
    });
    manager.line("network create -d overlay far").ok();
    let network = manager.json("/networks/far");
    assert_eq!(network["IPAM"]["Config"][0]["Subnet"], "10.0.2.0/24");
}
