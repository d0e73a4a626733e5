//! Both threads of a node, with a socket pair as device, against another node's tunnel packets.

use super::super::Transport;
use super::super::codec::{self, OVERHEAD, Sealer};
use super::super::offload;
use super::{OTHER, OWN, receive_keys, send_keys, shared, until};
use crate::shared::Shared;
use crate::tests::{device, task_row};
use rustix::net::{RecvFlags, recv, send};
use std::net::UdpSocket;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use wsw_api::overlay::TableChange;
use wsw_api::overlay::shim::Counters;
use wsw_api::overlay::tunnel::{Cipher, Secret};
use wsw_test_support::corrupt::{Input, Mutator, cases};

/// A node under test, and the other node's socket and keys.
struct Pair {
    transport: Transport,
    shared: Arc<Shared>,
    /// The other end of the device.
    device: OwnedFd,
    socket: UdpSocket,
    sealer: Sealer,
}

const INDEX: u8 = 8;

impl Pair {
    fn new() -> Self {
        let (device, end) = device();
        let port = UdpSocket::bind("127.0.0.1:0").unwrap();
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(super::TEST_TIMEOUT)).unwrap();
        socket.connect(port.local_addr().unwrap()).unwrap();
        let shared = shared();
        let transport = Transport::start(OWN, end, port.into(), Arc::clone(&shared), None).unwrap();
        transport.receive(receive_keys(OTHER, INDEX)).unwrap();
        let keys = send_keys(OTHER, socket.local_addr().unwrap(), 9);
        transport.send(keys).unwrap();
        Self {
            transport,
            shared,
            device,
            socket,
            sealer: sealer(INDEX, INDEX),
        }
    }

    fn counters(&self) -> Counters {
        self.shared.counters.read()
    }

    fn seal(&mut self, text: &[u8]) -> Vec<u8> {
        sealed(&mut self.sealer, text)
    }

    /// Next packet that the device gets, without its virtio header.
    fn delivered(&self) -> Vec<u8> {
        let mut packet = vec![0; 70_000];
        let mut length = 0;
        until(
            || match recv(&self.device, &mut packet, RecvFlags::empty()) {
                Ok((received, _)) => {
                    length = received;
                    true
                }
                Err(_) => false,
            },
        );
        packet[offload::LENGTH..length].to_vec()
    }

    fn is_idle(&self) -> bool {
        recv(&self.device, &mut [0; 9], RecvFlags::empty()).is_err()
    }
}

fn sealer(index: u8, secret: u8) -> Sealer {
    let secret = Secret::new([secret; 32]);
    Sealer::new(index.into(), Cipher::Aes128Gcm, &secret).unwrap()
}

fn sealed(sealer: &mut Sealer, text: &[u8]) -> Vec<u8> {
    let mut tunnel_packet = vec![0; text.len() + OVERHEAD];
    codec::text_mut(&mut tunnel_packet).copy_from_slice(text);
    sealer.seal(&mut tunnel_packet).unwrap();
    tunnel_packet
}

/// ICMP packet between tasks of network 1.
fn ping(source: u8, destination: u8, mark: u8) -> Vec<u8> {
    let mut packet = vec![0x45, 0, 0, 29, 0, 0, 0, 0, 64, 1, 0, 0];
    packet.extend([10, 0, 1, source, 10, 0, 1, destination]);
    packet.extend([8, 0, 0, 0, 0, 0, 0, 0, mark]);
    packet
}

fn whole(packet: &[u8]) -> Vec<u8> {
    [&[0], packet].concat()
}

#[test]
fn packets_pass_in_both_directions() {
    let mut pair = Pair::new();
    let request = pair.seal(&whole(&ping(4, 3, 1)));
    pair.socket.send(&request).unwrap();
    assert_eq!(pair.delivered(), ping(4, 3, 1));

    let answer = [&offload::COMPLETE, ping(3, 4, 2).as_slice()].concat();
    send(&pair.device, &answer, rustix::net::SendFlags::empty()).unwrap();
    let mut tunnel_packet = [0; 2_000];
    let length = pair.socket.recv(&mut tunnel_packet).unwrap();
    let header = codec::Header::parse(&tunnel_packet[..length]).unwrap();
    assert_eq!((header.index, header.counter), (9, 0));
    let mut opener = codec::Opener::new(Cipher::Aes128Gcm, &Secret::new([9; 32])).unwrap();
    let opened = opener.open(header, &mut tunnel_packet[..length]).unwrap();
    let text = &tunnel_packet[codec::HEADER..codec::HEADER + opened.length];
    assert_eq!(text, whole(&ping(3, 4, 2)));
    until(|| pair.counters().frames_sent == 1 && pair.counters().frames_received == 1);
    assert_eq!(pair.transport.tunnels(), [OTHER]);
}

#[test]
fn keys_stay_on_another_device() {
    let mut pair = Pair::new();
    let answer = [&offload::COMPLETE, ping(3, 4, 2).as_slice()].concat();
    let request = pair.seal(&whole(&ping(4, 3, 1)));
    pair.socket.send(&request).unwrap();
    assert_eq!(pair.delivered(), ping(4, 3, 1));
    let mut counters = Vec::new();
    for _ in 0..2 {
        send(&pair.device, &answer, rustix::net::SendFlags::empty()).unwrap();
        let mut tunnel_packet = [0; 2_000];
        let (length, _) = pair.socket.recv_from(&mut tunnel_packet).unwrap();
        counters.push(
            codec::Header::parse(&tunnel_packet[..length])
                .unwrap()
                .counter,
        );

        let (device, end) = device();
        let port = UdpSocket::bind("127.0.0.1:0").unwrap();
        pair.socket.connect(port.local_addr().unwrap()).unwrap();
        let shared = Arc::clone(&pair.shared);
        pair.transport =
            Transport::start(OWN, end, port.into(), shared, Some(&pair.transport)).unwrap();
        pair.device = device;
    }
    assert_eq!(counters, [0, 1]);
    // The replay window stays, too.
    pair.socket.send(&request).unwrap();
    until(|| pair.counters().frames_rejected == 1);
}

#[test]
fn failed_device_is_reported() {
    let mut pair = Pair::new();
    assert!(pair.transport.is_running());
    pair.device = device().0;
    until(|| !pair.transport.is_running());
}

#[test]
fn packets_without_a_way_are_dropped() {
    let pair = Pair::new();
    for destination in [2, 3, 5, 9] {
        let packet = [&offload::COMPLETE, ping(3, destination, 0).as_slice()].concat();
        send(&pair.device, &packet, rustix::net::SendFlags::empty()).unwrap();
    }
    until(|| pair.counters().packets_dropped == 4);
    assert_eq!(pair.counters().frames_sent, 0);
}

#[test]
fn tunnel_packets_of_untrusted_peers_are_rejected() {
    let mut pair = Pair::new();
    let text = whole(&ping(4, 3, 1));
    let valid = pair.seal(&text);
    let mut changed = valid.clone();
    changed[20] ^= 1;
    pair.socket.send(&changed).unwrap();
    pair.socket.send(&valid[..valid.len() - 1]).unwrap();
    pair.socket.send(&[1, 2, 3]).unwrap();
    // An index without keys, and other keys for a known index.
    let foreign = [sealer(77, INDEX), sealer(INDEX, 78)].map(|mut other| sealed(&mut other, &text));
    for tunnel_packet in &foreign {
        pair.socket.send(tunnel_packet).unwrap();
    }
    until(|| pair.counters().frames_rejected == 5);
    assert!(pair.is_idle());
    // The same tunnel packet arrives once, and not at all after its keys are gone.
    pair.socket.send(&valid).unwrap();
    assert_eq!(pair.delivered(), ping(4, 3, 1));
    pair.socket.send(&valid).unwrap();
    until(|| pair.counters().frames_rejected == 6);
    pair.transport.forget(OTHER);
    let late = pair.seal(&text);
    pair.socket.send(&late).unwrap();
    until(|| pair.counters().frames_rejected == 7);
    assert!(pair.is_idle() && pair.transport.tunnels().is_empty());
}

#[test]
fn nodes_cannot_use_addresses_of_others() {
    let mut pair = Pair::new();
    let packets = [
        whole(&ping(5, 3, 0)),
        whole(&ping(3, 3, 0)),
        whole(&ping(4, 5, 0)),
        whole(&ping(4, 3, 0)[..28]),
        vec![0x80],
    ];
    for text in &packets {
        let tunnel_packet = pair.seal(text);
        pair.socket.send(&tunnel_packet).unwrap();
    }
    until(|| pair.counters().packets_rejected == packets.len() as u64);
    assert!(pair.is_idle());
}

#[test]
fn changes_of_the_table_count_at_once() {
    let mut pair = Pair::new();
    let first = pair.seal(&whole(&ping(4, 3, 1)));
    pair.socket.send(&first).unwrap();
    assert_eq!(pair.delivered(), ping(4, 3, 1));
    let row = task_row(1, 1, 4, OTHER);
    let change = TableChange {
        removed_tasks: vec![(row.network, row.task)],
        ..TableChange::default()
    };
    pair.shared.table_mut().apply(&change);
    pair.transport.table_changed(&change);
    let second = pair.seal(&whole(&ping(4, 3, 2)));
    pair.socket.send(&second).unwrap();
    until(|| pair.counters().packets_rejected == 1);
    assert!(pair.is_idle());
}

#[test]
fn paths_follow_authentic_tunnel_packets_only() {
    let mut pair = Pair::new();
    let moved = UdpSocket::bind("127.0.0.1:0").unwrap();
    moved.set_read_timeout(Some(super::TEST_TIMEOUT)).unwrap();
    let port = pair.socket.peer_addr().unwrap();
    let request = pair.seal(&whole(&ping(4, 3, 1)));
    let mut forged = request.clone();
    forged[30] ^= 1;
    moved.send_to(&forged, port).unwrap();
    until(|| pair.counters().frames_rejected == 1);
    let answer = [&offload::COMPLETE, ping(3, 4, 2).as_slice()].concat();
    send(&pair.device, &answer, rustix::net::SendFlags::empty()).unwrap();
    assert!(pair.socket.recv(&mut [0; 2_000]).unwrap() > OVERHEAD);

    moved.send_to(&request, port).unwrap();
    assert_eq!(pair.delivered(), ping(4, 3, 1));
    until(|| pair.counters().frames_received == 1);
    send(&pair.device, &answer, rustix::net::SendFlags::empty()).unwrap();
    assert!(moved.recv(&mut [0; 2_000]).unwrap() > OVERHEAD);
}

#[test]
fn quic_packets_are_ignored() {
    let mut pair = Pair::new();
    pair.socket.send(&[0x40; 1_200]).unwrap();
    pair.socket.send(&[0xc0; 1_200]).unwrap();
    let last = pair.seal(&whole(&ping(4, 3, 1)));
    pair.socket.send(&last).unwrap();
    assert_eq!(pair.delivered(), ping(4, 3, 1));
    assert_eq!(pair.counters().frames_rejected, 0);
}

#[test]
fn corrupted_plaintexts_do_no_harm() {
    let mut pair = Pair::new();
    let mut tcp = ping(4, 3, 0)[..20].to_vec();
    tcp[2..4].copy_from_slice(&[0, 60]);
    tcp[9] = 6;
    tcp.extend([
        0, 80, 0, 80, 0, 0, 0, 1, 0, 0, 0, 1, 0x50, 0x10, 1, 1, 0, 0, 0, 0,
    ]);
    tcp.extend([7; 20]);
    let part = [&[2, 0, 0, 0, 1, 0, 0, 0, 90], ping(4, 3, 0).as_slice()].concat();
    let valid = [[&[1], tcp.as_slice()].concat(), whole(&ping(4, 3, 1)), part];
    let mut mutator = Mutator::new(4);
    for (number, sent) in cases(3_000).zip(1..) {
        let mut text = mutator.mutant(&valid[number % valid.len()]);
        text.truncate(1_400);
        let what = "tunnel::receive";
        let input = Input { what, bytes: &text };
        let tunnel_packet = pair.seal(input.bytes);
        pair.socket.send(&tunnel_packet).unwrap();
        // All of them are authentic, so none is lost or refused before its packet is read.
        until(|| pair.shared.counters.frames_received.load(Ordering::Relaxed) == sent);
        while !pair.is_idle() {}
    }
    let last = pair.seal(&whole(&ping(4, 3, 1)));
    pair.socket.send(&last).unwrap();
    assert_eq!(pair.delivered(), ping(4, 3, 1));
}
