//! Another node that is not reached at its advertised address, or does not reach this one there.
//!
//! Owns: its proxy socket and tokens, and the task that reads the socket and runs the path's timer.

use super::packet::Token;
use super::path::Path;
use crate::transport;
use socket2::SockRef;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Instant;
use tokio::net::UdpSocket;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::NodeId;

/// Longest datagram that is read: more than a tunnel packet on an Ethernet.
const MAX_DATAGRAM: usize = 1_500;

/// Does what the task of a peer finds to be due.
pub(super) trait Carrier: Send + Sync {
    /// Sends a datagram that a node's proxy has received.
    fn send(&self, node: NodeId, datagram: &[u8]);
    /// Sends the pings and the call that are due. Returns the time of the next ones.
    fn probe(&self, node: NodeId) -> Option<Instant>;
}

/// See the module's documentation.
pub(super) struct Peer {
    pub path: Path,
    pub own_token: Token,
    /// Token that the other node has given to this one.
    pub token: Option<Token>,
    /// The last connection to it was made through the proxy.
    pub needs_proxy: bool,
    proxy: Arc<UdpSocket>,
    /// The path is in use again.
    resumed: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

impl Peer {
    /// `port` is the address of this node's own port. The proxy takes datagrams from there alone.
    pub(super) fn new(
        carrier: Weak<dyn Carrier>,
        node: NodeId,
        advertised: SocketAddr,
        mut port: SocketAddr,
    ) -> io::Result<Self> {
        if port.ip().is_unspecified() {
            port.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        let proxy = transport::socket(SocketAddr::new(port.ip(), 0)).map_err(io::Error::other)?;
        proxy.connect(port)?;
        proxy.set_nonblocking(true)?;
        let (proxy, resumed) = (
            Arc::new(UdpSocket::from_std(proxy)?),
            Arc::<Notify>::default(),
        );
        let random = ring::rand::generate(&ring::rand::SystemRandom::new());
        let own_token = random.map_err(|_| io::Error::other("there are no random numbers"))?;
        let task = tokio::spawn(run(carrier, node, proxy.clone(), resumed.clone()));
        Ok(Self {
            path: Path::new(advertised, Instant::now()),
            own_token: own_token.expose(),
            token: None,
            needs_proxy: false,
            proxy,
            resumed,
            _task: AbortOnDropHandle::new(task),
        })
    }

    /// Address that stands for the other node on this one.
    pub(super) fn proxy_addr(&self) -> Option<SocketAddr> {
        self.proxy.local_addr().ok()
    }

    pub(super) fn on_data(&mut self, now: Instant) {
        if self.path.on_data(now) {
            self.resumed.notify_one();
        }
    }

    /// Passes a datagram of the other node to this node's port, which may drop it like any other.
    pub(super) fn deliver(&mut self, datagram: &[u8], now: Instant) {
        self.on_data(now);
        // Tokio would refuse the first ones, until it has polled the new socket.
        let _ = SockRef::from(&*self.proxy).send(datagram);
    }
}

async fn run(
    carrier: Weak<dyn Carrier>,
    node: NodeId,
    proxy: Arc<UdpSocket>,
    resumed: Arc<Notify>,
) {
    let mut buffer = [0; MAX_DATAGRAM];
    let mut timer = std::pin::pin!(tokio::time::sleep_until(Instant::now().into()));
    let mut is_set = false;
    loop {
        let received = tokio::select! {
            biased;
            () = resumed.notified() => None,
            () = &mut timer, if is_set => None,
            // An error is that of an earlier send.
            received = proxy.recv(&mut buffer) => Some(received.unwrap_or(0)),
        };
        let Some(carrier) = carrier.upgrade() else {
            return;
        };
        match received {
            Some(length) => carrier.send(node, &buffer[..length]),
            None => {
                let next = carrier.probe(node);
                is_set = next.map(|next| timer.as_mut().reset(next.into())).is_some();
            }
        }
    }
}
