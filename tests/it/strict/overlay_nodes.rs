//! Overlay networks over three nodes: reachability, lost nodes, and dead helpers. Requires root.

use crate::harness::overlay::{Container, create_server, net_shim, tun};
use crate::harness::{Cluster, Net, Root, kill, require, until, until_value};
use rustix::process::Signal;
use std::collections::BTreeSet;

/// MTU of a link behind a tunnel: the smallest that IPv6 permits.
const NARROW: u32 = 1_280;

/// Checks that the containers of `web`, one on each node, reach each other by name and address.
fn connected(cluster: &Cluster) -> Result<(), String> {
    let web = cluster.containers("web");
    let address = |container: &Container| container.address(&cluster.manager, "front");
    let all: BTreeSet<String> = web.iter().map(address).collect();
    for client in &web {
        let found = client.look_up("a", "tasks.web")?;
        if found != all {
            return Err(format!("tasks.web is {found:?} on {}", client.node));
        }
        for server in &all {
            let seen = client.seen_by(server)?;
            if seen != address(client) {
                return Err(format!("{server} sees {seen} in place of {client:?}"));
            }
        }
        client.load("http://web/")?;
    }
    Ok(())
}

#[test]
fn containers_reach_each_other_on_all_nodes() {
    require!(Root, tun());
    let net = Net::of(3);
    net.narrow(2, NARROW);
    let cluster = Cluster::on(&net);
    cluster.set_heartbeat("1s");
    let manager = &cluster.manager;
    manager.line("network create -d overlay front").ok();
    create_server(manager, "web", "--mode global --network front");
    until("all to reach each other", || connected(&cluster));

    // Ten megabytes in both directions, also over the narrow link.
    let web = cluster.containers("web");
    for server in [&web[0], &web[2]] {
        let host = server.address(manager, "front");
        let file = "of=/www/large";
        server
            .run(&["dd", "if=/dev/urandom", file, "bs=1M", "count=10"])
            .ok();
        let digest = |container: &Container, script: &str| {
            let sum = container.run(&["sh", "-c", &format!("{script} | busybox sha256sum")]);
            sum.ok()
        };
        let sent = digest(server, "cat /www/large");
        for client in &web {
            let received = digest(client, &format!("wget -q -O - http://{host}/large"));
            assert_eq!(received, sent, "from {} to {}", server.node, client.node);
        }
    }

    // The others forget a node that is cut off, and know it again once it is back.
    let cut_off = web[2].address(manager, "front");
    let mut open = web[0].connect(&cut_off);
    open.say("before the cut");
    net.isolate(2);
    for client in &web[..2] {
        let names = || client.look_up("a", "tasks.web");
        let _ = until_value("two tasks", names, |found| {
            found
                .as_ref()
                .is_ok_and(|found| found.len() == 2 && !found.contains(&cut_off))
        });
        for _ in 0..10 {
            client.load("http://web/").expect("the rest answers");
        }
    }
    open.wait_reset();
    net.heal();
    until("all to reach each other again", || connected(&cluster));
}

mod long {
    use super::*;

    #[test]
    fn traffic_outlives_daemons_and_net_shims() {
        require!(Root, tun());
        let net = Net::of(3);
        let mut cluster = Cluster::on(&net);
        // No node counts as down while its daemon is dead.
        cluster.set_heartbeat("30s");
        let manager = &cluster.manager;
        manager.line("network create -d overlay front").ok();
        create_server(manager, "web", "--mode global --network front");
        until("all to reach each other", || connected(&cluster));
        let web = cluster.containers("web");
        let hosts = [0, 1, 2].map(|at: usize| web[at].address(manager, "front"));
        let mut open = web[0].connect(&hosts[1]);
        open.say("first");

        // Both daemons are dead: the open connection, new ones and names go on.
        cluster.manager.kill();
        cluster.workers[0].kill();
        open.say("without daemons");
        for (client, server) in [(0, 1), (1, 0), (1, 2), (2, 1)] {
            let page = web[client].load(&format!("http://{}/", hosts[server]));
            page.unwrap_or_else(|error| panic!("{client} to {server}: {error}"));
            let tasks = web[client].look_up("a", "tasks.web");
            assert_eq!(tasks, Ok(BTreeSet::from(hosts.clone())));
        }
        cluster.manager.restart();
        cluster.workers[0].restart();
        open.say("with daemons");
        until("all to reach each other again", || connected(&cluster));

        // The daemon replaces its net shim.
        let shim = net_shim(&cluster.workers[0]).expect("it runs");
        kill(shim, Signal::KILL);
        let now = || net_shim(&cluster.workers[0]);
        until_value("another net shim", now, |now| {
            now.is_some_and(|pid| pid != shim)
        });
        until("all to reach each other again", || connected(&cluster));
        open.say("with another net shim");

        // The keys of a removed node are void, even if its own daemon cannot learn of that.
        let removed = cluster.workers[1].id();
        cluster.workers[1].kill();
        let force = format!("node rm --force {removed}");
        cluster.manager.line(&force).ok();
        for (client, server) in [(0, 2), (2, 0), (1, 2), (2, 1)] {
            until("the removed node to be shut out", || {
                match web[client].load(&format!("http://{}/", hosts[server])) {
                    Err(_) => Ok(()),
                    Ok(page) => Err(format!("{client} still reaches {server}: {page}")),
                }
            });
        }
        open.say("at the end");
    }

    #[test]
    fn a_node_that_joins_again_has_networks() {
        require!(Root, tun());
        let net = Net::of(2);
        let cluster = Cluster::on(&net);
        let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
        manager.line("network create -d overlay front").ok();
        create_server(manager, "web", "--mode global --network front");
        until("both to reach each other", || connected(&cluster));

        let earlier = worker.id();
        worker.line("swarm leave").ok();
        assert_eq!(net_shim(worker), None, "it has the keys of the swarm");
        cluster.wait_state(&earlier, "down");
        manager.line(&format!("node rm {earlier}")).ok();
        cluster.join(worker);
        until("both to reach each other again", || connected(&cluster));
    }

    #[test]
    fn plain_networks_use_their_own_port() {
        require!(Root, tun());
        let net = Net::of(2);
        let cluster = Cluster::on(&net);
        let manager = &cluster.manager;
        let plain = "network create -d overlay --opt wsw.network.plain=true front";
        manager.line(plain).ok();
        manager.line("network create -d overlay sealed").ok();
        create_server(manager, "web", "--mode global --network front");
        create_server(manager, "other", "--mode global --network sealed");
        until("all to reach each other", || connected(&cluster));

        // Without the port, only the network with encryption connects the nodes.
        let host = |words: &str| {
            let done = net.hosts[1].enter().args(["nft", words]).status();
            assert!(done.is_ok_and(|status| status.success()), "{words}");
        };
        host(
            "add table inet shut; \
         add chain inet shut in { type filter hook input priority 0; }; \
         add rule inet shut in udp dport 4790 drop",
        );
        let web = cluster.containers("web");
        let other = cluster.containers("other");
        let address = |container: &Container, network: &str| container.address(manager, network);
        let sealed = format!("http://{}/", address(&other[1], "sealed"));
        until("the other network", || other[0].load(&sealed));
        let unsealed = format!("http://{}/", address(&web[1], "front"));
        assert!(web[0].load(&unsealed).is_err());
        host("delete table inet shut");
        until("all to reach each other again", || connected(&cluster));
    }
}
