//! Ends of requests and connections of a wasi:http service: clients that disconnect, a full queue, a
//! service that stops.

use crate::harness::{Client, Node, has, lab, until};
use crate::http::ONE;
use std::time::Duration;

/// Clients that disconnect without their body having been read. If one went unnoticed, the only
/// instance would be occupied for an hour.
#[test]
fn disconnecting_with_an_unread_body_frees_the_instance() {
    const CLIENTS: usize = 20;
    let node = Node::swarm();
    let port = lab(
        &node,
        &[ONE, &["--container-label", "wsw.wasm.request-timeout=1h"]].concat(),
    );
    for number in 0..CLIENTS {
        let mut client = until("the instance to be taken", || {
            let mut client = Client::connect(port);
            client.send(
                "POST /unread/3600000 HTTP/1.1\r\nHost: lab\r\nContent-Length: 100\r\n\r\nsome",
            );
            match Client::connect(port).get("/request") {
                (503, _) => Ok(client),
                other => Err(format!("{other:?}")),
            }
        });
        if number % 2 == 0 {
            // Half of the clients reset the connection, the others close it regularly.
            rustix::net::sockopt::set_socket_linger(client.stream(), Some(Duration::ZERO))
                .expect("it is open");
        }
        drop(client);
        until(
            &format!("client {number} to be missed"),
            || match Client::connect(port).get("/request") {
                (200, _) => Ok(()),
                other => Err(format!("{other:?}")),
            },
        );
    }
}

/// Queued clients that disconnect free their slot in the queue.
#[test]
fn disconnecting_frees_the_place_in_the_queue() {
    let node = Node::swarm();
    let labels = [
        "wsw.wasm.max-instances=1",
        "wsw.wasm.queue=1",
        "wsw.wasm.request-timeout=1h",
    ]
    .map(|label| ["--container-label", label])
    .concat();
    let port = lab(&node, &labels);
    for _ in 0..5 {
        // One of three clients finds no slot. If several do, clients of the previous round have
        // not been noticed yet.
        until("all but one to find a place", || {
            let mut clients = [(); 3].map(|()| Client::saying(port, b"POST /unread/3600000 HTTP/1.1\r\nHost: lab\r\nContent-Length: 100\r\n\r\nsome"));
            let mut refused = 0;
            while refused == 0 {
                for client in &mut clients {
                    client
                        .stream()
                        .set_read_timeout(Some(Duration::from_millis(20)))
                        .expect("a time limit");
                    refused +=
                        usize::from(client.stream().peek(&mut [0; 1]).is_ok_and(|read| read > 0));
                }
            }
            if refused == 1 {
                Ok(())
            } else {
                Err(format!("{refused} were refused"))
            }
        });
    }
    until("instance and queue to be free", || {
        match Client::connect(port).get("/request") {
            (200, _) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn a_full_queue_returns_retry_after() {
    let node = Node::swarm();
    let port = lab(&node, ONE);
    let takes = || {
        let mut client = Client::connect(port);
        client.send("GET /unread/3600000 HTTP/1.1\r\nHost: lab\r\n\r\n");
        client
    };
    let mut first = takes();
    until("the instance to be taken", || {
        match Client::connect(port).get("/request") {
            (503, head) if has(&head, "retry-after: 1") => Ok(()),
            other => {
                // The probe may have arrived first, so that the client meant to occupy the instance
                // was rejected.
                first = takes();
                Err(format!("{other:?}"))
            }
        }
    });
    drop(first);
}

#[test]
fn a_stopping_service_completes_its_requests() {
    let node = Node::swarm();
    let port = lab(&node, &["--stop-grace-period", "60s"]);
    let (mut idle, mut busy) = (Client::connect(port), Client::connect(port));
    assert_eq!(idle.request("HEAD", "/request").0, 200);
    busy.send("POST /count HTTP/1.1\r\nHost: lab\r\nContent-Length: 3\r\n\r\na");
    until("the request to be in flight", || {
        match node.wsw(&["service", "ps", "lab"]).ok() {
            text if text.contains("Running") => Ok(()),
            text => Err(text),
        }
    });
    // The guest has read the request's head once it asks for the body, which happens before the
    // next request on another connection.
    assert_eq!(Client::connect(port).request("HEAD", "/request").0, 200);
    node.wsw(&["service", "scale", "-d", "lab=0"]).ok();
    assert_eq!(idle.rest().as_deref(), Some(""), "an idle connection ends");
    busy.send("bc");
    let (status, head) = busy.answer();
    assert!(status == 200 && has(&head, "connection: close"), "{head:?}");
}

#[test]
fn half_closed_clients_are_answered_unless_others_wait() {
    let node = Node::swarm();
    let labels = ["wsw.wasm.max-instances=1", "wsw.wasm.request-timeout=1h"];
    let port = lab(
        &node,
        &labels.map(|label| ["--container-label", label]).concat(),
    );
    let half_closed = |request: &str| {
        let mut client = Client::saying(port, request.as_bytes());
        client
            .stream()
            .shutdown(std::net::Shutdown::Write)
            .expect("it is open");
        client
    };
    let requests = [
        "GET /unread/200 HTTP/1.1\r\nHost: lab\r\n\r\n",
        "GET /request HTTP/1.0\r\n\r\n",
        "GET /bytes/10000 HTTP/1.1\r\nHost: lab\r\nConnection: close\r\n\r\n",
        "POST /count HTTP/1.1\r\nHost: lab\r\nContent-Length: 3\r\n\r\nabc",
    ];
    for (request, mut client) in requests.map(|request| (request, half_closed(request))) {
        assert!(client.line().contains(" 200 "), "{request}");
        assert!(client.rest().is_some(), "the connection ends");
    }
    let mut stuck = half_closed("GET /late HTTP/1.1\r\nHost: lab\r\n\r\n");
    assert!(stuck.line().contains(" 200 "));
    assert_eq!(Client::connect(port).get("/request").0, 200);
}
