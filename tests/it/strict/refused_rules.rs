//! Nodes whose `nft` refuses some of the rules. Requires root.

use crate::harness::overlay::{create_server, tun};
use crate::harness::{Net, Node, Root, Setup, require, until, until_value};
use crate::strict::firewall::Lan;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

/// Starts a node whose programs refuse each script that has one of these patterns, until the returned file
/// is removed.
fn refusing_node(net: &Net, patterns: &str) -> (Node, PathBuf) {
    let (directory, path) = (net.directory().join("bin"), std::env::var("PATH").unwrap());
    let refused = directory.join("refused");
    std::fs::create_dir(&directory).unwrap();
    std::fs::write(&refused, patterns).unwrap();

    let wrapper = format!(
        r#"#!/bin/sh
        PATH='{path}' script=$(cat)
        if echo "$script" | grep -qsf {}; then echo "Error: not on this machine" >&2; exit 1; fi
        echo "$script" | "${{0##*/}}" "$@""#,
        refused.display()
    );
    for program in ["nft", "iptables-restore"] {
        std::fs::write(directory.join(program), &wrapper).unwrap();
        std::fs::set_permissions(directory.join(program), PermissionsExt::from_mode(0o755))
            .unwrap();
    }

    let setup = Setup {
        env: vec![("PATH".into(), format!("{}:{path}", directory.display()))],
        ..Setup::default()
    };
    (net.node_with(0, setup), refused)
}

#[test]
fn a_refused_rule_stops_only_what_needs_it() {
    require!(Root, tun());
    let net = Net::of(2);
    let (node, refused) = refusing_node(&net, "tproxy\nsnat to\ndport 8002");
    let node = Lan::on(&net, node).node;
    node.line("swarm init").ok();

    let found = node.line("doctor").out;
    let lack = "lacks overlay networks and clients' addresses on relayed connections: nft: Error: not on this machine";
    assert!(
        found.contains(lack) && !found.contains("install nftables"),
        "{found}"
    );

    node.line("network create -d overlay back").ok();
    node.line("service create -d --name db --network back eon01/infinite")
        .ok();
    let why = || node.line("service why db").ok();
    until_value("the reason", why, |why| {
        why.contains("lacks overlay networks: nft: Error")
    });

    create_server(&node, "web", "-p 8001:80 -p 8002:80 -p 8003:80");
    let seen = |port| {
        let page = net.hosts[1].get((net.hosts[0].v4, port).into(), "/cgi-bin/client");
        page.map(|page| page.body.contains(&net.hosts[1].v4.to_string()))
    };
    let wait_seen = |port| {
        let is_seen = || seen(port) == Ok(true);
        until_value("the client's address", is_seen, |is_seen| *is_seen);
    };
    for port in [8001, 8003] {
        wait_seen(port);
    }
    assert!(!until("the listener", || seen(8002)));
    assert!(
        node.line("info")
            .err
            .contains("does not forward all published ports")
    );

    std::fs::remove_file(refused).unwrap();
    node.line("doctor");
    node.wait_running("db", 1);
    wait_seen(8002);
}

#[test]
fn a_container_without_rules_is_closed_to_neighbours() {
    require!(Root);
    let net = Net::of(2);
    let (node, refused) = refusing_node(&net, "masquerade\nCOMMIT");
    let lan = Lan::on(&net, node);
    lan.host.sh("echo 1 >/proc/sys/net/ipv4/ip_forward");

    let container = lan.container("bridge");
    lan.host.reaches(&container, 81);
    lan.neighbour.misses(&container, 82);
    let outwards = lan.host.sh(&format!(
        "ip route get 10.77.0.2 from {} iif $(ip -o link show type bridge | cut -d: -f2) 2>&1 || true",
        container.address
    ));
    assert!(outwards.contains("Permission denied"), "{outwards}");
    assert!(lan.warnings().contains("nft: Error: not on this machine"));

    std::fs::remove_file(refused).unwrap();
    let rules = || lan.host.sh("ip rule");
    until_value("the real rules", rules, |rules| !rules.contains("prohibit"));
    lan.works(&container);
}
