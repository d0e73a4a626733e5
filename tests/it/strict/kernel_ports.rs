//! Published ports of containers as clients on other machines see them. Requires root.

use crate::harness::overlay::{SERVER, create_server, tun};
use crate::harness::programs::{program_images, programs};
use crate::harness::{
    Cluster, Net, Node, Root, WAIT_TIMEOUT, get_from, require, run, until, until_value,
};
use crate::oci_network::perl;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// UDP server that answers with its host name and the client's address.
const UDP_SERVER: &str = r#"$s = IO::Socket::INET->new(Proto => "udp", LocalPort => 53) or die;
    while ($s->recv($b, 99)) { $s->send("$ENV{HOSTNAME} " . $s->peerhost) }"#;

/// Starts a swarm on all hosts but the last one, to which the calling thread moves.
fn swarm_and_client(net: &Net, flags: &[&str]) -> Cluster {
    let (client, hosts) = net.hosts.split_last().expect("there are hosts");
    let mut cluster = Cluster {
        manager: net.node(0, flags),
        workers: Vec::new(),
    };
    cluster.manager.line("swarm init").ok();
    cluster.set_heartbeat("1m");
    for host in 1..hosts.len() {
        let worker = net.node(host, flags);
        cluster.join(&worker);
        cluster.workers.push(worker);
    }
    cluster.wait_states(&["ready"], hosts.len());
    cluster.load_infinite();
    client.enter_thread();
    cluster
}

fn at(net: &Net, host: usize, port: u16) -> SocketAddr {
    (net.hosts[host].v4, port).into()
}

fn page(address: SocketAddr, path: &str) -> Result<String, String> {
    Ok(get_from(address, path)?.body.trim().to_owned())
}

/// Client address that a container of [`SERVER`] sees.
fn seen(address: SocketAddr) -> Result<String, String> {
    let text = page(address, "/cgi-bin/client")?;
    Ok(text.replace("::ffff:", "").replace(['[', ']'], ""))
}

/// Waits until the rules of the first host contain this text.
fn wait_rule(net: &Net, text: &str) {
    let rules = || {
        let output = net.hosts[0].enter().args(["nft", "list ruleset"]).output();
        String::from_utf8_lossy(&output.expect("nft runs").stdout).into_owned()
    };
    until_value(text, rules, |rules| rules.contains(text));
}

fn run_server(node: &Node, flags: &str) {
    let run = format!("run -d {flags} eon01/infinite sh -c");
    node.line_with(&run, &[&[SERVER]]).ok();
}

fn wait_refused(address: SocketAddr) {
    let connect = || TcpStream::connect(address).err().map(|error| error.kind());
    until_value("a refusal", connect, |error| {
        *error == Some(ErrorKind::ConnectionRefused)
    });
}

#[test]
fn containers_see_their_clients_with_and_without_a_daemon() {
    require!(Root, tun());
    let net = Net::of(3);
    let mut cluster = swarm_and_client(&net, &[]);
    let (node, client) = (&mut cluster.manager, net.hosts[2].v4.to_string());
    node.line("network create --ipv6 app").ok();
    let ports = "-p 8001:80 -p 8009:99 -p 127.0.0.1:8008:80";
    run_server(node, &format!("--name one --health-cmd true {ports}"));
    run_server(node, "--network app -p 8002:80");
    let host_mode = "mode=host,target=80,published=8003";
    let flags = format!("--mode global -p {host_mode} -p 8004:80");
    create_server(node, "web", &flags);
    let flags = "--constraint node.role==manager -p 8005:80 -p 8007:99";
    create_server(node, "here", flags);
    let ports = 8001..=8005;
    for port in ports.clone() {
        assert_eq!(until("a page", || seen(at(&net, 0, port))), client);
        wait_rule(&net, &format!("dport {port} ip saddr"));
    }
    wait_rule(&net, "dport 8002 ip6 saddr");
    let over_ipv6 = until("a page", || seen((net.hosts[0].v6, 8002).into()));
    assert_eq!(over_ipv6, net.hosts[2].v6.to_string());
    let through_worker = until("a page", || seen(at(&net, 1, 8005)));
    assert_eq!(through_worker, client);
    (8007..=8009).for_each(|port| wait_refused(at(&net, 0, port)));

    wait_rule(&net, "dport 8004 numgen");
    until("the other task", || seen(at(&net, 1, 8003)));
    let shares = || {
        let mut answers = BTreeMap::<String, usize>::new();
        for _ in 0..10 {
            let name = page(at(&net, 0, 8004), "/").unwrap();
            *answers.entry(name).or_default() += 1;
        }
        answers.into_values().collect::<Vec<_>>()
    };
    until_value("equal shares", shares, |shares| shares == &[5, 5]);
    // The container itself, another network and the node reach the ports, too.
    for address in [at(&net, 0, 8001), at(&net, 0, 8002)] {
        let load = format!("exec one busybox wget -qO- http://{address}/");
        node.line(&load).ok();
        net.hosts[0].get(address, "/").unwrap();
    }

    node.kill();
    for port in ports.clone().chain(ports) {
        assert_eq!(seen(at(&net, 0, port)), Ok(client.clone()), "{port}");
    }
    node.restart();
    let loopback = ([127, 0, 0, 1], 8008).into();
    until("the adopted container", || net.hosts[0].get(loopback, "/"));
    node.line("rm -f one").ok();
    wait_refused(at(&net, 0, 8001));
    node.line("swarm leave --force").ok();
    run_server(node, "-p 8006:80");
    wait_rule(&net, "dport 8006");
}

#[test]
fn input_rules_apply_without_dnat() {
    require!(Root);
    let net = Net::of(2);
    let cluster = swarm_and_client(&net, &["--dnat=false"]);
    run_server(&cluster.manager, "-p 8001:80");
    let client = until("a page", || seen(at(&net, 0, 8001)));
    assert_eq!(client, net.hosts[1].v4.to_string());
    let rule = "table ip host { chain input { type filter hook input priority 0; tcp dport 8001 reject; }; }";
    run(net.hosts[0].enter().args(["nft", rule])).ok();
    assert!(TcpStream::connect(at(&net, 0, 8001)).is_err());
}

/// Sends requests on one connection until a response closes it. Unlike a browser it repeats none.
fn use_connection(address: SocketAddr, goes_on: impl Fn() -> bool) {
    let mut stream = BufReader::new(TcpStream::connect(address).expect("a connection"));
    let limited = stream.get_ref().set_read_timeout(Some(WAIT_TIMEOUT));
    limited.expect("the limit is not zero");
    loop {
        let request = b"GET / HTTP/1.1\r\nHost: web\r\n\r\n";
        stream.get_mut().write_all(request).expect("a request");
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(stream.read_line(&mut head).expect("a response"), 0);
        }
        stream.read_exact(&mut [0; 5]).expect("a body");
        if !goes_on() || head.contains(" close\r\n") {
            return;
        }
    }
}

mod long {
    use super::*;

    #[test]
    fn datagrams_keep_their_address_and_follow_an_update() {
        require!(Root);
        let net = Net::of(3);
        let cluster = swarm_and_client(&net, &[]);
        let create = format!(
            "service create -q --name dns -p 5300:53/udp --constraint node.role==manager \
         --stop-grace-period 0s {} eon01/infinite /usr/bin/perl -MIO::Socket::INET -e",
            perl().join(" ")
        );
        cluster.manager.line_with(&create, &[&[UDP_SERVER]]).ok();
        wait_rule(&net, "dport 5300");
        let flows = [0, 1].map(|host| {
            let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
            socket.connect(at(&net, host, 5300)).unwrap();
            let timeout = Duration::from_millis(500);
            socket.set_read_timeout(Some(timeout)).unwrap();
            socket
        });
        let ask = |flow: &UdpSocket| {
            let mut answer = [0; 99];
            let length = flow.send(b"?").and_then(|_| flow.recv(&mut answer));
            let answer = String::from_utf8_lossy(&answer[..length.map_err(|e| e.to_string())?]);
            assert!(answer.ends_with(&net.hosts[2].v4.to_string()), "{answer}");
            Ok(answer.into_owned())
        };
        let first = [0, 1].map(|flow| until("an answer", || ask(&flows[flow])));
        cluster.manager.line("service update -d --force dns").ok();
        for flow in &flows {
            let is_new = |answer: &Result<_, _>| answer.as_ref().is_ok_and(|new| *new != first[0]);
            until_value("the new task", || ask(flow), is_new).unwrap();
        }
    }

    #[test]
    fn updates_lose_no_request_of_busy_connections() {
        require!(Root, programs());
        let net = Net::of(2);
        let cluster = swarm_and_client(&net, &[]);
        let node = &cluster.manager;
        let [nginx, ..] = program_images(node.directory());
        node.line(&format!("load -q -i {}", nginx.display())).ok();
        // It listens late, and is killed without a chance to close its connections.
        let script = r#"echo 'daemon off; user root; pid /tmp/pid; events {} http { access_log off;
        keepalive_requests 1000000000; server { listen 80; return 200 hello; } }' >/tmp/conf
        busybox usleep 300000; exec nginx -e stderr -c /tmp/conf"#;
        let create = "service create -q --name web --replicas 2 -p 8080:80 --stop-signal KILL \
        --stop-grace-period 60s --update-order start-first --update-monitor 1s shop/nginx sh -c";
        node.line_with(create, &[&[script]]).ok();
        wait_rule(&net, "numgen inc mod 2");
        let (is_done, answers) = (AtomicBool::new(false), AtomicUsize::new(0));
        let (address, end) = (at(&net, 0, 8080), Instant::now() + WAIT_TIMEOUT);
        let goes_on = || !is_done.load(Ordering::Relaxed) && Instant::now() < end;
        let client = |keeps: bool| {
            while goes_on() {
                use_connection(address, || {
                    answers.fetch_add(1, Ordering::Relaxed);
                    // Paces the client.
                    std::thread::sleep(Duration::from_millis(5));
                    keeps && goes_on()
                });
            }
        };
        std::thread::scope(|scope| {
            for keeps in [true, true, true, false] {
                scope.spawn(move || client(keeps));
            }
            let count = || answers.load(Ordering::Relaxed);
            until_value("answers", count, |count| *count > 20);
            node.line("service update -q --force web").ok();
            let running = || node.line("ps -q").ok().lines().count();
            until_value("the old tasks' end", running, |count| *count == 2);
            is_done.store(true, Ordering::Relaxed);
        });
    }

    #[test]
    fn forwarded_connections_count_as_load() {
        require!(Root);
        let net = Net::of(2);
        let cluster = swarm_and_client(&net, &[]);
        let node = &cluster.manager;
        let scaling = "--label wsw.scale.max=2 --label wsw.scale.target";
        let asleep = "--replicas 0 --label wsw.scale.min=0";
        let flags = format!("-d -p 8001:80 {asleep} {scaling}=rate=2");
        create_server(node, "rate", &flags);
        let first = until("the woken service", || seen(at(&net, 0, 8001)));
        assert_eq!(first, net.hosts[1].v4.to_string());
        create_server(node, "open", &format!("-p 8002:90 {scaling}=inflight=2"));
        wait_rule(&net, "dport 8001");
        wait_rule(&net, "dport 8002");
        let _open = [(); 4].map(|()| TcpStream::connect(at(&net, 0, 8002)).unwrap());
        let under_load = || {
            (0..3).for_each(|_| drop(page(at(&net, 0, 8001), "/").unwrap()));
            ["rate", "open"].map(|service| node.running(service).len())
        };
        until_value("more replicas", under_load, |counts| *counts == [2, 2]);
    }
}
