//! Tests of the server for `--metrics-addr`, with real connections.

use crate::client::send_with;
use crate::fixture::Fixture;
use std::net::{Ipv4Addr, SocketAddr};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

/// Sends a request, and reads until the server closes the connection.
async fn exchange(address: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("{request} HTTP/1.1\r\nHost: x\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer
}

#[tokio::test]
async fn serves_metrics_and_no_other_route() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, stopped) = oneshot::channel::<()>();
    let shutdown = async {
        let _ = stopped.await;
    };
    let serving = wsw_dockerapi::serve_metrics(listener, Fixture::inactive(), shutdown);
    let serving = tokio::spawn(serving);
    let metrics = exchange(address, "GET /metrics").await;
    assert!(metrics.starts_with("HTTP/1.1 200 OK\r\n"), "{metrics}");
    let media_type = "content-type: text/plain; version=0.0.4; charset=utf-8";
    assert!(metrics.contains(media_type), "{metrics}");
    for path in ["/healthz", "/readyz"] {
        let answer = exchange(address, &format!("GET {path}")).await;
        assert!(answer.ends_with("\r\n\r\nok\n"), "{answer}");
        let head = exchange(address, &format!("HEAD {path}")).await;
        assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
        assert!(head.ends_with("\r\n\r\n"), "{head}");
    }
    for request in [
        "GET /info",
        "GET /v1.50/metrics",
        "GET /containers/json",
        "POST /metrics",
        "GET /metrics/",
    ] {
        let answer = exchange(address, request).await;
        assert!(answer.starts_with("HTTP/1.1 404 "), "{request}: {answer}");
    }
    stop.send(()).unwrap();
    serving.await.unwrap();
}

#[tokio::test]
async fn metrics_have_the_preferred_format() {
    let fixture = Fixture::inactive();
    let (open_metrics, prometheus) = ("200 # EOF\n", "200 ");
    for (accept, expected) in [
        (
            "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,text/plain;version=0.0.4;q=0.5,*/*;q=0.1",
            open_metrics,
        ),
        ("text/plain;version=0.0.4;q=1,*/*;q=0.1", prometheus),
        ("Text/Plain", prometheus),
        ("application/openmetrics-text; q=0, */*", prometheus),
        ("text/html, */*;q=0.8", prometheus),
        ("*/*", prometheus),
        (
            "text/plain;q=much, application/openmetrics-text",
            open_metrics,
        ),
        (",;q=,", prometheus),
        ("", prometheus),
    ] {
        let answer = send_with(&fixture, "GET /metrics", ("accept", accept)).await;
        assert_eq!(answer, expected, "{accept}");
    }
}
