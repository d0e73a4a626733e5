//! Tunnel packets between nodes: packets of containers, sealed, on the node's UDP port.
//!
//! ```text
//! TUN device ─ read ─> segments ─> codec (seal) ─> port        thread `tunnel-send`
//! TUN device <─ write ─ join, parts <─ codec (open) <─ port    thread `tunnel-receive`
//!              routes: address -> node      tunnels: node -> keys and path
//! ```
//! Owns: both threads and all keys. Neither thread waits for the daemon. `docs/dev/tunnels.md` describes
//! the protocol.

mod codec;
mod join;
pub mod knocks;
mod offload;
mod packet;
mod parts;
mod port;
mod receive;
mod replay;
mod routes;
mod segments;
mod send;
mod tunnels;

#[cfg(test)]
mod tests;

pub use tunnels::Refusal;

use crate::shared::Shared;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use port::Port;
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tunnels::Tunnels;
use wsw_api::id::NodeId;
use wsw_api::overlay::TableChange;
use wsw_api::overlay::tunnel::{ReceiveKeys, SendKeys};

/// Stack of each thread. Buffers are on the heap.
const STACK: usize = 128 << 10;

/// Running threads. They end when this value is dropped.
#[derive(Debug)]
pub struct Transport {
    state: Arc<State>,
    threads: Vec<JoinHandle<()>>,
}

/// State of both threads and of the daemon's commands.
struct State {
    node: NodeId,
    device: OwnedFd,
    port: Port,
    shared: Arc<Shared>,
    tunnels: Arc<RwLock<Tunnels>>,
    /// Number of changes of the table and of the keys for sending.
    version: AtomicU64,
    /// Zero of all times in `tunnels`.
    started: Instant,
    /// Event descriptor that is readable once the threads have to end.
    stop: OwnedFd,
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State").field("node", &self.node).finish()
    }
}

impl State {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    fn tunnels(&self) -> RwLockReadGuard<'_, Tunnels> {
        self.tunnels.read()
    }

    fn tunnels_mut(&self) -> RwLockWriteGuard<'_, Tunnels> {
        self.tunnels.write()
    }
}

impl Transport {
    /// Begins to carry packets. `device` is a non-blocking TUN device with `IFF_NO_PI` and
    /// `IFF_VNET_HDR`, `socket` a UDP socket on the node's port. The keys of `before` are taken
    /// over, with their counters: the same node carries packets on another device or port.
    pub fn start(
        node: NodeId,
        device: OwnedFd,
        socket: OwnedFd,
        shared: Arc<Shared>,
        before: Option<&Self>,
    ) -> io::Result<Self> {
        let (tunnels, started) = match before {
            Some(before) => (Arc::clone(&before.state.tunnels), before.state.started),
            None => (Arc::default(), Instant::now()),
        };
        let state = State {
            node,
            device,
            port: Port::new(socket)?,
            shared,
            tunnels,
            version: AtomicU64::new(1),
            started,
            stop: rustix::event::eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
        };
        let mut transport = Self {
            state: Arc::new(state),
            threads: Vec::new(),
        };
        transport.spawn("tunnel-send", send::run)?;
        transport.spawn("tunnel-receive", receive::run)?;
        Ok(transport)
    }

    fn spawn(&mut self, name: &str, run: fn(&State)) -> io::Result<()> {
        let state = Arc::clone(&self.state);
        let thread = thread::Builder::new()
            .name(name.to_owned())
            .stack_size(STACK)
            .spawn(move || run(&state))?;
        self.threads.push(thread);
        Ok(())
    }

    /// Follows a change that the shared table has applied.
    pub fn table_changed(&self, change: &TableChange) {
        if !change.is_empty() {
            self.state.version.fetch_add(1, Ordering::Release);
        }
    }

    /// Returns false once a thread has exited, because the device or the port failed.
    pub fn is_running(&self) -> bool {
        !self.threads.iter().any(JoinHandle::is_finished)
    }

    /// Accepts tunnel packets under these keys. Keys that are sent again are confirmed for another day.
    pub fn receive(&self, keys: ReceiveKeys) -> Result<(), Refusal> {
        let now = self.state.now();
        self.state.tunnels_mut().receive(keys, now)
    }

    /// Sends tunnel packets under these keys from now on. Keys that are sent again are confirmed for another
    /// day. Keys that another process has used must never be given to this one as new: nonces would
    /// repeat.
    pub fn send(&self, keys: SendKeys) -> Result<(), Refusal> {
        let now = self.state.now();
        self.state.tunnels_mut().send(keys, now)?;
        // The node's own address has a way now.
        self.state.version.fetch_add(1, Ordering::Release);
        Ok(())
    }

    /// Deletes all keys of a node.
    pub fn forget(&self, node: NodeId) {
        self.state.tunnels_mut().forget(node);
    }

    /// Returns true if tunnel packets can be sent to a node.
    pub fn reaches(&self, node: NodeId) -> bool {
        self.state.tunnels().sender(node).is_some()
    }

    /// Nodes that tunnel packets can be sent to.
    pub fn tunnels(&self) -> Vec<NodeId> {
        self.state.tunnels().peers()
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        // An event descriptor takes the first event in any case.
        let _ = rustix::io::write(&self.state.stop, &1_u64.to_ne_bytes());
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// Waits until a descriptor is ready or the time has passed. Returns which ones are ready; errors of a
/// descriptor count, so that its next use reports them.
fn wait<const N: usize>(
    sources: &[(&OwnedFd, PollFlags); N],
    limit: Duration,
) -> io::Result<[bool; N]> {
    let mut polled = sources
        .each_ref()
        .map(|(source, flags)| PollFd::new(*source, *flags));
    let limit = Timespec::try_from(limit).map_err(io::Error::other)?;
    match rustix::event::poll(&mut polled, Some(&limit)) {
        Ok(_) | Err(rustix::io::Errno::INTR) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(polled.each_ref().map(|source| !source.revents().is_empty()))
}

fn count(counter: &AtomicU64, number: u64) {
    counter.fetch_add(number, Ordering::Relaxed);
}
