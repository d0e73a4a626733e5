//! Tests of forwarded connections and their drain, with real sockets: the test is both the client
//! and the container.

use super::super::harness::{Container, receive, receive_last, same, send};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use wsw_api::shim::HandoverOutcome;
use wsw_test_support::corrupt::Mutator;

/// Limit of a drain that is expected to end before.
const LONG_TIMEOUT: Duration = Duration::from_secs(60);
const GET: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
const LAST: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok";

#[tokio::test]
async fn answers_the_request_in_flight() {
    let container = Container::start().await;
    let (mut client, mut server) = container.connect().await;
    send(&mut client, GET).await;
    receive(&mut server, GET).await;
    let drained = container.drain(LONG_TIMEOUT).await;
    assert_eq!(container.offer().await.1, HandoverOutcome::None);
    send(&mut server, OK).await;
    receive_last(&mut client, LAST).await;
    receive_last(&mut server, b"").await;
    drained.await.unwrap();
}

#[tokio::test]
async fn closes_idle_connections() {
    let container = Container::start().await;
    let (mut used, mut server) = container.connect().await;
    let (mut unused, _other) = container.connect().await;
    send(&mut used, GET).await;
    receive(&mut server, GET).await;
    send(&mut server, OK).await;
    receive(&mut used, OK).await;
    let drained = container.drain(LONG_TIMEOUT).await;
    receive_last(&mut used, b"").await;
    receive_last(&mut unused, b"").await;
    drained.await.unwrap();
}

#[tokio::test]
async fn answers_a_request_on_its_way() {
    let container = Container::start().await;
    let (mut client, mut server) = container.connect().await;
    send(&mut client, GET).await;
    let drained = container.drain(LONG_TIMEOUT).await;
    receive(&mut server, GET).await;
    send(&mut server, OK).await;
    receive_last(&mut client, LAST).await;
    drained.await.unwrap();
}

#[tokio::test]
async fn answers_all_pipelined_requests() {
    let container = Container::start().await;
    let (mut client, mut server) = container.connect().await;
    send(&mut client, &GET.repeat(3)).await;
    receive(&mut server, &GET.repeat(3)).await;
    send(&mut server, &OK[..20]).await;
    receive(&mut client, &OK[..20]).await;
    let drained = container.drain(LONG_TIMEOUT).await;
    send(&mut server, &[&OK[20..], OK, OK].concat()).await;
    receive_last(&mut client, &[&OK[20..], OK, LAST].concat()).await;
    drained.await.unwrap();
}

#[tokio::test]
async fn completes_a_chunked_response() {
    let container = Container::start().await;
    let (mut client, mut server) = container.connect().await;
    send(&mut client, GET).await;
    receive(&mut server, GET).await;
    let begin = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhel";
    send(&mut server, begin).await;
    receive(&mut client, begin).await;
    let drained = container.drain(LONG_TIMEOUT).await;
    for piece in [&b"lo\r\n"[..], b"1\r\n!\r\n", b"0\r\n\r\n"] {
        send(&mut server, piece).await;
        receive(&mut client, piece).await;
    }
    receive_last(&mut client, b"").await;
    drained.await.unwrap();
}

#[tokio::test]
async fn half_closed_connections_get_their_response() {
    let container = Container::start().await;
    let (mut client, mut server) = container.connect().await;
    send(&mut client, GET).await;
    client.shutdown().await.unwrap();
    receive_last(&mut server, GET).await;
    let drained = container.drain(LONG_TIMEOUT).await;
    // Its end is the end of the connection.
    send(&mut server, b"HTTP/1.0 200 OK\r\n\r\nall of it").await;
    drop(server);
    let expected = b"HTTP/1.0 200 OK\r\nConnection: close\r\n\r\nall of it";
    receive_last(&mut client, expected).await;
    drained.await.unwrap();
}

#[tokio::test]
async fn upgraded_connections_outlive_the_drain() {
    let container = Container::start().await;
    let (mut client, mut server) = container.connect().await;
    send(&mut client, GET).await;
    receive(&mut server, GET).await;
    let upgrade = b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\n\r\n";
    send(&mut server, upgrade).await;
    receive(&mut client, upgrade).await;
    // The drain does not wait for it: the server spoke last.
    container.drain(LONG_TIMEOUT).await.await.unwrap();
    send(&mut client, GET).await;
    receive(&mut server, GET).await;
    send(&mut server, OK).await;
    receive(&mut client, OK).await;
    drop(server);
    receive_last(&mut client, b"").await;
}

#[tokio::test]
async fn the_drain_ends_at_its_limit() {
    let container = Container::start().await;
    let (mut client, mut server) = container.connect().await;
    send(&mut client, b"\x16\x03\x01").await;
    receive(&mut server, b"\x16\x03\x01").await;
    let drained = container.drain(Duration::from_millis(1)).await;
    drained.await.unwrap();
    send(&mut server, b"late").await;
    receive(&mut client, b"late").await;
}

#[tokio::test]
async fn an_early_response_reaches_the_client() {
    let container = Container::start().await;
    let (client, mut server) = container.connect().await;
    let (mut reader, mut writer) = client.into_split();
    let head = b"POST / HTTP/1.1\r\nContent-Length: 1048576\r\n\r\n";
    let uploading = tokio::spawn(async move {
        writer.write_all(head).await?;
        writer.write_all(&vec![7; 1 << 20]).await
    });
    receive(&mut server, head).await;
    let refusal = b"HTTP/1.1 413 Content Too Large\r\nContent-Length: 4\r\n\r\nmuch";
    send(&mut server, refusal).await;
    // Unread bytes make this a reset.
    drop(server);
    let mut received = Vec::new();
    reader.read_to_end(&mut received).await.unwrap();
    same(&received, refusal);
    uploading.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_reset_is_passed_on() {
    let container = Container::start().await;
    let (mut client, mut server) = container.connect().await;
    send(&mut client, GET).await;
    receive(&mut server, GET).await;
    send(&mut server, &OK[..20]).await;
    receive(&mut client, &OK[..20]).await;
    rustix::net::sockopt::set_socket_linger(&server, Some(Duration::ZERO)).unwrap();
    drop(server);
    let error = client.read(&mut [0; 1]).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
}

/// Head of a response of [`echo`], without the empty line at its end.
fn echo_head(length: usize) -> String {
    format!("HTTP/1.1 200 OK\r\nContent-Length: {length:06}\r\n")
}

/// Answers each request of [`ask`] with its own body until the connection closes.
async fn echo(mut server: TcpStream) {
    let mut head = vec![0; ask_head(0).len()];
    while server.read_exact(&mut head).await.is_ok() {
        let digits = &head[head.len() - 10..head.len() - 4];
        let length = std::str::from_utf8(digits).unwrap().parse().unwrap();
        let mut body = vec![0; length];
        server.read_exact(&mut body).await.unwrap();
        let head = format!("{}\r\n", echo_head(length));
        send(&mut server, head.as_bytes()).await;
        send(&mut server, &body).await;
    }
}

fn ask_head(length: usize) -> String {
    format!("POST / HTTP/1.1\r\nContent-Length: {length:06}\r\n\r\n")
}

/// Sends a request and compares the response with it. Returns true when it is the last one.
async fn ask(client: &mut TcpStream, body: &[u8]) -> bool {
    send(client, &[ask_head(body.len()).as_bytes(), body].concat()).await;
    receive(client, echo_head(body.len()).as_bytes()).await;
    let mut end = [0; 2];
    client.read_exact(&mut end).await.unwrap();
    let is_last = end != *b"\r\n";
    if is_last {
        receive(client, b"nnection: close\r\n\r\n").await;
    }
    let mut received = vec![0; body.len()];
    client.read_exact(&mut received).await.unwrap();
    assert!(received == body, "a body of {} bytes changed", body.len());
    is_last
}

#[tokio::test]
async fn drains_at_random_moments_lose_no_request() {
    for seed in 0..30 {
        let mut random = Mutator::new(seed);
        let container = Container::start().await;
        let (mut client, server) = container.connect().await;
        let server = tokio::spawn(echo(server));
        let pause = random.below(300);
        let asking = tokio::spawn(async move {
            while !ask(&mut client, &random.bytes(200_000)).await {}
            receive_last(&mut client, b"").await;
        });
        for _ in 0..pause {
            tokio::task::yield_now().await;
        }
        container.drain(LONG_TIMEOUT).await.await.unwrap();
        asking.await.unwrap();
        server.await.unwrap();
    }
}

#[tokio::test]
async fn a_protocol_of_empty_lines_is_not_closed() {
    let container = Container::start().await;
    let (mut client, mut server) = container.connect().await;
    // A query of the Finger protocol.
    send(&mut client, b"\r\n").await;
    receive(&mut server, b"\r\n").await;
    let limit = super::NEXT_REQUEST_TIMEOUT * 2;
    container.drain(limit).await.await.unwrap();
    send(&mut server, b"nobody\r\n").await;
    drop(server);
    receive_last(&mut client, b"nobody\r\n").await;
}
