//! The gateway with servers that bend HTTP, and with clients that hold up their streams. Requires root.

use crate::harness::gateway::{Kind, Site, Visitor, plain};
use crate::harness::{Root, require};
use bytes::Bytes;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};

/// Answers with the headers that the path names, and with the head of the request as the body.
fn answer(mut stream: TcpStream) -> std::io::Result<()> {
    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|it| !it.is_empty()).collect();
    let fields = match head.first().and_then(|line| line.split(' ').nth(1)) {
        Some("/many") => "Set-Cookie: a=1\r\n".repeat(300),
        Some("/folded") => "X-Policy: a;\r\n  b\r\n".into(),
        Some("/space") => "X-Old : 1\r\n".into(),
        Some("/both") => "Content-Length: 1\r\n".into(),
        _ => String::new(),
    };
    let (body, end) = (
        head.join("\n"),
        "Connection: close\r\nTransfer-Encoding: chunked",
    );
    write!(
        stream,
        "HTTP/1.1 200 OK\r\n{fields}{end}\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n",
        body.len()
    )
}

#[test]
fn unusual_responses_and_handshakes_pass() {
    require!(Root);
    let site = Site::of(1, Kind::Container);
    let labels = "route=a.org tls=off grpc.route=b.org grpc.tls=off grpc.protocol=h2c";
    let listener = site.stand_in("web", labels);
    std::thread::spawn(move || {
        listener
            .incoming()
            .flatten()
            .for_each(|it| drop(answer(it)))
    });
    let visitor = Visitor::at(&site);
    visitor.wait("http://a.org/", 200);
    for path in ["/many", "/folded", "/space", "/both"] {
        let response = visitor.get(&format!("http://a.org{path}"));
        assert!(
            response.status == 200 && response.body.starts_with(&format!("GET {path} ")),
            "{path}"
        );
    }
    let fields = [
        "Connection: Upgrade",
        "Upgrade: websocket",
        "Sec-WebSocket-Version: 13",
    ];
    let upgrading = visitor.with(&fields.map(|it| ["-H", it]).concat());
    for url in ["http://a.org/", "http://b.org/"] {
        let seen = upgrading.get(url).body;
        assert!(fields.iter().all(|it| seen.contains(it)), "{url}: {seen}");
    }
}

/// Serves HTTP/2 with few streams on a connection. `/large` has a large body, and `/watch` never ends.
async fn serve_http2(listener: TcpListener) -> std::io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;
    loop {
        let (stream, _) = listener.accept().await?;
        tokio::spawn(async move {
            let mut builder = h2::server::Builder::new();
            let mut connection = builder
                .max_concurrent_streams(20)
                .handshake::<_, Bytes>(stream)
                .await
                .ok()?;
            let mut open = Vec::new();
            while let Some(Ok((request, mut response))) = connection.accept().await {
                let mut body = response
                    .send_response(http::Response::new(()), false)
                    .ok()?;
                let path = request.uri().path();
                let data = vec![b'x'; if path == "/large" { 32 << 20 } else { 2 }];
                body.send_data(data.into(), path != "/watch").ok()?;
                open.push(body);
            }
            Some(())
        });
    }
}

#[test]
fn clients_of_one_grpc_task_do_not_hold_each_other_up() {
    require!(Root);
    let (site, runtime) = (
        Site::of(1, Kind::Container),
        tokio::runtime::Runtime::new().unwrap(),
    );
    runtime.spawn(serve_http2(
        site.stand_in("api", "route=a.org tls=off protocol=h2c"),
    ));
    let visitor = Visitor::at(&site);
    visitor.wait("http://a.org/", 200);
    let mut held = Vec::new();
    for path in ["/large"; 4].into_iter().chain(["/watch"; 50]) {
        let mut client = plain(site.addr());
        client.send(&format!("GET {path} HTTP/1.1\r\nHost: a.org\r\n\r\n"));
        assert_eq!(client.answer().0, 200, "{path}");
        held.push(client);
    }
    assert_eq!(visitor.get("http://a.org/").body, "xx");
}
