//! TCP connections of a task to itself, over loopback.
//!
//! Owns: the ports on which the task listens, and the addresses of its connections to them.
//! Invariants: a port can be reached only while the guest holds its socket, so never after another
//! process has taken it. Other tasks and processes of the node are not accepted.

use super::{TaskNet, canonical, sockets::reached_at};
use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    sync::Arc,
};

/// Connections that were opened and not accepted yet: as many as a task has sockets. Beyond that the
/// oldest one is refused.
const MAX_PENDING: usize = 512;

/// Listening sockets of one task, and its connections to them.
#[derive(Default)]
pub(super) struct Loopback {
    /// Port that the guest knows, by the real address.
    ports: BTreeMap<SocketAddr, u16>,
    pending: VecDeque<SocketAddr>,
}

/// Registration of a listening socket; removed on drop.
pub(super) struct OwnPort {
    net: Arc<TaskNet>,
    real: SocketAddr,
}

impl Drop for OwnPort {
    fn drop(&mut self) {
        self.net.loopback.lock().ports.remove(&self.real);
    }
}

impl TaskNet {
    pub(super) fn add_own_port(self: &Arc<Self>, port: u16, real: SocketAddr) -> OwnPort {
        self.loopback.lock().ports.insert(real, port);
        OwnPort {
            net: self.clone(),
            real,
        }
    }

    pub(super) fn is_own_port(&self, real: SocketAddr) -> bool {
        self.loopback.lock().ports.contains_key(&real)
    }

    /// Returns the real address of the task's own socket that `target` means. An address that the task
    /// may reach on the node keeps that meaning.
    pub fn own_port(&self, target: SocketAddr) -> Option<SocketAddr> {
        if self.is_own_port(target) {
            return Some(target);
        }
        if !target.ip().is_loopback() || self.is_allowed(target) {
            return None;
        }
        self.loopback.lock().ports.iter().find_map(|(real, port)| {
            (*port == target.port() && real.is_ipv4() == target.is_ipv4()).then_some(*real)
        })
    }

    /// Admits one connection from a socket of the task.
    pub fn expect_own(&self, client: SocketAddr) {
        let pending = &mut self.loopback.lock().pending;
        pending.truncate(MAX_PENDING - 1);
        pending.push_front(canonical(reached_at(client)));
    }

    /// Returns true, once, for a connection that [`Self::expect_own`] has admitted.
    pub(super) fn accept_own(&self, client: SocketAddr) -> bool {
        let pending = &mut self.loopback.lock().pending;
        let index = pending.iter().position(|own| *own == canonical(client));
        index.and_then(|index| pending.remove(index)).is_some()
    }
}
