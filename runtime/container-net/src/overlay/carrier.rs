//! Descriptors with which the net shim carries packets between nodes: the TUN device and a second
//! socket on the node's UDP port.
//!
//! Invariant: tunnel packets of overlay networks and QUIC packets differ in one bit of their first byte, by
//! which the kernel chooses the socket. It numbers the sockets in the order in which they took the
//! port. The daemon's socket is the first one here; a daemon that joins the port of a running net
//! shim installs the BPF program itself.

use super::namespace::TUN;
use std::fs::{File, OpenOptions};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;

/// Bit of the first byte that is set in each QUIC packet and in no tunnel packet.
const QUIC_BIT: u32 = 0x40;
/// Size of `struct ifreq`.
const REQUEST: usize = 40;
/// Offset of the flags in `struct ifreq`.
const FLAGS: usize = 16;
/// Receive and send buffers of the socket: some milliseconds at 10 Gbit/s.
const BUFFER: usize = 8 << 20;
/// Offloads of the TUN device, the best first: older kernels refuse some.
const OFFLOADS: [libc::c_uint; 3] = [
    libc::TUN_F_CSUM | libc::TUN_F_TSO4 | libc::TUN_F_TSO6,
    libc::TUN_F_CSUM | libc::TUN_F_TSO4,
    libc::TUN_F_CSUM,
];

/// Opens the TUN device in the calling thread's namespace and makes it if it is missing. It persists
/// without a process. Several queues allow a new shim to open it before the old one has exited.
pub(super) fn open_tun() -> io::Result<OwnedFd> {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(libc::O_NONBLOCK)
        .open("/dev/net/tun")?;
    let flags = libc::IFF_TUN | libc::IFF_NO_PI | libc::IFF_VNET_HDR | libc::IFF_MULTI_QUEUE;
    let flags = u16::try_from(flags)
        .map_err(io::Error::other)?
        .to_ne_bytes();
    let mut request = [0_u8; REQUEST];
    let name = request.iter_mut().zip(TUN.bytes());
    name.for_each(|(to, from)| *to = from);
    let pairs = request.iter_mut().skip(FLAGS).zip(flags);
    pairs.for_each(|(to, from)| *to = from);
    attach(&file, &mut request)?;
    set(&file, libc::TUNSETPERSIST, 1)?;
    let mut last = Ok(());
    for offloads in OFFLOADS {
        last = set(&file, libc::TUNSETOFFLOAD, offloads);
        if last.is_ok() {
            break;
        }
    }
    last?;
    Ok(file.into())
}

#[allow(unsafe_code, reason = "no safe wrapper exists for this ioctl")]
fn attach(file: &File, request: &mut [u8; REQUEST]) -> io::Result<()> {
    // SAFETY: the kernel reads and writes a `struct ifreq`, which is at most as large as the buffer.
    let result = unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, request.as_mut_ptr()) };
    checked(result)
}

/// Calls an ioctl whose argument is a number.
#[allow(unsafe_code, reason = "no safe wrapper exists for this ioctl")]
fn set(file: &File, setting: libc::Ioctl, value: libc::c_uint) -> io::Result<()> {
    let value = libc::c_ulong::from(value);
    // SAFETY: both settings take their value as the argument itself and access no memory.
    checked(unsafe { libc::ioctl(file.as_raw_fd(), setting, value) })
}

fn checked(result: libc::c_int) -> io::Result<()> {
    if result < 0 {
        Err(io::Error::last_os_error())
    } else {
        Ok(())
    }
}

/// Joins the daemon's UDP port. The socket receives all datagrams that are not QUIC.
pub(crate) fn join_port(addr: SocketAddr) -> io::Result<OwnedFd> {
    use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};
    let family = if addr.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(family, SocketType::DGRAM, flags, None)?;
    sockopt::set_socket_reuseport(&socket, true)?;
    if addr.is_ipv6() {
        // As the daemon's socket has it: sockets that share a port need the same setting.
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    rustix::net::bind(&socket, &addr)?;
    divide(&socket)?;
    // The limits of the system do not bind root.
    if let Err(error) = sockopt::set_socket_recv_buffer_size_force(&socket, BUFFER)
        .and_then(|()| sockopt::set_socket_send_buffer_size_force(&socket, BUFFER))
    {
        tracing::debug!(%error, "small buffers for packets between nodes");
    }
    Ok(socket)
}

/// Installs the BPF program that returns the number of the socket for a datagram. With one socket left,
/// that one gets all.
fn divide(socket: &OwnedFd) -> io::Result<()> {
    let mut program = [
        instruction(libc::BPF_LD | libc::BPF_B | libc::BPF_ABS, 0, 0),
        // Skips one instruction if the bit is not set.
        instruction(libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K, 1, QUIC_BIT),
        instruction(libc::BPF_RET | libc::BPF_K, 0, 0),
        instruction(libc::BPF_RET | libc::BPF_K, 0, 1),
    ];
    let program = libc::sock_fprog {
        len: program.len() as libc::c_ushort,
        filter: program.as_mut_ptr(),
    };
    crate::kernel::socket_option(
        socket.as_fd(),
        libc::SOL_SOCKET,
        libc::SO_ATTACH_REUSEPORT_CBPF,
        &program,
    )
}

fn instruction(code: u32, skip_if_false: u8, value: u32) -> libc::sock_filter {
    libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf: skip_if_false,
        k: value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::UdpSocket;
    use std::time::Duration;

    #[test]
    fn tunnel_packets_and_quic_share_a_port() {
        let daemon = UdpSocket::bind("127.0.0.1:0").unwrap();
        // As the daemon's endpoint does, after the port was free.
        rustix::net::sockopt::set_socket_reuseport(&daemon, true).unwrap();
        let addr = daemon.local_addr().unwrap();
        let shim = UdpSocket::from(join_port(addr).unwrap());
        shim.set_nonblocking(false).unwrap();
        let client = UdpSocket::bind("127.0.0.1:0").unwrap();
        for (socket, first) in [(&daemon, 0x41), (&shim, 0x01), (&daemon, 0xc3)] {
            socket
                .set_read_timeout(Some(Duration::from_secs(10)))
                .unwrap();
            client.send_to(&[first, 7], addr).unwrap();
            let mut received = [0; 8];
            assert_eq!(socket.recv(&mut received).unwrap(), 2);
            assert_eq!(received[0], first);
        }
    }
}
