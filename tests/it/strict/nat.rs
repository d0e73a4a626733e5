//! Workers behind routers with NAT, at two sites that use the same private addresses. Requires root.
//!
//! ```text
//!   worker (192.168.1.2) ── router (10.77.0.2) ──┬── router (10.77.0.3) ── worker (192.168.1.2)
//!                                       manager (10.77.0.1)
//! ```

use crate::harness::overlay::{Container, create_server, tun};
use crate::harness::{
    Cluster, Host, Load, Net, Node, Root, Setup, Workload, guest, require, run, settled, until,
    until_value,
};
use std::net::SocketAddr;
use std::time::Duration;

/// Rules of a home router, whose mappings let hole punching work.
const MASQUERADE: (&str, &str) = ("masquerade", "drop");
/// A new port for each destination.
const RANDOM: (&str, &str) = ("masquerade fully-random", "drop");
/// A ping that arrives early takes the port that the worker's own would need.
const ACCEPTING: (&str, &str) = ("masquerade", "accept");

struct Sites {
    // Before the network, which its nodes need until they are dropped.
    cluster: Cluster,
    hosts: [Host; 2],
    net: Net,
}

fn shell(host: &Host, script: &str) -> String {
    run(host.enter().args(["sh", "-c", script])).ok()
}

impl Sites {
    fn new((translation, input): (&str, &str)) -> Self {
        let mut net = Net::of(3);
        let hosts = [1, 2].map(|router| net.behind(router));
        let rules = format!(
            "table ip router {{
                counter sites {{ }}
                chain out {{ type nat hook postrouting priority 100; oifname eth0 {translation}; }}
                chain in {{ type filter hook input priority 0; iifname eth0 ct state new {input}; }}
                chain through {{ type filter hook forward priority 0; oifname eth0 ip daddr != 10.77.0.1 counter name sites; }}
            }}"
        );
        for router in &net.hosts[1..] {
            shell(
                router,
                &format!("echo 1 >/proc/sys/net/ipv4/ip_forward && nft '{rules}'"),
            );
        }
        let manager = net.node(0, &[]);
        manager.line("swarm init --dispatcher-heartbeat 10s").ok();
        let mut cluster = Cluster {
            manager,
            workers: Vec::new(),
        };
        for host in &hosts {
            let worker = Node::start_with(Setup {
                host: Some(host.clone()),
                port: Some(2377),
                everywhere: true,
                ..Setup::default()
            });
            cluster.join(&worker);
            cluster.workers.push(worker);
        }
        cluster.wait_states(&["ready"], 3);
        Self {
            cluster,
            hosts,
            net,
        }
    }

    fn on(&self, site: usize) -> String {
        format!("--constraint node.id=={}", self.cluster.workers[site].id())
    }

    /// Starts the servers `a` and `b` in one overlay network, at the two sites. Both get the image from the
    /// manager.
    fn containers(&self) -> [Container; 2] {
        let manager = &self.cluster.manager;
        Workload::Container.load([manager]);
        manager.line("network create -d overlay net").ok();
        [(0, "a"), (1, "b")].map(|(site, name)| {
            let flags = format!(
                "--no-resolve-image --network net -p 808{site}:80 --hostname {name} {}",
                self.on(site)
            );
            create_server(manager, name, &flags);
            Container::only(manager, name)
        })
    }

    /// Starts a Wasm server at the second site, and returns its address at the first.
    fn wasm_server(&self) -> SocketAddr {
        let create = format!("service create -q --name hello -p 8090:80 {}", self.on(1));
        let guest = guest("hello_http");
        self.cluster
            .manager
            .line_with(&create, &[&[&guest.to_string_lossy()]])
            .ok();
        let address = (self.hosts[0].v4, 8090).into();
        until("the first answer", || self.hosts[0].get(address, "/"));
        address
    }

    /// Waits until `node ls` shows this path for both workers.
    fn wait_path(&self, path: &str) {
        let list = || self.cluster.manager.line("node ls -f role=worker").ok();
        until_value(path, list, |list| {
            let last = list
                .lines()
                .filter_map(|line| line.split_whitespace().last());
            last.eq(["PATH", path, path])
        });
    }
}

fn everything_reaches_both_sites(router: (&str, &str), path: Option<&str>) {
    require!(Root, tun());
    let sites = Sites::new(router);
    let (manager, [first, second]) = (&sites.cluster.manager, &sites.cluster.workers[..]) else {
        unreachable!()
    };
    let [a, b] = sites.containers();
    assert_eq!(until("b's page", || a.load("http://b/")), "b");
    assert_eq!(b.load("http://a/").as_deref(), Ok("a"));
    sites.wasm_server();
    for host in [&sites.net.hosts[0], &sites.hosts[0], &sites.hosts[1]] {
        for (port, page) in [(8080, "a"), (8081, "b"), (8090, "hello")] {
            let body = until("an answer", || host.get((host.v4, port).into(), "/")).body;
            assert!(body.contains(page), "{body}");
        }
    }
    path.into_iter().for_each(|path| sites.wait_path(path));
    for name in ["a", "b"] {
        assert_eq!(
            manager.line(&format!("exec {name}.1 hostname")).ok().trim(),
            name
        );
    }

    Workload::Wasm.load([first, second]);
    sites.cluster.set_availability(manager, "pause");
    sites.cluster.set_availability(second, "pause");
    Workload::Wasm.create(manager, "db", "source=data", &[]);
    manager.wait_running("db", 1);
    let logs = || manager.line("service logs --raw db").ok();
    until_value("its log", logs, |logs| logs.contains("= done"));
    let rows: Vec<u8> = (0..4_000_000_u32).map(|at| (at % 251) as u8).collect();
    std::fs::write(first.volume("data").join("rows"), &rows).unwrap();
    sites.cluster.set_availability(second, "active");
    manager
        .line(&format!("volume move data {}", second.id()))
        .ok();
    second.wait_starts("data", 2);
    assert!(std::fs::read(second.volume("data").join("rows")).unwrap() == rows);
    for node in sites.cluster.nodes() {
        let problems = node.line("doctor").out;
        assert!(
            !problems.contains("(UDP)") && !problems.contains("handshake"),
            "{problems}"
        );
    }
}

#[test]
fn sites_behind_home_routers_reach_each_other_directly() {
    everything_reaches_both_sites(MASQUERADE, Some("direct"));
}

#[test]
fn join_names_the_blocked_port() {
    require!(Root);
    let net = Net::of(2);
    let (manager, worker) = (net.node(0, &[]), net.node(1, &[]));
    manager.line("swarm init").ok();
    net.cut(0, 1);
    let token = manager.line("swarm join-token -q worker").ok();
    let join = format!("swarm join --token {} {}", token.trim(), manager.remote());
    let error = worker.line(&join).failed();
    assert!(
        error.contains("no firewall on the way blocks UDP port"),
        "{error}"
    );
}

mod long {
    use super::*;

    #[test]
    fn sites_behind_random_ports_reach_each_other_through_the_leader() {
        everything_reaches_both_sites(RANDOM, Some("relayed"));
    }

    #[test]
    fn sites_behind_routers_that_accept_input_reach_each_other() {
        everything_reaches_both_sites(ACCEPTING, None);
    }

    #[test]
    fn changes_of_the_path_lose_no_request() {
        require!(Root);
        let sites = Sites::new(MASQUERADE);
        sites.net.cut(1, 2);
        let load = Load::inside(&sites.hosts[0], sites.wasm_server(), "/", 2, |body| {
            body.contains("hello")
        });
        sites.wait_path("relayed");
        sites.net.heal();
        sites.wait_path("direct");
        let before = load.answered();
        until_value("more answers", || load.answered(), |now| *now > before + 20);
        let (_, failures) = load.end();
        assert!(failures.is_empty(), "{failures:?}");

        sites.net.cut(1, 2);
        let address = (sites.hosts[0].v4, 8090).into();
        until("an answer", || sites.hosts[0].get(address, "/"));
        sites.wait_path("relayed");
    }

    #[test]
    fn connection_survives_expired_mappings_a_new_address_and_restarts() {
        require!(Root, tun());
        let mut sites = Sites::new(MASQUERADE);
        for router in &sites.net.hosts[1..] {
            shell(
                router,
                "cd /proc/sys/net/netfilter && echo 2 | tee nf_conntrack_udp_timeout nf_conntrack_udp_timeout_stream",
            );
        }
        let [a, _] = sites.containers();
        until("b's page", || a.load("http://b/"));
        let mut conversation = a.connect("b");
        conversation.say("first");

        let packets = || {
            Some(shell(
                &sites.net.hosts[1],
                "nft list counter ip router sites",
            ))
        };
        settled("an idle path", Duration::from_secs(3), packets);
        conversation.say("after the mappings have expired");
        sites.net.readdress(2, [10, 77, 0, 30].into());
        conversation.say("from a new address");
        sites.wait_path("direct");

        sites.cluster.workers[1].kill();
        sites.cluster.workers[1].restart();
        conversation.say("to a new daemon");
    }
}
