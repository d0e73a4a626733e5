//! Floating addresses, as a client on the same link sees them.

use super::{FLOATING, holder_but, holders, wait_held};
use crate::harness::gateway::{Kind, Site, Visitor, create, store};
use crate::harness::{
    Load, Managers, Net, Node, Release, Root, Version, for_each_kind, get_from, guest_path,
    require, stays, until_value,
};
use std::net::SocketAddr;
use std::time::Duration;

const FLOATING_V6: &str = "fd77::50";
const URL: &str = "http://shop.example.com/";

for_each_kind!(address_follows_drains_kills_and_restarts);

fn node_mut(site: &mut Site, at: usize) -> &mut Node {
    match at {
        0 => &mut site.cluster.manager,
        _ => &mut site.cluster.workers[at - 1],
    }
}

fn at(address: &str, port: u16) -> SocketAddr {
    SocketAddr::new(address.parse().unwrap(), port)
}

fn address_follows_drains_kills_and_restarts(kind: Kind) {
    let mut site = Site::with_outside(3, kind);
    site.serve(
        "web",
        "route=shop.example.com tls=off --publish=8080:80 --constraint=node.role==manager",
    );
    // The manager is the last choice then, and its daemon is not the one that is killed.
    let manager = site.id();
    site.line(&format!(
        "node update --label-add wsw.gateway=false {manager}"
    ))
    .ok();
    store(
        &site,
        "config",
        "wsw-gateway",
        &format!("addresses: [{FLOATING}, '{FLOATING_V6}']"),
    );
    let answers = |site: &Site| {
        wait_held(site);
        for (address, host) in [
            (FLOATING, FLOATING.to_owned()),
            (FLOATING_V6, format!("[{FLOATING_V6}]")),
        ] {
            Visitor::of(&host).with(&["-m", "2"]).wait(URL, 200);
            let port = crate::harness::until("the port", || get_from(at(address, 8_080), "/"));
            assert_eq!(port.status, 200);
        }
    };
    answers(&site);
    let first = holder_but(&site.net, FLOATING, None);
    assert!(site.line("route ls").ok().contains("\nADDRESS "));
    let line = site.net.hosts[holder_but(&site.net, FLOATING_V6, None)]
        .address(FLOATING_V6)
        .unwrap();
    assert!(
        line.contains("/128") && line.contains("deprecated") && !line.contains("forever"),
        "{line}"
    );

    site.cluster
        .set_availability(&site.cluster.workers[first - 1], "drain");
    let second = holder_but(&site.net, FLOATING, Some(first));
    assert_eq!(holder_but(&site.net, FLOATING_V6, Some(first)), second);
    answers(&site);
    site.cluster
        .set_availability(&site.cluster.workers[first - 1], "active");

    // Only the kernel can take them from a killed daemon.
    node_mut(&mut site, second).kill();
    for address in [FLOATING, FLOATING_V6] {
        assert_eq!(holder_but(&site.net, address, Some(second)), first);
    }
    answers(&site);
    node_mut(&mut site, second).restart();
    site.cluster.wait_states(&["ready"], 3);

    assert_eq!(node_mut(&mut site, first).terminate(), Some(0));
    assert_eq!(holder_but(&site.net, FLOATING, Some(first)), second);
    answers(&site);

    // The last node keeps them for the time of a restart, and the next daemon finds them.
    assert_eq!(node_mut(&mut site, second).terminate(), Some(0));
    let line = site.net.hosts[second].address(FLOATING).unwrap();
    let lifetime = line
        .split("valid_lft ")
        .nth(1)
        .and_then(|it| it.split_once("sec"));
    assert!(lifetime.unwrap().0.parse::<u32>().unwrap() > 3, "{line}");
    store(
        &site,
        "config",
        "wsw-gateway",
        &format!("addresses: [{FLOATING}]"),
    );
    node_mut(&mut site, second).restart();
    until_value(
        "the removal",
        || holders(&site.net, FLOATING_V6),
        Vec::is_empty,
    );
    node_mut(&mut site, second).line("swarm leave").ok();
    assert_eq!(holders(&site.net, FLOATING), [0; 0]);
    site.problem(FLOATING, "no holder");
}

#[test]
fn address_of_another_machine_is_not_taken() {
    require!(Root);
    let mut site = Site::with_outside(1, Kind::Wasm);
    let file = site.directory().join("own.yml");
    std::fs::write(&file, "addresses: [10.77.0.1]").unwrap();
    let refusal = site
        .line(&format!("config create wsw-gateway {}", file.display()))
        .failed();
    assert!(refusal.contains("10.77.0.1 belongs to node"), "{refusal}");

    let both = [
        format!("{FLOATING}/24 dev eth0"),
        format!("{FLOATING_V6}/64 dev eth0"),
    ];
    site.outside()
        .ip(&format!("addr add {}\naddr add {} nodad", both[0], both[1]));
    store(
        &site,
        "config",
        "wsw-gateway",
        &format!("addresses: [{FLOATING}, '{FLOATING_V6}', 192.0.2.9]"),
    );
    for address in [FLOATING, FLOATING_V6] {
        site.problem(address, "address in use");
        assert_eq!(holders(&site.net, address), [1]);
    }
    site.problem("192.0.2.9", "no holder");
    let shown = site.line("route ls").ok();
    assert!(
        shown.contains("hardware address") && shown.contains("its subnet"),
        "{shown}"
    );
    site.outside()
        .ip(&format!("addr del {}\naddr del {}", both[0], both[1]));
    for address in [FLOATING, FLOATING_V6] {
        assert_eq!(holder_but(&site.net, address, Some(1)), 0);
    }

    // A network in `wsw.publish` stands for the node's own addresses.
    let flags = "--publish=8080:80 --label=wsw.publish.8080=10.77.0.0/24";
    create(&site, "inner", flags, &guest_path("hello_http")).ok();
    until_value(
        "the port",
        || get_from(at("10.77.0.1", 8_080), "/").is_ok(),
        |it| *it,
    );
    assert!(get_from(at(FLOATING, 8_080), "/").is_err());

    // The only node of a swarm keeps it without its daemon.
    assert_eq!(site.cluster.manager.terminate(), Some(0));
    let line = site.net.hosts[0].address(FLOATING).unwrap();
    assert!(line.contains("valid_lft forever"), "{line}");
}

#[test]
fn lost_quorum_loses_no_request_and_a_lost_holder_gives_way() {
    require!(Root);
    let net = Net::of(4);
    let managers = Managers::on(&net, 3);
    create(
        &managers.nodes[0],
        "web",
        &format!("route={FLOATING},localhost tls=off --mode=global --label=wsw.offline=keep"),
        &guest_path("hello_http"),
    )
    .ok();
    store(
        &managers.nodes[0],
        "config",
        "wsw-gateway",
        &format!("addresses: [{FLOATING}]"),
    );
    wait_held(&managers.nodes[0]);
    net.hosts[3].enter_thread();
    let (visitor, url) = (
        Visitor::of(FLOATING).with(&["-m", "2"]),
        format!("http://{FLOATING}/"),
    );
    visitor.wait(&url, 200);
    let holder = holder_but(&net, FLOATING, None);

    // The managers lose each other, while all stay on the link.
    let block = |at: usize, verb: &str| {
        let table = "table inet cut { chain input { type filter hook input priority 0; meta l4proto udp drop; }; }";
        let line = if verb == "add" {
            table
        } else {
            "delete table inet cut"
        };
        crate::harness::run(net.hosts[at].enter().args(["nft", line])).ok();
    };
    let load = Load::inside(&net.hosts[3], at(FLOATING, 80), "/", 2, |body| {
        body.starts_with("Hello")
    });
    (0..3).for_each(|at| block(at, "add"));
    until_value(
        "the loss",
        || managers.nodes[holder].log(),
        |log| log.contains("no manager answers"),
    );
    // Longer than the lifetime of the address.
    stays("the holder", Duration::from_secs(4), || {
        match holders(&net, FLOATING) {
            all if all == [holder] => Ok(()),
            all => Err(format!("{all:?}")),
        }
    });
    let (answered, failures) = load.end();
    assert!(answered > 0 && failures.is_empty(), "{failures:?}");

    // The others elect a leader. The holder hears of its successor on the link alone.
    managers
        .others(holder)
        .into_iter()
        .for_each(|at| block(at, "delete"));
    let second = holder_but(&net, FLOATING, Some(holder));
    visitor.wait(&url, 200);
    block(holder, "delete");
    managers.wait_settled(second, 3);
    wait_held(&managers.nodes[second]);

    // A cable is pulled, and comes back.
    let second = holder_but(&net, FLOATING, None);
    net.isolate(second);
    until_value(
        "a successor",
        || holders(&net, FLOATING).len(),
        |count| *count == 2,
    );
    block(second, "add");
    net.heal();
    holder_but(&net, FLOATING, Some(second));
    visitor.wait(&url, 200);
}

#[test]
fn job_moves_a_routed_address() {
    require!(Root);
    const ROUTED: &str = "203.0.113.9";
    let site = Site::with_outside(2, Kind::Wasm);
    site.serve("web", "route=shop.example.com tls=off --mode=global");
    store(
        &site,
        "config",
        "wsw-gateway",
        &format!("addresses: [{{address: {ROUTED}, job: move-ip}}]"),
    );
    until_value(
        "the error",
        || site.line("route ls").ok(),
        |it| it.contains("the job move-ip does not exist"),
    );
    // The job leaves its call in a file, and this test is the cloud that follows it.
    let calls = site.directory().join("calls");
    std::fs::create_dir(&calls).unwrap();
    let flags = format!(
        "service create -d --name move-ip --replicas 0 --mount type=bind,src={},dst=/calls --no-resolve-image eon01/infinite",
        calls.display()
    );
    let script = "echo $WSW_ACTION $WSW_ADDRESS $WSW_NODE_ADDRESS >/calls/last; until [ -e /calls/$WSW_NODE_ADDRESS ]; do sleep 0.05; done";
    site.line_with(&flags, &[&["sh", "-c", script]]).ok();
    let mut former = None;
    for _ in 0..2 {
        let is_new = |call: &String| {
            call.ends_with('\n')
                && former.is_none_or(|at: usize| !call.ends_with(&format!(".{}\n", at + 1)))
        };
        let call = until_value(
            "a call",
            || std::fs::read_to_string(calls.join("last")).unwrap_or_default(),
            is_new,
        );
        let node = call
            .trim()
            .strip_prefix(&format!("move {ROUTED} "))
            .unwrap();
        assert!(
            former.is_none_or(|at| holders(&site.net, ROUTED).contains(&at)),
            "it stays until the job is done"
        );
        site.outside()
            .ip(&format!("route replace {ROUTED} via {node}"));
        std::fs::write(calls.join(node), "").unwrap();
        wait_held(&site);
        let holder = holder_but(&site.net, ROUTED, former);
        assert_eq!(site.net.hosts[holder].v4.to_string(), node);
        Visitor::of(ROUTED).wait(URL, 200);
        if former.replace(holder).is_none() {
            site.cluster
                .set_availability(site.cluster.nodes().nth(holder).unwrap(), "drain");
        }
    }
    assert_eq!(
        site.line("service ls -q").ok().lines().count(),
        2,
        "the copies are gone"
    );
}

#[test]
fn worker_without_floating_addresses_serves_what_it_can() {
    require!(Root, Version::V0_3.has_binary());
    let site = Site::with_outside(1, Kind::Wasm);
    let release = Release::empty(Version::V0_3);
    let binary = Some(release.binary());
    let old = site.net.node_with(
        1,
        crate::harness::Setup {
            binary,
            ..Default::default()
        },
    );
    site.cluster.join(&old);
    store(&site, "config", "page", "<p>later</p>");
    store(
        &site,
        "config",
        "wsw-gateway",
        &format!("addresses: [{FLOATING}]"),
    );
    site.serve("web", "route=shop.example.com tls=off error-page=page b.route=b.example.com b.tls=off b.rate=9/s --constraint=node.role==manager");
    wait_held(&site);
    assert_eq!(holder_but(&site.net, FLOATING, None), 0);
    Visitor::at(&old).wait(URL, 200);
    Visitor::at(&old).wait("http://b.example.com/", 503);
    Visitor::at(&site).wait("http://b.example.com/", 200);
}
