//! Tasks of this shim that listen on a port, by service and port.
//!
//! Owns: the choice of the task for the next connection.
//! Invariants: an entry exists as long as the guest's socket. A draining task is never chosen, and one in standby only by its id. The
//! task with the fewest connections is chosen, round-robin among equals; a connection counts from
//! the moment of the choice.

use super::TaskNet;
use crate::activity::Active;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
};
use wsw_api::{
    id::{ServiceId, TaskId},
    spec::Protocol,
};

/// Port, as the tasks of a service know it.
pub type Key = (ServiceId, Protocol, u16);

/// Receiver of a connection.
#[derive(Debug, Clone, Copy)]
pub struct Receiver {
    pub key: Key,
    /// The only task that may take it; none for any.
    pub task: Option<TaskId>,
    /// False for those of health checks and of the gateway.
    pub is_load: bool,
}

/// Listening socket of a task.
pub struct ListeningSocket {
    /// Real address, on loopback.
    pub address: SocketAddr,
    pub net: Arc<TaskNet>,
}

#[derive(Default)]
struct Port {
    all: Vec<Arc<ListeningSocket>>,
    next: usize,
}

/// Listening sockets of a shim.
#[derive(Default)]
pub struct Listeners(Mutex<BTreeMap<Key, Port>>);

/// Registration of a listening socket; removed on drop.
pub struct Entry {
    listeners: Arc<Listeners>,
    key: Key,
    listening: Arc<ListeningSocket>,
}

impl Entry {
    /// Real address of the socket.
    pub fn address(&self) -> SocketAddr {
        self.listening.address
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let mut ports = self.listeners.0.lock();
        let Some(port) = ports.get_mut(&self.key) else {
            return;
        };
        port.all
            .retain(|other| !Arc::ptr_eq(other, &self.listening));
        if port.all.is_empty() {
            ports.remove(&self.key);
        }
    }
}

/// Connection counted at a task; released on drop.
pub struct AssignedConnection(pub Arc<ListeningSocket>, Option<Active>);

impl AssignedConnection {
    fn new(listening: Arc<ListeningSocket>, is_load: bool) -> Self {
        listening.net.active.fetch_add(1, Ordering::SeqCst);
        let active = is_load.then(|| listening.net.activity.begin());
        Self(listening, active)
    }
}

impl Drop for AssignedConnection {
    fn drop(&mut self) {
        self.1.take();
        if self.0.net.active.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.net.idle.notify_waiters();
        }
    }
}

impl Listeners {
    pub fn add(self: &Arc<Self>, key: Key, address: SocketAddr, net: Arc<TaskNet>) -> Entry {
        let listening = Arc::new(ListeningSocket { address, net });
        self.0
            .lock()
            .entry(key)
            .or_default()
            .all
            .push(listening.clone());
        Entry {
            listeners: self.clone(),
            key,
            listening,
        }
    }

    /// Chooses the next socket for a connection. Those in `tried` did not accept.
    pub fn pick(&self, receiver: Receiver, tried: &[SocketAddr]) -> Option<AssignedConnection> {
        let mut ports = self.0.lock();
        let port = ports.get_mut(&receiver.key)?;
        let next = port.next.checked_rem(port.all.len())?;
        port.next = next + 1;
        let (before, after) = port.all.split_at(next);
        let free = |listening: &&Arc<ListeningSocket>| {
            !listening.net.is_draining()
                && !tried.contains(&listening.address)
                && match receiver.task {
                    Some(task) => listening.net.task == Some(task),
                    None => !listening.net.is_standby(),
                }
        };
        let load = |listening: &&Arc<ListeningSocket>| listening.net.active.load(Ordering::SeqCst);
        after
            .iter()
            .chain(before)
            .filter(free)
            .min_by_key(load)
            .map(|listening| AssignedConnection::new(listening.clone(), receiver.is_load))
    }
}
