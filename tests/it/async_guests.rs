//! Servers of WASI 0.3: instances that serve several requests, and the interfaces beside WASI that
//! components import.

use crate::harness::{self, Client, Node, free_tcp_port, guest_path, until};

/// Status and body of the answer.
fn get(port: u16, path: &str) -> (u16, String) {
    let answer = harness::get(port, path).expect("there is an answer");
    (answer.status, answer.body)
}

fn create(node: &Node, labels: &str) -> u16 {
    let port = free_tcp_port();
    let line = format!("service create --name hello -p {port}:80 -e COLOUR=red {labels}");
    let server = guest_path("hello_service");
    node.line_with(&line, &[&[server.as_str()]]).ok();
    port
}

/// Requests that the instance of this answer has had.
fn requests(port: u16) -> u32 {
    let (status, body) = get(port, "/instance");
    assert_eq!(status, 200, "{body}");
    body.parse().expect("a number")
}

#[test]
fn instances_serve_several_requests() {
    let node = Node::swarm();
    let port = create(&node, "--container-label wsw.wasm.reuse=3");
    until("a second request of an instance", || {
        let requests = requests(port);
        (requests > 1).then_some(()).ok_or(requests.to_string())
    });
    assert!((0..10).all(|_| requests(port) <= 3));
    // A trap stops its instance, and no other request.
    assert_eq!(get(port, "/trap").0, 500);
    let (status, body) = get(port, "/wait/1");
    assert_eq!(status, 200);
    assert!(body.starts_with("Hello from hello.1."), "{body}");
    // A response that a trap has cut does not look complete.
    let cut = harness::get(port, "/cut").map(|answer| answer.body);
    assert!(cut.is_err(), "{cut:?}");
}

/// Waits until the only slot for a request is free again. A request that has queued for it may get
/// it just before its own deadline, which then cuts the response.
fn wait_for_slot(port: u16) {
    until("the place to be free", || {
        let answer = harness::get(port, "/instance").map(|answer| answer.status);
        let is_free = matches!(answer, Ok(200));
        is_free.then_some(()).ok_or(format!("{answer:?}"))
    });
}

#[test]
fn unread_responses_end_at_their_deadline() {
    let node = Node::swarm();
    let labels = "--container-label wsw.wasm.max-instances=1 --container-label wsw.wasm.request-timeout=1s1000ms";
    let port = create(&node, labels);
    wait_for_slot(port);
    let mut client = Client::connect(port);
    assert_eq!(client.request("HEAD", "/endless").0, 200);
    wait_for_slot(port);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("a runtime");
    // This client of HTTP/2 accepts no data, and keeps its stream open.
    let stream = runtime.block_on(async {
        let stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await;
        let mut settings = h2::client::Builder::new();
        settings.initial_window_size(0);
        let (sender, connection) = settings
            .handshake::<_, bytes::Bytes>(stream.expect("the port is served"))
            .await
            .expect("it speaks HTTP/2");
        tokio::spawn(connection);
        let mut sender = sender.ready().await.expect("it takes a request");
        let request = http::Request::get("http://lab/endless").body(());
        let (answer, _) = sender
            .send_request(request.expect("a request"), true)
            .expect("it is sent");
        let answer = answer.await.expect("an answer begins");
        assert_eq!(answer.status(), 200);
        (answer, sender)
    });
    wait_for_slot(port);
    drop(stream);
}

#[test]
fn serves_settings_counters_and_logs() {
    let node = Node::swarm();
    let port = create(&node, "--container-label wsw.wasm.keyvalue=counters");
    assert_eq!(get(port, "/config/COLOUR"), (200, "red".to_owned()));
    assert_eq!(get(port, "/config/nothing").0, 404);
    assert_eq!(get(port, "/count/visits"), (200, "1".to_owned()));
    assert_eq!(get(port, "/log/ready").0, 200);
    until("the guest's line in the log", || {
        let log = node.wsw(&["service", "logs", "--raw", "hello"]);
        let is_there = log.err.contains("INFO hello: ready\n");
        is_there.then_some(()).ok_or(log.to_string())
    });
    // The store outlives the tasks. Without the label there is none.
    node.line("service update --force hello").ok();
    assert_eq!(get(port, "/count/visits"), (200, "2".to_owned()));
    node.line("service update --container-label-rm wsw.wasm.keyvalue hello")
        .ok();
    let (status, body) = get(port, "/count/visits");
    assert_eq!(status, 500);
    assert!(body.contains("AccessDenied"), "{body}");
}
