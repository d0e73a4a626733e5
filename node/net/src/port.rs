//! UDP socket of an endpoint, which can be closed while the endpoint is still in use.
//!
//! quinn keeps its socket as long as any connection or stream exists, even a closed one. But a
//! released port must be free at once, because the node may join another swarm in the next moment.
//!
//! Invariant: after [`Port::release`] nothing is sent or received.

use parking_lot::RwLock;
use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, Runtime, TokioRuntime, UdpPoller};
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

/// UDP socket that can be closed. See the module's documentation.
#[derive(Debug)]
pub(crate) struct Port {
    addr: SocketAddr,
    /// `None` after the release.
    socket: RwLock<Option<Arc<dyn AsyncUdpSocket>>>,
    /// Set when the kernel's buffer was full at the last attempt. Only then its state is polled.
    is_full: AtomicBool,
}

impl Port {
    pub(crate) fn new(socket: UdpSocket) -> io::Result<Arc<Self>> {
        let socket = TokioRuntime.wrap_udp_socket(socket)?;
        let addr = socket.local_addr()?;
        Ok(Arc::new(Self {
            addr,
            socket: RwLock::new(Some(socket)),
            is_full: AtomicBool::new(false),
        }))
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
        self.with(Poll::Pending, |socket| socket.poll_recv(cx, buffers, meta))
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
