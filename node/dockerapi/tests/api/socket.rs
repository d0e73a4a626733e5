//! Tests with a real Unix socket: unread bodies, a panic, limits on streams, and stopping with an
//! open stream.

use crate::fixture::Fixture;
use http_body_util::BodyExt;
use std::io::{Read, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tower::ServiceExt;

pub struct Server {
    pub path: PathBuf,
    stop: oneshot::Sender<()>,
    done: JoinHandle<()>,
    _directory: tempfile::TempDir,
}

pub fn start(fixture: &Arc<Fixture>) -> Server {
    serve(wsw_dockerapi::router(fixture.clone()))
}

fn serve(router: axum::Router) -> Server {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("api.sock");
    let listener = UnixListener::bind(&path).unwrap();
    let (stop, stopped) = oneshot::channel::<()>();
    let shutdown = async {
        let _ = stopped.await;
    };
    let done = tokio::spawn(wsw_dockerapi::serve(listener, router, shutdown));
    Server {
        path,
        stop,
        done,
        _directory: directory,
    }
}

/// Sends a body of this length and returns the status line, which is read while the body is being
/// written. Panics if the body cannot be written completely.
async fn post(server: &Server, path: &str, length: usize) -> String {
    let (mut reader, mut writer) = UnixStream::connect(&server.path)
        .await
        .unwrap()
        .into_split();
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {length}\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n"
    );
    let sending = tokio::spawn(async move {
        let piece = vec![b' '; 1 << 20];
        writer.write_all(head.as_bytes()).await?;
        for _ in 0..length >> 20 {
            writer.write_all(&piece).await?;
        }
        Ok::<_, std::io::Error>(writer)
    });
    let mut answer = Vec::new();
    let _ = reader.read_to_end(&mut answer).await;
    sending
        .await
        .unwrap()
        .unwrap_or_else(|error| panic!("{path}: the body could not be sent: {error}"));
    String::from_utf8_lossy(&answer)
        .lines()
        .next()
        .unwrap_or_default()
        .to_owned()
}

#[tokio::test]
async fn limits_json_bodies_but_not_images() {
    let fixture = Fixture::swarm();
    let server = start(&fixture);
    assert_eq!(
        post(&server, "/services/create", 100 << 20).await,
        "HTTP/1.1 413 Payload Too Large"
    );
    assert_eq!(
        post(&server, "/images/load", 100 << 20).await,
        "HTTP/1.1 200 OK"
    );
    assert_eq!(fixture.state.lock().loaded, [100]);
}

#[tokio::test]
async fn sends_errors_to_clients_still_sending() {
    let server = start(&Fixture::swarm());
    for (path, status) in [
        ("/build", "501 Not Implemented"),
        ("/nowhere", "404 Not Found"),
        ("/v1.99/services/create", "400 Bad Request"),
        ("/containers/none/archive?path=/", "404 Not Found"),
        ("/containers/none/kill", "404 Not Found"),
    ] {
        for length in [0, 1 << 20, 8 << 20] {
            assert_eq!(
                post(&server, path, length).await,
                format!("HTTP/1.1 {status}"),
                "{path} with {length} bytes"
            );
        }
    }
}

#[tokio::test]
async fn reuses_the_connection_after_short_refused_bodies() {
    let server = start(&Fixture::swarm());
    let mut client = UnixStream::connect(&server.path).await.unwrap();
    let request = b"POST /build HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\n\r\nbody";
    client.write_all(request).await.unwrap();
    client
        .write_all(b"GET /_ping HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        .await
        .unwrap();
    let mut answers = String::new();
    client.read_to_string(&mut answers).await.unwrap();
    let heads: Vec<_> = answers
        .split("HTTP/1.1 ")
        .filter_map(|answer| answer.get(..3))
        .collect();
    assert_eq!(heads, ["501", "200"], "{answers}");
}

#[tokio::test]
async fn does_not_request_a_refused_body() {
    let server = start(&Fixture::swarm());
    let mut client = UnixStream::connect(&server.path).await.unwrap();
    client
        .write_all(
            b"POST /build HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n",
        )
        .await
        .unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 501 "), "{answer}");
}

#[tokio::test]
async fn answers_short_requests_at_the_stream_limit() {
    let router = wsw_dockerapi::router(Fixture::swarm());
    let ask = async |path: &str| {
        let request = http::Request::get(path)
            .body(axum::body::Body::empty())
            .unwrap();
        router.clone().oneshot(request).await.unwrap()
    };
    let mut open = Vec::new();
    let refused = loop {
        let answer = ask("/events").await;
        if answer.status() != 200 {
            break answer;
        }
        open.push(answer);
        assert!(open.len() < 100_000, "there is no limit");
    };
    assert!(open.len() > 1_024, "{} streams", open.len());
    let text = refused.into_body().collect().await.unwrap().to_bytes();
    assert!(
        String::from_utf8_lossy(&text)
            .contains("streams (events, logs --follow, stats, wait) are open"),
        "{text:?}"
    );
    assert_eq!(ask("/_ping").await.status(), 200);
    open.pop();
    assert_eq!(ask("/events").await.status(), 200);
}

#[tokio::test]
async fn returns_an_error_after_a_panic() {
    let fixture = Fixture::swarm();
    let server = start(&fixture);
    // The fixture unwraps the previous spec, which does not exist.
    crate::client::text(
        &fixture,
        "POST /services/create",
        crate::client::service_body("web", 1),
    )
    .await;
    let version = fixture.store().service_by_name("web").unwrap().meta.version;
    let body = crate::client::service_body("web", 1);
    let answer = crate::client::text(
        &fixture,
        &format!("POST /services/web/update?rollback=previous&version={version}"),
        body,
    )
    .await;
    assert_eq!(
        answer,
        "500 {\"message\":\"a fault in the daemon ended this request; its log says more\"}\n"
    );
    assert_eq!(post(&server, "/swarm/leave", 0).await, "HTTP/1.1 200 OK");
}

/// Every request computes until the runtime's timers have fired [`TICKS`] more times. If requests
/// could occupy all threads of the runtime, the timers would stop and no request would end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timers_fire_while_requests_compute() {
    const TICKS: usize = 50;
    /// Fails the test instead of blocking it for ever when the timers have stopped.
    const TEST_TIMEOUT: Duration = Duration::from_secs(20);
    let ticks = Arc::new(AtomicUsize::new(0));
    let counter = ticks.clone();
    let timer = tokio::spawn(async move {
        let mut interval = tokio::time::interval(Duration::from_millis(1));
        loop {
            interval.tick().await;
            counter.fetch_add(1, Ordering::Relaxed);
        }
    });
    let router = axum::Router::new().fallback(move || {
        let started = Instant::now();
        let goal = ticks.load(Ordering::Relaxed) + TICKS;
        while ticks.load(Ordering::Relaxed) < goal && started.elapsed() < TEST_TIMEOUT {
            std::thread::yield_now();
        }
        let has_ticked = ticks.load(Ordering::Relaxed) >= goal;
        std::future::ready(if has_ticked {
            http::StatusCode::OK
        } else {
            http::StatusCode::INTERNAL_SERVER_ERROR
        })
    });
    let server = serve(router);
    let get = |path: PathBuf| {
        std::thread::spawn(move || {
            let mut client = std::os::unix::net::UnixStream::connect(path).unwrap();
            client
                .write_all(b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
                .unwrap();
            let mut response = String::new();
            client.read_to_string(&mut response).unwrap();
            response
        })
    };
    let clients: Vec<_> = (0..4).map(|_| get(server.path.clone())).collect();
    let responses = tokio::task::spawn_blocking(|| {
        clients
            .into_iter()
            .map(|client| client.join().unwrap())
            .collect::<Vec<_>>()
    })
    .await
    .unwrap();
    timer.abort();
    assert!(
        responses
            .iter()
            .all(|response| response.starts_with("HTTP/1.1 200 ")),
        "the timers stopped while requests computed: {responses:?}"
    );
}

#[tokio::test]
async fn stops_with_an_open_stream() {
    let server = start(&Fixture::swarm());
    let mut client = UnixStream::connect(&server.path).await.unwrap();
    client
        .write_all(b"GET /events HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .unwrap();
    let mut head = [0; 15];
    client.read_exact(&mut head).await.unwrap();
    assert_eq!(&head, b"HTTP/1.1 200 OK");
    server.stop.send(()).unwrap();
    server.done.await.unwrap();
    let mut rest = Vec::new();
    let _ = client.read_to_end(&mut rest).await;
    assert!(UnixStream::connect(&server.path).await.is_err());
}
