//! Stack of real programs on three nodes: nginx, redis, postgres and a WebAssembly component find
//! each other by name, and an update of a service fails no request. Requires root.

use crate::harness::overlay::{Container, tun};
use crate::harness::programs::{program_images, programs};
use crate::harness::{
    Cluster, Load, Net, Root, guest, newest_docker, require, run, sized, until, until_value,
};
use std::net::SocketAddr;

/// Stack file; its comment shows which service calls which.
const STACK: &str = "tests/it/web_shop/stack.yml";
/// Port that the stack publishes.
const PORT: u16 = 8080;
/// Pages of the updated service: through a name that nginx resolves for each request, one that it
/// resolves when it starts, and by way of the WebAssembly component.
const PAGES: [&str; 3] = ["/", "/fixed", "/fetch/web/"];

/// Loads the images on all nodes and deploys the stack with the stock client.
fn deploy(cluster: &Cluster) {
    for file in program_images(cluster.manager.directory()) {
        for node in cluster.nodes() {
            node.wsw(&["load", "-q", "-i", &file.to_string_lossy()])
                .ok();
        }
    }
    cluster.load_everywhere("lab", &guest("lab_http"));
    let words = [
        "stack",
        "deploy",
        "--resolve-image",
        "never",
        "-c",
        STACK,
        "shop",
    ];
    run(&mut cluster.manager.client(&newest_docker(), &words)).ok();
}

/// Waits until every node answers a path with this body.
#[track_caller]
fn wait_page(net: &Net, path: &str, body: &str) {
    for host in &net.hosts {
        let address = SocketAddr::from((host.v4, PORT));
        until(&format!("{body:?} in {path} of {address}"), || {
            match net.hosts[0].get(address, path)? {
                answer if answer.status == 200 && answer.body.trim() == body => Ok(()),
                answer => Err(format!("{answer:?}")),
            }
        });
    }
}

/// Writes to the redis server, and waits until both replicas have the value.
#[track_caller]
fn wait_replicated(replicas: &[Container], value: &str) {
    for replica in replicas {
        let set = format!("redis-cli -h cache set of-{} {value}", replica.task);
        until("redis to store a value", || {
            match replica.run(&["sh", "-c", &set]) {
                done if done.out.trim() == "OK" => Ok(()),
                done => Err(done.to_string()),
            }
        });
    }
    for replica in replicas {
        for writer in replicas {
            let get = format!("redis-cli get of-{}", writer.task);
            let found = || replica.run(&["sh", "-c", &get]).out;
            until_value("the replica to follow", found, |found| {
                found.trim() == value
            });
        }
    }
}

#[test]
fn updates_of_a_stack_fail_no_request() {
    require!(Root, tun(), programs());
    let net = Net::of(3);
    let cluster = Cluster::on(&net);
    let manager = &cluster.manager;
    deploy(&cluster);
    for path in PAGES {
        wait_page(&net, path, "round 0");
    }
    // Postgres on the manager, its client on a worker.
    wait_page(&net, "/orders", "5050");
    // The component calls nginx, which calls the component.
    wait_page(&net, "/fetch/proxy/fetch/web/", "round 0");

    let replicas = Container::wait(manager, "shop_replica", 2);
    wait_replicated(&replicas, "first");
    // The new server has another address and no data.
    let program = newest_docker();
    let docker = |words: &[&str]| run(&mut manager.client(&program, words)).ok();
    docker(&["service", "update", "-q", "--force", "shop_cache"]);
    wait_replicated(&replicas, "second");

    let clients = net.hosts.iter().zip(PAGES).map(|(host, path)| {
        let address = SocketAddr::from((host.v4, PORT));
        let is_page = |body: &str| body.starts_with("round ");
        Load::inside(&net.hosts[0], address, path, 1, is_page)
    });
    let clients: Vec<Load> = clients.collect();
    let updates = sized(3, 50);
    for round in 1..=updates {
        let change = format!("ROUND={round}");
        docker(&["service", "update", "-q", "--env-add", &change, "shop_web"]);
    }
    for path in PAGES {
        wait_page(&net, path, &format!("round {updates}"));
    }
    for (client, path) in clients.into_iter().zip(PAGES) {
        let (answered, failures) = client.end();
        assert!(
            failures.is_empty(),
            "{path}: {failures:?} beside {answered} answers"
        );
    }
}
