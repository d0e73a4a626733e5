//! Container networking: ports published in both modes for TCP and UDP, client addresses, outgoing
//! connections, and cleanup after a crash. Requires root.

use crate::harness::containers::{contained, infinite, network, node_with_image, wait_gone};
use crate::harness::{
    Follow, Net, Node, Root, WAIT_TIMEOUT, connect_from, free_tcp_port, free_udp_port, get, kill,
    require, run, until,
};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

/// Client address that no node has.
const CLIENT: Ipv4Addr = Ipv4Addr::new(127, 9, 9, 9);
/// Timeout for a datagram's response, which may be lost.
const DATAGRAM_TIMEOUT: Duration = Duration::from_millis(500);
/// UDP echo server. Debian's busybox has none, so the machine's perl is mounted into the container.
const ECHO: &str = r#"$s = IO::Socket::INET->new(Proto => "udp", LocalPort => 5000) or die; $| = 1; print "listens\n"; while ($p = $s->recv($b, 65000)) { $s->send($b, 0, $p) }"#;

/// Flags that mount the directories of perl read-only.
pub fn perl() -> Vec<String> {
    let directories = ["/usr", "/lib", "/lib64"]
        .iter()
        .filter(|directory| Path::new(directory).exists());
    let mount = |directory: &&str| {
        format!(
            "type=bind,source={},target={directory},readonly",
            std::fs::canonicalize(directory)
                .expect("it exists")
                .display()
        )
    };
    directories
        .flat_map(|directory| ["--mount".to_owned(), mount(directory)])
        .collect()
}

/// Sends a datagram to a port and returns the response.
fn echoed(port: u16, text: &str) -> Result<String, String> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).map_err(|error| error.to_string())?;
    socket
        .set_read_timeout(Some(DATAGRAM_TIMEOUT))
        .map_err(|error| error.to_string())?;
    // The socket is connected, so that it does not receive datagrams from elsewhere.
    socket
        .connect((Ipv4Addr::LOCALHOST, port))
        .and_then(|()| socket.send(text.as_bytes()))
        .map_err(|error| error.to_string())?;
    let mut bytes = [0; 100];
    let length = socket.recv(&mut bytes).map_err(|error| error.to_string())?;
    Ok(String::from_utf8_lossy(&bytes[..length]).into_owned())
}

#[test]
fn publishes_ports_in_both_modes() {
    require!(Root);
    let node = node_with_image();
    let [shared, own] = [free_tcp_port(), free_tcp_port()];
    let [datagrams, own_datagrams] = [free_udp_port(), free_udp_port()];
    let (shared_flag, own_flag) = (
        format!("{shared}:80"),
        format!("mode=host,target=80,published={own}"),
    );
    let web = ["eon01/infinite", "httpd", "-f", "-p", "80", "-h", "/www"];
    node.wsw(
        &[
            &[
                "service",
                "create",
                "--name",
                "web",
                "-p",
                &shared_flag,
                "-p",
                &own_flag,
            ],
            &web[..],
        ]
        .concat(),
    )
    .ok();
    for port in [shared, own] {
        let body = until("an answer", || {
            get(port, "/").and_then(|answer| {
                if answer.status == 200 {
                    Ok(answer.body)
                } else {
                    Err(format!("{answer:?}"))
                }
            })
        });
        assert_eq!(body, "hello from a container\n", "{port}");
    }
    let (shared_flag, own_flag) = (
        format!("{datagrams}:5000/udp"),
        format!("mode=host,target=5000,published={own_datagrams},protocol=udp"),
    );
    let perl = perl();
    let mounts = perl.iter().map(String::as_str).collect::<Vec<_>>();
    let echo = [
        "eon01/infinite",
        "/usr/bin/perl",
        "-MIO::Socket::INET",
        "-e",
        ECHO,
    ];
    node.wsw(
        &[
            &[
                "service",
                "create",
                "--name",
                "echo",
                "-p",
                &shared_flag,
                "-p",
                &own_flag,
            ],
            &mounts[..],
            &echo,
        ]
        .concat(),
    )
    .ok();
    for port in [datagrams, own_datagrams] {
        until("the datagram to come back", || {
            match echoed(port, "to and fro")? {
                text if text == "to and fro" => Ok(()),
                text => Err(text),
            }
        });
    }
    let shown = node
        .wsw(&["service", "ls", "--format", "{{.Name}} {{.Ports}}"])
        .ok();
    assert!(
        shown.contains(&format!("*:{shared}->80/tcp"))
            && shown.contains(&format!("*:{datagrams}->5000/udp")),
        "{shown}"
    );
    node.wsw(&["service", "rm", "web", "echo"]).ok();
    until("the ports to be closed", || {
        match get(own, "/").or_else(|_| get(shared, "/")) {
            Ok(answer) => Err(format!("{answer:?}")),
            Err(_) => Ok(()),
        }
    });
    wait_gone(&node);
}

/// Connects to an echo server and returns everything it sends back, with the client's address.
pub fn heard(to: SocketAddr, says: &[u8]) -> Result<(Vec<u8>, SocketAddr), String> {
    let mut stream = connect_from(CLIENT, to).map_err(|error| error.to_string())?;
    stream
        .set_read_timeout(Some(WAIT_TIMEOUT))
        .map_err(|error| error.to_string())?;
    let client = stream.local_addr().map_err(|error| error.to_string())?;
    stream
        .write_all(says)
        .and_then(|()| stream.shutdown(Shutdown::Write))
        .map_err(|error| error.to_string())?;
    let mut heard = Vec::new();
    stream
        .read_to_end(&mut heard)
        .map_err(|error| error.to_string())?;
    if heard.len() < says.len() {
        Err(format!("{heard:?}"))
    } else {
        Ok((heard, client))
    }
}

/// Checks for a PROXY protocol header, version 2, for TCP over IPv4 from this client.
pub fn is_header(heard: &[u8], client: SocketAddr) -> bool {
    let from = heard.starts_with(b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c")
        && heard.get(16..20) == Some(&CLIENT.octets());
    from && heard.get(24..26) == Some(&client.port().to_be_bytes())
}

#[test]
fn the_proxy_protocol_names_the_client() {
    require!(Root);
    let node = node_with_image();
    let [header, plain] = [free_tcp_port(), free_tcp_port()];
    let echo = [
        "eon01/infinite",
        "busybox",
        "nc",
        "-ll",
        "-p",
        "80",
        "-e",
        "cat",
    ];
    let label = ["--container-label", "wsw.ingress.proxy-protocol=v2"];
    for (name, port, label) in [("header", header, &label[..]), ("plain", plain, &[])] {
        node.line_with(
            &format!("service create --name {name} -p {port}:80"),
            &[label, &echo],
        )
        .ok();
    }
    let at = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let (bytes, client) = until("an echo with a header", || heard(at(header), b"hello"));
    assert!(is_header(&bytes, client), "{client}: {bytes:?}");
    assert_eq!(
        bytes[26..28],
        header.to_be_bytes(),
        "the port that it came to: {bytes:?}"
    );
    assert_eq!(&bytes[28..], b"hello");
    let (bytes, _) = until("a plain echo", || heard(at(plain), b"hello"));
    assert_eq!(bytes, b"hello");
    let message = node
        .line(
            "service create -d --name wrong --container-label \
             wsw.ingress.proxy-protocol=v1 eon01/infinite",
        )
        .failed();
    assert!(message.contains("wsw.ingress.proxy-protocol"), "{message}");
}

#[test]
fn containers_connect_with_their_nodes_address() {
    require!(Root);
    let net = Net::of(2);
    let mut node = net.node(0, &[]);
    node.wsw(&["swarm", "init"]).ok();
    node.wsw(&["load", "-i", &infinite(node.directory()).to_string_lossy()])
        .ok();
    // Server on another host without a route to the containers' addresses. It logs the address of
    // each client.
    let (there, port) = (net.hosts[1].v4, free_tcp_port());
    std::fs::write(node.directory().join("index.html"), "from outside\n")
        .expect("the directory is writable");
    let mut command = net.hosts[1].enter();
    command
        .args([
            "busybox",
            "httpd",
            "-f",
            "-v",
            "-p",
            &format!("{there}:{port}"),
            "-h",
        ])
        .arg(node.directory());
    let server = Follow::start(&mut command);
    let url = format!("http://{there}:{port}/index.html");
    // The server may not listen yet.
    let script = format!("until wget -q -O - {url}; do sleep 0.1; done");
    let ask = |node: &Node, name: &str| {
        node.wsw(&[
            "service",
            "create",
            "-d",
            "--restart-condition",
            "none",
            "--name",
            name,
            "eon01/infinite",
            "sh",
            "-c",
            &script,
        ])
        .ok();
        node.wait_task(name, "complete");
        assert_eq!(
            node.wsw(&["service", "logs", "--raw", name]).ok(),
            "from outside\n"
        );
        let line = server.line("the request", |line| line.contains("response:200"));
        assert!(
            line.contains(&format!("{}]", net.hosts[0].v4))
                || line.contains(&format!("{}:", net.hosts[0].v4)),
            "{line}"
        );
    };
    ask(&node, "first");
    // Stopping the daemon removes bridge and rules; the next start creates them again.
    node.wsw(&["service", "rm", "first"]).ok();
    wait_gone(&node);
    let rules = || run(net.hosts[0].enter().args(["nft", "list", "tables"])).ok();
    assert!(rules().contains("table inet wsw_"), "{}", rules());
    assert_eq!(node.terminate(), Some(0));
    assert_eq!(rules(), "", "the rules went with the daemon");
    node.restart();
    ask(&node, "second");
    // Published ports are reachable from other hosts.
    let port = free_tcp_port();
    let web = ["eon01/infinite", "httpd", "-f", "-p", "80", "-h", "/www"];
    node.line_with(
        &format!("service create --name web -p {port}:80"),
        &[&web[..]],
    )
    .ok();
    let url = format!("http://{}:{port}/index.html", net.hosts[0].v4);
    until("an answer to another machine", || {
        match run(net.hosts[1]
            .enter()
            .args(["busybox", "wget", "-q", "-O", "-", &url]))
        {
            run if run.code == 0 && run.out == "hello from a container\n" => Ok(()),
            run => Err(run.to_string()),
        }
    });
}

#[test]
fn network_leftovers_are_removed_after_a_crash() {
    require!(Root);
    let mut node = node_with_image();
    node.line("service create --name box --replicas 4 --restart-delay 10ms eon01/infinite")
        .ok();
    let before: BTreeSet<_> = node.running("box").into_keys().collect();
    assert_eq!(network(&node).len(), 4);
    node.kill();
    // Simulates a crash while tasks are created or removed: one task has only its network left,
    // another one only the shim's record.
    for pid in shims_of_killed(&node)
        .into_iter()
        .chain(contained(node.data_root()))
    {
        kill(pid, Signal::KILL);
    }
    let lost = before.iter().next().expect("there are four");
    std::fs::remove_file(
        node.directory()
            .join("e/oci/b")
            .join(lost)
            .join("record.json"),
    )
    .expect("it exists");
    node.restart();
    until("four other tasks", || {
        let now: BTreeSet<_> = node.running("box").into_keys().collect();
        if now.len() == 4 && now.is_disjoint(&before) {
            Ok(())
        } else {
            Err(format!("{now:?}"))
        }
    });
    until("a link and a namespace for each, and no more", || {
        let named = std::fs::read_dir(node.directory().join("e/oci/n"))
            .expect("it exists")
            .count();
        match (network(&node).len(), named) {
            (4, 4) => Ok(()),
            found => Err(format!("{found:?}")),
        }
    });
    node.wsw(&["service", "rm", "box"]).ok();
    wait_gone(&node);
    assert_eq!(network(&node).len(), 0);
}

/// Shims of a node whose daemon is not running.
fn shims_of_killed(node: &Node) -> Vec<i32> {
    let is_shim = |pid: &i32| {
        std::fs::read(format!("/proc/{pid}/cmdline"))
            .is_ok_and(|line| String::from_utf8_lossy(&line).contains("containerd-shim"))
    };
    crate::harness::processes_below(node.directory())
        .into_iter()
        .filter(is_shim)
        .collect()
}

#[test]
fn bridge_without_ipv6_gives_no_link_local_address() {
    require!(Root);
    let node = node_with_image();
    let image = crate::harness::containers::INFINITE;
    let shown = node
        .line(&format!("run --rm {image} busybox ip address show eth0"))
        .ok();
    assert!(
        shown.contains("inet ") && !shown.contains("inet6"),
        "{shown}"
    );
}
