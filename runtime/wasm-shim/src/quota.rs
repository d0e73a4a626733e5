//! Limits on the files and sockets of each task, and on the descriptors of all guests of a shim
//! together.
//!
//! Owns: the counts.
//! Invariants: a count is raised before a descriptor is created and lowered when its [`Permit`] is
//! dropped. No task exceeds its own limit, and all tasks together never exceed the descriptors that
//! the shim has for them.
//! Never: waits; the caller reports a refusal to its guest.
//!
//! Usage: request a permit from the task (`task.quota.socket()?`) *before* the socket is created.
//! Keep the permit in the same struct as the descriptor and declare it after the descriptor, so
//! that the descriptor is closed first. The error's text names the limit; the guest gets
//! `new-socket-limit` (wasi:sockets), `insufficient-memory` (wasi:filesystem) or `EMFILE`/`ENFILE`
//! (wasip1). The last refusal is remembered, because it may explain a guest's exit.

use parking_lot::Mutex;
use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

/// Open files of all instances of one task: the Linux default for a process.
pub const MAX_FILES: u32 = 1_024;
/// Sockets of one task, including listening and accepted ones: enough for a server, and a shim
/// still has room for 20 such tasks.
pub const MAX_SOCKETS: u32 = 512;

/// Limit that was reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LimitReached {
    #[error("limit of {MAX_FILES} open files of a task reached")]
    Files,
    #[error("limit of {MAX_SOCKETS} sockets of a task reached")]
    Sockets,
    #[error("the shim has no descriptors left for its guests")]
    Shim,
}

/// Limit and current usage.
#[derive(Debug)]
struct Count {
    used: AtomicU32,
    limit: u32,
}

impl Count {
    const fn new(limit: u32) -> Self {
        Self {
            used: AtomicU32::new(0),
            limit,
        }
    }

    fn take(&self) -> bool {
        self.used
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |used| {
                (used < self.limit).then_some(used + 1)
            })
            .is_ok()
    }

    fn release(&self) {
        self.used.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Descriptors that a shim reserves for its guests. Clones share the count.
#[derive(Debug, Clone)]
pub struct Descriptors(Arc<Count>);

impl Descriptors {
    pub fn new(limit: u32) -> Self {
        Self(Arc::new(Count::new(limit)))
    }
}

/// Files and sockets of one task. Clones share the counts.
#[derive(Debug, Clone)]
pub struct TaskQuota(Arc<Counts>);

#[derive(Debug)]
struct Counts {
    files: Count,
    sockets: Count,
    shim: Descriptors,
    hit: Mutex<Option<LimitReached>>,
}

impl TaskQuota {
    pub fn new(shim: &Descriptors) -> Self {
        Self(Arc::new(Counts {
            files: Count::new(MAX_FILES),
            sockets: Count::new(MAX_SOCKETS),
            shim: shim.clone(),
            hit: Mutex::default(),
        }))
    }

    /// Reserves one open file or directory.
    pub fn file(&self) -> Result<Permit, LimitReached> {
        self.take(DescriptorKind::Files)
    }

    /// Reserves one socket.
    pub fn socket(&self) -> Result<Permit, LimitReached> {
        self.take(DescriptorKind::Sockets)
    }

    /// Returns the limit that was reached last.
    pub fn hit(&self) -> Option<LimitReached> {
        *self.0.hit.lock()
    }

    fn take(&self, kind: DescriptorKind) -> Result<Permit, LimitReached> {
        self.try_take(kind)
            .inspect_err(|full| *self.0.hit.lock() = Some(*full))
    }

    fn try_take(&self, kind: DescriptorKind) -> Result<Permit, LimitReached> {
        let (own, full) = match kind {
            DescriptorKind::Files => (&self.0.files, LimitReached::Files),
            DescriptorKind::Sockets => (&self.0.sockets, LimitReached::Sockets),
        };
        if !own.take() {
            return Err(full);
        }
        if !self.0.shim.0.take() {
            own.release();
            return Err(LimitReached::Shim);
        }
        Ok(Permit {
            quota: self.clone(),
            kind,
        })
    }
}

#[derive(Debug, Clone, Copy)]
enum DescriptorKind {
    Files,
    Sockets,
}

/// Permission to hold one descriptor; released on drop.
#[derive(Debug)]
pub struct Permit {
    quota: TaskQuota,
    kind: DescriptorKind,
}

impl Drop for Permit {
    fn drop(&mut self) {
        match self.kind {
            DescriptorKind::Files => self.quota.0.files.release(),
            DescriptorKind::Sockets => self.quota.0.sockets.release(),
        }
        self.quota.0.shim.0.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_each_task_separately() {
        let shim = Descriptors::new(MAX_SOCKETS + 2);
        let (one, two) = (TaskQuota::new(&shim), TaskQuota::new(&shim));
        let mut held: Vec<Permit> = (0..MAX_SOCKETS).map(|_| one.socket().unwrap()).collect();
        assert_eq!(
            (one.hit(), one.socket().unwrap_err(), one.hit()),
            (None, LimitReached::Sockets, Some(LimitReached::Sockets))
        );
        let file = one.file().unwrap();
        let other = two.socket().unwrap();
        // The limit of the shim applies; a refused request changes no count.
        assert_eq!(two.file().unwrap_err(), LimitReached::Shim);
        drop(file);
        drop(two.file().unwrap());
        held.pop();
        drop(one.socket().unwrap());
        drop((held, other));
        assert_eq!(shim.0.used.load(Ordering::Relaxed), 0);
    }
}
