//! Connections for BuildKit's protocol: the requests and their upgrade.

use crate::client::text;
use crate::fixture::Fixture;
use crate::socket::start;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

/// Sends a request with further bytes in the same packet, and returns all that comes back.
async fn exchange(path: &str, headers: &str) -> String {
    let server = start(&Fixture::inactive());
    let mut client = UnixStream::connect(&server.path).await.unwrap();
    let request = format!("POST {path} HTTP/1.1\r\nHost: x\r\n{headers}\r\nbytes");
    client.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    while !answer.windows(4).any(|end| end == b"\r\n\r\n") {
        assert!(client.read_buf(&mut answer).await.unwrap() > 0, "no answer");
    }
    client.shutdown().await.unwrap();
    client.read_to_end(&mut answer).await.unwrap();
    String::from_utf8(answer).unwrap()
}

#[tokio::test]
async fn upgrades_connections_to_http2() {
    let upgrade = "Connection: Upgrade\r\nUpgrade: h2c\r\n";
    let answer = exchange("/grpc", upgrade).await;
    assert!(answer.starts_with("HTTP/1.1 101 "), "{answer}");
    assert!(answer.to_lowercase().contains("upgrade: h2c"), "{answer}");
    assert!(answer.ends_with("\r\n\r\ngrpc bytes"), "{answer}");
    let headers = format!("{upgrade}X-Docker-Expose-Session-Uuid: abc\r\n");
    let answer = exchange("/v1.50/session", &headers).await;
    assert!(answer.ends_with("\r\n\r\nsession abc bytes"), "{answer}");
    let headers = format!("{upgrade}X-Docker-Expose-Session-Uuid: taken\r\n");
    let answer = exchange("/session", &headers).await;
    assert!(answer.starts_with("HTTP/1.1 409 "), "{answer}");
}

#[tokio::test]
async fn refuses_build_clients_without_an_upgrade() {
    let fixture = Fixture::inactive();
    for path in ["POST /grpc", "POST /session"] {
        assert_eq!(
            text(&fixture, path, "").await,
            "400 {\"message\":\"no upgrade proto in request\"}\n"
        );
    }
    let answer = exchange("/grpc", "Connection: Upgrade\r\nUpgrade: tcp\r\n").await;
    assert!(answer.contains("protocol tcp not supported"), "{answer}");
}
