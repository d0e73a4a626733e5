//! Changes of a store, which reach the disk in groups.
//!
//! Calls that arrive while a group is being synced form the next one. Each adds its change in memory, and the last
//! one writes all. So a counter that many clients increment is written once for all of them.
//! Invariant: a call returns only when its group is on the disk, also one that has only read a change of that group.

use super::super::directory::Directory;
use super::{BUCKETS, NEW, Result, Totals, existing, store_totals};
use parking_lot::{Condvar, Mutex};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, OnceLock, Weak};

/// Calls in a group, which holds their values in memory and keeps other processes waiting.
const MAX_CALLS: usize = 32;
/// Bytes that a disk writes as a whole.
const SECTOR: usize = 512;

/// Stores that are being changed, by device and inode: each task has its own path to one.
static QUEUES: Mutex<BTreeMap<(u64, u64), Weak<Queue>>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Queue {
    /// Calls that have not added their change yet.
    arriving: AtomicUsize,
    open: Mutex<Option<Group>>,
    written: Condvar,
}

/// Changes that are not on the disk yet. It has the lock of the store.
pub(super) struct Group {
    store: Directory,
    pub lock: File,
    /// With these changes; none until a call has needed them.
    pub totals: Option<Totals>,
    /// Content of each file by its bucket and name; none for one that is deleted.
    pub files: BTreeMap<(String, String), Option<Vec<u8>>>,
    calls: usize,
    outcome: Arc<OnceLock<io::Result<()>>>,
}

impl Group {
    fn begin(store: Directory) -> io::Result<Self> {
        let lock = store.write("lock")?;
        lock.lock()?;
        Ok(Self {
            store,
            lock,
            totals: None,
            files: BTreeMap::new(),
            calls: 0,
            outcome: Arc::default(),
        })
    }

    /// Opens the file of a value if its next content has the same size, and fits into a sector.
    fn same_sector(&self, (bucket, name): &(String, String), content: &[u8]) -> Option<File> {
        let buckets = (content.len() <= SECTOR).then(|| self.store.directory(BUCKETS).ok())??;
        let file = buckets.directory(bucket).ok()?.overwrite(name).ok()?;
        let status = file.metadata().ok()?;
        (status.is_file() && status.len() == content.len() as u64).then_some(file)
    }

    /// Writes the group in place if it has only such values, and returns false otherwise. That needs one sync instead
    /// of the two of a renamed file. A mixed group could fail for lack of space after some of its changes.
    fn overwrite_small(&self) -> io::Result<bool> {
        let files = self.files.iter().map(|(place, content)| {
            let content = content.as_deref()?;
            Some((self.same_sector(place, content)?, content))
        });
        let Some(mut files) = files.collect::<Option<Vec<_>>>() else {
            return Ok(false);
        };

        for (file, content) in &mut files {
            file.lock()?;
            file.write_all(content)?;
            file.unlock()?;
        }
        files.iter().try_for_each(|(file, _)| file.sync_data())?;
        Ok(true)
    }

    fn write(&mut self) -> io::Result<()> {
        let Some(totals) = self.totals.filter(|_| !self.files.is_empty()) else {
            return Ok(());
        };
        if self.overwrite_small()? {
            return Ok(());
        }

        let temporary = |position: usize| match position {
            0 => NEW.to_owned(),
            _ => format!("{NEW}-{position}"),
        };
        let mut written = Vec::new();
        for (position, content) in self.files.values().enumerate() {
            if let Some(content) = content {
                let mut file = self.store.write(&temporary(position))?;
                // An earlier process may have been interrupted before it renamed the file.
                file.set_len(0)?;
                file.write_all(content)?;
                written.push(file);
            }
        }
        written.iter().try_for_each(File::sync_data)?;

        let buckets = self.store.create_directory(BUCKETS)?;
        for (position, ((bucket, name), content)) in self.files.iter().enumerate() {
            let directory = buckets.create_directory(bucket)?;
            match content {
                Some(_) => self.store.rename(&temporary(position), &directory, name)?,
                None => drop(existing(directory.remove(name))?),
            }
        }
        for bucket in BTreeSet::from_iter(self.files.keys().map(|(bucket, _)| bucket)) {
            buckets.directory(bucket)?.sync()?;
            // Fails while the bucket has values.
            let _ = buckets.remove_directory(bucket);
        }
        store_totals(&mut self.lock, totals)
    }
}

/// Adds a change to the open group of a store, and waits until that is on the disk. Blocking.
pub(super) fn change<T>(store: &Path, stage: impl FnOnce(&mut Group) -> Result<T>) -> Result<T> {
    let store = Directory::open(store)?;
    let queue = queue_of(&store)?;
    queue.arriving.fetch_add(1, SeqCst);
    let mut open = queue.open.lock();
    let is_last = queue.arriving.fetch_sub(1, SeqCst) == 1;

    let mut group = open.take().map_or_else(|| Group::begin(store), Ok)?;
    let (answer, outcome) = (stage(&mut group), group.outcome.clone());
    group.calls += 1;
    if is_last || group.calls >= MAX_CALLS {
        outcome.get_or_init(|| group.write());
        drop(group);
        queue.written.notify_all();
    } else {
        *open = Some(group);
        queue
            .written
            .wait_while(&mut open, |_| outcome.get().is_none());
    }
    match outcome.get() {
        Some(Err(error)) => Err(io::Error::new(error.kind(), error.to_string()).into()),
        _ => answer,
    }
}

fn queue_of(store: &Directory) -> io::Result<Arc<Queue>> {
    let status = store.read(".")?.metadata()?;
    let mut all = QUEUES.lock();
    all.retain(|_, queue| queue.strong_count() > 0);
    let known = all.entry((status.dev(), status.ino())).or_default();
    let queue = known.upgrade().unwrap_or_default();
    *known = Arc::downgrade(&queue);
    Ok(queue)
}
