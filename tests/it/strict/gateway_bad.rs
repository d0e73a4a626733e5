//! The gateway with wrong labels, hostile clients and broken tasks.

use crate::harness::gateway::{Kind, Site, Visitor, gateways, plain, store};
use crate::harness::{
    Client, Root, Setup, connect_from, for_each_kind, memory_kib, require, sized, until,
    until_value,
};
use parking_lot::Mutex;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;

for_each_kind!(
    ambiguous_requests_reach_no_task;
    long:
    uploads_can_end_after_their_response
);

/// Most clients read no response before they have sent their request.
fn uploads_can_end_after_their_response(kind: Kind) {
    let site = Site::of(1, kind);
    site.serve("web", "route=a.org tls=off --publish=8080:80");
    Visitor::at(&site).wait("http://a.org/", 200);
    let body = vec![0; 16 << 20];
    for (port, host, status) in [(80, "a.org", 200), (80, "b.org", 404), (8080, "c", 200)] {
        let connected = || TcpStream::connect((site.addr(), port)).ok();
        let stream = until_value("the port", connected, Option::is_some).unwrap();
        let (mut client, length) = (Client::of(stream), body.len());
        client.send(&format!(
            "POST / HTTP/1.1\r\nHost: {host}\r\nContent-Length: {length}\r\n\r\nbegun"
        ));
        assert_eq!(client.answer().0, status, "{host}");
        let sent = client.stream().write_all(&body[5..]);
        assert!(sent.is_ok(), "{host}: {sent:?}");
    }
}

fn ambiguous_requests_reach_no_task(kind: Kind) {
    let site = Site::of(1, kind);
    site.serve(
        "web",
        "route=a.org tls=off admin.route=a.org/headers admin.tls=off admin.allow=192.0.2.1",
    );
    let visitor = Visitor::at(&site);
    visitor.wait("http://a.org/", 200);
    for (path, status) in [
        ("/headers", 403),
        ("/x/../headers", 403),
        ("/x/%2e%2E/headers", 403),
        ("//headers", 403),
        ("/%68eaders", 403),
        ("/headers%2Fx", 400),
        ("/%2Fheaders", 400),
        ("/x%2F..%2Fheaders", 400),
        ("/x/..;/headers", 400),
        ("/x\\..\\headers", 400),
        ("/headers;x", 400),
        ("/%00", 400),
        ("/%zz", 400),
        ("/headers/../../..", 200),
    ] {
        assert_eq!(
            visitor.get(&format!("http://a.org{path}")).status,
            status,
            "{path}"
        );
    }
    assert_ne!(visitor.get("http://a.org/group%2Fproject").status, 400);

    let hidden = "GET /headers HTTP/1.1\r\nHost: a.org\r\n\r\n";
    let length = hidden.len() + 5;
    for (fields, status) in [
        (
            format!("Content-Length: {length}\r\nTransfer-Encoding: chunked"),
            200,
        ),
        (
            format!("Transfer-Encoding: chunked\r\nContent-Length: {length}"),
            200,
        ),
        (
            format!("Content-Length: 5\r\nContent-Length: {length}"),
            400,
        ),
        (format!("Content-Length: +{length}"), 400),
        ("Transfer-Encoding: chunked, identity".into(), 400),
        ("Transfer-Encoding : chunked".into(), 400),
        (
            "Transfer-Encoding: gzip, chunked\r\nConnection: close".into(),
            501,
        ),
        ("Host: b.org\r\nConnection: close".into(), 400),
        (format!("X-Large: {}", "x".repeat(200_000)), 431),
        ("A: b\r\n".repeat(200) + "A: b", 431),
    ] {
        let request =
            format!("POST / HTTP/1.1\r\nHost: a.org\r\n{fields}\r\n\r\n0\r\n\r\n{hidden}");
        let all = Client::saying(80, request.as_bytes())
            .rest()
            .expect("the connection is closed");
        let is_only = all.starts_with(&format!("HTTP/1.1 {status} "))
            && all.matches("HTTP/1.1 ").count() == 1;
        assert!(is_only, "{fields:.60}: {all}");
    }
    let mut client = plain(site.addr());
    client.send("CONNECT a.org:80 HTTP/1.1\r\nHost: a.org\r\n\r\n");
    assert_eq!(client.answer().0, 405);
}

#[test]
fn wrong_labels_change_nothing() {
    require!(Root);
    let site = Site::of(1, Kind::Wasm);
    let stack = |name| format!("--label=com.docker.stack.namespace={name} route=a.org tls=off");
    site.serve("one_web", &stack("one"));
    store(&site, "secret", "text", "neither users nor a key");
    for (flags, error) in [
        (
            stack("two").as_str(),
            "route a.org is already in use by service one_web",
        ),
        ("route=https://b.org", "label wsw.http.route: "),
        ("route=b.org port=http", "label wsw.http.port: "),
        (
            "route=b.org stirp=true",
            "label wsw.http.stirp: unknown setting",
        ),
        ("route=*.b.org", "needs secret:NAME, internal or off"),
        (
            "route=b.org auth=text",
            "secret text: entry 1 is not USER:HASH",
        ),
        (
            "route=b.org tls=secret:text",
            "secret text: it has no certificate",
        ),
        ("route=b.org tls=secret:none", "secret none not found"),
        ("route=b.org tls=off --network=host", "network host"),
        (
            "--container-label=wsw.http.route=b.org",
            "set it on the service",
        ),
        (
            "--publish=80:80",
            "port '80' is already in use by the gateway",
        ),
    ] {
        let said = site.create("other", flags, "hello_http").failed();
        assert!(said.contains(error), "{flags}: {said}");
    }
    assert_eq!(site.line("service ls --format {{.Name}}").ok(), "one_web\n");
    assert!(
        Visitor::at(&site)
            .wait("http://a.org/", 200)
            .body
            .contains("one_web")
    );
}

#[test]
fn a_port_in_use_is_reported_and_taken_later() {
    require!(Root);
    let site = Site::of(1, Kind::Wasm);
    let other = TcpListener::bind("0.0.0.0:80").unwrap();
    site.serve("web", "route=a.internal");
    let visitor = Visitor::at(&site).trusting(&site);
    visitor.wait("https://a.internal/", 200);
    let warnings = || site.line("route ls").err;
    until_value("the warning", warnings, |it| {
        it.contains("port 80/tcp: address already in use")
    });
    drop(other);
    visitor.wait("http://a.internal/", 301);
    until_value("the warning to go", warnings, String::is_empty);
}

/// A server that fails as the path says, and records the requests that it has read.
fn misbehave(mut stream: TcpStream, seen: &Mutex<Vec<String>>) -> std::io::Result<()> {
    let mut lines = BufReader::new(stream.try_clone()?)
        .lines()
        .map_while(Result::ok);
    let mut is_first = true;
    while let Some(line) = lines.next() {
        lines.by_ref().find(String::is_empty);
        let request = line.trim_end_matches(" HTTP/1.1");
        seen.lock().push(request.to_owned());
        match request.split_once(' ').unwrap_or_default().1 {
            "/hang" => {
                // Returns when the gateway has closed the connection.
                lines.next();
                seen.lock().push("cancelled".into());
            }
            "/die" => {
                return stream.write_all(
                    b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n",
                );
            }
            "/drop" => return Ok(()),
            "/stale" if !is_first => return Ok(()),
            "/garbage" => return stream.write_all(b"SSH-2.0\r\n\r\n"),
            path => {
                stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")?;
                if path == "/close" {
                    return Ok(());
                }
            }
        }
        is_first = false;
    }
    Ok(())
}

#[test]
fn routes_wait_for_old_managers_and_reach_tasks_of_old_workers() {
    require!(Root);
    let net = crate::harness::Net::of(2);
    net.hosts[0].enter_thread();
    let old = |host| {
        let env = vec![("WSW_FEATURE_LEVEL".into(), "8".into())];
        net.node_with(
            host,
            Setup {
                env,
                ..Setup::default()
            },
        )
    };
    let (manager, workers) = (old(0), vec![old(1)]);
    manager.line("swarm init").ok();
    let cluster = crate::harness::Cluster { manager, workers };
    cluster.join(&cluster.workers[0]);
    let mut site = Site {
        cluster,
        net,
        kind: Kind::Wasm,
    };
    let flags = "route=a.org tls=off --constraint=node.role==worker";
    let said = site.create("web", flags, "hello_http").failed();
    assert!(said.contains("manager"), "{said}");
    let upgrade = |node: &mut crate::harness::Node| {
        node.terminate();
        node.set_env("WSW_FEATURE_LEVEL", "9");
        node.restart();
    };
    upgrade(&mut site.cluster.manager);
    until("the new level", || {
        match site.create("web", flags, "hello_http") {
            done if done.code == 0 => Ok(()),
            refused => Err(refused.err),
        }
    });
    Visitor::at(&site).wait("http://a.org/", 200);
    assert!(gateways(&site.cluster.workers[0]).is_empty());
    assert!(
        site.line("route ls")
            .err
            .contains("its version of wsw has no gateway")
    );
    upgrade(&mut site.cluster.workers[0]);
    Visitor::at(&site.cluster.workers[0]).wait("http://a.org/", 200);
}

mod long {
    use super::*;

    #[test]
    fn floods_and_slow_clients_leave_room_for_others() {
        require!(Root);
        let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
        rustix::process::setrlimit(
            rustix::process::Resource::Nofile,
            rustix::process::Rlimit {
                current: limit.maximum,
                ..limit
            },
        )
        .unwrap();
        let site = Site::of(1, Kind::Wasm);
        site.serve("web", "route=a.internal plain.route=a.org plain.tls=off");
        let visitor = Visitor::at(&site).trusting(&site);
        visitor.wait("https://a.internal/", 200);
        let [gateway] = gateways(&site)[..] else {
            panic!("one process")
        };

        // More than one client may have: the beginning of a handshake, or of a head.
        let begin = |number: u16| {
            let (port, bytes): (u16, &[u8]) = if number.is_multiple_of(2) {
                (443, b"\x16\x03\x01\x02\x00")
            } else {
                (80, b"GET / HTTP/1.1\r\nA:")
            };
            let mut stream =
                connect_from(Ipv4Addr::new(127, 0, 0, 9), ([127, 0, 0, 1], port).into()).unwrap();
            let _ = stream.write_all(bytes);
            Client::of(stream)
        };
        let flood: Vec<Client> = (0..2_500).map(begin).collect();
        assert_eq!(visitor.get("https://a.internal/").status, 200);
        let metrics = site.api("GET", "/metrics", &[]).body;
        let open = metrics
            .lines()
            .find_map(|it| it.strip_prefix("wsw_gateway_open_connections "));
        assert!(
            open.is_none_or(|it| it.parse::<u32>().unwrap() <= 2_050),
            "{open:?}"
        );

        let runtime = tokio::runtime::Runtime::new().unwrap();
        let is_closed = runtime.block_on(async {
            let stream = tokio::net::TcpStream::connect("127.0.0.1:80")
                .await
                .unwrap();
            let (mut client, connection) = h2::client::handshake(stream).await.unwrap();
            let connection = tokio::spawn(connection);
            for _ in 0..200_000 {
                let request = http::Request::get("http://a.org/wait/1000")
                    .body(())
                    .unwrap();
                let ready = std::future::poll_fn(|cx| client.poll_ready(cx)).await;
                let Ok((_, mut stream)) = ready.and_then(|()| client.send_request(request, true))
                else {
                    break;
                };
                tokio::task::yield_now().await;
                stream.send_reset(h2::Reason::CANCEL);
            }
            tokio::time::timeout(crate::harness::WAIT_TIMEOUT, connection)
                .await
                .is_ok()
        });
        assert!(is_closed);
        let handshakes = visitor.with(&[
            "--http1.1",
            "-H",
            "Connection: close",
            "--no-sessionid",
            "-Z",
        ]);
        for _ in 0..sized(1, 25) {
            assert_eq!(handshakes.slots("https://a.internal/", 200), ["web.1"; 200]);
        }
        for mut client in flood {
            assert!(client.rest().is_some(), "a slow client is disconnected");
        }
        assert_eq!(gateways(&site), [gateway]);
        assert!(memory_kib(gateway) < 300_000);
    }

    #[test]
    fn broken_containers_get_no_write_twice() {
        require!(Root);
        let site = Site::of(1, Kind::Wasm);
        let listener = site.stand_in(
            "web",
            "route=a.org tls=off deaf.route=deaf.org deaf.tls=off deaf.port=81",
        );
        let seen = Arc::new(Mutex::new(Vec::new()));
        let record = seen.clone();
        std::thread::spawn(move || {
            for (stream, record) in listener.incoming().flatten().zip(std::iter::repeat(record)) {
                std::thread::spawn(move || misbehave(stream, &record));
            }
        });
        let visitor = Visitor::at(&site);
        visitor.wait("http://a.org/", 200);
        let times = |request: &str| seen.lock().iter().filter(|it| *it == request).count();
        let statuses = |path: &str| {
            let each = visitor.with(&["-w", "%{http_code}\n"]);
            each.slots(&format!("http://a.org{path}"), 50)
        };
        // It closes idle connections, also at the moment in which a request arrives.
        assert_eq!(statuses("/close"), ["200"; 50]);
        assert_eq!(statuses("/stale"), ["200"; 50]);
        for (method, wanted) in [("GET", 2), ("POST", 1), ("PUT", 1), ("DELETE", 1)] {
            assert_eq!(
                visitor
                    .with(&["-X", method])
                    .get("http://a.org/drop")
                    .status,
                502
            );
            assert_eq!(times(&format!("{method} /drop")), wanted, "{method}");
        }
        assert_eq!(visitor.get("http://a.org/garbage").status, 502);
        assert!(
            visitor.try_get("http://a.org/die").is_err(),
            "half a response does not look whole"
        );
        assert_eq!(times("GET /die"), 1);

        let mut waiting = plain(site.addr());
        waiting.send("GET /hang HTTP/1.1\r\nHost: a.org\r\n\r\n");
        until_value("the request", || times("GET /hang"), |it| *it == 1);
        assert_eq!(visitor.get("http://a.org/").status, 200);
        drop(waiting);
        until_value("its end", || times("cancelled"), |it| *it == 1);
        let deaf = visitor.get("http://deaf.org/");
        assert!(deaf.status == 502 && deaf.body.contains("port"), "{deaf:?}");
        site.line("service scale -d web=0").ok();
        visitor.wait("http://a.org/", 503);
    }

    #[test]
    fn broken_guests_do_not_look_healthy() {
        require!(Root);
        let site = Site::of(1, Kind::Wasm);
        site.create("lab", "route=a.org tls=off", "lab_http").ok();
        let visitor = Visitor::at(&site);
        visitor.wait("http://a.org/ignore", 200);
        let mut waiting = plain(site.addr());
        waiting.send("GET /late HTTP/1.1\r\nHost: a.org\r\n\r\n");
        assert_eq!(
            (waiting.answer().0, waiting.chunk().as_str()),
            (200, "begun\n")
        );
        assert!(
            !visitor
                .try_get("http://a.org/shortly/50")
                .is_ok_and(|it| it.status == 200)
        );
        for framing in ["Transfer-Encoding: chunked", "A: b"] {
            let upload = visitor.with(&["-X", "GET", "-d", "12345", "-H", framing]);
            assert_eq!(upload.get("http://a.org/count").body, "5\n");
        }
        // A guest may answer without reading the request.
        let file = site.directory().join("upload");
        std::fs::write(&file, vec![0; 300_000]).unwrap();
        let upload = visitor.with(&[
            "-H",
            "Expect:",
            "--data-binary",
            &format!("@{}", file.display()),
        ]);
        assert_eq!(upload.slots("http://a.org/ignore", 50), ["ignored"; 50]);
        let (_, shim) = site.running("lab").pop_first().unwrap();
        crate::harness::kill_and_wait(shim as i32);
        assert!(
            !waiting.rest().unwrap().contains("0\r\n"),
            "the response has no end"
        );
        visitor.wait("http://a.org/ignore", 200);
    }
}
