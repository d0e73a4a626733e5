//! The gateway with servers that bend HTTP, and with clients that hold up their streams. Requires root.
//!
//! With `WSW_TRAEFIK` set, Traefik takes the gateway's place: `live` checks the recording of its
//! answers, and `record` rewrites it.

use crate::harness::differential::{Difference, Results, check, record};
use crate::harness::gateway::{Kind, Site, Visitor, plain, store};
use crate::harness::{Follow, Root, cache, require, run};
use bytes::Bytes;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

const RECORDING: &str = "tests/it/recorded/traefik_responses.json";
const EMPTY: &str = "Content-Length: 0\r\n\r\n";
const CHUNKED: &str = "Transfer-Encoding: chunked\r\n\r\n9\r\nmark-body\r\n0\r\n";
/// Flags of curl and a path.
const REQUESTS: [&str; 24] = [
    "/many",
    "/long",
    "/folded",
    "/space",
    "/invalid",
    "/latin",
    "/both",
    "/twice",
    "--http2-prior-knowledge /twice",
    "/conflict",
    "/old",
    "/bare",
    "/no-reason",
    "/no-content",
    "/cut",
    "/hints",
    "-HTE:trailers /declared",
    "-HTE:trailers /undeclared",
    "-HExpect:100-continue --expect100-timeout 20 -dx /refuse",
    "-HExpect:100-continue --expect100-timeout 20 -dx /accept",
    "-HExpect:100-continue --expect100-timeout 20 -dx /ignore",
    "/echo?a={b}|[c]^`",
    "/echo?a=\"b\"",
    "/echo//a",
];
const DIFFERENCES: &[Difference<'_>] = &[
    Difference {
        case: "/conflict",
        wsw: "[502]",
        reason: "the fault is the server's",
    },
    Difference {
        case: "/hints",
        wsw: "[200]",
        reason: "hyper sends no informational responses",
    },
    Difference {
        case: "-HTE:trailers /undeclared",
        wsw: "[\"mark-body\"]",
        reason: "in HTTP/1.1 hyper sends declared trailers only",
    },
    Difference {
        case: "/echo?a=\"b\"",
        wsw: "[400]",
        reason: "hyper refuses what a URL cannot contain",
    },
];

/// Gives the response that the path names. Parts that a client should get begin with `mark-`.
fn answer(mut stream: &TcpStream) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|it| !it.is_empty()).collect();
    let target = head.first().and_then(|line| line.split(' ').nth(1));
    let ok = |rest: &str| format!("HTTP/1.1 200 OK\r\nConnection: close\r\n{rest}");
    let response = match target.unwrap_or_default() {
        "/many" => ok(&format!(
            "{}Set-Cookie: mark-last\r\n{EMPTY}",
            "Set-Cookie: a=1\r\n".repeat(300)
        )),
        "/long" => ok(&format!(
            "X-Long: {} mark-end\r\n{EMPTY}",
            "x".repeat(70_000)
        )),
        "/folded" => ok(&format!("X-Policy: a;\r\n  mark-second\r\n{EMPTY}")),
        "/space" => ok("X-Old : 1\r\nContent-Length: 9\r\n\r\nmark-body"),
        "/invalid" => ok("X Old: 1\r\nContent-Length: 9\r\n\r\nmark-body"),
        "/latin" => return stream.write_all(b"HTTP/1.1 200 OK\r\nX-Name: \xe4 mark-name\r\n\r\n"),
        "/both" => ok(&format!("Content-Length: 1\r\n{CHUNKED}\r\n")),
        "/twice" => ok("Content-Length: 9\r\nContent-Length: 9\r\n\r\nmark-body"),
        "/conflict" => ok("Content-Length: 9\r\nContent-Length: 4\r\n\r\nmark-body"),
        "/old" => "HTTP/1.0 200 OK\r\n\r\nmark-body".into(),
        "/bare" => "HTTP/1.1 200 OK\nConnection: close\nContent-Length: 9\n\nmark-body".into(),
        "/no-reason" => format!("HTTP/1.1 404\r\nConnection: close\r\n{EMPTY}"),
        "/no-content" => {
            "HTTP/1.1 204 None\r\nConnection: close\r\nContent-Length: 9\r\n\r\nmark-body".into()
        }
        "/cut" => ok(&format!(
            "Content-Length: 200000\r\n\r\n{}",
            "x".repeat(100_000)
        )),
        "/hints" => format!(
            "HTTP/1.1 103 Early Hints\r\nLink: <mark-link>\r\n\r\n{}",
            ok(EMPTY)
        ),
        "/declared" => ok(&format!(
            "Trailer: X-Sum\r\n{CHUNKED}X-Sum: mark-sum\r\n\r\n"
        )),
        "/undeclared" => ok(&format!("{CHUNKED}X-Sum: mark-sum\r\n\r\n")),
        "/refuse" => format!("HTTP/1.1 413 Large\r\nConnection: close\r\n{EMPTY}"),
        path @ ("/accept" | "/ignore") => {
            if path == "/accept" {
                stream.write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
            }
            reader.read_exact(&mut [0])?;
            ok(EMPTY)
        }
        other => ok(&format!("\r\nmark-{other}\n{}", head.join("\n"))),
    };
    stream.write_all(response.as_bytes())
}

/// Returns the socket of a server behind the host `a.org`, and Traefik if that is the proxy.
fn behind_proxy(site: &Site, protocol: &str) -> (TcpListener, Option<Follow>) {
    if std::env::var_os("WSW_TRAEFIK").is_none() {
        let labels = format!(
            "route=a.org tls=off protocol={protocol} grpc.route=b.org grpc.tls=off grpc.protocol=h2c"
        );
        return (site.stand_in("web", &labels), None);
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let scheme = protocol.trim_end_matches('1');
    let url = format!("{scheme}://{}", listener.local_addr().unwrap());
    let config = json!({"http": {
        "routers": {"web": {"rule": "Host(`a.org`)", "service": "web"}},
        "services": {"web": {"loadBalancer": {"servers": [{"url": url}]}}},
    }});
    let file = site.directory().join("traefik.yml");
    std::fs::write(&file, config.to_string()).unwrap();
    let mut traefik = Command::new(cache().unwrap().join("traefik/bin/traefik"));
    traefik.args([
        "--entrypoints.web.address=:80",
        "--global.checknewversion=false",
        "--providers.file.filename",
    ]);
    (listener, Some(Follow::start(traefik.arg(file))))
}

fn result(visitor: &Visitor, request: &str) -> Value {
    let mut words: Vec<&str> = request.split(' ').collect();
    let url = format!("http://a.org{}", words.pop().unwrap());
    let done = run(visitor.with(&words).command(&url).args(["-i", "--globoff"]));
    let statuses = done
        .out
        .lines()
        .filter_map(|line| line.strip_prefix("HTTP/")?.split(' ').nth(1)?.parse().ok());
    let words = done
        .out
        .split(|it: char| it.is_whitespace() || "<>".contains(it));
    // A trailer follows the body at once.
    let marks = words
        .filter(|it| it.starts_with("mark-"))
        .map(|it| it.trim_end_matches("X-Sum:").trim_end_matches("x-sum:"));
    json!({"code": done.code, "statuses": statuses.collect::<Vec<u16>>(), "marks": marks.collect::<BTreeSet<_>>()})
}

#[test]
fn unusual_responses_pass_as_through_traefik() {
    require!(Root);
    let site = Site::of(1, Kind::Container);
    let (listener, _traefik) = behind_proxy(&site, "http1");
    std::thread::spawn(move || {
        listener
            .incoming()
            .flatten()
            .for_each(|it| drop(answer(&it)))
    });
    let visitor = Visitor::at(&site);
    visitor.wait("http://a.org/", 200);
    let results: Results = REQUESTS
        .map(|it| (it.to_owned(), result(&visitor, it)))
        .into();
    match std::env::var("WSW_TRAEFIK").as_deref() {
        Ok("record") => return record(Path::new(RECORDING), &results),
        Ok(_) => return check(Path::new(RECORDING), &results, &[]),
        Err(_) => check(Path::new(RECORDING), &results, DIFFERENCES),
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
    store(&site, "config", "wsw-gateway", "merge-slashes: false");
    let seen = || visitor.get("http://a.org//echo//a").body;
    crate::harness::until_value("the slashes", seen, |it| it.starts_with("mark-/echo//a\n"));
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
    let (listener, _traefik) = behind_proxy(&site, "h2c");
    runtime.spawn(serve_http2(listener));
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
