//! The free space of a file system, and the two marks by which a node shares it out.
//!
//! Below the *headroom*, what can be made again gives way. The *reserve* is left to tasks: builds and copies of
//! volumes fail before they take it.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

/// Each mark is a fraction of the disk, within limits.
const RESERVE: (u64, u64, u64) = (20, 8 << 20, 1 << 30);
const HEADROOM: (u64, u64, u64) = (4, 32 << 20, 10 << 30);
/// With less, not even a few directories can be made.
const EXHAUSTED: u64 = 1 << 20;
const FEW_INODES: u64 = 32;

/// Directories that [`used_by`] reads.
const MAX_WALK: usize = 1_000_000;

/// Returns the disk space of a file or of what is in a directory, as `du` does. What is removed meanwhile is ignored. Blocking.
pub fn used_by(directory: &Path) -> u64 {
    if let Some(file) = directory.metadata().ok().filter(fs::Metadata::is_file) {
        return file.blocks() * 512;
    }
    let (mut bytes, mut open, mut linked) = (0, vec![directory.to_owned()], BTreeSet::new());
    for _ in 0..MAX_WALK {
        let Some(directory) = open.pop() else { break };
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            let Ok(status) = entry.metadata() else {
                continue;
            };
            if status.is_dir() {
                open.push(entry.path());
            } else if status.nlink() > 1 && !linked.insert(status.ino()) {
                continue;
            }
            bytes += status.blocks() * 512;
        }
    }
    bytes
}

/// Bytes of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    pub free: u64,
    size: u64,
    lacks_inodes: bool,
}

impl Space {
    pub fn of(path: &Path) -> io::Result<Self> {
        let disk = rustix::fs::statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        Ok(Self {
            // Some file systems report no size.
            free: if disk.f_blocks == 0 {
                u64::MAX
            } else {
                bytes(disk.f_bavail)
            },
            lacks_inodes: disk.f_files > 0 && disk.f_favail < FEW_INODES,
            size: bytes(disk.f_blocks),
        })
    }

    fn mark(self, (fraction, least, most): (u64, u64, u64)) -> u64 {
        (self.size / fraction).clamp(least, most)
    }

    pub fn reserve(self) -> u64 {
        self.mark(RESERVE)
    }

    pub fn headroom(self) -> u64 {
        self.mark(HEADROOM)
    }

    pub const fn is_exhausted(self) -> bool {
        self.free < EXHAUSTED || self.lacks_inodes
    }
}
