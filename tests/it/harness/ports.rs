//! Free ports.
//!
//! Invariant: no two tests get the same port while both run, whether they are threads of one process,
//! processes of one run, or parts of different runs. So a port stays free until its test uses it.

use parking_lot::Mutex;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Below the kernel's ephemeral range, so that no outgoing connection takes one of them, and below
/// those that a swarm chooses for its services.
const PORTS: Range<u16> = 20_000..30_000;
/// Number of ports that a process reserves at a time.
const BLOCK: u16 = 100;

/// Reserves a block of ports until this process exits, by binding an abstract socket with its name.
fn reserve() -> Range<u16> {
    let blocks = PORTS.step_by(BLOCK.into());
    let count = blocks.len();
    // Tests that follow each other mostly get different blocks.
    let candidates = blocks.cycle().skip(std::process::id() as usize % count);
    let reserved = candidates.take(count).find_map(|first| {
        let name = SocketAddr::from_abstract_name(format!("wsw-test-ports-{first}")).ok()?;
        std::mem::forget(UnixDatagram::bind_addr(&name).ok()?);
        Some(first..first + BLOCK)
    });
    reserved.expect("some block of ports is not reserved")
}

fn next_port() -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock();
    if unused.is_empty() {
        *unused = reserve();
    }
    unused.next().expect("a block is not empty")
}

/// Free TCP port. The check does without `SO_REUSEADDR`, as some servers do: they cannot bind a port
/// on which an earlier test has left connections in `TIME_WAIT`.
pub fn free_tcp_port() -> u16 {
    let can_bind = |port: &u16| {
        let socket = socket_with(
            AddressFamily::INET,
            SocketType::STREAM,
            SocketFlags::CLOEXEC,
            None,
        );
        let address = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, *port);
        bind(socket.expect("there is a socket"), &address).is_ok()
    };
    std::iter::repeat_with(next_port)
        .find(can_bind)
        .expect("some port is free")
}

/// Free UDP port.
pub fn free_udp_port() -> u16 {
    std::iter::repeat_with(next_port)
        .find(|port| UdpSocket::bind(("0.0.0.0", *port)).is_ok())
        .expect("some port is free")
}
