//! Plain networks, whose packets the kernel carries between two nodes.

use super::*;
use crate::kernel::netlink::Pair;
use crate::overlay::fixture::{OTHER, plain as plain_network};
use crate::overlay::plain;
use std::os::fd::AsFd;

/// Connects two nodes by a wire with 192.0.2.1 and 192.0.2.2, and makes their devices for plain
/// networks. Returns the namespaces that have the ends of the wire.
fn wire(nodes: [&Node; 2]) -> [PathBuf; 2] {
    let paths = nodes.map(|node| node.directory.path().join("node"));
    let sockets = [&paths[0], &paths[1]].map(|path| namespaces::make(path).unwrap());
    let far = std::fs::File::open(&paths[1]).unwrap();
    let pair = Pair {
        name: "wire",
        bridge: None,
        inside: "wire",
        namespace: far.as_fd(),
        mac: [2, 0, 0, 0, 0, 2],
        mtu: None,
    };
    sockets[0].add_pair(&pair).unwrap();
    for (at, last) in [(0, 1), (1, 2)] {
        let link = sockets[at].index("wire").unwrap().unwrap();
        let address = Ipv4Addr::new(192, 0, 2, last);
        sockets[at].add_address(link, address, 24).unwrap();
        sockets[at].up(link).unwrap();
        let router = nodes[at].router();
        namespaces::enter(&paths[at], move || plain::open(&router)).unwrap();
    }
    paths
}

/// Two connected nodes. Network 10.0.1.0/24 is plain, with task 3 on the first node and task 4, the
/// only serving one, on the second. Returns their containers and the namespaces of the wire, too.
fn plain_nodes() -> ([Node; 2], [PathBuf; 2], [PathBuf; 2]) {
    let mut nodes = [Node::new(), Node::new()];
    nodes[1].nodes = Nodes {
        own: Some(OTHER),
        addresses: [(OWN, IpAddr::from([192, 0, 2, 1]))].into(),
        has_device: true,
    };
    let wires = wire([&nodes[0], &nodes[1]]);
    let network = plain_network(1);
    let client = nodes[0].connect(3, &network, host(3));
    let server = nodes[1].connect(4, &network, host(4));
    let silent = TaskRow {
        serving: false,
        ..own(3, host(3))
    };
    for node in &mut nodes {
        node.networks = vec![network.clone()];
        node.serve(vec![silent.clone(), task(4, 3, "10.0.1.4")]);
    }
    (nodes, [client, server], wires)
}

#[test]
fn plain_networks_connect_nodes_by_the_kernel() {
    require_router!();
    let (mut nodes, [client, server], _) = plain_nodes();
    answer(&server, 4);
    for target in [host(4), VIP] {
        assert_eq!(ask(&client, target).unwrap(), "4 10.0.1.3");
    }
    let listener = namespaces::enter(&server, || TcpListener::bind("0.0.0.0:81")).unwrap();
    let mut sending = connect(&client, host(4), 81).unwrap();
    let (mut receiving, _) = listener.accept().unwrap();
    receiving.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let sender = std::thread::spawn(move || sending.write_all(&[7; 1 << 20]));
    let mut received = Vec::new();
    receiving.read_to_end(&mut received).unwrap();
    assert_eq!(received.len(), 1 << 20, "full packets pass");
    sender.join().unwrap().unwrap();
    nodes[0].serve(Vec::new());
    assert_refused(ask(&client, host(4)));
}

/// UDP datagram to port 53 of a container, as the kernel sends it to another node.
fn plain_packet(from: Ipv4Addr, to: Ipv4Addr, content: u8) -> Vec<u8> {
    let mut header = vec![0x45, 0, 0, 29, 0, 0, 0, 0, 64, 17, 0, 0];
    header.extend(from.octets());
    header.extend(to.octets());
    let words = header
        .chunks(2)
        .map(|word| u32::from(u16::from_be_bytes([word[0], word[1]])));
    let checksum = u16::try_from(0xffff - words.sum::<u32>() % 0xffff).unwrap();
    header[10..12].copy_from_slice(&checksum.to_be_bytes());
    // Flags: the packet has a network number and a protocol, which is IPv4.
    let vxlan = [0x0c, 0, 0, 1, 0, 0x10, 0x01, 0];
    let udp = [0, 99, 0, 53, 0, 9, 0, 0, content];
    [vxlan.as_slice(), &header, &udp].concat()
}

#[test]
fn plain_packets_need_a_known_sender() {
    require_router!();
    let (_nodes, [client, _], [_, wire]) = plain_nodes();
    let receiver = namespaces::enter(&client, || UdpSocket::bind("0.0.0.0:53")).unwrap();
    receiver.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    let sender = namespaces::enter(&wire, || UdpSocket::bind("0.0.0.0:0")).unwrap();
    let unknown_senders = [host(9), host(3), Ipv4Addr::new(10, 0, 2, 4)];
    // Packets of one wire keep their order.
    for (from, content) in unknown_senders
        .map(|from| (from, 0))
        .into_iter()
        .chain([(host(4), 1)])
    {
        let packet = plain_packet(from, host(3), content);
        sender.send_to(&packet, "192.0.2.1:4790").unwrap();
    }
    let mut received = [0; 8];
    let (length, from) = receiver.recv_from(&mut received).unwrap();
    assert_eq!((length, received[0]), (1, 1));
    assert_eq!(from.ip(), IpAddr::from(host(4)));
}
