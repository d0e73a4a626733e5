//! The network between hosts: it delays, reorders, drops and partitions; admission is decided by
//! the managers' real code.
//!
//! Owns: reachability, and the running manager of each host. Everything is sent as bytes, in the
//! real encoding. Raft's requests are in `ways`, the nodes' connections in `transport`.

use crate::chance;
use crate::pki::ShownIdentity;
use crate::runtime::{Machine, Simulated};
use parking_lot::{Mutex, MutexGuard};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use wsw_api::id::NodeId;
use wsw_manager::Manager;
use wsw_manager::raft::types::RaftId;

/// Silence after which a connection is over.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// A running manager, as others reach it.
#[derive(Clone)]
pub struct Door {
    pub machine: Arc<Machine>,
    pub manager: Manager<Simulated>,
    pub raft: RaftId,
    pub shown: ShownIdentity,
}

/// The network.
#[derive(Default)]
pub struct Net {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    nodes: Vec<(NodeId, SocketAddr)>,
    doors: BTreeMap<usize, Door>,
    cut: BTreeSet<(usize, usize)>,
    slow: BTreeMap<(usize, usize), (u64, u64)>,
    /// Host that receives changed entries.
    corrupted: Option<usize>,
    /// Attempts of all nodes to open a session.
    attempts: Vec<Instant>,
}

impl Net {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Adds a host.
    pub fn add(&self, node: NodeId, addr: SocketAddr) {
        self.lock().nodes.push((node, addr));
    }

    /// Sets or removes the running manager of a host.
    pub fn set_door(&self, host: usize, door: Option<Door>) {
        let mut inner = self.lock();
        match door {
            Some(door) => drop(inner.doors.insert(host, door)),
            None => drop(inner.doors.remove(&host)),
        }
    }

    /// The manager that runs on a host.
    pub fn door(&self, host: usize) -> Option<Door> {
        self.lock()
            .doors
            .get(&host)
            .filter(|door| !door.machine.is_dead())
            .cloned()
    }

    /// The host with this node.
    pub fn host_of(&self, node: &NodeId) -> Option<usize> {
        self.lock()
            .nodes
            .iter()
            .position(|(found, _)| found == node)
    }

    /// The host with this address.
    pub fn host_at(&self, addr: &SocketAddr) -> Option<usize> {
        self.lock()
            .nodes
            .iter()
            .position(|(_, found)| found == addr)
    }

    /// The host whose manager has this Raft id.
    pub fn host_with(&self, raft: RaftId) -> Option<usize> {
        self.lock()
            .doors
            .iter()
            .find(|(_, door)| door.raft == raft)
            .map(|(host, _)| *host)
    }

    /// Changes the entries on their way to this host, or to none.
    pub fn corrupt(&self, to: Option<usize>) {
        self.lock().corrupted = to;
    }

    /// True if entries are changed on their way to this host.
    pub fn corrupts(&self, to: usize) -> bool {
        self.lock().corrupted == Some(to)
    }

    /// Cuts the way from one host to another, or restores it.
    pub fn cut(&self, from: usize, to: usize, cut: bool) {
        let mut inner = self.lock();
        if cut {
            inner.cut.insert((from, to));
        } else {
            inner.cut.remove(&(from, to));
        }
    }

    /// Sets the delay between two hosts, in milliseconds.
    pub fn slow(&self, from: usize, to: usize, range: (u64, u64)) {
        self.lock().slow.insert((from, to), range);
    }

    /// Records an attempt to open a session.
    pub fn record_attempt(&self) {
        self.lock().attempts.push(Instant::now());
    }

    /// Attempts to open a session since this moment, in their order.
    pub fn attempts_since(&self, begin: Instant) -> Vec<Instant> {
        let inner = self.lock();
        let since = inner.attempts.iter().filter(|at| **at >= begin);
        since.copied().collect()
    }

    /// Removes all faults.
    pub fn heal(&self) {
        let mut inner = self.lock();
        inner.cut.clear();
        inner.slow.clear();
    }

    /// True when nothing passes from one host to the other.
    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        self.lock().cut.contains(&(from, to))
    }

    /// Sends one message; false when it never arrives. A packet that is lost is sent again, so the
    /// message arrives late.
    pub async fn leg(&self, from: usize, to: usize) -> bool {
        let range = self.lock().slow.get(&(from, to)).copied().unwrap_or((0, 4));
        let resent = if chance::per_mille(5) {
            chance::millis(50, 700)
        } else {
            Duration::ZERO
        };
        let begun = self.is_cut(from, to);
        sleep(chance::millis(range.0, range.1) + resent).await;
        !begun && !self.is_cut(from, to)
    }

    /// Sends one frame of a connection, in order; false when the connection is over.
    pub async fn pass(&self, from: usize, to: usize) -> bool {
        let until = Instant::now() + IDLE_TIMEOUT;
        while !self.leg(from, to).await {
            if Instant::now() > until {
                return false;
            }
            sleep(Duration::from_millis(50)).await;
        }
        true
    }
}

/// Encodings on the wire.
pub mod forms {
    use wsw_manager::raft::wire::{PeerRequest, Reply};

    /// A message in the encoding that `net` uses.
    pub trait Form: Sized {
        /// Encodes the message.
        fn to(&self) -> Vec<u8>;
        /// Decodes a message.
        fn from(bytes: &[u8]) -> Self;
    }

    macro_rules! form {
        ($($name:ty),*) => { $(impl Form for $name {
            fn to(&self) -> Vec<u8> { rmp_serde::to_vec_named(self).unwrap() }
            fn from(bytes: &[u8]) -> Self { rmp_serde::from_slice(bytes).unwrap() }
        })* };
    }
    form!(
        PeerRequest,
        Reply,
        wsw_api::join::JoinRequest,
        wsw_api::join::JoinAnswer,
        wsw_api::session::WorkerFrame,
        wsw_api::session::ManagerFrame
    );

    /// Encodes a message, and keeps it for other tests.
    pub fn encode<T: Form>(value: &T) -> Vec<u8> {
        let bytes = value.to();
        super::keep(std::any::type_name::<T>(), &bytes);
        bytes
    }
    /// Decodes a message.
    pub fn decode<T: Form>(bytes: &[u8]) -> T {
        T::from(bytes)
    }
}

/// Largest number of messages of each kind that are kept for other tests.
const KEPT: usize = 300;

thread_local! {
    static CORPUS: RefCell<BTreeMap<&'static str, Vec<Vec<u8>>>> = const { RefCell::new(BTreeMap::new()) };
}

fn keep(kind: &'static str, bytes: &[u8]) {
    CORPUS.with_borrow_mut(|corpus| {
        let kept = corpus.entry(kind).or_default();
        if kept.len() < KEPT {
            kept.push(bytes.to_vec());
        }
    });
}

/// Messages of a kind that were sent on this thread.
pub fn corpus(kind: &str) -> Vec<Vec<u8>> {
    CORPUS.with_borrow(|corpus| {
        corpus
            .iter()
            .find(|(name, _)| name.ends_with(&format!("::{kind}")))
            .map(|(_, kept)| kept.clone())
            .unwrap_or_default()
    })
}
