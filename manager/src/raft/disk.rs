//! Disk interface of the log and the snapshots, and its implementation for the machine's disk.
//!
//! Owns: every file access of `raft/`.
//! Invariants: data is durable only after `sync`, and a name only after `sync_directory`. The
//! simulation has an implementation that loses and tears everything else.
//! Never: knows the content of a file.

use super::crypto::DataKey;
use crate::files;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use std::any::Any;
use std::fmt::Debug;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Length at which a segment of the log is sealed: limits how much a start reads record by record.
const SEGMENT_BYTES: u64 = 8 * 1024 * 1024;
/// Shortest log that is worth a snapshot: applying a shorter one takes about 0.1 s.
pub const MIN_LOG_BYTES: u64 = 8 * 1024 * 1024;
/// Log kept behind the snapshot for managers that are slightly behind: sending them entries is
/// cheaper than a whole snapshot.
const KEPT_BYTES: u64 = 16 * 1024 * 1024;

/// Open file.
pub trait Handle: Send + Sync {
    /// Reads exactly `bytes.len()` bytes from an offset.
    fn read_at(&self, bytes: &mut [u8], at: u64) -> io::Result<()>;
    /// Writes all of `bytes` at an offset.
    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()>;
    /// Returns the length of the file.
    fn length(&self) -> io::Result<u64>;
    /// Truncates the file or extends it with zeros.
    fn set_length(&self, length: u64) -> io::Result<()>;
    /// Reserves disk space.
    fn allocate(&self, bytes: u64) -> io::Result<()>;
    /// Makes written data durable.
    fn sync(&self) -> io::Result<()>;
}

/// Disk with directories and files.
pub trait Disk: Send + Sync + Debug {
    /// Creates an empty file that only this user may read.
    fn create(&self, path: &Path) -> io::Result<Box<dyn Handle>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Box<dyn Handle>>;
    /// Lists the files of a directory.
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>>;
    /// Renames a file in one step.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes the names in a directory durable.
    fn sync_directory(&self, directory: &Path) -> io::Result<()>;
    /// Returns the free bytes of the file system.
    fn free(&self, directory: &Path) -> io::Result<u64>;
    /// Returns a number that a file keeps when it is written, renamed or mounted elsewhere, and that a
    /// copy of it does not have.
    fn stamp(&self, path: &Path) -> io::Result<u64>;
    /// Takes a lock file and holds it until the result is dropped.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send>>;
    /// Duration of each write in a simulation, where the log's writer is a task. `None` runs it on
    /// a thread of its own.
    fn pace(&self) -> Option<Duration>;
}

/// Size limits of the log. A simulation uses small ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sizes {
    /// Length at which a segment is sealed.
    pub segment: u64,
    /// Shortest log that gets a snapshot.
    pub log: u64,
    /// Bytes of log kept behind the snapshot.
    pub kept: u64,
}

impl Default for Sizes {
    fn default() -> Self {
        Self {
            segment: SEGMENT_BYTES,
            log: MIN_LOG_BYTES,
            kept: KEPT_BYTES,
        }
    }
}

/// A `raft/` directory with the key of its files.
#[derive(Debug, Clone)]
pub struct Directory {
    pub disk: Arc<dyn Disk>,
    pub path: PathBuf,
    pub key: DataKey,
    pub sizes: Sizes,
}

impl Directory {
    /// Directory on the machine's disk, with the default sizes.
    pub fn of_machine(path: PathBuf, key: DataKey) -> Self {
        Self {
            disk: Arc::new(Machine),
            path,
            key,
            sizes: Sizes::default(),
        }
    }

    /// Renames a synced file to its final name, durably.
    pub fn publish(&self, temporary: &Path, path: &Path) -> io::Result<()> {
        self.disk.rename(temporary, path)?;
        self.disk.sync_directory(&self.path)
    }

    /// Reads a file of a few bytes, if it exists.
    pub fn read_small(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let file = match self.disk.open(&self.path.join(name)) {
            Ok(file) => file,
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(err) => return Err(err),
        };
        let mut bytes = vec![0; usize::try_from(file.length()?).unwrap_or_default()];
        file.read_at(&mut bytes, 0)?;
        Ok(Some(bytes))
    }

    /// Writes or replaces a file of a few bytes in one step, durably.
    pub fn write_small(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let path = self.path.join(name);
        let temporary = files::temporary(&path);
        let file = self.disk.create(&temporary)?;
        file.write_at(bytes, 0)?;
        file.sync()?;
        self.publish(&temporary, &path)
    }

    /// Lists the files with this extension, sorted by name.
    pub fn with_extension(&self, extension: &str) -> io::Result<Vec<PathBuf>> {
        let mut paths = self.disk.list(&self.path)?;
        paths.retain(|path| path.extension().is_some_and(|found| found == extension));
        paths.sort();
        Ok(paths)
    }

    /// Deletes incomplete files, which a crash has left.
    pub fn remove_temporary(&self) -> io::Result<()> {
        let paths = self.disk.list(&self.path)?;
        paths
            .iter()
            .filter(|path| {
                path.to_str()
                    .is_some_and(|name| name.ends_with(files::TEMPORARY))
            })
            .try_for_each(|path| self.disk.remove(path))
    }
}

/// The machine's disk.
#[derive(Debug)]
pub struct Machine;

impl Disk for Machine {
    fn create(&self, path: &Path) -> io::Result<Box<dyn Handle>> {
        Ok(Box::new(files::create_private(path)?))
    }
    fn open(&self, path: &Path) -> io::Result<Box<dyn Handle>> {
        Ok(Box::new(
            OpenOptions::new().read(true).write(true).open(path)?,
        ))
    }
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        std::fs::read_dir(directory)?
            .map(|entry| Ok(entry?.path()))
            .collect()
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }
    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        File::open(directory)?.sync_all()
    }
    fn free(&self, directory: &Path) -> io::Result<u64> {
        let stat = rustix::fs::statvfs(directory)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }
    /// The time of birth or, without one, the inode. Numbers of devices change with a reboot, and on
    /// some file systems those of inodes do.
    fn stamp(&self, path: &Path) -> io::Result<u64> {
        match statx(CWD, path, AtFlags::empty(), StatxFlags::BTIME) {
            Ok(found) if found.stx_mask & StatxFlags::BTIME.bits() != 0 => {
                let born = found.stx_btime;
                Ok((born.tv_sec.unsigned_abs() << 30) | u64::from(born.tv_nsec))
            }
            _ => Ok(path.metadata()?.ino()),
        }
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send>> {
        let file = files::create_private(path)?;
        rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive)?;
        Ok(Box::new(file))
    }
    fn pace(&self) -> Option<Duration> {
        None
    }
}

impl Handle for File {
    fn read_at(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        self.read_exact_at(bytes, at)
    }
    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        self.write_all_at(bytes, at)
    }
    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
    fn set_length(&self, length: u64) -> io::Result<()> {
        self.set_len(length)
    }
    fn allocate(&self, bytes: u64) -> io::Result<()> {
        Ok(rustix::fs::fallocate(
            self,
            rustix::fs::FallocateFlags::empty(),
            0,
            bytes,
        )?)
    }
    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}
