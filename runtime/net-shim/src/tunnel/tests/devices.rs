//! TCP between two TUN devices. Devices and ports are in network namespaces of the test's own.

use super::super::Transport;
use super::{OTHER, OWN, receive_keys, send_keys, shared};
use rustix::net::{AddressFamily, SocketType};
use std::fs::File;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};
use std::process::Command;
use std::thread;
use wsw_api::id::NodeId;
use wsw_test_support::prerequisites::Prerequisite;
use wsw_test_support::require;

/// Bytes of each transfer.
const LENGTH: usize = 48 << 20;

/// Runs a function on a thread in a new network namespace. Sockets and devices that it makes stay
/// there.
#[allow(
    unsafe_code,
    reason = "rustix marks unshare as unsafe for the sake of shared descriptors"
)]
fn in_new_namespace<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> T {
    let thread = thread::spawn(|| {
        // SAFETY: only the network namespace of this one thread changes.
        unsafe { rustix::thread::unshare_unsafe(rustix::thread::UnshareFlags::NEWNET) }.unwrap();
        run()
    });
    thread.join().unwrap()
}

fn ip(line: &str) {
    let status = Command::new("ip").args(line.split(' ')).status();
    assert!(status.unwrap().success(), "ip {line}");
}

/// Creates a TUN device like the daemon does, with addresses of a task.
#[allow(unsafe_code, reason = "TUN devices have no safe interface")]
fn device(task: u8) -> OwnedFd {
    let file = File::options().read(true).write(true).open("/dev/net/tun");
    let file = file.unwrap();
    // SAFETY: all zeroes are a valid request.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, from) in request.ifr_name.iter_mut().zip(b"t0") {
        *to = *from as libc::c_char;
    }
    let flags = libc::IFF_TUN | libc::IFF_NO_PI | libc::IFF_VNET_HDR;
    request.ifr_ifru.ifru_flags = flags as libc::c_short;
    // SAFETY: the request is valid and outlives the call.
    let created = unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &raw mut request) };
    assert_eq!(created, 0, "{}", std::io::Error::last_os_error());
    let offloads = libc::TUN_F_CSUM | libc::TUN_F_TSO4 | libc::TUN_F_TSO6;
    // SAFETY: this request takes a number.
    let set = unsafe {
        libc::ioctl(
            file.as_raw_fd(),
            libc::TUNSETOFFLOAD,
            libc::c_ulong::from(offloads),
        )
    };
    assert_eq!(set, 0, "{}", std::io::Error::last_os_error());
    rustix::io::ioctl_fionbio(&file, true).unwrap();
    ip("link set t0 mtu 1400 up");
    ip(&format!("addr add 10.0.1.{task}/24 dev t0"));
    ip(&format!("addr add fd00:1::a00:10{task}/96 dev t0 nodad"));
    file.into()
}

fn carry(
    node: NodeId,
    peer: NodeId,
    device: OwnedFd,
    port: UdpSocket,
    to: SocketAddr,
) -> Transport {
    let transport = Transport::start(node, device, port.into(), shared(), None).unwrap();
    let [in_secret, out_secret] = if node == OWN { [1, 2] } else { [2, 1] };
    transport.receive(receive_keys(peer, in_secret)).unwrap();
    transport.send(send_keys(peer, to, out_secret)).unwrap();
    transport
}

fn pattern(from: usize, bytes: &mut [u8]) {
    for (at, byte) in bytes.iter_mut().enumerate() {
        let position = from + at;
        *byte = (position ^ (position >> 9)) as u8;
    }
}

/// Sends and compares the pattern in both directions, one after the other.
fn transfer(mut client: TcpStream, listener: &TcpListener) {
    thread::scope(|scope| {
        scope.spawn(|| {
            let (mut server, _) = listener.accept().unwrap();
            read_all(&mut server);
            write_all(&mut server);
        });
        write_all(&mut client);
        read_all(&mut client);
    });
}

fn write_all(stream: &mut TcpStream) {
    let mut buffer = vec![0; 256 << 10];
    for from in (0..LENGTH).step_by(buffer.len()) {
        pattern(from, &mut buffer);
        stream.write_all(&buffer).unwrap();
    }
}

fn read_all(stream: &mut TcpStream) {
    let [mut buffer, mut expected] = [vec![0; 256 << 10], vec![0; 256 << 10]];
    for from in (0..LENGTH).step_by(buffer.len()) {
        stream.read_exact(&mut buffer).unwrap();
        pattern(from, &mut expected);
        assert!(buffer == expected, "wrong bytes behind {from}");
    }
}

#[test]
fn large_transfers_pass_between_devices() {
    require!(Prerequisite::Root, Prerequisite::Program("ip"), tun());
    exchange(1_500);
}

#[test]
fn transfers_pass_a_wire_that_got_narrower() {
    require!(Prerequisite::Root, Prerequisite::Program("ip"), tun());
    exchange(1_300);
}

fn tun() -> Prerequisite<'static> {
    Prerequisite::Feature("tun", File::open("/dev/net/tun").is_ok())
}

/// Transfers over IPv4 and IPv6. `wire` is the packet size between the nodes, whose keys say that it is
/// 1,500 bytes.
fn exchange(wire: u16) {
    let [own_port, other_port] = in_new_namespace(move || {
        ip(&format!("link set lo mtu {wire} up"));
        [0; 2].map(|_| UdpSocket::bind("127.0.0.1:0").unwrap())
    });
    let (own_device, clients) = in_new_namespace(|| {
        let device = device(3);
        let clients = [AddressFamily::INET, AddressFamily::INET6]
            .map(|family| rustix::net::socket(family, SocketType::STREAM, None).unwrap());
        (device, clients)
    });
    let (other_device, listeners) = in_new_namespace(|| {
        let device = device(4);
        let listeners = ["10.0.1.4:80", "[fd00:1::a00:104]:80"]
            .map(|address| TcpListener::bind(address).unwrap());
        (device, listeners)
    });
    let [own_addr, other_addr] = [&own_port, &other_port].map(|port| port.local_addr().unwrap());
    let own = carry(OWN, OTHER, own_device, own_port, other_addr);
    let other = carry(OTHER, OWN, other_device, other_port, own_addr);
    for (client, listener) in clients.into_iter().zip(&listeners) {
        rustix::net::connect(&client, &listener.local_addr().unwrap()).unwrap();
        transfer(client.into(), listener);
    }
    let counters = own.state.shared.counters.read();
    assert!(counters.frames_received as usize > 2 * LENGTH / 1_400);
    assert_eq!(
        (counters.frames_rejected, counters.packets_rejected),
        (0, 0)
    );
    drop(other);
}
