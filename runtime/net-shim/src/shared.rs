//! State that all parts of the shim share: the table of networks, the counters, and whether the daemon has signed off.

use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::sync::atomic::{AtomicU64, Ordering};
use wsw_api::id::NodeId;
use wsw_api::overlay::Table;
use wsw_api::overlay::shim::Counters;

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Shared {
    table: RwLock<Table>,
    pub counters: AtomicCounters,
    pub signed_off: Mutex<Option<NodeId>>,
}

impl Shared {
    /// Locks the table for reading. The lock is held for single look-ups only.
    pub fn table(&self) -> RwLockReadGuard<'_, Table> {
        self.table.read()
    }

    /// Locks the table for a change.
    pub fn table_mut(&self) -> RwLockWriteGuard<'_, Table> {
        self.table.write()
    }
}

/// [`Counters`] that several threads count.
#[derive(Debug, Default)]
pub struct AtomicCounters {
    pub frames_sent: AtomicU64,
    pub frames_received: AtomicU64,
    pub frames_rejected: AtomicU64,
    pub packets_rejected: AtomicU64,
    pub packets_dropped: AtomicU64,
    pub queries: AtomicU64,
    pub queries_forwarded: AtomicU64,
}

impl AtomicCounters {
    /// Current numbers.
    pub fn read(&self) -> Counters {
        let number = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Counters {
            frames_sent: number(&self.frames_sent),
            frames_received: number(&self.frames_received),
            frames_rejected: number(&self.frames_rejected),
            packets_rejected: number(&self.packets_rejected),
            packets_dropped: number(&self.packets_dropped),
            queries: number(&self.queries),
            queries_forwarded: number(&self.queries_forwarded),
        }
    }
}
