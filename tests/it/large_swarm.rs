//! Workers of a swarm so large that they do not get each other's addresses until they need them, and
//! keep spare connections.

use crate::harness::overlay::{Container, create_server, tun};
use crate::harness::{
    Cluster, Managers, Node, Release, Root, Setup, Version, for_each_release, free_tcp_port,
    get_from, guest_path, require, until,
};
use std::net::SocketAddr;
use wsw_api::NodeId;
use wsw_api::join::JoinRequest;
use wsw_node::join::Target;
use wsw_node::transport::UnknownCluster;

/// Nodes that fill the first worker's group.
const FILLERS: usize = 128;

for_each_release!(has_binary: long: released_worker_reaches_other_groups);

/// Starts a manager and a worker, and fills their group with nodes that never begin a session.
fn full_group() -> Cluster {
    let cluster = Cluster::of(1);
    fill(&cluster.manager);
    cluster
}

fn fill(manager: &Node) {
    let token = manager
        .line("swarm join-token -q worker")
        .ok()
        .trim()
        .to_owned();
    let manager: SocketAddr = manager.remote().parse().expect("it is an address");
    let runtime = tokio::runtime::Runtime::new().expect("threads can be started");
    for number in 0..FILLERS {
        let (csr, key) = wsw_manager::identity::ca::request().expect("there is randomness");
        let request = JoinRequest {
            token: token.clone(),
            csr,
            hostname: format!("filler-{number}"),
            // Nobody dials them.
            addr: "0.0.0.0:2377".into(),
            availability: wsw_api::spec::Availability::Drain,
            feature_level: wsw_api::feature::LATEST_LEVEL,
            clock: None,
            worker_only: false,
        };
        let target = Target::at(&token, vec![manager]).expect("the token is valid");
        let joined = runtime.block_on(target.join(&UnknownCluster, &request, key));
        joined.expect("the manager admits the node");
    }
}

/// Starts a manager and two workers of different groups.
fn two_groups() -> Cluster {
    let (mut cluster, last) = (full_group(), Cluster::apart());
    cluster.join(&last);
    until("the last worker to know the manager", || {
        let is_known = knows(&last, &cluster.manager);
        is_known.then_some(()).ok_or_else(|| last.log())
    });
    assert!(!knows(&last, &cluster.workers[0]));
    cluster.workers.push(last);
    cluster
}

/// True if a node's assignments on disk name another one.
fn knows(node: &Node, other: &Node) -> bool {
    let id: NodeId = other.id().parse().expect("it is an id");
    let files = std::fs::read_dir(node.data_root().join("tasks"));
    let mut files = files.into_iter().flatten().flatten();
    files.any(|file| {
        let bytes = std::fs::read(file.path()).unwrap_or_default();
        bytes.windows(16).any(|window| window == id.as_bytes())
    })
}

fn on(node: &Node) -> String {
    format!("--constraint node.id=={}", node.id())
}

fn wait_page(node: &Node, port: u16, path: &str) {
    until(&format!("{path} through {}", node.addr()), || {
        let answer = get_from(SocketAddr::from((node.addr(), port)), path)?;
        (answer.status == 200).then_some(()).ok_or(answer.body)
    });
}

fn released_worker_reaches_other_groups(version: Version) {
    let (cluster, release) = (full_group(), Release::empty(version));
    let old = Cluster::apart_of(Setup {
        binary: Some(release.binary()),
        ..Setup::default()
    });
    cluster.join(&old);
    let (manager, new, hello) = (
        &cluster.manager,
        &cluster.workers[0],
        guest_path("hello_http"),
    );
    for (name, host, entry) in [("there", new, &old), ("back", &old, new)] {
        let port = free_tcp_port();
        let create = format!("service create -q --name {name} {} -p {port}:80", on(host));
        manager.line_with(&create, &[&[&hello]]).ok();
        wait_page(entry, port, "/");
    }
}

mod long {
    use super::*;

    #[test]
    fn wasm_tasks_of_other_groups_are_reached() {
        let cluster = two_groups();
        let (manager, [first, last]) = (&cluster.manager, [0, 1].map(|at| &cluster.workers[at]));
        let (lab, own, published) = (guest_path("lab_http"), free_tcp_port(), free_tcp_port());
        manager.line("network create -d overlay front").ok();
        for flags in [
            format!("--name far --network front {}", on(last)),
            format!(
                "--name near --network front {} -p mode=host,target=80,published={own}",
                on(first)
            ),
        ] {
            let create = format!("service create -q {flags}");
            manager.line_with(&create, &[&[&lab]]).ok();
        }
        wait_page(first, own, "/fetch/far/request");
        assert!(knows(last, first));
        let publish =
            format!("service update -q --network-rm front --publish-add {published}:80 far");
        manager.line(&publish).ok();
        wait_page(first, published, "/request");
    }

    #[test]
    fn containers_of_other_groups_are_reached() {
        require!(Root, tun());
        let cluster = two_groups();
        cluster.load_infinite();
        let (manager, [first, last]) = (&cluster.manager, [0, 1].map(|at| &cluster.workers[at]));
        let port = free_tcp_port();
        create_server(manager, "public", &format!("{} -p {port}:80", on(last)));
        wait_page(first, port, "/");
        manager.line("network create -d overlay front").ok();
        for (name, node) in [("near", first), ("far", last)] {
            create_server(manager, name, &format!("{} --network front", on(node)));
        }
        let near = Container::only(manager, "near");
        until("an answer in the network", || near.load("http://far/"));
    }
}

#[test]
fn new_leader_calls_its_workers() {
    let (mut managers, worker) = (Managers::of(3), Managers::node());
    managers.join(&worker, "worker");
    let logged = |text: &str, count: usize| {
        until(text, || {
            let log = worker.log();
            (log.matches(text).count() >= count)
                .then_some(())
                .ok_or(log)
        });
    };
    // The worker cannot notice a dead leader before its successor calls.
    (managers.nodes[0].line("swarm update --dispatcher-heartbeat 1m")).ok();
    fill(&managers.nodes[0]);
    logged("spare connection opened", 2);

    let leader = managers.leader(0);
    let other = managers.others(leader)[0];
    managers.nodes[leader].kill();
    logged("a new leader has called this node", 1);
    managers.wait_writes(other, "elected");
    let (place, guest) = (on(&worker), guest_path("hello_http"));
    let create = format!("service create -q --name web {place} {guest}");
    managers.nodes[other].line(&create).ok();
    assert_eq!(worker.line("ps -q").ok().lines().count(), 1);
}
