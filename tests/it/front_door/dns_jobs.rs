//! Certificates whose TXT records a job of the user's sets: the two examples, and their faults.

use super::{internet, wait_error};
use crate::harness::acme::{Fault, client_of, pebble};
use crate::harness::gateway::{Kind, Site, create, store};
use crate::harness::name_servers::{KEY, NameServers, SERVERS, SPARE};
use crate::harness::servers::{libraries, path, servers};
use crate::harness::{Client, Managers, Net, Node, Root, guest_path, require, stays, until_value};
use std::net::TcpListener;
use std::time::Duration;

const CHALLENGE: &str = "_acme-challenge.example.com";
const SETTINGS: &str = "acme-dns:\n  example.com: job:dns-hook";
const URL: &str = "https://shop.example.com/";

/// Creates the job of the example, with the machine's `knsupdate`. `before` is a command of the shell.
fn nsupdate_job(manager: &Node, zone: &str, before: &str) {
    let script = include_str!("../../../dist/examples/nsupdate.sh");
    store(manager, "config", "dns-hook", script);
    store(manager, "secret", "dns-key", KEY);
    let flags = format!(
        "service create -d --name dns-hook --replicas 0 --config dns-hook --secret dns-key --mount type=bind,src=/,dst=/host,ro \
         --env DNS_SERVER={} --env DNS_ZONE={zone} --env LD_LIBRARY_PATH={} --no-resolve-image --env",
        SERVERS[0],
        libraries()
    );
    let program = format!(
        "NSUPDATE=busybox chroot /host {}",
        path("usr/bin/knsupdate").display()
    );
    manager
        .line_with(
            &flags,
            &[&[
                &program,
                "eon01/infinite",
                "sh",
                "-c",
                &format!("{before}; sh /dns-hook"),
            ]],
        )
        .ok();
}

fn wait_clean(manager: &Node, dns: &NameServers, name: &str) {
    until_value(
        "the removal of the records",
        || dns.texts(name),
        Vec::is_empty,
    );
    until_value(
        "the removal of the copy",
        || manager.line("service ls").out,
        |it| it.contains("dns-hook") && !it.contains("-run-"),
    );
}

#[test]
fn container_sets_records_behind_an_alias_and_all_servers_are_awaited() {
    require!(Root, pebble(), servers());
    let site = Site::with_outside(1, Kind::Wasm);
    let (dns, authority) = internet(site.outside(), &site, SETTINGS);
    let target = format!("shop.{SPARE}");
    dns.add(SERVERS[0], &format!("{CHALLENGE}. 0 CNAME {target}."));
    nsupdate_job(&site, SPARE, "true");
    site.serve("web", "route=shop.example.com");
    let values = until_value("both values", || dns.texts(&target), |all| all.len() == 2);
    stays(
        "the authority's patience",
        Duration::from_secs(2),
        || match authority.checks() {
            0 => Ok(()),
            _ => Err("the second server does not have the records".into()),
        },
    );
    for value in values {
        dns.add(SERVERS[1], &format!("{target}. 0 TXT {value}"));
    }
    authority.visitor(&site).wait(URL, 200);
    assert_eq!(authority.orders().len(), 1);
    wait_clean(&site, &dns, &target);
}

#[test]
fn webassembly_sets_records_through_an_api() {
    require!(Root, pebble(), servers());
    let site = Site::with_outside(1, Kind::Wasm);
    let (dns, authority) = internet(site.outside(), &site, SETTINGS);
    dns.add(
        SERVERS[0],
        &format!("{CHALLENGE}. 0 CNAME account.{SPARE}."),
    );
    // It stands in for an acme-dns server.
    let api = TcpListener::bind((site.outside().v4, 0)).unwrap();
    let address = api.local_addr().unwrap();
    api.set_nonblocking(true).unwrap();
    store(&site, "secret", "api-key", "token\n");
    let flags = format!(
        "--detach --replicas=0 --secret=api-key --container-label=wsw.secret-env.API_KEY=api-key --env=API_USER=me \
         --env=API_URL=http://{address} --container-label=wsw.wasm.allow-outbound={address}"
    );
    create(&site, "dns-hook", &flags, &guest_path("acme-dns")).ok();
    site.serve("web", "route=shop.example.com");
    for status in ["401 Unauthorized", "200 OK", "200 OK"] {
        let stream =
            crate::harness::until("a call", || api.accept().map_err(|it| it.to_string())).0;
        let mut job = Client::of(stream);
        let head = job.head();
        assert!(
            head.iter().any(|line| line == "x-api-key: token"),
            "{head:?}"
        );
        let update: serde_json::Value = serde_json::from_str(&job.body(&head)).unwrap();
        let is_accepted = status.starts_with('2');
        for server in SERVERS.into_iter().filter(|_| is_accepted) {
            dns.add(
                server,
                &format!(
                    "{}.{SPARE}. 0 TXT {}",
                    update["subdomain"].as_str().unwrap(),
                    update["txt"]
                ),
            );
        }
        job.send(&format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n"));
        if !is_accepted {
            wait_error(&site, "shop.example.com", "wsw service logs dns-hook-run-");
        }
    }
    authority.visitor(&site).wait(URL, 200);
    assert_eq!(authority.orders().len(), 1);
}

#[test]
fn records_are_removed_after_a_refusal() {
    require!(Root, pebble(), servers());
    let site = Site::with_outside(1, Kind::Wasm);
    let (dns, authority) = internet(site.outside(), &site, SETTINGS);
    nsupdate_job(&site, "example.com", "true");
    // It makes an alias of the challenge's name, too, to which the job cannot write.
    dns.add(SERVERS[0], "*.example.com. 0 CNAME balancer.example.net.");
    let refusal =
        r#"{"type": "urn:ietf:params:acme:error:caa", "detail": "not for us", "status": 403}"#;
    // The second attempt follows soon, and the third after minutes.
    (0..2).for_each(|_| authority.inject("/chalZ", Fault::Answer(403, "0", refusal.into())));
    site.serve("web", "route=shop.example.com");
    until_value("both refusals", || authority.unmet(), |left| *left == 0);
    wait_clean(&site, &dns, CHALLENGE);
    wait_error(&site, "shop.example.com", "not for us");
}

mod long {
    use super::*;

    #[test]
    fn job_that_hangs_is_reported_and_left_running() {
        require!(Root, pebble(), servers());
        let site = Site::with_outside(1, Kind::Wasm);
        let (dns, authority) = internet(site.outside(), &site, SETTINGS);
        let (signal, log) = (site.directory().join("go"), "echo started");
        nsupdate_job(
            &site,
            "example.com",
            &format!(
                "{log}; until [ -e /host{} ]; do sleep 0.1; done",
                signal.display()
            ),
        );
        site.serve("web", "route=shop.example.com");
        let copy = || site.line("service ls -q --filter name=dns-hook-run").ok();
        let first = until_value("the copy", copy, |id| !id.is_empty());
        wait_error(
            &site,
            "shop.example.com",
            "the job dns-hook is still running",
        );
        site.line("route renew shop.example.com").ok();
        stays("the copy", Duration::from_secs(2), || {
            (copy() == first).then_some(()).ok_or_else(copy)
        });
        std::fs::write(signal, "").unwrap();
        authority.visitor(&site).wait(URL, 200);
        wait_clean(&site, &dns, CHALLENGE);
    }

    /// For both ways: while the order is made, while a job runs, when the challenge is to be checked, and at
    /// the end.
    #[test]
    fn new_leader_continues_at_each_step() {
        require!(Root, pebble(), servers());
        let net = Net::of(4);
        let mut managers = Managers::with(3, |at| net.node_with(at, client_of(&net.hosts[3])));
        for node in &managers.nodes {
            let image = crate::harness::containers::infinite(node.directory());
            node.line(&format!("load -q -i {}", image.display())).ok();
        }
        let steps = [
            "/order-plz",
            "/authZ",
            "job",
            "/chalZ",
            "/finalize",
            "/certZ",
        ];
        let domains = (0..steps.len())
            .map(|at| format!("\n  j{at}.example.com: job:dns-hook\n  s{at}.example.com: self"));
        let (dns, authority) = internet(
            &net.hosts[3],
            &managers.nodes[0],
            &format!("acme-dns:{}", String::from_iter(domains)),
        );
        let hold = net.directory().join("hold");
        nsupdate_job(
            &managers.nodes[0],
            "example.com",
            &format!("while [ -e /host{} ]; do sleep 0.1; done", hold.display()),
        );
        create(
            &managers.nodes[0],
            "web",
            "--mode=global",
            &guest_path("hello_http"),
        )
        .ok();
        dns.add(SERVERS[0], "gateway.example.com. 0 A 10.77.0.1");
        for (at, step) in steps.into_iter().enumerate() {
            dns.add(
                SERVERS[0],
                &format!("_acme-challenge.s{at}.example.com. 0 NS gateway.example.com."),
            );
            for way in ["j", "s"]
                .into_iter()
                .filter(|way| (*way, step) != ("s", "job"))
            {
                let (domain, leader) = (format!("{way}{at}.example.com"), managers.leader(0));
                match step {
                    "job" => std::fs::write(&hold, "").unwrap(),
                    path => authority.inject(path, Fault::Hang),
                }
                let label = format!("service update -d --label-add wsw.http.route=*.{domain} web");
                managers.nodes[leader].line(&label).ok();
                let has_copy = || {
                    managers.nodes[leader]
                        .line("service ls")
                        .out
                        .contains("-run-")
                };
                until_value(
                    "the step",
                    || authority.unmet() == 0 && (step != "job" || has_copy()),
                    |it| *it,
                );
                managers.nodes[leader].kill();
                let _ = std::fs::remove_file(&hold);
                let other = &managers.nodes[managers.others(leader)[0]];
                authority
                    .visitor(other)
                    .wait(&format!("https://www.{domain}/"), 200);
                managers.nodes[leader].restart();
                managers.wait_settled(0, 3);
                wait_clean(
                    &managers.nodes[0],
                    &dns,
                    &format!("_acme-challenge.{domain}"),
                );
            }
        }
    }
}
