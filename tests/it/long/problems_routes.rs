//! Problems of routes and certificates: from the real fault to the message, and to its end.

use crate::harness::acme::{Pebble, client_of, pebble};
use crate::harness::gateway::{Visitor, create, store};
use crate::harness::inbox::{Inbox, hurried};
use crate::harness::{Net, Root, guest_path, require, until};
use serde_json::Value;
use std::fs;

/// A certificate for `own.example.com` with its key, which is valid for so many days.
fn certificate(days: i64) -> String {
    let (key, now) = (
        rcgen::KeyPair::generate().unwrap(),
        time::OffsetDateTime::now_utc(),
    );
    let mut own = rcgen::CertificateParams::new(["own.example.com".to_owned()]).unwrap();
    (own.not_before, own.not_after) = (
        now - time::Duration::days(90),
        now + time::Duration::days(days),
    );
    own.self_signed(&key).unwrap().pem() + &key.serialize_pem()
}

#[test]
fn of_routes_and_certificates() {
    require!(Root, pebble());
    let net = Net::of(1);
    let authority = Pebble::start(&net.hosts[0], 90 * 86_400);
    let manager = net.node_with(0, hurried(client_of(&net.hosts[0])));
    net.hosts[0].enter_thread();
    manager.line("swarm init").ok();
    authority.configure(&manager, "traefik-labels: true");
    let (inbox, lab) = (Inbox::start(), guest_path("lab_http"));
    store(&manager, "secret", "pem", &certificate(3));
    create(&manager, "shop", "route=shop.example.com", &lab).ok();
    create(
        &manager,
        "own",
        "route=own.example.com tls=secret:pem",
        &lab,
    )
    .ok();
    let router = "--label=traefik.enable=true --label=traefik.http.routers.r";
    let flags = format!(
        "{router}.rule=Host(`old.localhost`) {router}.middlewares=m --label=traefik.http.services.s.loadbalancer.server.port=80"
    );
    create(&manager, "old", &flags, &lab).ok();
    inbox.subscribe(&manager);

    let middleware = "traefik.http.middlewares.m.compress=true";
    inbox.follow(
        &manager,
        &manager.problem("old", "route disabled"),
        || (),
        &[("LABEL=VALUE", middleware)],
    );
    let file = manager.directory().join("new.pem");
    fs::write(&file, certificate(90)).unwrap();
    let expires = manager.problem("own.example.com", "certificate expires");
    inbox.follow(
        &manager,
        &expires,
        || (),
        &[("FILE", &file.to_string_lossy())],
    );

    manager
        .line("service update -d --label-add version=2 own")
        .ok();
    let visitor = Visitor::at(&manager).with(&["--insecure"]);
    until("a message about failing requests", || {
        let mut many = visitor.command("https://own.example.com/status/500/[1-30]");
        crate::harness::run(&mut many);
        let is_told =
            |it: &&Value| it["Kind"] == "route failing" && it["Messages"] == "sent to all";
        let all = manager.problems();
        let problem = all.iter().find(is_told).ok_or_else(|| format!("{all:?}"))?;
        inbox.follow(&manager, problem, || (), &[]);
        Ok(())
    });

    let missing = manager.problem("shop.example.com", "no certificate");
    assert!(
        manager
            .line("service why shop")
            .ok()
            .contains("Problem: no certificate")
    );
    inbox.follow(
        &manager,
        &missing,
        || authority.resolve("shop.example.com", manager.addr()),
        &[],
    );
}
