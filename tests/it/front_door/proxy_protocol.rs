//! Clients behind a TCP load balancer.

use crate::harness::gateway::{Kind, Site, Visitor, plain, store};
use crate::harness::servers::{command, servers};
use crate::harness::{Client, Follow, for_each_kind, require, until_value};

for_each_kind!(client_is_the_one_that_a_trusted_balancer_names);

fn client_is_the_one_that_a_trusted_balancer_names(kind: Kind) {
    require!(servers());
    let site = Site::with_outside(1, kind);
    let (node, balancer) = (site.addr(), site.outside().v4);
    site.outside().ip("addr add 10.77.0.99/24 dev eth0");
    let labels = "route=shop.localhost b.route=inner.localhost b.tls=off b.allow=192.0.2.7";
    site.serve("web", labels);
    store(
        &site,
        "config",
        "wsw-gateway",
        &format!("trusted-proxies: [{balancer}]\nproxy-protocol: true"),
    );
    let config = site.directory().join("haproxy.cfg");
    let listen = |(port, sends)| {
        format!(
            "listen p{port}\n mode tcp\n bind 127.0.0.1:{port}\n server node {node}:443 check inter 100ms {sends}\n"
        )
    };
    let all = String::from_iter([(4_431, "send-proxy"), (4_432, "send-proxy-v2")].map(listen));
    std::fs::write(&config, format!("global\n maxconn 100\n{all}")).unwrap();
    let _haproxy = Follow::start(
        command(site.outside(), "usr/sbin/haproxy")
            .args(["-db", "-f"])
            .arg(config),
    );
    let forged = ["--interface", "127.0.0.7", "-H", "X-Forwarded-For: 6.6.6.6"];
    let visitor = Visitor::of("127.0.0.1").trusting(&site).with(&forged);
    for port in [4_431, 4_432] {
        let seen = visitor
            .wait(&format!("https://shop.localhost:{port}/headers"), 200)
            .body;
        assert!(
            seen.contains("x-forwarded-for: 127.0.0.7\n")
                && seen.contains("x-real-ip: 127.0.0.7\n"),
            "{seen}"
        );
    }
    until_value(
        "the log",
        || site.line("route logs shop.localhost").out,
        |it| it.contains("127.0.0.7 GET"),
    );

    let request = "GET / HTTP/1.1\r\nHost: inner.localhost\r\n\r\n";
    let header = |client: &str| format!("PROXY TCP4 {client} {node} 5000 80\r\n");
    for (client, status) in [("192.0.2.7", 200), ("192.0.2.8", 403)] {
        let mut connection = plain(node);
        connection.stream().set_nodelay(true).unwrap();
        for piece in header(client).chars() {
            connection.send(&piece.to_string());
            // Each byte gets a segment and a read of its own.
            std::thread::sleep(std::time::Duration::from_millis(2));
        }
        connection.send(request);
        assert_eq!(connection.answer().0, status, "{client}");
    }
    let mut local = plain(node);
    local.send(&format!("\r\n\r\n\0\r\nQUIT\n \0\0\0{request}"));
    assert_eq!(
        local.answer().0,
        403,
        "a health check is the balancer's own request"
    );
    let mut bare = plain(node);
    bare.send(request);
    assert_eq!(
        bare.rest().unwrap_or_default(),
        "",
        "the balancer must send a header"
    );

    let untrusted = || {
        let stream = crate::harness::connect_from([10, 77, 0, 99].into(), (node, 80).into());
        Client::of(stream.unwrap())
    };
    for (first, status) in [(header("192.0.2.7"), 400), (String::new(), 403)] {
        let mut connection = untrusted();
        connection.send(&(first + request));
        assert_eq!(connection.answer().0, status);
    }
}
