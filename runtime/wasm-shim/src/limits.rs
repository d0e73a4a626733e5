//! Memory limit of a task, for all its instances together.
//!
//! Owns: the sum.
//! Invariant: memory charged to a store is released when the store is dropped. The sum includes
//! linear memories, tables, the host's data for a guest ([`Limiter::host`]), and unsent responses
//! of guests that have exited.
//! Never: refuses a growth that stays within the limit.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use wasmtime::ResourceLimiter;

/// A table entry is a pointer.
const TABLE_ENTRY: usize = size_of::<usize>();

/// Limit on the unsent response data of a task's exited guests. Beyond it an instance stays reserved
/// until its response was sent. Clients that read nothing can therefore occupy all instances of a
/// task, but not an unlimited amount of the shim's memory.
const MAX_UNSENT: u64 = 64 << 20;

/// Error that stops a guest at the memory limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("memory limit of {0} bytes reached")]
pub struct MemoryLimitReached(pub u64);

/// Memory of all instances of one task.
#[derive(Debug, Default)]
pub struct TaskMemory {
    limit: Option<u64>,
    used: AtomicU64,
    /// Part of `used` that waits to be sent.
    unsent: AtomicU64,
}

impl TaskMemory {
    pub const fn new(limit: Option<u64>) -> Self {
        Self {
            limit,
            used: AtomicU64::new(0),
            unsent: AtomicU64::new(0),
        }
    }

    /// Returns the current sum in bytes.
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    pub const fn limit(&self) -> Option<u64> {
        self.limit
    }

    fn take(&self, bytes: u64) -> Result<(), MemoryLimitReached> {
        let Some(limit) = self.limit else {
            self.used.fetch_add(bytes, Ordering::Relaxed);
            return Ok(());
        };
        let fits = |used: u64| used.checked_add(bytes).filter(|sum| *sum <= limit);
        self.used
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits)
            .map(drop)
            .map_err(|_| MemoryLimitReached(limit))
    }

    fn release(&self, bytes: u64) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Charges the unsent part of a response whose guest has exited.
    pub fn unsent(self: &Arc<Self>, bytes: u64) -> Option<UnsentBytes> {
        let fits = |unsent: u64| unsent.checked_add(bytes).filter(|sum| *sum <= MAX_UNSENT);
        self.unsent
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits)
            .ok()?;
        if self.take(bytes).is_err() {
            self.unsent.fetch_sub(bytes, Ordering::Relaxed);
            return None;
        }
        Some(UnsentBytes {
            task: self.clone(),
            bytes,
        })
    }
}

/// Memory of an unsent response; released on drop.
#[derive(Debug)]
pub struct UnsentBytes {
    task: Arc<TaskMemory>,
    bytes: u64,
}

impl Drop for UnsentBytes {
    fn drop(&mut self) {
        self.task.unsent.fetch_sub(self.bytes, Ordering::Relaxed);
        self.task.release(self.bytes);
    }
}

/// Share of a store in its task's memory.
pub struct Limiter {
    task: Arc<TaskMemory>,
    held: u64,
    /// Size of the last permitted growth, which is undone if the growth fails.
    last: u64,
}

impl Limiter {
    pub const fn new(task: Arc<TaskMemory>) -> Self {
        Self {
            task,
            held: 0,
            last: 0,
        }
    }

    fn grow(&mut self, by: usize, fits_type: bool) -> wasmtime::Result<bool> {
        // A growth beyond the memory's own maximum fails later and must not be charged.
        self.last = if fits_type {
            u64::try_from(by).unwrap_or(u64::MAX)
        } else {
            0
        };
        self.task.take(self.last)?;
        self.held += self.last;
        Ok(true)
    }

    /// Creates another share of the same task's memory.
    pub fn another(&self) -> Self {
        Self::new(self.task.clone())
    }

    /// Charges memory that the host allocates for this instance, until the limiter is dropped.
    pub fn host(&mut self, bytes: usize) -> Result<(), MemoryLimitReached> {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        self.task.take(bytes)?;
        self.held += bytes;
        Ok(())
    }

    /// Returns the memory of this store.
    pub const fn held(&self) -> u64 {
        self.held
    }

    fn undo(&mut self) {
        let last = std::mem::take(&mut self.last);
        self.task.release(last);
        self.held -= last;
    }
}

impl Drop for Limiter {
    fn drop(&mut self) {
        self.task.release(self.held);
    }
}

impl ResourceLimiter for Limiter {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        self.grow(
            desired.saturating_sub(current),
            maximum.is_none_or(|maximum| desired <= maximum),
        )
    }

    fn memory_grow_failed(&mut self, _: wasmtime::Error) -> wasmtime::Result<()> {
        self.undo();
        Ok(())
    }

    fn table_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        self.grow(
            desired.saturating_sub(current).saturating_mul(TABLE_ENTRY),
            maximum.is_none_or(|maximum| desired <= maximum),
        )
    }

    fn table_grow_failed(&mut self, _: wasmtime::Error) -> wasmtime::Result<()> {
        self.undo();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_share_and_release_the_limit() {
        let task = Arc::new(TaskMemory::new(Some(1_000)));
        let (mut one, mut two) = (Limiter::new(task.clone()), Limiter::new(task.clone()));
        assert!(one.memory_growing(0, 600, None).unwrap());
        assert!(two.memory_growing(0, 400, None).unwrap());
        let error = two.memory_growing(400, 401, None).unwrap_err();
        assert_eq!(
            error.downcast_ref::<MemoryLimitReached>(),
            Some(&MemoryLimitReached(1_000))
        );
        drop(one);
        assert!(two.memory_growing(400, 1_000, None).unwrap());
        assert_eq!(task.used(), 1_000);
        drop(two);
        assert_eq!(task.used(), 0);
    }

    #[test]
    fn unsent_responses_are_counted_and_limited() {
        let task = Arc::new(TaskMemory::new(Some(1_000)));
        let waiting = task.unsent(900).unwrap();
        assert!(task.unsent(101).is_none());
        assert!(
            Limiter::new(task.clone())
                .memory_growing(0, 101, None)
                .is_err()
        );
        drop(waiting);
        assert_eq!((task.used(), task.unsent.load(Ordering::Relaxed)), (0, 0));
        let free = Arc::new(TaskMemory::new(None));
        let _most = free.unsent(MAX_UNSENT).unwrap();
        assert!(free.unsent(1).is_none());
    }

    #[test]
    fn failed_growth_is_not_charged() {
        let task = Arc::new(TaskMemory::new(None));
        let mut limiter = Limiter::new(task.clone());
        assert!(limiter.memory_growing(0, 100, Some(50)).unwrap());
        limiter
            .memory_grow_failed(wasmtime::format_err!("beyond its maximum"))
            .unwrap();
        assert!(limiter.table_growing(0, 10, None).unwrap());
        assert_eq!(task.used(), 10 * TABLE_ENTRY as u64);
        limiter
            .table_grow_failed(wasmtime::format_err!("no memory"))
            .unwrap();
        assert_eq!(task.used(), 0);
    }
}
