//! Address at which other nodes reach this manager. It changes with the machine's address unless
//! the user has set it.

use parking_lot::RwLock;
use std::net::SocketAddr;
use std::sync::Arc;

/// Shared address; clones refer to the same value.
#[derive(Debug, Clone)]
pub struct OwnAddr(Arc<RwLock<SocketAddr>>);

impl OwnAddr {
    /// Starts with this address.
    pub fn new(addr: SocketAddr) -> Self {
        Self(Arc::new(RwLock::new(addr)))
    }

    /// Returns the current address.
    pub fn get(&self) -> SocketAddr {
        *self.0.read()
    }

    /// Replaces the address.
    pub fn set(&self, addr: SocketAddr) {
        *self.0.write() = addr;
    }
}
