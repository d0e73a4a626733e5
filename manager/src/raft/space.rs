//! Reserved disk space, released when the disk is full so that work in progress can be completed.
//!
//! Invariant: while the reserve is missing, `is_low` is true and new writes are refused with the
//! reason.
//! Never: refuses a write itself (`leader`).

use super::disk::{Directory, Disk};
use crate::files;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tracing::warn;

/// Size of the reserve: the entry in flight (1 MiB), a vote, the first entry of a new leader, and
/// the small snapshot that allows a purge.
pub const RESERVE_BYTES: usize = 4 * 1024 * 1024;

/// Reserve of one `raft/` directory.
pub struct Space {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    low: AtomicBool,
}

impl Space {
    /// Allocates the reserve if there is room.
    pub fn open(directory: &Directory) -> Self {
        let space = Self {
            disk: directory.disk.clone(),
            path: directory.path.join("reserve"),
            low: AtomicBool::new(true),
        };
        space.restore();
        space
    }

    /// Reports whether the disk was full and still has no room for the reserve.
    pub fn is_low(&self) -> bool {
        self.low.load(Ordering::Acquire)
    }

    /// Releases the reserve. Returns false if it was already released.
    pub fn release(&self) -> bool {
        self.low.store(true, Ordering::Release);
        let released = self.disk.remove(&self.path).is_ok();
        if released {
            warn!(path = %self.path.display(), "no space left on device: reserve released");
        }
        released
    }

    /// Allocates the reserve again. Returns false without enough room.
    pub fn restore(&self) -> bool {
        let restored = self.is_whole() || self.fill().is_ok();
        if !restored {
            let _ = self.disk.remove(&self.path);
        }
        self.low.store(!restored, Ordering::Release);
        restored
    }

    fn is_whole(&self) -> bool {
        self.disk
            .open(&self.path)
            .and_then(|file| file.length())
            .is_ok_and(|length| length >= RESERVE_BYTES as u64)
    }

    /// Allocates the blocks, or writes real data on file systems without `fallocate`.
    fn fill(&self) -> io::Result<()> {
        let temporary = files::temporary(&self.path);
        let file = self.disk.create(&temporary)?;
        match file.allocate(RESERVE_BYTES as u64) {
            Ok(()) => {}
            Err(err) if err.raw_os_error() == Some(rustix::io::Errno::OPNOTSUPP.raw_os_error()) => {
                file.write_at(&vec![0x57; RESERVE_BYTES], 0)?
            }
            Err(err) => {
                let _ = self.disk.remove(&temporary);
                return Err(err);
            }
        }
        self.disk.rename(&temporary, &self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_is_released_once_and_restored() {
        let directory = tempfile::tempdir().unwrap();
        let key = super::super::crypto::DataKey::new(1, [9; 32]);
        let space = Space::open(&Directory::of_machine(directory.path().to_owned(), key));
        assert!(!space.is_low());
        assert!(space.release());
        assert!(space.is_low());
        assert!(!space.release());
        assert!(space.restore());
        assert!(!space.is_low() && space.is_whole());
    }
}
