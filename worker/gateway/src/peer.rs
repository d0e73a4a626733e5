//! The client at the other end of a connection, and the progress of its requests.

use crate::shared::Shared;
use http::HeaderValue;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use tokio::sync::Notify;

/// Requests that a client may cancel before their response, beyond half of all its requests. Each
/// costs a connection to a task (CVE-2023-44487).
const MAX_CANCELLED: u64 = 500;

/// Returns what counts as one client for limits: an IPv4 address, or an IPv6 /64 network.
pub fn network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(own) => Ipv6Addr::from_bits(own.to_bits() >> 64 << 64).into(),
    }
}

pub struct Peer {
    pub shared: Arc<Shared>,
    pub address: IpAddr,
    pub is_tls: bool,
    /// A balancer has named the address with the PROXY protocol, and passes on what the client writes.
    pub is_relayed: bool,
    /// The address, and the port to which it has connected.
    pub address_text: HeaderValue,
    pub port_text: HeaderValue,
    pub is_http2: AtomicBool,
    /// The latest request is one of HTTP/1 with a body.
    pub has_body: AtomicBool,
    /// The next response is the last one.
    pub is_closing: AtomicBool,
    /// Notified when it has cancelled too many requests.
    pub misbehaved: Notify,
    begun: AtomicU64,
    ended: AtomicU64,
    cancelled: AtomicU64,
    _held: Box<dyn Send + Sync>,
}

impl Peer {
    /// `held` is dropped after the connection and its last request.
    pub fn new(
        shared: Arc<Shared>,
        (address, is_relayed): (IpAddr, bool),
        (is_tls, port): (bool, u16),
        held: Box<dyn Send + Sync>,
    ) -> Arc<Self> {
        Arc::new(Self {
            shared,
            address,
            is_tls,
            is_relayed,
            address_text: crate::headers::value(address.to_string()),
            port_text: port.into(),
            is_http2: AtomicBool::new(false),
            has_body: AtomicBool::new(false),
            is_closing: AtomicBool::new(false),
            misbehaved: Notify::new(),
            begun: AtomicU64::new(0),
            ended: AtomicU64::new(0),
            cancelled: AtomicU64::new(0),
            _held: held,
        })
    }

    pub fn begin(&self) {
        self.begun.fetch_add(1, Relaxed);
    }

    pub fn end(&self, is_cancelled: bool) {
        let ended = self.ended.fetch_add(1, Relaxed);
        if is_cancelled && self.cancelled.fetch_add(1, Relaxed) > MAX_CANCELLED + ended / 2 {
            self.misbehaved.notify_one();
        }
    }

    /// Numbers of the requests that have begun, and of those that have ended.
    pub fn requests(&self) -> (u64, u64) {
        (self.begun.load(Relaxed), self.ended.load(Relaxed))
    }
}
