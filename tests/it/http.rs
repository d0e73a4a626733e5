//! HTTP behaviour of a wasi:http service behind its published port: HTTP/1.1 and HTTP/2, streaming
//! in both directions, and connections of slow or wrong clients.

use crate::harness::{
    Client, Node, Prerequisite, WAIT_TIMEOUT, lab, require, settled, shims_below, until,
    until_value,
};
use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::io::Write;
use std::time::Duration;

/// More than all buffers between client and guest can hold.
const MUCH: usize = 48 << 20;

/// Labels that allow a single concurrent request without a queue.
pub const ONE: &[&str] = &[
    "--container-label",
    "wsw.wasm.max-instances=1",
    "--container-label",
    "wsw.wasm.queue=0",
];

#[test]
fn removed_service_leaves_no_code_in_its_shim() {
    // A shim is not dumpable, so only root can read its memory map.
    require!(Prerequisite::Root);
    let node = Node::swarm();
    assert_eq!(Client::connect(lab(&node, &[])).get("/request").0, 200);
    let shim = shims_below(node.directory())[0];
    let has_code = || {
        std::fs::read_to_string(format!("/proc/{shim}/maps"))
            .unwrap()
            .contains(".cwasm")
    };
    assert!(has_code());
    node.line("service rm lab").ok();
    until_value("the code to be unmapped", has_code, |has_code| !has_code);
}

#[test]
fn bodies_stream_in_both_directions() {
    let node = Node::swarm();
    let port = lab(&node, &[]);
    let mut client = Client::connect(port);
    client.send("POST /echo HTTP/1.1\r\nHost: lab\r\nTE: trailers\r\nTransfer-Encoding: chunked\r\nTrailer: X-Sum\r\n\r\n");
    assert_eq!(
        client.answer().0,
        200,
        "the answer begins before the request has ended"
    );
    for word in ["one", "two", "three"] {
        client.send(&format!("{:x}\r\n{word}\r\n", word.len()));
        assert_eq!(client.chunk(), word);
    }
    client.send("0\r\nX-Sum: 3\r\n\r\n");
    assert_eq!(client.chunk(), "");
    assert_eq!(client.head(), ["x-sum: 3"]);
    // The connection remains usable.
    assert_eq!(client.get("/request").0, 200);
}

type Parts = tokio::sync::mpsc::Sender<Result<Frame<Bytes>, std::convert::Infallible>>;

/// Request body that is sent in pieces and ends when its sender is dropped.
fn body() -> (Parts, UnsyncBoxBody<Bytes, std::convert::Infallible>) {
    let (parts, mut receiver) = tokio::sync::mpsc::channel(1);
    (
        parts,
        StreamBody::new(futures_util::stream::poll_fn(move |cx| {
            receiver.poll_recv(cx)
        }))
        .boxed_unsync(),
    )
}

#[test]
fn supports_http_2_with_prior_knowledge() {
    let node = Node::swarm();
    let port = lab(&node, &["--replicas", "2"]);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        let stream = tokio::net::TcpStream::connect(("127.0.0.1", port))
            .await
            .expect("the port is served");
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
                .await
                .expect("it speaks HTTP/2");
        let connection = tokio::spawn(connection);
        let request = |path: &str| http::Request::builder().uri(format!("http://lab{path}"));
        // Bodies and trailers in both directions at once.
        let (parts, pieces) = body();
        let answer = sender
            .send_request(
                request("/echo")
                    .method("POST")
                    .body(pieces)
                    .expect("a request"),
            )
            .await
            .expect("an answer");
        let mut echoed = answer.into_body();
        for word in ["one", "two"] {
            parts
                .send(Ok(Frame::data(Bytes::from(word))))
                .await
                .expect("it is taken");
            assert_eq!(
                echoed
                    .frame()
                    .await
                    .expect("a frame")
                    .expect("no error")
                    .into_data()
                    .expect("data"),
                word
            );
        }
        let trailers = http::HeaderMap::from_iter([(
            http::HeaderName::from_static("x-sum"),
            http::HeaderValue::from_static("2"),
        )]);
        parts
            .send(Ok(Frame::trailers(trailers)))
            .await
            .expect("it is taken");
        drop(parts);
        let last = echoed
            .frame()
            .await
            .expect("a frame")
            .expect("no error")
            .into_trailers()
            .expect("trailers");
        assert_eq!(last["x-sum"], "2");
        // Concurrent requests on one connection.
        let many: Vec<_> = (0..50)
            .map(|_| sender.send_request(request("/unread/50").body(body().1).expect("a request")))
            .collect();
        for answer in many {
            assert_eq!(answer.await.expect("an answer").status(), 200);
        }
        drop(sender);
        tokio::time::timeout(WAIT_TIMEOUT, connection)
            .await
            .expect("the connection ends")
            .expect("no panic")
            .expect("in order");
    });
}

/// A service that stops while an HTTP/2 request is in flight sends GOAWAY, completes the response
/// and closes the connection.
#[test]
fn a_stopping_service_sends_goaway() {
    let node = Node::swarm();
    let port = lab(&node, &["--stop-grace-period", "120s"]);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        let stream = tokio::net::TcpStream::connect(("127.0.0.1", port))
            .await
            .expect("the port is served");
        let (sender, connection) = h2::client::handshake(stream)
            .await
            .expect("it speaks HTTP/2");
        let connection = tokio::spawn(connection);
        let mut sender = sender.ready().await.expect("it takes a request");
        let request = http::Request::post("http://lab/echo")
            .body(())
            .expect("a request");
        let (answer, mut body) = sender.send_request(request, false).expect("it is sent");
        body.send_data("one".into(), false).expect("it is taken");
        let answer = answer.await.expect("an answer begins");
        let mut echoed = answer.into_body();
        assert_eq!(
            echoed.data().await.expect("a piece").expect("no error"),
            "one"
        );
        tokio::task::block_in_place(|| node.wsw(&["service", "scale", "-d", "lab=0"]).ok());
        let mut ready = async || match std::future::poll_fn(|cx| sender.poll_ready(cx)).await {
            Ok(()) => Err("it may still ask".to_owned()),
            Err(error) => Ok(error),
        };
        let closed = tokio::task::block_in_place(|| {
            until("the connection to be closed for new requests", || {
                tokio::runtime::Handle::current().block_on(ready())
            })
        });
        assert!(
            closed.is_go_away()
                && closed.is_remote()
                && closed.reason() == Some(h2::Reason::NO_ERROR),
            "{closed:?}"
        );
        // The request accepted before is completed.
        body.send_data("two".into(), true).expect("it is taken");
        assert_eq!(
            echoed.data().await.expect("a piece").expect("no error"),
            "two"
        );
        while let Some(piece) = echoed.data().await {
            assert_eq!(
                piece.expect("the answer is whole"),
                "",
                "nothing more is sent"
            );
        }
        assert!(echoed.is_end_stream(), "the answer is whole");
        drop((sender, body, echoed));
        tokio::time::timeout(WAIT_TIMEOUT, connection)
            .await
            .expect("the connection ends")
            .expect("no panic")
            .expect("in order");
    });
}

#[test]
fn upgrade_requests_are_ignored() {
    let node = Node::swarm();
    let port = lab(&node, &[]);
    let mut client = Client::connect(port);
    client.send("GET /request HTTP/1.1\r\nHost: lab\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAMAAABkAAQAAP__\r\n\r\n");
    let (status, head) = client.answer();
    assert!(
        status == 200 && !head.iter().any(|line| line.starts_with("upgrade")),
        "{head:?}"
    );
    assert!(client.chunk().contains("/request lab"));
    assert_eq!(client.chunk(), "");
    client.head();
    // No bytes of a body follow, so the next response is read correctly.
    for (method, path, want) in [
        ("HEAD", "/bytes/10000", 200),
        ("HEAD", "/request", 200),
        ("GET", "/status/204", 204),
        ("GET", "/status/304", 304),
    ] {
        let (status, head) = client.request(method, path);
        assert_eq!(status, want, "{method} {path}: {head:?}");
    }
    // Informational status codes are not valid as final ones. The client gets an error instead of
    // waiting.
    for path in ["/status/103", "/status/101"] {
        let (status, head) = client.get(path);
        assert_eq!(status, 500, "{path}: {head:?}");
        assert!(client.body(&head).contains("not final"));
    }
    assert_eq!(client.get("/status/200").0, 200);
}

/// The request timeout is an hour, so it cannot be the reason for an end.
#[test]
fn a_wrong_content_length_ends_the_connection() {
    let node = Node::swarm();
    let port = lab(&node, &["--container-label", "wsw.wasm.request-timeout=1h"]);
    let mut short = Client::connect(port);
    short.send("GET /short HTTP/1.1\r\nHost: lab\r\nConnection: close\r\n\r\n");
    // The guest has normally exited when its response is checked. If it was interrupted, the head
    // may already have been sent, and the connection breaks.
    let text = short.rest().expect("it ends");
    let is_reported =
        text.starts_with("HTTP/1.1 500 ") && text.ends_with("the guest's answer is not whole\n");
    assert!(
        is_reported
            || text.is_empty()
            || text.ends_with("\r\n\r\n")
            || text.ends_with("\r\n\r\n12345"),
        "{text:?}"
    );
    // A guest that certainly fails after the head and half of the body were sent.
    let mut late = Client::connect(port);
    late.send("GET /shortly/50 HTTP/1.1\r\nHost: lab\r\n\r\n");
    let text = late.rest().expect("it ends");
    assert!(
        text.starts_with("HTTP/1.1 200 ") && text.ends_with("\r\n\r\n12345"),
        "cut, and the connection ends: {text:?}"
    );
    let mut long = Client::connect(port);
    assert_eq!(long.get("/long").0, 200);
    assert_eq!(long.bytes(5), "12345");
    assert_eq!(long.get("/request").0, 200, "what was too much is not sent");
    let mut two = Client::connect(port);
    let (status, head) = two.get("/lengths");
    assert_eq!(status, 500, "an answer of two lengths is none: {head:?}");
    assert_eq!(two.body(&head), "the guest did not answer\n");
    let log = node.wsw(&["service", "logs", "--raw", "lab"]);
    assert!(
        !is_reported
            || log.err.contains("before its answer was whole")
            || log.out.contains("before its answer was whole"),
        "{log}"
    );
}

#[test]
fn sends_100_continue_when_the_guest_reads() {
    let node = Node::swarm();
    let port = lab(&node, &[]);
    let expecting = |path: &str| {
        format!(
            "POST {path} HTTP/1.1\r\nHost: lab\r\nExpect: 100-continue\r\nContent-Length: 3\r\n\r\n"
        )
    };
    let mut client = Client::connect(port);
    client.send(&expecting("/count"));
    assert_eq!(client.answer().0, 100);
    client.send("abc");
    assert_eq!(client.answer().0, 200);
    let mut client = Client::connect(port);
    client.send(&expecting("/ignore"));
    assert_eq!(
        client.answer().0,
        200,
        "the last answer, and no other before it"
    );
}

#[test]
fn a_slow_client_slows_the_guest_down() {
    let node = Node::swarm();
    let port = lab(&node, ONE);
    let mut client = Client::connect(port);
    client.send(&format!("GET /bytes/{MUCH} HTTP/1.1\r\nHost: lab\r\n\r\n"));
    // Number in the last line of the task's log.
    let last = || {
        node.wsw(&["service", "logs", "--raw", "--tail", "1", "lab"])
            .ok()
            .trim()
            .rsplit(' ')
            .next()
            .and_then(|text| text.parse::<usize>().ok())
    };
    let held = settled(
        "the guest to be held back",
        Duration::from_millis(500),
        last,
    );
    assert!(
        held < MUCH / 2,
        "{held} bytes were written for a client that reads none"
    );
    assert_eq!(
        Client::connect(port).get("/request").0,
        503,
        "the one instance is at work"
    );
    drop(client);
    let free = |what: &str| {
        until(what, || match Client::connect(port).get("/request") {
            (200, _) => Ok(()),
            other => Err(format!("{other:?}")),
        })
    };
    free("the instance to end with its client");
    // The same before the response begins, and while it arrives slowly.
    for path in ["/unread/3600000", "/drip/10"] {
        // The probe itself may have occupied the only instance.
        let client = until("the instance to be taken", || {
            let mut client = Client::connect(port);
            client.send(&format!("GET {path} HTTP/1.1\r\nHost: lab\r\n\r\n"));
            match Client::connect(port).get("/request") {
                (503, _) => Ok(client),
                other => Err(format!("{other:?}")),
            }
        });
        drop(client);
        free(path);
    }
}

#[test]
fn a_slow_guest_slows_the_client_down() {
    let node = Node::swarm();
    let port = lab(&node, &[]);
    let mut client = Client::connect(port);
    let stream = client.stream();
    stream
        .set_write_timeout(Some(Duration::from_millis(300)))
        .expect("a time limit");
    write!(
        stream,
        "POST /unread/3000 HTTP/1.1\r\nHost: lab\r\nContent-Length: {MUCH}\r\n\r\n"
    )
    .expect("it is taken");
    let mut sent = 0;
    while sent < MUCH {
        match stream.write(&[0; 64 << 10]) {
            Ok(taken) => sent += taken,
            Err(_) => break,
        }
    }
    assert!(
        sent < MUCH / 2,
        "{sent} bytes were taken although nobody reads them"
    );
    assert_eq!(client.answer().0, 200);
}
