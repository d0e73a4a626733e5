//! UDP port with two sockets: the endpoint's, and the one for tunnel packets of overlay networks, which
//! belongs to the net shim and outlives the daemon.
//!
//! Owns: how the endpoint's socket takes the port. The runtime opens the other one.
//! Invariants: both sockets have the same address, options and user, which the kernel demands. A
//! socket without `SO_REUSEPORT`, for example another daemon's, is refused. The kernel numbers the
//! sockets in the order in which they took the port, and moves the last one to the slot of one that
//! is closed; so the socket that comes second installs the BPF program that divides the datagrams.

use crate::error::Error;
use crate::transport;
use nix::libc;
use nix::sys::socket::{setsockopt, sockopt::AttachReusePortCbpf};
use socket2::{SockRef, Socket};
use std::io;
use std::net::{SocketAddr, UdpSocket};

/// Bit of the first byte that is set in each QUIC packet and in no tunnel packet.
pub(crate) const QUIC_BIT: u8 = 0x40;

/// Address of a listening endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListenAddr {
    pub addr: SocketAddr,
    /// The net shim of an earlier daemon process holds the port, and the endpoint joins it.
    pub is_held: bool,
}

impl From<SocketAddr> for ListenAddr {
    fn from(addr: SocketAddr) -> Self {
        Self {
            addr,
            is_held: false,
        }
    }
}

/// Opens the socket of a listening endpoint. The net shim can join it later.
pub(crate) fn listening(listen: ListenAddr) -> Result<UdpSocket, Error> {
    let failed = |error: io::Error| Error::Bind(listen.addr, error.to_string());
    if listen.is_held {
        let share = |socket: &Socket| socket.set_reuse_port(true);
        let socket = transport::socket_with(listen.addr, share)?;
        divide(&socket).map_err(failed)?;
        return Ok(socket);
    }
    let socket = transport::socket(listen.addr)?;
    // After binding: the port must have been free.
    SockRef::from(&socket)
        .set_reuse_port(true)
        .map_err(failed)?;
    Ok(socket)
}

/// Installs the BPF program that returns the number of the socket for a datagram: 1 for this one, 0 for
/// the net shim's. With one socket left, that one gets all.
fn divide(second: &UdpSocket) -> io::Result<()> {
    let mut program = [
        instruction(libc::BPF_LD | libc::BPF_B | libc::BPF_ABS, 0, 0),
        // Skips one instruction if the bit is not set.
        instruction(
            libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K,
            1,
            QUIC_BIT.into(),
        ),
        instruction(libc::BPF_RET | libc::BPF_K, 0, 1),
        instruction(libc::BPF_RET | libc::BPF_K, 0, 0),
    ];
    let program = libc::sock_fprog {
        len: program.len() as libc::c_ushort,
        filter: program.as_mut_ptr(),
    };
    setsockopt(second, AttachReusePortCbpf, &program).map_err(io::Error::from)
}

fn instruction(code: u32, skip_if_false: u8, value: u32) -> libc::sock_filter {
    libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf: skip_if_false,
        k: value,
    }
}
