//! Routes of the gateway, their options, and what operators see of them.

use crate::harness::gateway::{Kind, Site, Visitor, create, gateways, listed, plain, store};
use crate::harness::{
    Follow, Node, Root, Setup, for_each_kind, free_tcp_port, guest_path, require, run, until,
    until_value,
};
use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;

for_each_kind!(
    routes_reach_tasks_on_all_nodes,
    options_guard_and_change_requests,
    grpc_keeps_its_trailers;
    long:
    canaries_get_their_share,
    streams_and_upgrades_pass,
    requests_wake_and_scale_a_service
);

fn distinct(slots: Vec<String>) -> Vec<String> {
    Vec::from_iter(BTreeSet::from_iter(slots))
}

fn routes_reach_tasks_on_all_nodes(kind: Kind) {
    let site = Site::of(2, kind);
    assert!(gateways(&site).is_empty());
    site.serve(
        "shop",
        "route=shop.internal,*.shop.internal --replicas=2 --constraint=node.role==worker",
    );
    site.serve("api", "route=shop.internal/api strip=true");
    for node in site.cluster.nodes() {
        let visitor = Visitor::at(node).trusting(&site);
        visitor.wait("https://shop.internal/api", 200);
        for version in ["--http1.1", "--http2"] {
            let visitor = visitor.with(&[version]);
            // Each request of one connection is balanced.
            let slots = || distinct(visitor.slots("https://shop.internal/", 30));
            until_value("both tasks to answer", slots, |it| {
                *it == ["shop.1", "shop.2"]
            });
            assert_eq!(visitor.slots("https://SHOP.internal/api/", 1), ["api.1"]);
            let seen = visitor
                .with(&["-H", "Cookie: a=1", "-H", "Cookie: b=2"])
                .get("https://shop.internal/api/headers");
            assert_eq!(seen.head.starts_with("HTTP/2"), version == "--http2");
            for line in [
                "x-forwarded-for: 10.77.0.1",
                "x-real-ip: 10.77.0.1",
                "x-forwarded-proto: https",
                "x-forwarded-host: shop.internal",
                "x-forwarded-prefix: /api",
                "cookie: a=1; b=2",
            ] {
                assert!(seen.body.lines().any(|it| it == line), "{line}: {seen:?}");
            }
        }
        assert!(
            visitor
                .wait("https://eu.shop.internal/", 200)
                .body
                .contains("from shop.")
        );
        let moved = visitor.get("http://shop.internal/a?b=c");
        assert_eq!(
            (moved.status, moved.header("location")),
            (301, Some("https://shop.internal/a?b=c"))
        );
        assert_eq!(visitor.get("http://other.internal/").status, 404);
        assert!(
            visitor
                .with(&["-k"])
                .try_get("https://other.internal/")
                .is_err()
        );
    }
    let row = listed(&site, "shop.internal");
    let shown =
        ["URL", "Backend", "Tasks", "Issuer", "Error"].map(|name| row[name].as_str().unwrap());
    assert_eq!(
        shown,
        ["https://shop.internal", "shop:80", "2", "internal", ""]
    );
    assert!(row["Expires"].as_str() > row["Renews"].as_str(), "{row}");

    let log = || site.line("route logs shop.internal").ok();
    let redirect = "10.77.0.1 GET http://shop.internal/a 301 0 ";
    let log = until_value("the logs of both nodes", log, |it| {
        it.matches(redirect).count() == 2
    });
    assert!(
        log.lines()
            .any(|it| it.contains("/api/headers 200 ") && it.ends_with(" api.1")),
        "{log}"
    );
    assert!(
        site.line("route logs eu.shop.internal")
            .ok()
            .contains("https://eu.shop.internal/ 200")
    );
    assert!(
        site.line("route logs *")
            .ok()
            .contains("http://other.internal/ 404")
    );
    assert!(
        site.line("route logs a.org")
            .failed()
            .contains("no route has the host a.org")
    );
    let metrics = site.api("GET", "/metrics", &[]).body;
    for sample in [
        r#"wsw_gateway_requests_total{route="shop.internal",service="shop",status="3xx"} 1"#,
        r#"wsw_swarm_certificate_failures{host="shop.internal"} 0"#,
        r#"wsw_swarm_certificate_expiry_time_seconds{host="*.shop.internal"} "#,
    ] {
        assert!(metrics.contains(sample), "{sample}: {metrics}");
    }

    let [gateway] = gateways(&site)[..] else {
        panic!("one process")
    };
    let status = std::fs::read_to_string(format!("/proc/{gateway}/status")).unwrap();
    assert!(
        !status.contains("Uid:\t0") && status.contains("CapPrm:\t0000000000000000"),
        "{status}"
    );
    let worker = &site.cluster.workers[0];
    site.line(&format!(
        "node update --label-add wsw.gateway=false {}",
        worker.id()
    ))
    .ok();
    until_value(
        "the worker's gateway to exit",
        || gateways(worker),
        Vec::is_empty,
    );
    site.line("service rm shop api").ok();
    until_value(
        "the last gateway to exit",
        || gateways(&site),
        Vec::is_empty,
    );
    TcpListener::bind("0.0.0.0:443").expect("the port is free again");
}

fn options_guard_and_change_requests(kind: Kind) {
    let site = Site::of(1, kind);
    let users = ["-B", "-m", "-s"].map(|hash| {
        run(Command::new("htpasswd").args([
            "-nb",
            hash,
            &format!("user{hash}"),
            "a longer: pässword",
        ]))
        .ok()
    });
    store(
        &site,
        "secret",
        "users",
        &users.concat().replace('\n', "\r\n"),
    );
    let labels = [
        "route=a.org tls=off",
        "staff.route=a.org/staff staff.tls=off staff.strip=true staff.auth=users",
        "lan.route=a.org/lan lan.tls=off lan.strip=true lan.allow=127.0.0.0/8,fd77::/64",
        "www.route=www.a.org/old www.tls=off www.redirect=https://a.org/new",
        "zip.route=zip.a.org zip.tls=off zip.compress=true",
    ];
    site.serve("web", &labels.join(" "));
    let visitor = Visitor::at(&site);
    visitor.wait("http://a.org/", 200);

    let as_user = |user: &str| {
        visitor
            .with(&["-u", user, "-H", "X-Forwarded-User: root"])
            .get("http://a.org/staff/headers")
    };
    let refused = visitor.get("http://a.org/staff");
    assert_eq!(
        (refused.status, refused.header("www-authenticate")),
        (401, Some(r#"Basic realm="restricted""#))
    );
    for user in ["user-B", "user-m", "user-s", "user-B"] {
        let seen = as_user(&format!("{user}:a longer: pässword")).body;
        assert!(
            seen.contains(&format!("x-forwarded-user: {user}\n")) && !seen.contains("Basic"),
            "{seen}"
        );
        assert_eq!(as_user(&format!("{user}:wrong")).status, 401);
    }
    assert_eq!(as_user("nobody:a longer: pässword").status, 401);
    store(&site, "secret", "users", &users[1]);
    until_value(
        "the user to be gone",
        || as_user("user-B:a longer: pässword").status,
        |it| *it == 401,
    );

    assert_eq!(
        visitor
            .with(&["-H", "X-Forwarded-For: 127.0.0.1"])
            .get("http://a.org/lan")
            .status,
        403
    );
    for address in ["127.0.0.1", "fd77::1"] {
        let mut client = plain(address.parse().unwrap());
        client.send("GET /lan HTTP/1.1\r\nHost: a.org\r\n\r\n");
        assert_eq!(client.answer().0, 200);
    }
    let moved = visitor.with(&["-d", "x"]).get("http://www.a.org/old/1?q");
    assert_eq!(
        (moved.status, moved.header("location")),
        (308, Some("https://a.org/new/1?q"))
    );

    let long = format!("Cookie: {}", "abc".repeat(1_000));
    let large = visitor.with(&["-H", &long]);
    let (whole, packed) = (
        large.get("http://zip.a.org/headers"),
        large
            .with(&["--compressed"])
            .get("http://zip.a.org/headers"),
    );
    assert_eq!(
        [&whole, &packed].map(|it| it.header("content-encoding")),
        [None, Some("gzip")]
    );
    assert!(packed.body.contains(&long[8..]) && whole.header("vary") == Some("Accept-Encoding"));

    let forged = visitor.with(&[
        "-H",
        "X-Forwarded-For: 6.6.6.6, 127.0.0.9",
        "-H",
        "Forwarded: for=6.6.6.6",
    ]);
    assert!(!forged.get("http://a.org/headers").body.contains("6.6.6.6"));
    store(
        &site,
        "config",
        "wsw-gateway",
        "trusted-proxies: [10.77.0.1]\naccess-log: queries",
    );
    let seen = forged.wait("http://a.org/lan/headers", 200).body;
    assert!(
        seen.contains("x-forwarded-for: 6.6.6.6, 127.0.0.9, 10.77.0.1\n")
            && seen.contains("x-real-ip: 127.0.0.9\n"),
        "{seen}"
    );
    let log = Follow::start(&mut site.client(
        crate::harness::WSW.as_ref(),
        &["route", "logs", "-f", "a.org"],
    ));
    forged.get("http://a.org/?token=1");
    log.line("the query", |line| {
        line.starts_with("127.0.0.9 GET http://a.org/?token=1 ")
    });
    let trace = "0af7651916cd43dd8448eb211c80319c";
    let header = format!("traceparent: 00-{trace}-b7ad6b7169203331-01");
    visitor.with(&["-H", &header]).get("http://a.org/");
    log.line("the trace", |line| line.ends_with(trace));
}

fn canaries_get_their_share(kind: Kind) {
    let site = Site::of(1, kind);
    site.serve(
        "old",
        "route=a.org tls=off weight=95 sticky=cookie --replicas=3 --update-monitor=1ms",
    );
    site.serve("new", "route=a.org tls=off weight=5 sticky=cookie");
    let visitor = Visitor::at(&site);
    until_value(
        "all tasks to answer",
        || distinct(visitor.slots("http://a.org/", 100)).len(),
        |it| *it == 4,
    );
    let slots = visitor.slots("http://a.org/", 10_000);
    // More than four standard deviations.
    let canary = slots.iter().filter(|slot| *slot == "new.1").count();
    assert!((400..=600).contains(&canary), "{canary}");

    let first = until_value(
        "an old task",
        || visitor.get("http://a.org/"),
        |it| it.body.contains("old."),
    );
    let cookie = first.header("set-cookie").unwrap();
    assert!(cookie.contains("HttpOnly"), "{cookie}");
    let returning = visitor.with(&["-b", cookie.split(';').next().unwrap()]);
    let own = distinct(returning.slots("http://a.org/", 200));
    assert!(own.len() == 1 && first.body.contains(&own[0]), "{own:?}");
    site.line("service update -q --force --update-parallelism 0 old")
        .ok();
    until_value(
        "the same slot",
        || distinct(returning.slots("http://a.org/", 50)),
        |it| *it == own,
    );

    site.line("service scale -d old=0").ok();
    until_value(
        "only the canary",
        || distinct(returning.slots("http://a.org/", 50)),
        |it| *it == ["new.1"],
    );
}

fn streams_and_upgrades_pass(kind: Kind) {
    let site = Site::of(1, kind);
    if kind == Kind::Wasm {
        site.create("stream", "route=stream.internal compress=true", "lab_http")
            .ok();
        create(
            &site,
            "echo",
            "route=a.org tls=off port=8080",
            &format!("{} --upgrade", guest_path("echo-tcp")),
        )
        .ok();
    } else {
        let listener = site.stand_in(
            "both",
            "route=stream.internal compress=true echo.route=a.org echo.tls=off",
        );
        std::thread::spawn(move || {
            listener
                .incoming()
                .flatten()
                .for_each(|it| drop(std::thread::spawn(|| drip_or_echo(it))))
        });
    }
    let visitor = Visitor::at(&site).trusting(&site);
    until("the certificate", || {
        visitor.try_get("https://stream.internal/")
    });
    for version in ["--http1.1", "--http2"] {
        let stream = Follow::start(
            &mut visitor
                .with(&[version, "-N", "--compressed"])
                .command("https://stream.internal/drip/100000000"),
        );
        stream.line("a part of a response that never ends", |line| {
            line == "drip"
        });
    }
    let mut client = until("the other protocol", || {
        let mut client = plain(site.addr());
        client.send("GET / HTTP/1.1\r\nHost: a.org\r\nConnection: keep-alive, Upgrade\r\nUpgrade: echo\r\n\r\n");
        match client.answer() {
            (101, head) if head.contains(&"upgrade: echo".into()) => Ok(client),
            other => Err(format!("{other:?}")),
        }
    });
    assert!(client.line().contains('.'), "the task speaks first");
    for line in ["one", "two"] {
        client.send(&format!("{line}\n"));
        assert_eq!(client.line(), line);
    }
}

/// Answers like `/drip` of `lab_http`, and like `echo-tcp --upgrade`.
fn drip_or_echo(mut stream: std::net::TcpStream) -> std::io::Result<u64> {
    let mut reader = BufReader::new(stream.try_clone()?);
    let head: Vec<String> = (&mut reader)
        .lines()
        .map_while(Result::ok)
        .take_while(|it| !it.is_empty())
        .collect();
    stream.write_all(
        match head.first().is_some_and(|line| line.contains("/drip")) {
            true => b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\n\r\ndrip\n",
            false if head.contains(&"Upgrade: echo".into()) => {
                b"HTTP/1.1 101 \r\nConnection: upgrade\r\nUpgrade: echo\r\n\r\nboth.1\n"
            }
            false => b"HTTP/1.1 204 \r\nConnection: close\r\n\r\n",
        },
    )?;
    std::io::copy(&mut reader, &mut stream)
}

fn grpc_keeps_its_trailers(kind: Kind) {
    let (site, runtime) = (Site::of(1, kind), tokio::runtime::Runtime::new().unwrap());
    let labels = "route=a.org tls=off protocol=h2c";
    if kind == Kind::Wasm {
        site.create("echo", labels, "lab_http").ok();
    } else {
        runtime.spawn(echo_http2(site.stand_in("echo", labels)));
    }
    Visitor::at(&site).wait("http://a.org/echo", 200);
    runtime.block_on(async {
        let stream = tokio::net::TcpStream::connect("127.0.0.1:80")
            .await
            .unwrap();
        let (mut client, connection) = h2::client::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let request = Request::post("http://a.org/echo")
            .header("te", "trailers")
            .header("content-type", "application/grpc");
        let (response, mut sent) = client
            .send_request(request.body(()).unwrap(), false)
            .unwrap();
        let mut received = response.await.unwrap().into_body();
        for message in ["one", "two"] {
            sent.send_data(Bytes::from(message), false).unwrap();
            assert_eq!(received.data().await.unwrap().unwrap(), message);
        }
        let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 7.into())]);
        sent.send_trailers(trailers.clone()).unwrap();
        while received.data().await.is_some_and(|data| data.is_ok()) {}
        assert_eq!(received.trailers().await.unwrap(), Some(trailers));
    });
}

async fn echo_http2(listener: TcpListener) {
    listener.set_nonblocking(true).unwrap();
    let listener = tokio::net::TcpListener::from_std(listener).unwrap();
    while let Ok((stream, _)) = listener.accept().await {
        let echo = |request: Request<hyper::body::Incoming>| async {
            anyhow::Ok(Response::new(request.into_body()))
        };
        let server = hyper::server::conn::http2::Builder::new(hyper_util::rt::TokioExecutor::new());
        tokio::spawn(server.serve_connection(
            hyper_util::rt::TokioIo::new(stream),
            hyper::service::service_fn(echo),
        ));
    }
}

fn requests_wake_and_scale_a_service(kind: Kind) {
    let site = Site::of(2, kind);
    let rule =
        "--label=wsw.scale.min=0 --label=wsw.scale.max=3 --label=wsw.scale.target=inflight=2";
    site.serve(
        "web",
        &format!("route=a.org tls=off {rule} --replicas=0 --constraint=node.role==manager"),
    );
    // Only the gateway of a node without a task sees the load.
    let visitor = Visitor::at(&site.cluster.workers[0]);
    visitor.wait("http://other.org/", 404);
    assert_eq!(listed(&site, "a.org")["Tasks"], "asleep");
    assert_eq!(visitor.slots("http://a.org/", 1), ["web.1"]);
    let crowd = visitor.with(&["-Z", "--parallel-immediate", "--parallel-max", "12"]);
    let _load = Follow::start(&mut crowd.command("http://a.org/wait/1000#[1-2000]"));
    site.wait_running("web", 3);
}

#[test]
fn a_user_without_root_has_https() {
    require!(Root);
    let net = crate::harness::Net::of(1);
    net.hosts[0].enter_thread();
    let node = Node::swarm_with(Setup {
        ordinary_user: true,
        ..Setup::default()
    });
    create(
        &node,
        "hello",
        "route=hello.localhost",
        &guest_path("hello_http"),
    )
    .ok();
    let visitor = Visitor::at(&node).trusting(&node);
    visitor.wait("https://hello.localhost:8443/", 200);
    assert_eq!(
        visitor
            .get("http://hello.localhost:8880/")
            .header("location"),
        Some("https://hello.localhost:8443/")
    );
    let warning = "port 443/tcp: permission denied; it listens on 8443";
    until_value(
        "the warning",
        || node.line("route ls").err,
        |it| it.contains(warning),
    );
    let port = free_tcp_port();
    store(
        &node,
        "config",
        "wsw-gateway",
        &format!("http-port: off\nhttps-port: {port}"),
    );
    visitor.wait(&format!("https://hello.localhost:{port}/"), 200);
    assert!(visitor.try_get("http://hello.localhost:8880/").is_err());
    node.line("swarm leave --force").ok();
    until_value("the gateway to exit", || gateways(&node), Vec::is_empty);
}
