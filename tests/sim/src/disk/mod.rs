//! A disk in memory that loses or tears unsynced writes when its machine loses power.
//!
//! Owns: the files of one host, which survive its daemons.
//! Invariants: synced data survives any crash, to the byte; of unsynced data, each 512-byte sector
//! survives or not, by chance; of unsynced changes of names, some first ones survive. A handle of
//! an earlier start does nothing. A full disk takes the first part of a write and refuses the rest.

mod file;

use crate::bugs::{Bug, discarded, is_vote};
use crate::chance;
use file::{Lock, SimFile};
use parking_lot::{Mutex, MutexGuard};
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use wsw_manager::raft::disk::{Disk, Handle};
use wsw_manager::raft::space::RESERVE_BYTES;

const SECTOR: usize = 512;
/// Linux's error number for a full disk.
const NO_SPACE: i32 = 28;

/// One host's disk, for one start of its machine.
#[derive(Debug, Clone)]
pub struct SimDisk {
    inner: Arc<Mutex<Inner>>,
    epoch: u64,
    bug: Option<Bug>,
}

#[derive(Default)]
struct Inner {
    /// Number of starts; handles of earlier ones do nothing.
    epoch: u64,
    names: BTreeMap<PathBuf, u64>,
    synced_names: BTreeMap<PathBuf, u64>,
    journal: Vec<Name>,
    files: BTreeMap<u64, Content>,
    next: u64,
    /// Stamp of all files.
    stamp: u64,
    locks: BTreeSet<PathBuf>,
    /// Calls until the power fails, and the function that is called then.
    fuse: Option<u64>,
    fails: Option<Box<dyn Fn() + Send>>,
    /// The same, counted from the next vote that is written.
    vote_fuse: Option<u64>,
    slow: bool,
    /// Largest number of bytes on it, while it is full.
    capacity: Option<u64>,
}

impl std::fmt::Debug for Inner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "disk({} files)", self.names.len())
    }
}

enum Name {
    Put(PathBuf, u64),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
}

/// Content of a disk at some moment: a backup, or a snapshot of the machine.
#[derive(Clone, Default)]
pub struct Copy {
    files: BTreeMap<PathBuf, Vec<u8>>,
    stamp: u64,
}

/// Way in which a copy is restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restore {
    /// The files are created again, which a manager recognizes.
    Files,
    /// The machine is reset to a snapshot.
    Machine,
}

#[derive(Default)]
struct Content {
    /// Bytes that are allocated but not written.
    allocated: u64,
    bytes: Vec<u8>,
    synced: Vec<u8>,
    /// Changes since the last sync, in order.
    writes: Vec<Change>,
}

enum Change {
    Write(u64, Vec<u8>),
    Length(u64),
}

impl SimDisk {
    /// An empty disk.
    pub fn new(bug: Option<Bug>) -> Self {
        Self {
            inner: Arc::default(),
            epoch: 0,
            bug,
        }
    }

    /// Opens the same disk for a new start of its machine; `fails` is called when the power fails.
    pub fn start(&self, fails: impl Fn() + Send + 'static) -> Self {
        let mut inner = self.lock();
        inner.epoch += 1;
        (inner.fuse, inner.vote_fuse) = (None, None);
        inner.fails = Some(Box::new(fails));
        inner.locks.clear();
        Self {
            inner: self.inner.clone(),
            epoch: inner.epoch,
            bug: self.bug,
        }
    }

    /// Fails the power: unsynced data is lost or torn.
    pub fn crash(&self) {
        self.lock().crash();
    }

    /// Lets the power fail at the nth call from now.
    pub fn set_fuse(&self, calls: u64) {
        self.lock().fuse = Some(calls);
    }

    /// Lets the power fail at the nth call after the next vote is written.
    pub fn set_vote_fuse(&self, calls: u64) {
        self.lock().vote_fuse = Some(calls);
    }

    /// Makes syncs slow, or normal again.
    pub fn set_slow(&self, slow: bool) {
        self.lock().slow = slow;
    }

    /// Leaves room for so many bytes. With `taken`, freed space is not available either: other
    /// programs take it at once.
    pub fn fill(&self, left: u64, taken: bool) {
        let mut inner = self.lock();
        let used = inner.used();
        inner.capacity =
            Some((used + left).saturating_sub(if taken { RESERVE_BYTES as u64 } else { 0 }));
    }

    /// Ends the shortage of space.
    pub fn make_room(&self) {
        self.lock().capacity = None;
    }

    /// Removes all faults.
    pub fn heal(&self) {
        let mut inner = self.lock();
        (inner.fuse, inner.vote_fuse, inner.slow, inner.capacity) = (None, None, false, None);
    }

    /// All files, with unsynced changes.
    pub fn files(&self) -> Vec<(String, Vec<u8>)> {
        let inner = self.lock();
        let bytes = |id: &u64| {
            inner
                .files
                .get(id)
                .map(|content| content.bytes.clone())
                .unwrap_or_default()
        };
        inner
            .names
            .iter()
            .map(|(path, id)| (path.display().to_string(), bytes(id)))
            .filter(|(_, bytes)| !bytes.is_empty())
            .collect()
    }

    /// Copies everything that is durable.
    pub fn copy(&self) -> Copy {
        let inner = self.lock();
        let bytes = |id: &u64| {
            inner
                .files
                .get(id)
                .map(|content| content.synced.clone())
                .unwrap_or_default()
        };
        Copy {
            files: inner
                .synced_names
                .iter()
                .map(|(path, id)| (path.clone(), bytes(id)))
                .collect(),
            stamp: inner.stamp,
        }
    }

    /// Restores a copy on a machine that is off.
    pub fn put_back(&self, copy: &Copy, how: Restore) {
        self.wipe();
        let mut inner = self.lock();
        for (id, (path, bytes)) in (0..).zip(&copy.files) {
            inner.names.insert(path.clone(), id);
            inner.files.insert(
                id,
                Content {
                    allocated: 0,
                    bytes: bytes.clone(),
                    synced: bytes.clone(),
                    writes: Vec::new(),
                },
            );
        }
        inner.stamp = match how {
            Restore::Files => chance::next(),
            Restore::Machine => copy.stamp,
        };
        inner.next = copy.files.len() as u64;
        inner.synced_names = inner.names.clone();
    }

    /// Removes everything.
    pub fn wipe(&self) {
        let mut inner = self.lock();
        *inner = Inner {
            epoch: inner.epoch + 1,
            ..Inner::default()
        };
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Number of the last writes that a sync leaves out: none, unless a bug is injected.
    fn held(&self, writes: &[Change]) -> usize {
        let votes = || {
            writes
                .iter()
                .all(|write| matches!(write, Change::Write(_, bytes) if is_vote(bytes)))
        };
        match self.bug {
            Some(Bug::LosesSynced) if chance::below(2) == 0 => writes.len(),
            Some(Bug::AcknowledgesEarly) => writes.len().min(1),
            Some(Bug::VotesUnsynced) if votes() => writes.len(),
            _ => 0,
        }
    }

    /// Begins a call; an error when this start is over.
    fn call(&self) -> io::Result<MutexGuard<'_, Inner>> {
        let mut inner = self.lock();
        if inner.epoch == self.epoch && inner.fuse == Some(0) {
            inner.crash();
            if let Some(fails) = &inner.fails {
                fails();
            }
        }
        if inner.epoch != self.epoch {
            return Err(io::Error::other("the power is off"));
        }
        inner.fuse = inner.fuse.map(|calls| calls - 1);
        Ok(inner)
    }
}

impl Inner {
    fn crash(&mut self) {
        self.epoch += 1;
        self.fuse = None;
        let kept = chance::below(self.journal.len() + 1);
        for name in self.journal.drain(..).take(kept) {
            apply(&mut self.synced_names, name);
        }
        self.names = self.synced_names.clone();
        let named: BTreeSet<u64> = self.names.values().copied().collect();
        self.files.retain(|id, _| named.contains(id));
        for content in self.files.values_mut() {
            content.crash();
        }
    }

    fn used(&self) -> u64 {
        self.names
            .values()
            .filter_map(|id| self.files.get(id))
            .map(Content::size)
            .sum()
    }

    fn free(&self) -> u64 {
        self.capacity
            .map_or(1 << 30, |capacity| capacity.saturating_sub(self.used()))
    }

    fn file(&mut self, id: u64) -> io::Result<&mut Content> {
        self.files.get_mut(&id).ok_or_else(not_found)
    }

    /// Gives one snapshot its final name and removes the others, durably.
    fn replace_snapshots(&mut self, temporary: &Path, name: PathBuf) {
        let others: Vec<PathBuf> = self
            .names
            .keys()
            .filter(|path| path.extension().is_some_and(|kind| kind == "snapshot"))
            .cloned()
            .collect();
        others
            .into_iter()
            .for_each(|path| self.change(Name::Remove(path)));
        self.change(Name::Rename(temporary.to_owned(), name));
        self.synced_names = self.names.clone();
        self.journal.clear();
    }

    fn change(&mut self, name: Name) {
        if let Name::Put(path, id) = &name {
            self.names.insert(path.clone(), *id);
        } else if let Name::Rename(from, to) = &name {
            if let Some(id) = self.names.remove(from) {
                self.names.insert(to.clone(), id);
            }
        } else if let Name::Remove(path) = &name {
            self.names.remove(path);
        }
        self.journal.push(name);
    }
}

fn apply(names: &mut BTreeMap<PathBuf, u64>, name: Name) {
    match name {
        Name::Put(path, id) => drop(names.insert(path, id)),
        Name::Rename(from, to) => {
            if let Some(id) = names.remove(&from) {
                names.insert(to, id);
            }
        }
        Name::Remove(path) => drop(names.remove(&path)),
    }
}

impl Content {
    fn is_synced(&self) -> bool {
        self.writes.is_empty() && !self.synced.is_empty()
    }

    fn size(&self) -> u64 {
        self.allocated.max(self.bytes.len() as u64)
    }

    fn crash(&mut self) {
        for write in std::mem::take(&mut self.writes) {
            match write {
                Change::Write(at, bytes) => {
                    // Everything, nothing, or some of the sectors.
                    let fate = chance::below(3);
                    for (number, sector) in bytes.chunks(SECTOR).enumerate() {
                        if fate == 0 || (fate == 1 && chance::below(2) == 0) {
                            put(&mut self.synced, at + (number * SECTOR) as u64, sector);
                        }
                    }
                }
                Change::Length(length) if chance::below(2) == 0 => {
                    self.synced.resize(length as usize, 0)
                }
                Change::Length(_) => {}
            }
        }
        self.bytes = self.synced.clone();
    }
}

fn put(bytes: &mut Vec<u8>, at: u64, data: &[u8]) {
    let (start, end) = (at as usize, at as usize + data.len());
    if bytes.len() < end {
        bytes.resize(end, 0);
    }
    bytes[start..end].copy_from_slice(data);
}

fn full() -> io::Error {
    io::Error::from_raw_os_error(NO_SPACE)
}

fn not_found() -> io::Error {
    io::Error::from(io::ErrorKind::NotFound)
}

impl Disk for SimDisk {
    fn create(&self, path: &Path) -> io::Result<Box<dyn Handle>> {
        let mut inner = self.call()?;
        let file = inner.next;
        inner.next += 1;
        inner.files.insert(file, Content::default());
        inner.change(Name::Put(path.to_owned(), file));
        Ok(Box::new(SimFile {
            disk: self.clone(),
            file,
        }))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn Handle>> {
        let file = *self.call()?.names.get(path).ok_or_else(not_found)?;
        Ok(Box::new(SimFile {
            disk: self.clone(),
            file,
        }))
    }

    fn list(&self, _: &Path) -> io::Result<Vec<PathBuf>> {
        Ok(self.call()?.names.keys().cloned().collect())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut inner = self.call()?;
        inner
            .names
            .contains_key(from)
            .then_some(())
            .ok_or_else(not_found)?;
        inner.change(Name::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut inner = self.call()?;
        let file = *inner.names.get(path).ok_or_else(not_found)?;
        let whole = inner.file(file)?.is_synced();
        if self.bug == Some(Bug::OlderSnapshotWins)
            && whole
            && let Some(older) = discarded(path, inner.names.keys().cloned())
        {
            inner.replace_snapshots(path, older);
            return Ok(());
        }
        inner.change(Name::Remove(path.to_owned()));
        Ok(())
    }

    fn sync_directory(&self, _: &Path) -> io::Result<()> {
        let mut inner = self.call()?;
        if self.bug != Some(Bug::LosesNames) || chance::below(2) == 0 {
            inner.synced_names = inner.names.clone();
            inner.journal.clear();
        }
        Ok(())
    }

    fn free(&self, _: &Path) -> io::Result<u64> {
        self.call().map(|inner| inner.free())
    }

    fn stamp(&self, path: &Path) -> io::Result<u64> {
        let inner = self.call()?;
        let found = inner.names.get(path);
        found.map(|_| inner.stamp).ok_or_else(not_found)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Any + Send>> {
        let mut inner = self.call()?;
        if !inner.locks.insert(path.to_owned()) {
            return Err(io::Error::from(io::ErrorKind::WouldBlock));
        }
        Ok(Box::new(Lock {
            disk: self.clone(),
            path: path.to_owned(),
        }))
    }

    fn pace(&self) -> Option<Duration> {
        let (from, to) = if self.lock().slow { (60, 400) } else { (0, 6) };
        Some(chance::millis(from, to))
    }
}
