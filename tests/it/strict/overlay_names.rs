//! Names in overlay networks, asked from inside the containers of a stack, on one node. Requires
//! root.

use crate::harness::overlay::{Container, SERVER, create_server, tun, vip};
use crate::harness::{Cluster, DnsServer, Net, Node, Root, newest_docker, require, run, until};
use serde_json::json;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

/// DNS server of the services, on the address of their node.
const UPSTREAM: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
/// Names outside of the cluster.
const OUTSIDE: [(&str, Ipv4Addr); 2] = [
    ("outside.test", Ipv4Addr::new(192, 0, 2, 7)),
    ("page.lan.test", Ipv4Addr::new(192, 0, 2, 8)),
];

/// Deploys a web service, its database in an internal network, and a service apart from both.
fn deploy(node: &Node) {
    // Stack files replace variables.
    let command = json!(["sh", "-c", SERVER]).to_string().replace('$', "$$");
    let service =
        format!("    image: eon01/infinite\n    dns: [{UPSTREAM}]\n    command: {command}\n");
    let text = format!(
        "version: \"3.8\"\n\
         services:\n\
         \x20 web:\n{service}    networks: [front, back]\n\
         \x20 db:\n{service}    networks: {{back: {{aliases: [store]}}}}\n\
         \x20 lone:\n{service}    networks: [apart]\n\
         networks:\n\
         \x20 front: {{driver: overlay}}\n\
         \x20 back: {{driver: overlay, internal: true}}\n\
         \x20 apart: {{driver: overlay}}\n"
    );
    let file = node.directory().join("stack.yml");
    std::fs::write(&file, text).expect("the directory is writable");
    let file = file.to_string_lossy();
    let words = [
        "stack",
        "deploy",
        "--resolve-image",
        "never",
        "-c",
        &file,
        "shop",
    ];
    run(&mut node.client(&newest_docker(), &words)).ok();
}

#[test]
fn names_of_a_stack_lead_to_its_services() {
    require!(Root, tun());
    let net = Net::of(1);
    let upstream = DnsServer::start(&net.hosts[0], UPSTREAM, &OUTSIDE);
    let cluster = Cluster::on(&net);
    let node = &cluster.manager;
    deploy(node);
    let [web, db, lone] =
        ["shop_web", "shop_db", "shop_lone"].map(|service| Container::only(node, service));

    // The service, its aliases, and the form with the network.
    let service = vip(node, "shop_db", "shop_back");
    for name in ["db", "shop_db", "store", "STORE", "db.shop_back"] {
        web.wait_name(name, [service.as_str()]);
    }
    assert_eq!(
        web.look_up("aaaa", "db"),
        Ok(BTreeSet::new()),
        "no IPv6 there"
    );
    // Its task.
    let task = db.address(node, "shop_back");
    let container = format!("shop_db.1.{}", db.task);
    for name in ["tasks.db", "tasks.shop_db", "tasks.store", &container] {
        web.wait_name(name, [task.as_str()]);
    }
    assert_eq!(web.name_of(&task), Ok(format!("{container}.shop_back")));
    assert_eq!(web.name_of(&service), Ok("shop_db.shop_back".to_owned()));
    assert_ne!(service, task);
    let hostname = until("a page by name", || web.load("http://db/"));
    web.wait_name(&hostname, [task.as_str()]);
    until("a page in the other direction", || db.load("http://web/"));

    // Other names belong to other servers, those of tasks never do.
    let before = upstream.asked().len();
    web.wait_name("db", [service.as_str()]);
    web.wait_name("outside.test", ["192.0.2.7"]);
    for name in ["lone", "tasks.nosuch"] {
        let refused = web.look_up("a", name).expect_err("it does not exist");
        assert!(refused.contains("NXDOMAIN"), "{refused}");
    }
    // A query may be repeated.
    let asked: BTreeSet<String> = upstream.asked().drain(before..).collect();
    let forwarded = ["lone", "outside.test"].map(str::to_owned);
    assert_eq!(asked, BTreeSet::from(forwarded));

    check_links(&web, &db);
    let secluded = lone.address(node, "shop_apart");
    for client in [&web, &db] {
        let page = client.load(&format!("http://{secluded}/"));
        assert!(page.is_err(), "networks are apart: {page:?}");
    }
    check_own_settings(node, &web);

    // A container on the network of its node has the node's interfaces.
    create_server(node, "near", "--network host");
    let links = Container::only(node, "near").run(&["ip", "addr"]).ok();
    assert!(links.contains(&net.hosts[0].v4.to_string()), "{links}");
}

/// Addresses in the containers are those of the API, and only an internal network has no outbound access.
fn check_links(web: &Container, db: &Container) {
    for container in [web, db] {
        let links = container.run(&["ip", "-o", "-4", "addr"]).ok();
        assert!(!container.addresses.is_empty(), "{container:?}");
        for (_, address) in &container.addresses {
            assert!(links.contains(&format!("inet {address} ")), "{links}");
        }
        let first = links.lines().find(|line| line.contains(" eth0 "));
        let is_overlay = first.is_some_and(|line| {
            let mut addresses = container.addresses.iter();
            addresses.any(|(_, address)| line.contains(address.as_str()))
        });
        assert!(is_overlay, "eth0 leads to an overlay network: {links}");
    }
    let has_outbound_access = |container: &Container| {
        let routes = container.run(&["ip", "route"]).ok();
        routes.lines().any(|line| line.starts_with("default "))
    };
    assert!(has_outbound_access(web) && !has_outbound_access(db));
}

/// A container has its own resolver settings, and its own server on port 53.
fn check_own_settings(node: &Node, web: &Container) {
    let flags = format!(
        "--network shop_front --dns {UPSTREAM} --dns-search lan.test --dns-option ndots:2 \
         --env PORT=53"
    );
    create_server(node, "picky", &flags);
    let picky = Container::only(node, "picky");
    assert_eq!(
        picky.run(&["cat", "/etc/resolv.conf"]).ok(),
        "nameserver 127.0.0.11\nsearch lan.test\noptions ndots:2\n"
    );
    let found = picky.run(&["nslookup", "-type=a", "page"]).ok();
    assert!(found.contains("192.0.2.8"), "{found}");
    until("an answer on port 53", || web.load("http://picky:53/"));
    picky.wait_name("web", [vip(node, "shop_web", "shop_front").as_str()]);
}
