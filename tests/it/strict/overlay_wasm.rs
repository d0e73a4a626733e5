//! Wasm tasks and containers in one overlay network, on nodes with and without root. The tests
//! themselves require root.

use crate::harness::overlay::{Container, create_server, tun};
use crate::harness::{
    Cluster, Node, Root, Setup, free_tcp_port, get_from, guest_path, require, until,
};
use std::net::SocketAddr;

/// Has the Wasm task on a node load a page, and returns status and body.
fn fetched(node: &Node, port: u16, target: &str) -> Result<(u16, String), String> {
    let address = SocketAddr::from((node.addr(), port));
    let answer = get_from(address, &format!("/fetch/{target}"))?;
    Ok((answer.status, answer.body.trim().to_owned()))
}

#[test]
fn wasm_tasks_and_containers_call_each_other() {
    require!(Root, tun());
    let mut cluster = Cluster::of(1);
    cluster.load_infinite();
    // Its tasks have no interfaces in networks; other nodes relay their connections.
    let rootless = Cluster::apart_of(Setup {
        ordinary_user: true,
        ..Setup::default()
    });
    cluster.join(&rootless);
    let without_root = format!("--constraint node.id!={}", rootless.id());
    cluster.workers.push(rootless);
    cluster.wait_states(&["ready"], 3);

    let manager = &cluster.manager;
    for network in ["front", "apart"] {
        let create = format!("network create -d overlay {network}");
        manager.line(&create).ok();
    }
    let boxes = format!("--mode global {without_root} --network front");
    create_server(manager, "box", &boxes);
    let lone = format!("{without_root} --network apart");
    create_server(manager, "lone", &lone);
    let port = free_tcp_port();
    let lab = guest_path("lab_http");
    let create = format!(
        "service create -q --name lab --mode global --network front \
         -p mode=host,target=80,published={port}"
    );
    manager.line_with(&create, &[&[&lab]]).ok();

    let boxes = Container::wait(manager, "box", 2);
    let labs = Container::wait(manager, "lab", 3);
    let secluded = Container::only(manager, "lone").address(manager, "apart");
    for node in cluster.nodes() {
        // The service, each container, and other Wasm tasks.
        let containers = boxes.iter().map(|host| host.address(manager, "front"));
        let targets = ["box/".to_owned(), "tasks.box/".into(), "lab/request".into()]
            .into_iter()
            .chain(containers.map(|host| format!("{host}/")));
        for target in targets {
            until(
                &format!("{target} from {}", node.addr()),
                || match fetched(node, port, &target)? {
                    (200, body) if !body.is_empty() => Ok(()),
                    other => Err(format!("{other:?}")),
                },
            );
        }
        for target in ["lone/".to_owned(), format!("{secluded}/")] {
            let answer = fetched(node, port, &target);
            let is_refused = matches!(answer, Ok((502, _)));
            assert!(is_refused, "{target} is in another network: {answer:?}");
        }
    }
    for client in &boxes {
        let addresses = labs.iter().map(|task| task.address(manager, "front"));
        for host in addresses.chain(["lab".to_owned()]) {
            until(&format!("{host} from {}", client.node), || {
                match client.load(&format!("http://{host}/request"))? {
                    page if page.contains("/request") => Ok(()),
                    page => Err(page),
                }
            });
        }
    }
}
