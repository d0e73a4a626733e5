//! The node's UDP port, as both threads use it.
//!
//! Owns: the fallback to single datagrams where the kernel or the network card cannot cut large
//! sends, and waiting while the socket's buffer is full.

use super::wait;
use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use rustix::event::PollFlags;
use rustix::io::Errno;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::time::Duration;

/// Kernel memory for datagrams that wait: 10 ms at 3 Gbit/s.
const SOCKET_BUFFER: usize = 4 << 20;
/// Longest wait for room in the socket's buffer. Meanwhile packets queue up at the TUN device, which
/// drops those that are too many.
const SEND_TIMEOUT: Duration = Duration::from_millis(50);

/// See the module's documentation.
#[derive(Debug)]
pub struct Port {
    socket: OwnedFd,
    state: UdpSocketState,
    is_v6: bool,
}

impl Port {
    /// Prepares a bound UDP socket.
    pub fn new(socket: OwnedFd) -> io::Result<Self> {
        use rustix::net::sockopt;
        // More than the system's limit needs rights that the process may lack.
        if sockopt::set_socket_recv_buffer_size_force(&socket, SOCKET_BUFFER).is_err() {
            sockopt::set_socket_recv_buffer_size(&socket, SOCKET_BUFFER)?;
        }
        if sockopt::set_socket_send_buffer_size_force(&socket, SOCKET_BUFFER).is_err() {
            sockopt::set_socket_send_buffer_size(&socket, SOCKET_BUFFER)?;
        }
        let local = SocketAddr::try_from(rustix::net::getsockname(&socket)?)?;
        Ok(Self {
            state: UdpSocketState::new((&socket).into())?,
            is_v6: local.is_ipv6(),
            socket,
        })
    }

    /// The socket, to wait for datagrams.
    pub fn socket(&self) -> &OwnedFd {
        &self.socket
    }

    /// Most datagrams of one send.
    pub fn max_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    /// Receives as many datagrams as the buffers take.
    pub fn receive(
        &self,
        buffers: &mut [IoSliceMut<'_>],
        received: &mut [RecvMeta],
    ) -> io::Result<usize> {
        self.state.recv((&self.socket).into(), buffers, received)
    }

    /// Sends datagrams of this size; the last one may be shorter.
    pub fn send(&self, addr: SocketAddr, datagrams: &[u8], size: usize) -> io::Result<()> {
        let is_single = datagrams.len() <= size;
        let result = self.send_once(addr, datagrams, (!is_single).then_some(size));
        if is_single || result.is_ok() || self.max_segments() > 1 {
            return result;
        }
        // The kernel refused to cut the datagrams.
        datagrams
            .chunks(size.max(1))
            .try_for_each(|datagram| self.send_once(addr, datagram, None))
    }

    /// Answers a datagram from the address that it was sent to, unless the socket's buffer is full.
    pub fn answer(&self, received: &RecvMeta, contents: &[u8]) {
        let transmit = Transmit {
            destination: self.reachable(received.addr),
            ecn: None,
            contents,
            segment_size: None,
            src_ip: received.dst_ip,
        };
        let _ = self.state.try_send((&self.socket).into(), &transmit);
    }

    fn send_once(
        &self,
        addr: SocketAddr,
        contents: &[u8],
        segment_size: Option<usize>,
    ) -> io::Result<()> {
        let transmit = Transmit {
            destination: self.reachable(addr),
            ecn: None,
            contents,
            segment_size,
            src_ip: None,
        };
        let result = self.state.try_send((&self.socket).into(), &transmit);
        if !matches!(&result, Err(error) if error.kind() == io::ErrorKind::WouldBlock) {
            return result;
        }
        wait(&[(&self.socket, PollFlags::OUT)], SEND_TIMEOUT)?;
        self.state.try_send((&self.socket).into(), &transmit)
    }

    /// Form of the address that the socket's family takes.
    fn reachable(&self, addr: SocketAddr) -> SocketAddr {
        match addr {
            SocketAddr::V4(four) if self.is_v6 => {
                SocketAddr::new(four.ip().to_ipv6_mapped().into(), four.port())
            }
            _ => addr,
        }
    }
}

/// True if waiting and trying again makes sense.
pub fn is_temporary(error: Errno) -> bool {
    matches!(error, Errno::AGAIN | Errno::INTR)
}
