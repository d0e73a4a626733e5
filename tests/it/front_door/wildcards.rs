//! Certificates whose challenges the gateways answer in DNS, and accounts that are bound to external ones.

use super::{FLOATING, internet, wait_error};
use crate::harness::acme::{Pebble, pebble};
use crate::harness::gateway::{Kind, Site, listed, store};
use crate::harness::name_servers::SERVERS;
use crate::harness::servers::servers;
use crate::harness::{Root, for_each_kind, require, until_value};
use serde_json::json;
use std::net::UdpSocket;
use std::time::Duration;

const CHALLENGE: &str = "_acme-challenge.example.com";

for_each_kind!(one_order_serves_a_domain_and_all_routes_below_it);

fn one_order_serves_a_domain_and_all_routes_below_it(kind: Kind) {
    require!(pebble(), servers());
    let site = Site::with_outside(2, kind);
    let refusal = site
        .create("all", "route=*.example.com", "hello_http")
        .failed();
    assert!(refusal.contains("acme-dns"), "{refusal}");
    let settings = format!("addresses: [{FLOATING}]\nacme-dns:\n  example.com: self");
    let (dns, authority) = internet(site.outside(), &site, &settings);
    site.serve("all", "route=*.example.com,example.com");
    let record = format!("{CHALLENGE} NS gateway.example.com");
    wait_error(
        &site,
        "example.com",
        &format!("the DNS record {record} is missing"),
    );
    assert!(
        site.problem("*.example.com", "no certificate")
            .to_string()
            .contains(&record)
    );
    dns.add(SERVERS[0], &format!("gateway.example.com. 0 A {FLOATING}"));
    dns.add(
        SERVERS[0],
        &format!("{CHALLENGE}. 0 NS gateway.example.com."),
    );
    super::wait_held(&site);
    site.line("route renew *.example.com").ok();
    for node in site.cluster.nodes() {
        for url in ["https://example.com/", "https://any.example.com/"] {
            authority.visitor(node).wait(url, 200);
        }
    }
    let orders = authority.orders().len();
    let previews: Vec<_> = (0..100)
        .map(|number| format!("pr{number}.example.com"))
        .collect();
    site.serve("previews", &format!("route={}", previews.join(",")));
    let visitor = authority.visitor(&site.cluster.workers[0]);
    until_value(
        "the last route",
        || visitor.wait("https://pr99.example.com/", 200).body,
        |it| it.contains("previews"),
    );
    assert_ne!(listed(&site, "pr99.example.com")["Issuer"], "pending");
    assert_eq!(authority.orders().len(), orders);
    assert!(
        site.problems()
            .iter()
            .all(|it| it["Kind"] != "no certificate")
    );
}

/// A question for the SOA record of a name.
fn question(name: &str) -> Vec<u8> {
    let labels = name
        .split('.')
        .chain([""])
        .flat_map(|it| [it.len() as u8].into_iter().chain(it.bytes()));
    [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0]
        .into_iter()
        .chain(labels)
        .chain([0, 6, 0, 1])
        .collect()
}

#[test]
fn gateway_is_no_resolver_and_no_amplifier() {
    require!(Root, pebble(), servers());
    let site = Site::with_outside(1, Kind::Wasm);
    let node = site.net.hosts[0].clone();
    let bind = move |address: &'static str| {
        let node = node.clone();
        let bound = std::thread::spawn(move || {
            node.enter_thread();
            UdpSocket::bind((address, 53)).unwrap()
        });
        bound.join().unwrap()
    };
    // As systemd-resolved does, and as another server might.
    let (_resolved, other) = (bind("127.0.0.53"), bind("10.77.0.1"));
    let (dns, _authority) = internet(
        site.outside(),
        &site,
        "acme-dns: {example.com: 'self:ns.example.com'}",
    );
    site.serve("web", "route=shop.localhost");
    let warnings = || site.line("route ls").err;
    until_value("the warning", warnings, |it| {
        it.contains("port 53/udp: address already in use on 10.77.0.1")
    });
    drop(other);
    until_value("the port", warnings, String::is_empty);

    for (server, transport) in [
        ("10.77.0.1", "+notcp"),
        ("10.77.0.1", "+tcp"),
        ("fd77::1", "+notcp"),
    ] {
        let answer = dns.dig(server, &format!("{transport} {CHALLENGE} NS"));
        assert!(
            answer.contains("qr aa") && answer.contains("ns.example.com."),
            "{answer}"
        );
        let answer = dns.dig(server, &format!("{transport} ns1.example.com A"));
        assert!(
            answer.contains("REFUSED") && !answer.contains(" ra"),
            "{answer}"
        );
    }

    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
    socket.connect("10.77.0.1:53").unwrap();
    socket
        .set_read_timeout(Some(crate::harness::WAIT_TIMEOUT))
        .unwrap();
    for name in ["example.org", CHALLENGE] {
        let (question, begun, mut longer) = (question(name), std::time::Instant::now(), 0);
        for _ in 0..2_000 {
            socket.send(&question).unwrap();
            longer += u128::from(socket.recv(&mut [0; 512]).unwrap() > question.len());
        }
        let allowed = 100 + begun.elapsed().as_millis() / Duration::from_millis(50).as_millis();
        assert!(
            longer <= if name == CHALLENGE { allowed } else { 0 },
            "{name}: {longer}"
        );
    }
    assert!(
        dns.dig("10.77.0.1", &format!("{CHALLENGE} SOA"))
            .contains("ANSWER: 1"),
        "over TCP at least"
    );
}

#[test]
fn account_is_bound_to_an_external_one() {
    require!(Root, pebble());
    const KEY: &str = "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W";
    let site = Site::with_outside(1, Kind::Wasm);
    let binding =
        json!({"externalAccountBindingRequired": true, "externalAccountMACKeys": {"shop": KEY}});
    let authority = Pebble::start_with(site.outside(), 86_400, &binding, true);
    authority.resolve("shop.example.com", site.addr());
    authority.configure(&site, "acme-key-id: shop\nacme-key-secret: eab");
    site.serve("web", "route=shop.example.com");
    wait_error(&site, "shop.example.com", "secret eab not found");
    store(&site, "secret", "eab", &format!("{KEY}\n"));
    site.line("route renew shop.example.com").ok();
    authority
        .visitor(&site)
        .wait("https://shop.example.com/", 200);
}
