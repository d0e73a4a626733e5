//! Routes of a node that has lost its managers, and then its power.

use super::{FLOATING, holder_but, wait_held};
use crate::harness::gateway::{Kind, Site, Visitor, store};
use crate::harness::{for_each_kind, run, until_value};
use std::process::Command;
use std::time::Instant;

const URL: &str = "https://till.localhost/";

for_each_kind!(kept_route_answers_after_an_offline_reboot);

fn kept_route_answers_after_an_offline_reboot(kind: Kind) {
    let mut site = Site::with_outside(2, kind);
    site.line(&format!(
        "node update --label-add wsw.gateway=false {}",
        site.id()
    ))
    .ok();
    store(
        &site,
        "config",
        "wsw-gateway",
        &format!("addresses: [{FLOATING}]"),
    );
    store(
        &site,
        "secret",
        "users",
        "me:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=\n",
    );
    let kept = "--label=wsw.offline=keep --constraint=node.role==worker";
    let labels = "route=till.localhost,*.till.localhost b.route=till.localhost/staff b.auth=users b.strip=true";
    let created = site.create(
        "till",
        &format!("{kept} --label=wsw.offline.secrets=disk {labels}"),
        "hello_http",
    );
    assert!(
        created.code == 0 && created.err.contains("*.till.localhost is a wildcard"),
        "{created}"
    );
    let labels = "route=menu.localhost b.route=plain.localhost b.tls=off c.route=plain.localhost/staff c.tls=off c.auth=users";
    site.serve("menu", &format!("{kept} {labels}"));
    site.serve(
        "office",
        "route=till.localhost/office strip=true --constraint=node.role==manager",
    );
    wait_held(&site);
    let visitor = Visitor::of(FLOATING).with(&["-m", "10"]).trusting(&site);
    for url in [
        URL,
        "https://a.till.localhost/",
        "https://menu.localhost/",
        "https://till.localhost/office",
    ] {
        visitor.wait(url, 200);
    }

    site.net.cut(0, 1);
    let worker = &mut site.cluster.workers[0];
    let file = worker.data_root().join("tasks/offline");
    let has_all =
        |bytes: &Vec<u8>| String::from_utf8_lossy(bytes).contains("till.localhost/office");
    until_value(
        "the stored routes",
        || std::fs::read(&file).unwrap_or_default(),
        has_all,
    );
    worker.lose_power();
    site.net.hosts[1].ip(&format!("addr flush to {FLOATING}"));
    let begun = Instant::now();
    worker.restart();
    Visitor::at(worker).with(&["-k"]).wait(URL, 200);
    println!(
        "from the daemon's start to a response over HTTPS: {:.2?}",
        begun.elapsed()
    );
    assert_eq!(holder_but(&site.net, FLOATING, None), 1);
    assert!(visitor.wait(URL, 200).body.starts_with("Hello from till"));
    let user = visitor.with(&["-u", "me:test"]);
    for (visitor, url, status) in [
        (&visitor, "https://till.localhost/staff", 401),
        (&user, "https://till.localhost/staff", 200),
        (&visitor, "http://plain.localhost/", 200),
        // Neither falls to the shorter route of its host.
        (&user, "http://plain.localhost/staff", 503),
        (&visitor, "https://till.localhost/office", 503),
    ] {
        visitor.wait(url, status);
    }
    assert!(
        visitor.try_get("https://menu.localhost/").is_err(),
        "its key was in memory"
    );
    let found = run(Command::new("grep")
        .args(["-c", "-a", "-e", "PRIVATE KEY", "-e", "{SHA}"])
        .arg(file));
    assert_eq!(found.out, "0\n");

    site.net.heal();
    for url in ["https://menu.localhost/", "https://till.localhost/office"] {
        visitor.wait(url, 200);
    }
}
