//! Tests of the kernel's part in network namespaces of their own: containers that reach each other,
//! VIPs, isolation, and what happens to connections of tasks that end.

use super::attachments::{Attachments, NetworkInterface};
use super::changes::Changes;
use super::fixture::{OWN, network, nodes, numbered, service, task, task_id};
use super::plain::Nodes;
use super::rules::{Containers, Rules};
use super::{dns, interfaces, namespace, streams, sync};
use crate::kernel::conntrack::RetiredFlows;
use crate::kernel::namespace as namespaces;
use crate::kernel::netlink::{Route, Socket, Way};
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use wsw_api::network::ipv6_of;
use wsw_api::overlay::shim::{RESOLVER, RESOLVER_PORT};
use wsw_api::overlay::{NetworkRow, Table, TableChange, TaskRow};
use wsw_test_support::prerequisites::Prerequisite::{Path as File, Program, Root};
use wsw_test_support::require;

const VIP: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 2);
const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 1);
/// IPv6 range of the network in some tests.
const RANGE: &str = "fd00:1::/64";
/// Time limit of each socket operation; all of them end at once unless something is wrong.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A node with containers.
struct Node {
    directory: tempfile::TempDir,
    networks: Vec<Arc<NetworkRow>>,
    table: Table,
    containers: Containers,
    nodes: Nodes,
    rules: Rules,
}

impl Drop for Node {
    fn drop(&mut self) {
        for entry in std::fs::read_dir(self.directory.path()).unwrap().flatten() {
            let _ = namespaces::remove(&entry.path());
        }
    }
}

impl Node {
    /// A node with network 10.0.1.0/24 and service 3.
    fn new() -> Self {
        let node = Self {
            directory: tempfile::tempdir().unwrap(),
            networks: vec![network(), numbered(2)],
            table: Table::default(),
            containers: Containers::new(),
            nodes: nodes(),
            rules: Rules::default(),
        };
        namespace::prepare_router(&node.router()).unwrap();
        node
    }

    /// A node whose only network has the range [`RANGE`], too.
    fn with_ipv6() -> (Self, Arc<NetworkRow>) {
        let mut node = Self::new();
        let network = Arc::new(NetworkRow {
            ipv6: RANGE.parse().ok(),
            ..NetworkRow::clone(&network())
        });
        node.networks = vec![network.clone()];
        (node, network)
    }

    fn router(&self) -> PathBuf {
        self.directory.path().join("router")
    }

    /// Connects a container that runs a task of service 3.
    fn connect(&mut self, number: u8, network: &Arc<NetworkRow>, address: Ipv4Addr) -> PathBuf {
        let path = self.directory.path().join(format!("c{number}"));
        let inside = namespaces::make(&path).unwrap();
        inside.up(1).unwrap();
        let attachments = Attachments {
            networks: vec![NetworkInterface {
                network: network.clone(),
                address,
                number: None,
            }],
            ..Attachments::default()
        };
        let id = task_id(number);
        interfaces::connect(&self.router(), id, &attachments, &inside, &path).unwrap();
        self.containers.insert(id, Arc::new(attachments));
        path
    }

    /// Replaces the table's tasks and writes the rules.
    fn serve(&mut self, tasks: Vec<TaskRow>) {
        self.apply(TableChange {
            complete: true,
            networks: self.networks.clone(),
            services: vec![service(3, &VIP.to_string())],
            tasks,
            ..TableChange::default()
        });
    }

    fn apply(&mut self, change: TableChange) {
        let mut changes = Changes::default();
        changes.note(&self.table, &change);
        self.table.apply(&change);
        let mut update = self
            .rules
            .update(&self.table, &self.containers, &self.nodes, &changes);
        let retired = RetiredFlows::Only(std::mem::take(&mut update.retired));
        let written = namespaces::enter(&self.router(), move || sync::write(&update, &retired));
        written.unwrap();
    }
}

fn own(number: u8, address: Ipv4Addr) -> TaskRow {
    TaskRow {
        node: OWN,
        ..task(number, 3, &address.to_string())
    }
}

/// The IPv6 address that belongs to an IPv4 address.
fn six(address: Ipv4Addr) -> IpAddr {
    ipv6_of(&RANGE.parse().unwrap(), address).unwrap().into()
}

fn host(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 1, last)
}

/// Answers each connection to port 80 with `name` and the client's address.
fn answer(container: &Path, name: u8) {
    let listener = namespaces::enter(container, || TcpListener::bind("0.0.0.0:80")).unwrap();
    std::thread::spawn(move || {
        while let Ok((mut connection, client)) = listener.accept() {
            let _ = write!(connection, "{name} {}", client.ip());
        }
    });
}

fn connect(from: &Path, to: Ipv4Addr, port: u16) -> io::Result<TcpStream> {
    let stream = namespaces::enter(from, move || {
        TcpStream::connect_timeout(&SocketAddr::from((to, port)), TEST_TIMEOUT)
    })?;
    stream.set_read_timeout(Some(TEST_TIMEOUT))?;
    Ok(stream)
}

fn ask(from: &Path, to: Ipv4Addr) -> io::Result<String> {
    let mut answer = String::new();
    connect(from, to, 80)?.read_to_string(&mut answer)?;
    Ok(answer)
}

#[track_caller]
fn assert_refused(result: io::Result<String>) {
    assert_eq!(result.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
}

macro_rules! require_router {
    () => {
        let tun = File("/dev/net/tun".into(), "modprobe tun");
        require!(Root, Program("nft"), tun);
    };
}

mod large;
mod sleeping;
mod vxlan;

#[test]
fn vips_lead_to_all_serving_tasks() {
    require_router!();
    let mut node = Node::new();
    let first = node.connect(3, &network(), host(3));
    let second = node.connect(4, &network(), host(4));
    node.serve(vec![own(3, host(3)), own(4, host(4))]);
    answer(&first, 3);
    answer(&second, 4);
    assert_eq!(ask(&first, host(4)).unwrap(), "4 10.0.1.3");
    // A task that reaches itself sees the gateway, others see the client.
    let to_itself = format!("3 {GATEWAY}");
    for wanted in [to_itself.as_str(), "4 10.0.1.3"] {
        let mut answers = (0..200).map(|_| ask(&first, VIP).unwrap());
        assert!(answers.any(|answer| answer == wanted), "{wanted}");
    }
    let mut stopping = own(3, host(3));
    stopping.serving = false;
    node.serve(vec![stopping, own(4, host(4))]);
    assert!((0..20).all(|_| ask(&first, VIP).unwrap() == "4 10.0.1.3"));
    assert_eq!(ask(&second, host(3)).unwrap(), "3 10.0.1.4");
}

#[test]
fn networks_with_a_range_have_ipv6() {
    require_router!();
    let (mut node, network) = Node::with_ipv6();
    let client = node.connect(3, &network, host(3));
    let server = node.connect(4, &network, host(4));
    node.serve(vec![own(4, host(4))]);
    let listener = namespaces::enter(&server, || TcpListener::bind("[::]:80")).unwrap();
    for (namespace, source) in [(client, host(3)), (node.router(), GATEWAY)] {
        for address in [host(4), VIP] {
            let target = SocketAddr::new(six(address), 80);
            let connected = move || TcpStream::connect_timeout(&target, TEST_TIMEOUT);
            let _open = namespaces::enter(&namespace, connected).unwrap();
            let (_, from) = listener.accept().unwrap();
            assert_eq!(from.ip(), six(source));
        }
    }
}

#[test]
fn the_router_takes_no_ipv6_from_a_network_without_a_range() {
    require_router!();
    let links_with_ipv6 = |node: &Node| {
        let counted = namespaces::enter(&node.router(), || {
            let links = std::fs::read_dir("/proc/sys/net/ipv6/conf")?.flatten();
            let switches = links.map(|link| std::fs::read(link.path().join("disable_ipv6")));
            Ok(switches.flatten().filter(|it| it == b"0\n").count())
        });
        counted.unwrap()
    };
    let (mut node, with_range) = Node::with_ipv6();
    node.connect(3, &with_range, host(3));
    let before = links_with_ipv6(&node);
    node.connect(4, &network(), host(4));
    assert_eq!(links_with_ipv6(&node), before);
    node.connect(5, &with_range, host(5));
    assert_eq!(links_with_ipv6(&node), before + 1);
}

#[test]
fn false_ipv6_sources_are_dropped() {
    require_router!();
    let (mut node, network) = Node::with_ipv6();
    let client = node.connect(3, &network, host(3));
    let server = node.connect(4, &network, host(4));
    node.serve(vec![own(3, host(3)), own(4, host(4))]);
    let receiver = namespaces::enter(&server, || UdpSocket::bind("[::]:80")).unwrap();
    receiver.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    // The second datagram proves that the first one is not on its way.
    for source in [host(9), host(3)] {
        let send = move || -> io::Result<()> {
            let links = Socket::open()?;
            if let (Some(index), IpAddr::V6(address)) = (links.index("eth0")?, six(source)) {
                links.add_address6(index, address, 128)?;
            }
            let socket = UdpSocket::bind((six(source), 0))?;
            socket.send_to(b"x", (six(host(4)), 80)).map(drop)
        };
        namespaces::enter(&client, send).unwrap();
    }
    let (_, from) = receiver.recv_from(&mut [0; 8]).unwrap();
    assert_eq!(from.ip(), six(host(3)));
}

#[test]
fn unused_addresses_refuse_at_once() {
    require_router!();
    let mut node = Node::new();
    let client = node.connect(3, &network(), host(3));
    node.serve(Vec::new());
    assert_refused(ask(&client, VIP));
    assert_refused(ask(&client, host(9)));
}

#[test]
fn nothing_is_refused_while_the_links_are_missing() {
    require_router!();
    let mut node = Node::new();
    let client = node.connect(3, &network(), host(3));
    let server = node.connect(4, &network(), host(4));
    node.serve(vec![own(3, host(3)), own(4, host(4))]);
    answer(&server, 4);

    // What a packet may find while the table is replaced.
    let flush = || crate::kernel::program::nft("flush set ip wsw links").map_err(io::Error::other);
    namespaces::enter(&node.router(), flush).unwrap();
    let (target, limit) = (SocketAddr::from((VIP, 80)), TEST_TIMEOUT / 100);
    let connected = namespaces::enter(&client, move || TcpStream::connect_timeout(&target, limit));
    assert_eq!(connected.unwrap_err().kind(), io::ErrorKind::TimedOut);
}

#[test]
fn networks_cannot_reach_each_other() {
    require_router!();
    let mut node = Node::new();
    let server = node.connect(3, &network(), host(3));
    let outsider = node.connect(5, &numbered(2), Ipv4Addr::new(10, 0, 2, 5));
    node.serve(vec![own(3, host(3))]);
    answer(&server, 3);
    let route = || -> io::Result<()> {
        let socket = Socket::open()?;
        let link = socket.index("eth0")?.unwrap();
        socket.put_route(&Route {
            destination: host(0).into(),
            prefix: 24,
            link,
            way: Way::Gateway(IpAddr::from([10, 0, 2, 1])),
        })
    };
    namespaces::enter(&outsider, route).unwrap();
    assert_refused(ask(&outsider, host(3)));
    assert_refused(ask(&outsider, VIP));
}

#[test]
fn open_connections_end_with_their_task() {
    require_router!();
    let mut node = Node::new();
    let client = node.connect(3, &network(), host(3));
    let server = node.connect(4, &network(), host(4));
    node.serve(vec![own(4, host(4))]);
    let listener = namespaces::enter(&server, || TcpListener::bind("0.0.0.0:80")).unwrap();
    let mut open = connect(&client, VIP, 80).unwrap();
    let _accepted = listener.accept().unwrap();
    namespaces::enter(&node.router(), || interfaces::remove(task_id(4))).unwrap();
    node.containers.remove(&task_id(4));
    node.serve(Vec::new());
    open.write_all(b"x").unwrap();
    let error = open.read(&mut [0; 1]).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
}

#[test]
fn udp_flows_move_to_another_task() {
    require_router!();
    let (mut node, network) = Node::with_ipv6();
    let client = node.connect(5, &network, host(5));
    let servers = [3, 4].map(|number| {
        let path = node.connect(number, &network, host(number));
        let socket = namespaces::enter(&path, || UdpSocket::bind("[::]:53")).unwrap();
        socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        socket
    });
    for (own_address, vip) in [("0.0.0.0:0", VIP.into()), ("[::]:0", six(VIP))] {
        let flow = namespaces::enter(&client, move || {
            let socket = UdpSocket::bind(own_address)?;
            socket.connect((vip, 53))?;
            Ok(socket)
        });
        let flow = flow.unwrap();
        for (server, number) in servers.iter().zip([3, 4]) {
            node.serve(vec![own(number, host(number))]);
            flow.send(&[number]).unwrap();
            let mut received = [0; 8];
            assert_eq!(server.recv(&mut received).unwrap(), 1);
            assert_eq!(received[0], number);
        }
    }
}

#[test]
fn connections_to_wasm_tasks_reach_the_daemon() {
    require_router!();
    let (mut node, network) = Node::with_ipv6();
    let client = node.connect(3, &network, host(3));
    node.serve(vec![own(7, host(7))]);
    let listeners = namespaces::enter(&node.router(), streams::listeners).unwrap();
    let addresses = [
        [host(7), VIP, host(3)].map(IpAddr::V4),
        [host(7), VIP, host(3)].map(six),
    ];
    for (listener, [task, vip, source]) in listeners.iter().zip(addresses) {
        listener.set_nonblocking(false).unwrap();
        for target in [task, vip] {
            let target = SocketAddr::new(target, 1_234);
            let connected = move || TcpStream::connect_timeout(&target, TEST_TIMEOUT);
            let _open = namespaces::enter(&client, connected).unwrap();
            let (accepted, from) = listener.accept().unwrap();
            assert_eq!(accepted.local_addr().unwrap(), SocketAddr::new(task, 1_234));
            assert_eq!(from.ip(), source);
        }
    }
    node.serve(Vec::new());
    assert_refused(ask(&client, host(7)));
}

#[test]
fn containers_may_use_the_name_servers_port() {
    require_router!();
    let mut node = Node::new();
    let container = node.connect(3, &network(), host(3));
    let sockets = dns::open(&container, Vec::new()).unwrap();
    let service = UdpSocket::from(sockets.into_iter().next().unwrap());
    service.set_nonblocking(false).unwrap();
    service.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    assert_eq!(
        service.local_addr().unwrap(),
        SocketAddr::new(RESOLVER, RESOLVER_PORT)
    );
    let (_own, asking) = namespaces::enter(&container, || {
        let own = UdpSocket::bind("0.0.0.0:53")?;
        let asking = UdpSocket::bind("0.0.0.0:0")?;
        asking.connect((RESOLVER, 53))?;
        Ok((own, asking))
    })
    .unwrap();
    asking.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    asking.send(b"question").unwrap();
    let mut received = [0; 16];
    let (length, client) = service.recv_from(&mut received).unwrap();
    service.send_to(&received[..length], client).unwrap();
    // A connected socket takes answers from port 53 only.
    assert_eq!(asking.recv(&mut received).unwrap(), length);
}

#[test]
fn making_the_router_again_keeps_it() {
    require_router!();
    let mut node = Node::new();
    let client = node.connect(3, &network(), host(3));
    let server = node.connect(4, &network(), host(4));
    node.serve(vec![own(4, host(4))]);
    answer(&server, 4);
    namespace::prepare_router(&node.router()).unwrap();
    assert_eq!(ask(&client, VIP).unwrap(), "4 10.0.1.3");
}
