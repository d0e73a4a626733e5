//! Outgoing connections of Wasm tasks over TCP, UDP, HTTP and by name: only those on the task's
//! list. All servers belong to the test.

use crate::harness::{
    Cluster, Net, Node, Prerequisite, Root, Setup, guest_path, require, run, until,
};
use crate::strict::no_landlock::without_landlock;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::process::Command;

/// Servers on one address: TCP with a greeting, HTTP with one page, UDP with a response. They run
/// until the process exits.
struct Servers {
    tcp: SocketAddr,
    http: SocketAddr,
    udp: SocketAddr,
}

impl Servers {
    fn start(ip: IpAddr) -> Self {
        let (tcp, http) = (
            TcpListener::bind((ip, 0)).unwrap(),
            TcpListener::bind((ip, 0)).unwrap(),
        );
        let udp = UdpSocket::bind((ip, 0)).unwrap();
        let servers = Self {
            tcp: tcp.local_addr().unwrap(),
            http: http.local_addr().unwrap(),
            udp: udp.local_addr().unwrap(),
        };
        std::thread::spawn(move || {
            tcp.incoming()
                .flatten()
                .for_each(|mut stream| drop(stream.write_all(b"greetings")))
        });
        std::thread::spawn(move || {
            for mut stream in http.incoming().flatten() {
                let mut head = [0; 4_096];
                let count = stream.read(&mut head).unwrap_or(0);
                let host = String::from_utf8_lossy(&head[..count]).to_ascii_lowercase();
                let host = host
                    .lines()
                    .find_map(|line| line.strip_prefix("host: "))
                    .unwrap_or_default()
                    .to_owned();
                let body = format!("page of {host} {}", "x".repeat(100_000));
                let _ = write!(
                    stream,
                    "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
                    body.len()
                );
            }
        });
        std::thread::spawn(move || {
            let mut buffer = [0; 1_024];
            while let Ok((count, from)) = udp.recv_from(&mut buffer) {
                let _ = udp.send_to(&[&buffer[..count], b" pong"].concat(), from);
            }
        });
        servers
    }
}

/// Runs the guest `reach` once with this list. Returns the result of each attempt and the log.
fn reach(
    node: &Node,
    name: &str,
    list: Option<&str>,
    words: &[String],
) -> (BTreeMap<String, String>, String) {
    reach_with("reach", node, name, list, words)
}

/// The same with another guest that takes these arguments.
fn reach_with(
    guest: &str,
    node: &Node,
    name: &str,
    list: Option<&str>,
    words: &[String],
) -> (BTreeMap<String, String>, String) {
    let (guest, label) = (
        guest_path(guest),
        list.map(|list| format!("wsw.wasm.allow-outbound={list}")),
    );
    let mut command = vec![
        "service",
        "create",
        "-d",
        "--name",
        name,
        "--restart-condition",
        "none",
    ];
    if let Some(label) = &label {
        command.extend(["--container-label", label]);
    }
    command.push(&guest);
    command.extend(words.iter().map(String::as_str));
    node.wsw(&command).ok();
    node.wait_task(name, "complete");
    let logs = until("all answers", || {
        let run = node.wsw(&["service", "logs", "--raw", name]);
        let logs = format!("{}{}", run.out, run.err);
        if words.iter().all(|word| logs.contains(&format!("{word}: "))) {
            Ok(logs)
        } else {
            Err(logs)
        }
    });
    let answers = words.iter().map(|word| {
        let answer = logs
            .lines()
            .find_map(|line| line.strip_prefix(&format!("{word}: ")));
        (word.clone(), answer.unwrap_or_default().to_owned())
    });
    (answers.collect(), logs)
}

/// Address of this machine for connections to others, if it has one. No packet is sent.
fn own_address() -> Option<IpAddr> {
    let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
    socket.connect("198.51.100.1:9").ok()?;
    socket
        .local_addr()
        .ok()
        .map(|address| address.ip())
        .filter(|ip| !ip.is_loopback() && !ip.is_unspecified())
}

#[test]
fn guests_follow_a_hosts_file_that_the_node_has_replaced() {
    /// Gives the daemon an `/etc` of its own.
    const OWN_ETC: &str = r#"mount -t tmpfs t /mnt; mkdir /mnt/upper /mnt/work
        mount -t overlay o -o lowerdir=/etc,upperdir=/mnt/upper,workdir=/mnt/work /etc
        echo 127.0.0.1 localhost >/etc/new; mv /etc/new /etc/hosts; exec "$@""#;
    require!(Root, Prerequisite::Program("python3"));
    let servers = Servers::start([127, 0, 0, 1].into());
    let attempt = [format!("tcp=late.test:{}", servers.tcp.port())];
    for mut setup in [Setup::default(), without_landlock(Errno::NOSYS)] {
        let prefix = ["unshare", "--mount", "sh", "-ec", OWN_ETC, "sh"];
        setup.prefix = [prefix.map(str::to_owned).to_vec(), setup.prefix].concat();
        let node = Node::swarm_with(setup);

        // This task keeps the shim that has seen the old file.
        let (label, guest) = ("wsw.wasm.allow-outbound=late.test", guest_path("tick"));
        node.line(&format!(
            "service create -d --name early --container-label {label} {guest}"
        ))
        .ok();
        node.wait_running("early", 1);
        let replace = "echo 127.0.0.1 localhost late.test >/etc/new; mv /etc/new /etc/hosts";
        let pid = node.pid().to_string();
        run(Command::new("nsenter").args(["-m", "-t", &pid, "sh", "-ec", replace])).ok();

        let (answers, log) = reach(&node, "late", Some("late.test,127.0.0.1"), &attempt);
        assert!(answers[&attempt[0]].contains("greetings"), "{log}");
    }
}

#[test]
fn only_listed_destinations_are_reachable() {
    let node = Node::swarm();
    let servers = Servers::start([127, 0, 0, 1].into());
    let Servers { tcp, http, udp } = &servers;
    let all = [
        format!("tcp={tcp}"),
        format!("udp={udp}"),
        format!("http={http}/page"),
        format!("tcp=localhost:{}", tcp.port()),
        format!("http=localhost:{}/page", http.port()),
        "name=localhost".to_owned(),
        "http=169.254.169.254/latest/meta-data".to_owned(),
    ];
    let [
        to_tcp,
        to_udp,
        to_http,
        tcp_by_name,
        http_by_name,
        name,
        metadata,
    ] = &all;
    // Attempts that succeed with each list.
    let cases: [(&str, Option<String>, &[&String]); 6] = [
        ("none", None, &[]),
        ("all", Some("*,0.0.0.0/0,example.com".to_owned()), &[name]),
        (
            "address",
            Some(format!(
                "127.0.0.1:{},127.0.0.1:{}",
                tcp.port(),
                http.port()
            )),
            &[to_tcp, to_http],
        ),
        (
            "network",
            Some("127.0.0.0/8".to_owned()),
            &[to_tcp, to_udp, to_http],
        ),
        (
            "host",
            Some("localhost".to_owned()),
            &[tcp_by_name, http_by_name, name],
        ),
        (
            "port",
            Some(format!("localhost:{}", http.port())),
            &[http_by_name, name],
        ),
    ];
    for (service, list, reached) in cases {
        let (answers, logs) = reach(&node, service, list.as_deref(), &all);
        for word in &all {
            let answer = &answers[word];
            // An address resolved for an allowed name is allowed as well.
            let by_name = service == "host" || (service == "port" && word == to_http);
            if !reached.contains(&word) && by_name && word != metadata {
                continue;
            }
            assert_eq!(
                answer.starts_with("ok: "),
                reached.contains(&word),
                "{service}: {word}: {answer}\n{logs}"
            );
            if !reached.contains(&word) {
                let wanted = if word.starts_with("http=") {
                    "HttpRequestDenied"
                } else {
                    "ermission"
                };
                assert!(
                    answer.contains(wanted) || word == name || word == tcp_by_name,
                    "{service}: {word}: {answer}"
                );
            }
        }
        if reached.contains(&to_http) {
            assert!(
                answers[to_http].starts_with(&format!(
                    "ok: 200 100{:03} page of {http}",
                    9 + http.to_string().len()
                )),
                "{}",
                answers[to_http]
            );
        }
        assert!(logs.contains("169.254.169.254:80 was refused: to allow it, add it to the container label wsw.wasm.allow-outbound"), "{service}: {logs}");
    }
}

#[test]
fn the_list_applies_to_wasi_0_3() {
    let node = Node::swarm();
    let Servers { tcp, udp, .. } = Servers::start([127, 0, 0, 1].into());
    let words = [
        format!("tcp={tcp}"),
        format!("udp={udp}"),
        "name=localhost".to_owned(),
    ];
    for (service, list, reached) in [
        ("none", None, [false, false, false]),
        ("all", Some("*".to_owned()), [false, false, true]),
        ("address", Some(tcp.to_string()), [true, false, false]),
        (
            "network",
            Some("127.0.0.0/8".to_owned()),
            [true, true, false],
        ),
    ] {
        let (answers, logs) = reach_with("reach_async", &node, service, list.as_deref(), &words);
        for (word, is_reached) in words.iter().zip(reached) {
            let wanted = match word.split_once('=') {
                _ if !is_reached => "error: ErrorCode::AccessDenied",
                Some(("tcp", _)) => "ok: greetings",
                Some(("udp", _)) => "ok: ping pong",
                _ => "ok: ",
            };
            let answer = &answers[word];
            assert!(
                answer.starts_with(wanted),
                "{service}: {word}: {answer}\n{logs}"
            );
        }
    }
}

#[test]
fn the_nodes_addresses_must_be_listed() {
    // Not a loopback address, which is always listed separately.
    let own = own_address();
    require!(Prerequisite::Feature("network-address", own.is_some()));
    let own = own.expect("it is required");
    let node = Node::swarm();
    let servers = Servers::start(own);
    let words = [
        format!("tcp={}", servers.tcp),
        format!("udp={}", servers.udp),
        format!("http={}/", servers.http),
    ];
    for (service, list, reached) in [
        ("all", "*".to_owned(), false),
        ("named", own.to_string(), true),
    ] {
        let (answers, logs) = reach(&node, service, Some(&list), &words);
        for (word, answer) in answers {
            assert_eq!(
                answer.starts_with("ok: "),
                reached,
                "{service}: {word}: {answer}\n{logs}"
            );
        }
    }
}

#[test]
fn the_number_of_sockets_is_limited() {
    let node = Node::swarm();
    let word = "sockets=2000".to_owned();
    let (answers, _) = reach(&node, "many", Some("*"), std::slice::from_ref(&word));
    let answer = &answers[&word];
    assert!(
        answer.contains("new-socket-limit") && answer.ends_with("after 512"),
        "{answer}"
    );
}

#[test]
fn containers_of_other_networks_are_out_of_reach() {
    require!(Root);
    let net = Net::of(1);
    let cluster = Cluster::on(&net);
    let node = &cluster.manager;
    node.line("network create back").ok();
    node.line("run -d --name db --network back -p 8080:80 eon01/infinite httpd -f -h /www")
        .ok();
    let address = node
        .line("inspect -f {{.NetworkSettings.Networks.back.IPAddress}} db")
        .ok();
    let (own, published) = (
        format!("{}:80", address.trim()),
        format!("{}:8080", node.addr()),
    );
    net.hosts[0].enter_thread();
    until("the server", || {
        std::net::TcpStream::connect(&own).map_err(|it| it.to_string())
    });
    let words = [&own, &published].map(|it| format!("http={it}/"));
    let (found, _) = reach(node, "guest", Some(&format!("*,{published}")), &words);
    assert!(
        !found[&words[0]].starts_with("ok") && found[&words[1]].starts_with("ok"),
        "{found:?}"
    );
}
