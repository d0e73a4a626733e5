//! Networks of a node on a LAN of the test: the daemon's network flags, containers' own DNS servers,
//! IPv6, macvlan and config-only networks.

use crate::harness::containers::{INFINITE, container_of, infinite};
use crate::harness::{DnsServer, Net};
use crate::harness::{Node, Root, Run, require, until};
use std::net::{Ipv4Addr, SocketAddr};

/// Web server whose page is its host name.
const SERVER: &str = "hostname > /www/index.html; exec httpd -f -p 80 -h /www";
const NAMES: [(&str, Ipv4Addr); 1] = [("outside.test", Ipv4Addr::new(192, 0, 2, 7))];

fn start(net: &Net, flags: &str) -> Node {
    let node = net.node(0, &flags.split_whitespace().collect::<Vec<_>>());
    let file = infinite(node.directory());
    node.wsw(&["load", "-i", &file.to_string_lossy()]).ok();
    node
}

#[track_caller]
fn serve(node: &Node, name: &str, flags: &str) {
    let line = format!("run -d --name {name} --hostname {name} {flags} {INFINITE} sh -c");
    node.line_with(&line, &[&[SERVER]]).ok();
}

fn shell(node: &Node, container: &str, script: &str) -> Run {
    node.wsw(&["exec", container, "sh", "-c", script])
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

/// Waits until a container gets the page of the server `name` from `host`.
#[track_caller]
fn wait_page(node: &Node, client: &str, host: &str, name: &str) {
    until("the page in a container", || {
        let done = shell(
            node,
            client,
            &format!("busybox timeout 5 wget -qO- http://{host}/"),
        );
        (done.out.trim() == name)
            .then_some(())
            .ok_or(done.to_string())
    });
}

/// Returns the page that the second host of the LAN gets.
#[track_caller]
fn from_lan(net: &Net, address: &str) -> String {
    let address = address.parse().unwrap();
    until("the page on the LAN", || net.hosts[1].get(address, "/")).body
}

#[test]
fn daemon_flags_and_dns_settings_reach_containers() {
    require!(Root);
    let net = Net::of(2);
    let _server = DnsServer::start(&net.hosts[1], net.hosts[1].v4, &NAMES);
    let node = start(
        &net,
        "--mtu 1400 --ipv6 --fixed-cidr-v6 fd00:5::/64 --dns 10.77.0.2 --dns-search test \
         --dns-opt ndots:2 --default-network-opt bridge=com.docker.network.driver.mtu=1300",
    );
    let bridge = node.json("/networks/bridge");
    let gateway = bridge["IPAM"]["Config"][0]["Gateway"].as_str().unwrap();
    let id = node.line("network create app").ok();
    serve(
        &node,
        "plain",
        &format!(
            "--network {} -p 0.0.0.0:80:80",
            &bridge["Id"].as_str().unwrap()[..12]
        ),
    );
    for flags in [
        "--sysctl net.ipv6.conf.eth0.disable_ipv6=1",
        "--network name=bridge,driver-opt=com.docker.network.endpoint.sysctls=net.ipv6.conf.IFNAME.disable_ipv6=1",
    ] {
        let hosts = node
            .line(&format!("run --rm {flags} {INFINITE} cat /etc/hosts"))
            .ok();
        assert!(!hosts.contains("fd00:5:"), "{hosts}");
    }
    let settings = "busybox ip a; busybox ip r; busybox ip -6 r; cat /etc/resolv.conf";
    assert_has(
        &shell(&node, "plain", settings).ok(),
        &[
            "mtu 1400",
            &format!("via {gateway} "),
            "fd00:5::2/64",
            "default via fd00:5::1",
            "search test\nnameserver 10.77.0.2\noptions ndots:2\n",
        ],
    );

    serve(
        &node,
        "web",
        &format!(
            "--network {} --cap-add NET_ADMIN --link db:Store -p [::]:80:80",
            &id[..8]
        ),
    );
    assert_eq!(from_lan(&net, "10.77.0.1:80"), "plain\n");
    assert_eq!(from_lan(&net, "[fd77::1]:80"), "web\n");
    let shown = node.json("/containers/web/json");
    assert_eq!(
        shown["NetworkSettings"]["Networks"]["app"]["NetworkID"],
        id.trim()
    );
    serve(&node, "db", "--network app");
    let alias = "busybox nslookup -type=a store.";
    assert_has(
        &shell(&node, "web", &format!("{settings}; {alias}")).ok(),
        &["mtu 1300", "Name:\tstore"],
    );
    assert_ne!(shell(&node, "db", alias).code, 0, "a link is private");

    // More queries than sockets; then the container's own routes decide.
    let query = "busybox nslookup -type=a outside.test.";
    let found = shell(
        &node,
        "web",
        &format!("for i in $(busybox seq 40); do {query}; done"),
    );
    assert_eq!(found.ok().matches("192.0.2.7").count(), 40);
    let cut_off = shell(&node, "web", &format!("busybox ip r del default; {query}"));
    assert!(
        cut_off.code != 0 && !cut_off.out.contains("192.0.2.7"),
        "{cut_off}"
    );
}

#[test]
fn ipv6_addresses_are_independent_of_ipv4() {
    require!(Root);
    let net = Net::of(2);
    let mut node = start(&net, "");
    node.line("network create --ipv6 --ipv4=false --subnet fd00:6::/64 --ip-range fd00:6::100/120 --gateway fd00:6::fe six").ok();
    serve(&node, "web", "--network six -p 80:80");
    let published = SocketAddr::from((net.hosts[0].v6, 80)).to_string();
    assert_eq!(from_lan(&net, &published), "web\n");
    until("the kernel's rule", || {
        let listed = net.hosts[0]
            .enter()
            .args(["nft", "list ruleset"])
            .output()
            .unwrap();
        let rules = String::from_utf8_lossy(&listed.stdout).into_owned();
        rules
            .contains("[fd00:6::100]:80")
            .then_some(())
            .ok_or(rules)
    });
    node.kill();
    assert_eq!(from_lan(&net, &published), "web\n");
    node.restart();
    let published = SocketAddr::from((net.hosts[0].v4, 80)).to_string();
    assert_eq!(from_lan(&net, &published), "web\n");
    serve(&node, "db", "--network six --ip6 fd00:6::5");
    wait_page(&node, "web", "db", "db");
    let script = "busybox ip a s eth0; busybox ip -6 r; cat /etc/hosts; busybox nslookup db.; busybox nslookup fd00:6::5";
    let shown = shell(&node, "web", script).out;
    assert_has(
        &shown,
        &[
            "fd00:6::100/64",
            "default via fd00:6::fe",
            "fd00:6::100\tweb",
            "db.six",
        ],
    );
    assert!(
        !shown.contains("inet ") && !shown.contains(": 0.0.0.0"),
        "{shown}"
    );
    let shown = &node.json("/containers/db/json")["NetworkSettings"]["Networks"]["six"];
    assert_eq!(
        ["IPAddress", "GlobalIPv6Address", "IPv6Gateway"].map(|field| &shown[field]),
        ["", "fd00:6::5", "fd00:6::fe"]
    );
    let flags = "--network six --ip6 fd00:6::100";
    let refused = node.line(&format!("run --rm {flags} {INFINITE} true"));
    assert_has(&refused.err, &["already in use"]);
    let refused = node.line("network create --ipv6 --subnet fd00:6::/80 other");
    assert_has(&refused.err, &["Pool overlaps"]);

    // Peers learn the new MAC address of an IPv6 address without asking.
    node.line("rm -f db").ok();
    serve(
        &node,
        "db",
        "--network six --ip6 fd00:6::5 --mac-address 02:00:00:00:00:05",
    );
    until("the advertisement", || {
        let known = shell(&node, "web", "busybox ip -6 neigh").ok();
        let is_new = known.contains("fd00:6::5 dev eth0 lladdr 02:00:00:00:00:05");
        is_new.then_some(()).ok_or(known)
    });
}

#[test]
fn macvlan_puts_containers_and_tasks_on_the_lan() {
    require!(Root);
    let net = Net::of(2);
    let mut node = start(&net, "");
    node.line("network create --config-only --subnet 10.77.0.0/24 --ip-range 10.77.0.64/28 --gateway 10.77.0.2 -o parent=eth0 config").ok();
    node.line("network create -d macvlan --config-from config lan")
        .ok();
    for (line, error) in [
        ("network rm config", "is in use"),
        (
            "network create -d macvlan -o parent=nosuch x",
            "no interface nosuch",
        ),
        (
            "network create -d macvlan --config-from lan x",
            "does not exist",
        ),
        (
            &format!("run --rm --network config {INFINITE} true"),
            "configuration-only",
        ),
    ] {
        assert_has(&node.line(line).err, &[error]);
    }
    serve(&node, "web", "--network lan --ip 10.77.0.9");
    node.line("restart -t 0 web").ok();
    assert_eq!(from_lan(&net, "10.77.0.9:80"), "web\n");
    node.line("network create -d macvlan closed").ok();
    serve(&node, "db", "--network closed");
    node.line("network connect closed web").ok();
    wait_page(&node, "web", "db", "db");
    node.line("network disconnect lan web").ok();
    assert!(!shell(&node, "web", "busybox ip a").ok().contains("10.77."));
    node.line("network prune -f").ok();

    node.line("swarm init --advertise-addr 10.77.0.1").ok();
    node.line("network create -d macvlan --scope swarm --config-from config lan")
        .ok();
    let create = "service create -d --name shop --hostname shop{{.Task.Slot}} --stop-grace-period 0s --network lan";
    node.line_with(create, &[&[INFINITE, "sh", "-c", SERVER]])
        .ok();
    node.wait_running("shop", 1);
    assert_eq!(from_lan(&net, "10.77.0.64:80"), "shop1\n");
    let routes = shell(&node, &container_of(&node, "shop"), "busybox ip r");
    assert_has(&routes.ok(), &["default via 10.77.0.2 dev eth0"]);
    node.kill();
    node.restart();
    node.line("service scale -d shop=2").ok();
    assert_eq!(from_lan(&net, "10.77.0.65:80"), "shop2\n");
    node.line("service rm shop").ok();
    until("the configuration to be unused", || {
        let done = node.line("network rm config");
        (done.code == 0).then_some(()).ok_or(done.err)
    });
}
