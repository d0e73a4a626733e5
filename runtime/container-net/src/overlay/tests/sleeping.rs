//! Connections and datagrams to the VIP of a service that sleeps.

use super::*;
use crate::overlay::datagrams::{self, Datagram};
use wsw_api::overlay::ServiceRow;

/// A node with a client, 10.0.1.3, and the container of a service that sleeps, 10.0.1.4.
fn asleep() -> (Node, PathBuf, PathBuf) {
    let mut node = Node::new();
    let client = node.connect(3, &network(), host(3));
    let server = node.connect(4, &network(), host(4));
    let sleeper = ServiceRow {
        can_sleep: true,
        ..service(3, &VIP.to_string())
    };
    node.apply(TableChange {
        complete: true,
        networks: node.networks.clone(),
        services: vec![sleeper],
        ..TableChange::default()
    });
    (node, client, server)
}

fn wake(node: &mut Node) {
    node.apply(TableChange {
        tasks: vec![own(4, host(4))],
        ..TableChange::default()
    });
}

#[test]
fn connection_that_wakes_a_service_goes_on() {
    require_router!();
    let (mut node, client, server) = asleep();
    let listeners = namespaces::enter(&node.router(), streams::listeners).unwrap();
    listeners[0].set_nonblocking(false).unwrap();
    let mut held = connect(&client, VIP, 80).unwrap();
    let (mut accepted, _) = listeners[0].accept().unwrap();
    accepted.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    answer(&server, 4);
    wake(&mut node);
    let mut received = [0; 1];
    held.write_all(b"q").unwrap();
    accepted.read_exact(&mut received).unwrap();
    accepted.write_all(b"a").unwrap();
    held.read_exact(&mut received).unwrap();
    assert_eq!(received, *b"a");
    assert_eq!(ask(&client, VIP).unwrap(), "4 10.0.1.3");
}

#[test]
fn datagrams_that_wake_a_service_begin_a_flow() {
    require_router!();
    let (mut node, client, server) = asleep();
    let sockets = namespaces::enter(&node.router(), datagrams::sockets).unwrap();
    let client = namespaces::enter(&client, || UdpSocket::bind("0.0.0.0:0")).unwrap();
    let server = namespaces::enter(&server, || UdpSocket::bind("0.0.0.0:53")).unwrap();
    sockets[0].set_nonblocking(false).unwrap();
    for socket in [&sockets[0], &client, &server] {
        socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    }
    // A connected socket gets answers from this address only.
    client.connect((VIP, 53)).unwrap();
    let own_address = client.local_addr().unwrap();
    let held = [b"1", b"2"].map(|text| {
        client.send(text).unwrap();
        Datagram::receive(&sockets[0]).unwrap().unwrap()
    });
    for datagram in &held {
        let addresses = (datagram.client, datagram.target);
        assert_eq!(addresses, (own_address, SocketAddr::from((VIP, 53))));
    }
    wake(&mut node);
    let send = move || held.iter().try_for_each(Datagram::send);
    namespaces::enter(&node.router(), send).unwrap();
    // The third one takes the way of the others by itself.
    client.send(b"3").unwrap();
    for text in [b"1", b"2", b"3"] {
        let mut received = [0; 1];
        let (_, from) = server.recv_from(&mut received).unwrap();
        assert_eq!((&received, from), (text, own_address));
        server.send_to(text, from).unwrap();
        client.recv(&mut received).unwrap();
        assert_eq!(&received, text);
    }
}
