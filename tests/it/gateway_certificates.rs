//! Certificates of routes: from pebble, an ACME authority for tests, and from secrets.

use crate::harness::acme::{Fault, Pebble, client_of, pebble};
use crate::harness::gateway::{Kind, Site, Visitor, create, listed, store};
use crate::harness::{
    Cluster, Managers, Net, Node, Root, for_each_kind, guest_path, require, run, sized, stays,
    until, until_value,
};
use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;

const HOST: &str = "shop.example.com";
const URL: &str = "https://shop.example.com/";
const NINETY_DAYS: u32 = 90 * 86_400;

for_each_kind!(certificates_come_from_secrets);

/// A manager and workers, with the authority on the manager's host.
fn swarm(nodes: usize, validity: u32, settings: &str) -> (Site, Pebble) {
    let net = Net::of(nodes);
    let authority = Pebble::start(&net.hosts[0], validity);
    let mut all = (0..nodes).map(|at| net.node_with(at, client_of(&net.hosts[0])));
    let cluster = Cluster {
        manager: all.next().unwrap(),
        workers: all.collect(),
    };
    cluster.manager.line("swarm init").ok();
    cluster.workers.iter().for_each(|node| cluster.join(node));
    cluster.wait_states(&["ready"], nodes);
    authority.configure(&cluster.manager, settings);
    (
        Site {
            cluster,
            net,
            kind: Kind::Wasm,
        },
        authority,
    )
}

/// The certificate that a client gets.
fn served(visitor: &Visitor) -> String {
    run(&mut visitor
        .with(&["-w", "%{certs}", "-o", "/dev/null"])
        .command(URL))
    .out
}

fn wait_error(node: &Node, part: &str) -> Value {
    let has_it = |row: &Value| row["Error"].as_str().is_some_and(|it| it.contains(part));
    until_value(part, || listed(node, HOST), has_it)
}

#[test]
fn one_order_serves_all_nodes_and_no_key_is_on_their_disks() {
    require!(Root, pebble());
    let (site, authority) = swarm(3, NINETY_DAYS, "");
    authority.resolve(HOST, site.cluster.workers[1].addr());
    site.cluster
        .load_everywhere("hello", &crate::harness::guest("hello_http"));
    let file = site.directory().join("stack.yml");
    let web = json!({"image": "hello", "deploy": {"labels": {"wsw.http.route": HOST}, "placement": {"constraints": ["node.role==manager"]}}});
    std::fs::write(
        &file,
        json!({"version": "3.8", "services": {"web": web}}).to_string(),
    )
    .unwrap();
    let deploy = format!(
        "stack deploy --resolve-image never -c {} shop",
        file.display()
    );
    for _ in 0..2 {
        site.line(&deploy).ok();
        for node in site.cluster.nodes() {
            authority.visitor(node).wait(URL, 200);
        }
        assert_eq!(listed(&site, HOST)["Issuer"], "10.77.0.1:14001");
        assert_eq!(authority.orders().len(), 1);
        for node in site.cluster.nodes() {
            let found = run(Command::new("grep")
                .args(["-rlsa", "-D", "skip", "BEGIN PRIVATE KEY"])
                .arg(node.directory()))
            .out;
            let others = found.lines().filter(|file| !file.contains("/identity/"));
            assert_eq!(others.collect::<Vec<_>>(), [""; 0]);
        }
        site.line("stack rm shop").ok();
        until_value(
            "the stack to go",
            || site.line("service ls -q").ok(),
            String::is_empty,
        );
    }
}

fn certificates_come_from_secrets(kind: Kind) {
    let site = Site::of(1, kind);
    let make = |key: &str| {
        let line = format!(
            "req -x509 -nodes -days 30 -subj /CN=shop -addext subjectAltName=DNS:*.example.com -keyout - -newkey {key}"
        );
        let pem = run(Command::new("openssl").args(line.split(' '))).ok();
        store(&site, "secret", "tls", &pem.replace('\n', "\r\n"));
        let file = site.directory().join("own.pem");
        std::fs::write(&file, pem).unwrap();
        Visitor::at(&site).with(&["--cacert", &file.to_string_lossy()])
    };
    let visitor = make("rsa:2048");
    let created = site.create(
        "web",
        "route=*.example.com,example.org tls=secret:tls",
        "hello_http",
    );
    assert!(
        format!("{created}").contains("its certificate is not for example.org"),
        "{created}"
    );
    visitor.wait(URL, 200);
    assert_eq!(visitor.with(&["--tls-max", "1.2"]).get(URL).status, 200);
    assert_eq!(listed(&site, "*.example.com")["Issuer"], "secret:tls");
    let tasks = site.running("web");
    let visitor = make("ec -pkeyopt ec_paramgen_curve:P-256");
    until("the new certificate", || visitor.try_get(URL));
    assert_eq!(site.running("web"), tasks);
    assert!(
        site.line("secret rm tls")
            .failed()
            .contains("in use by the following service: web")
    );
}

mod long {
    use super::*;

    #[test]
    fn a_new_leader_continues_an_order() {
        require!(Root, pebble());
        let net = Net::of(3);
        let authority = Pebble::start(&net.hosts[0], NINETY_DAYS);
        let mut managers = Managers::with(3, |at| net.node_with(at, client_of(&net.hosts[0])));
        authority.configure(&managers.nodes[0], "");
        authority.resolve(HOST, managers.nodes[2].addr());
        let steps = sized(
            &["/chalZ/", "/certZ/"][..],
            &["/authZ/", "/chalZ/", "/finalize-order/", "/certZ/"],
        );
        steps
            .iter()
            .for_each(|step| authority.inject(step, Fault::Hang));
        create(
            &managers.nodes[0],
            "web",
            &format!("route={HOST}"),
            &guest_path("hello_http"),
        )
        .ok();
        for (done, step) in steps.iter().enumerate() {
            until_value(step, || authority.unmet(), |it| *it < steps.len() - done);
            let leader = managers.leader(0);
            managers.nodes[leader].kill();
            managers.wait_writes(managers.others(leader)[0], &format!("step{done}"));
            managers.nodes[leader].restart();
            managers.wait_settled(leader, 3);
        }
        for node in &managers.nodes {
            authority.visitor(node).wait(URL, 200);
        }
        assert_eq!(authority.orders().len(), 1);
    }

    #[test]
    fn a_name_that_leads_elsewhere_causes_no_order_storm() {
        require!(Root, pebble());
        let (site, authority) = swarm(1, NINETY_DAYS, "");
        site.serve("web", &format!("route={HOST}"));
        wait_error(&site, "next attempt at");
        let failures = format!("wsw_swarm_certificate_failures{{host=\"{HOST}\"}} 2");
        until_value(
            "both challenges to fail",
            || site.api("GET", "/metrics", &[]).body,
            |it| it.contains(&failures),
        );
        assert_eq!(wait_error(&site, HOST)["Issuer"], "pending");
        site.line("service update -q --label-add other=1 web").ok();
        stays(
            "no more orders",
            sized(Duration::from_secs(1), Duration::from_secs(60)),
            || match authority.orders().len() {
                2 => Ok(()),
                more => Err(more.to_string()),
            },
        );
        authority.resolve(HOST, site.addr());
        site.line(&format!("route renew {HOST}")).ok();
        authority.visitor(&site).wait(URL, 200);
        assert_eq!(listed(&site, HOST)["Error"], "");
    }

    mod strict {
        use super::*;

        #[test]
        fn certificates_are_renewed_on_advice_and_on_request() {
            require!(Root, pebble());
            let (site, authority) = swarm(1, 600, "");
            authority.resolve(HOST, site.addr());
            let advice = json!({"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}});
            authority.inject(
                "renewalInfo",
                Fault::Answer(200, "3600", advice.to_string()),
            );
            site.serve("web", &format!("route={HOST}"));
            let orders = until_value("a renewal", || authority.orders(), |it| it.len() == 2);
            assert!(
                orders[1].as_ref().unwrap().contains("\"replaces\""),
                "{orders:?}"
            );
            let renewal = || site.json("/wsw/routes")["Routes"][0]["Certificate"].clone();
            let seconds = |own: &Value, name: &str| {
                let format = time::format_description::well_known::Rfc3339;
                time::OffsetDateTime::parse(own[name].as_str().unwrap(), &format)
                    .unwrap()
                    .unix_timestamp()
            };
            until_value("the second certificate", renewal, |it| {
                seconds(it, "RenewAt") > seconds(it, "NotBefore") + 60
            });
            let visitor = authority.visitor(&site);
            visitor.wait(URL, 200);
            let before = served(&visitor);
            assert_eq!(
                site.line(&format!("route renew {HOST}")).ok(),
                format!("{HOST}\n")
            );
            until_value(
                "another certificate",
                || served(&visitor),
                |it| *it != before && it.contains(HOST),
            );
            assert!(
                site.line("route renew other.example.com")
                    .failed()
                    .contains("no route has the host")
            );
        }

        #[test]
        fn orders_survive_an_outage_a_rate_limit_and_a_closed_port() {
            require!(Root, pebble());
            let (site, authority) = swarm(1, NINETY_DAYS, "http-port: off");
            authority.resolve(HOST, site.addr());
            authority.inject(
                "/dir",
                Fault::Answer(503, "1", "<h1>Maintenance</h1>".into()),
            );
            let limit = json!({"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many\u{1b}[2J", "status": 429});
            authority.inject(
                "/order-plz",
                Fault::Answer(429, "259200", limit.to_string()),
            );
            site.serve("web", &format!("route={HOST}"));
            let error = wait_error(&site, "rateLimited: too many [2J")["Error"].to_string();
            let day = (time::OffsetDateTime::now_utc() + time::Duration::days(2))
                .date()
                .to_string();
            assert!(
                error.split("next attempt at ").nth(1).unwrap() > day.as_str(),
                "{error}"
            );
            assert!(site.log().contains("the authority answers 503"));
            assert_eq!(authority.orders(), [None]);
            let gone = json!({"type": "urn:ietf:params:acme:error:unauthorized", "detail": "Account has been deactivated", "status": 403});
            authority.inject("/order-plz", Fault::Answer(403, "1", gone.to_string()));
            site.line(&format!("route renew {HOST}")).ok();
            // Without port 80 only TLS-ALPN-01 can succeed.
            authority.visitor(&site).wait(URL, 200);
            assert_eq!(authority.accounts(), 2);
        }
    }
}
