//! Services that sleep until a request arrives: the first requests, more of them than a node holds,
//! and a service that never becomes ready.

use crate::harness::{
    Cluster, Node, Response, WAIT_TIMEOUT, free_tcp_port, get_from, guest_path, until, until_value,
};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

/// Clients that send the first requests at the same time.
const CLIENTS: usize = 40;
/// Connections that a node holds for one service.
const HELD: usize = 512;
/// Flags of a service that sleeps from the beginning.
const SLEEPS: &str = "--replicas 0 --label wsw.scale.min=0 --label wsw.scale.max=3 \
                      --label wsw.scale.target=inflight=1000";

/// Creates a service that sleeps from the beginning, and returns its port.
fn create(cluster: &Cluster, name: &str, constraint: &str) -> u16 {
    let port = free_tcp_port();
    let manager = &cluster.manager;
    manager
        .line(&format!(
            "service create -d --name {name} -p {port}:80 --constraint {constraint} {SLEEPS} {}",
            guest_path("hello_http")
        ))
        .ok();
    wait_asleep(manager, name);
    port
}

#[track_caller]
fn wait_asleep(node: &Node, name: &str) {
    let list = format!("service ls --filter name={name}");
    until_value(
        "the service to sleep",
        || node.line(&list).ok(),
        |shown| shown.contains("0/0 (asleep)"),
    );
}

/// Connects as soon as the port is open on the node. This alone wakes the service.
pub fn connect(address: SocketAddr) -> TcpStream {
    until("the port to open", || {
        TcpStream::connect(address).map_err(|error| error.to_string())
    })
}

/// Answer to a first request, which is sent once.
fn first_answer(address: SocketAddr) -> Response {
    drop(connect(address));
    get_from(address, "/").unwrap_or_else(|error| panic!("{error}"))
}

#[test]
fn tasks_wake_a_service_without_a_port() {
    let node = Node::swarm();
    node.line("network create -d overlay inner").ok();
    let port = free_tcp_port();
    let (caller, called) = (guest_path("lab_http"), guest_path("hello_http"));
    node.line(&format!(
        "service create -q --name caller --network inner -p {port}:80 {caller}"
    ))
    .ok();
    node.line(&format!(
        "service create -d --name api --network inner {SLEEPS} {called}"
    ))
    .ok();
    wait_asleep(&node, "api");
    let address = SocketAddr::from((node.addr(), port));
    until("the service to answer", || {
        match get_from(address, "/fetch/api/")? {
            answer if answer.status == 200 => Ok(()),
            answer => Err(format!("{answer:?}")),
        }
    });
    node.wait_running("api", 1);
}

mod long {
    use super::*;

    #[test]
    fn first_requests_are_held_or_refused() {
        let cluster = Cluster::of(1);
        let manager = &cluster.manager;
        let port = create(&cluster, "web", "node.role==worker");
        assert!(manager.tasks("web").is_empty());
        // Half of the clients come through the node without the task.
        let clients = (0..CLIENTS).map(|number| {
            let node = cluster.nodes().nth(number % 2).expect("there are two");
            let address = SocketAddr::from((node.addr(), port));
            std::thread::spawn(move || first_answer(address))
        });
        for client in clients.collect::<Vec<_>>() {
            let answer = client.join().expect("it has an answer");
            let is_right = answer.status == 200 && answer.body.starts_with("Hello from web.");
            assert!(is_right, "{answer:?}");
        }
        manager.wait_running("web", 1);

        // No node satisfies the constraint.
        let port = create(&cluster, "stuck", "node.labels.disk==ssd");
        let address = SocketAddr::from((manager.addr(), port));
        let mut crowd: Vec<TcpStream> = (0..HELD).map(|_| connect(address)).collect();
        for client in &mut crowd {
            let request = b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n";
            client.write_all(request).expect("the connection is held");
        }
        let refused = get_from(address, "/").expect("an answer, not a reset");
        let retry = refused.header("retry-after");
        assert!(refused.status == 503 && retry.is_some(), "{refused:?}");
        // One client stays until the node gives up.
        let mut patient = crowd.swap_remove(0);
        drop(crowd);
        patient
            .set_read_timeout(Some(WAIT_TIMEOUT))
            .expect("a time limit");
        let mut answer = String::new();
        patient
            .read_to_string(&mut answer)
            .expect("an answer, not a reset");
        assert!(
            answer.starts_with("HTTP/1.1 503 ") && answer.contains("\r\nRetry-After: "),
            "{answer}"
        );
        let shown = manager.line("service ps --no-trunc stuck").ok();
        assert!(shown.contains("no suitable node"), "{shown}");
    }
}
