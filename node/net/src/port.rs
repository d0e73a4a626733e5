//! UDP socket of an endpoint, which can be closed while the endpoint is still in use.
//!
//! quinn keeps its socket as long as any connection or stream exists, even a closed one. But a
//! released port must be free at once, because the node may join another swarm in the next moment.
//!
//! It also takes the packets of NAT traversal out of what quinn receives.
//!
//! Invariant: after [`Port::release`] nothing is sent or received.

use parking_lot::RwLock;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, Runtime, TokioRuntime, UdpPoller};
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};

/// An address of another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Remote {
    pub addr: SocketAddr,
    /// Own address that the other node has sent to: its router accepts answers from no other.
    pub local: Option<IpAddr>,
}

impl Remote {
    /// Takes IPv4 addresses in their IPv6 form too.
    pub(crate) fn new(addr: SocketAddr, local: Option<IpAddr>) -> Self {
        let addr = match addr.ip().to_canonical() {
            four @ IpAddr::V4(_) => SocketAddr::new(four, addr.port()),
            IpAddr::V6(_) => addr,
        };
        Self { addr, local }
    }
}

/// Sees each datagram before quinn does.
pub(crate) trait Filter: Send + Sync {
    /// Returns true for a datagram that is not quinn's.
    fn take(&self, datagram: &[u8], source: Remote) -> bool;
}

/// UDP socket that can be closed. See the module's documentation.
#[derive(Debug)]
pub(crate) struct Port {
    addr: SocketAddr,
    /// `None` after the release.
    socket: RwLock<Option<Arc<dyn AsyncUdpSocket>>>,
    /// Set when the kernel's buffer was full at the last attempt. Only then its state is polled.
    is_full: AtomicBool,
    pub filter: OnceLock<Weak<dyn Filter>>,
}

impl Port {
    pub(crate) fn new(socket: UdpSocket) -> io::Result<Arc<Self>> {
        let socket = TokioRuntime.wrap_udp_socket(socket)?;
        let addr = socket.local_addr()?;
        Ok(Arc::new(Self {
            addr,
            socket: RwLock::new(Some(socket)),
            is_full: AtomicBool::new(false),
            filter: OnceLock::new(),
        }))
    }

    pub(crate) fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Sends a datagram that is not quinn's, unless the socket's buffer is full.
    pub(crate) fn send_to(&self, to: Remote, contents: &[u8]) {
        let destination = match (self.addr, to.addr.ip()) {
            (SocketAddr::V6(_), IpAddr::V4(ip)) => (ip.to_ipv6_mapped(), to.addr.port()).into(),
            (SocketAddr::V4(_), IpAddr::V6(_)) => return,
            _ => to.addr,
        };
        let _ = self.try_send(&Transmit {
            destination,
            ecn: None,
            contents,
            segment_size: None,
            src_ip: to.local,
        });
    }

    fn divert(&self, received: &mut [u8], meta: &RecvMeta) {
        let Some(filter) = self.filter.get().and_then(Weak::upgrade) else {
            return;
        };
        for datagram in received[..meta.len].chunks_mut(meta.stride.max(1)) {
            if filter.take(datagram, Remote::new(meta.addr, meta.dst_ip)) {
                // Without QUIC's fixed bit, quinn drops it silently.
                datagram[0] = 0;
            }
        }
    }

    /// Closes the socket.
    pub(crate) fn release(&self) {
        *self.socket.write() = None;
    }

    /// Calls the socket, or returns `none` after the release.
    fn with<T>(&self, none: T, call: impl FnOnce(&Arc<dyn AsyncUdpSocket>) -> T) -> T {
        // The lock is held during the call, which never blocks: when `release` returns, the socket
        // is closed.
        self.socket.read().as_ref().map_or(none, call)
    }
}

impl AsyncUdpSocket for Port {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(Writable {
            port: self,
            waiting: None,
        })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let sent = self.with(Ok(()), |socket| socket.try_send(transmit));
        if matches!(&sent, Err(error) if error.kind() == io::ErrorKind::WouldBlock) {
            self.is_full.store(true, Ordering::Relaxed);
        }
        sent
    }

    fn poll_recv(
        &self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let received = self.with(Poll::Pending, |socket| socket.poll_recv(cx, buffers, meta));
        if let Poll::Ready(Ok(count)) = received {
            for (buffer, meta) in buffers.iter_mut().zip(&*meta).take(count) {
                self.divert(buffer, meta);
            }
        }
        received
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }

    fn max_transmit_segments(&self) -> usize {
        self.with(1, |socket| socket.max_transmit_segments())
    }

    fn max_receive_segments(&self) -> usize {
        self.with(1, |socket| socket.max_receive_segments())
    }

    fn may_fragment(&self) -> bool {
        self.with(true, |socket| socket.may_fragment())
    }
}

/// Waits until the socket accepts more data. Refers to the socket only while it waits.
#[derive(Debug)]
struct Writable {
    port: Arc<Port>,
    waiting: Option<Pin<Box<dyn UdpPoller>>>,
}

impl UdpPoller for Writable {
    fn poll_writable(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.waiting.is_none() && self.port.is_full.load(Ordering::Relaxed) {
            self.waiting = self
                .port
                .with(None, |socket| Some(socket.clone().create_io_poller()));
        }
        let Some(waiting) = self.waiting.as_mut() else {
            return Poll::Ready(Ok(()));
        };
        let polled = waiting.as_mut().poll_writable(cx);
        if polled.is_ready() {
            self.waiting = None;
            self.port.is_full.store(false, Ordering::Relaxed);
        }
        polled
    }
}
