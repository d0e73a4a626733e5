//! Build cache: results of earlier steps, and (in `mounts`) the directories of `RUN --mount=type=cache`.
//!
//! ```text
//! <directory>/steps/<key>.json   when a step was made and used      the node keeps its layers under the key
//! <directory>/mounts/<hash>/     files of a cache mount
//! ```
//! Invariants: a record without its layers is no hit; what a running build uses is not removed; both
//! survive restarts of the daemon.
//! Never: decides what a key depends on.

mod mounts;
mod prune;

pub(crate) use mounts::MountDirectory;
pub use prune::{Prune, Selection};

use crate::host::{Host, Layer};
use crate::{Error, files};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, RwLock};
use wsw_api::Time;
use wsw_archive::space::Space;

/// Steps that are remembered; beyond it the longest unused ones are removed.
const MAX_RECORDS: usize = 5_000;
/// Size of all layers that the cache keeps, and of its mounts.
const MAX_CACHE: u64 = 20 << 30;
/// Records that give way between two looks at the disk.
const REMOVED_AT_ONCE: usize = 4;
/// Interval of those looks during a build.
const SPACE_INTERVAL: Duration = Duration::from_millis(10);

/// Remembered step of a build, or a cache mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub key: String,
    /// Instruction that made it.
    pub description: String,
    pub created: Time,
    pub last_used: Time,
    pub uses: u64,
    /// Size of its own layer.
    pub bytes: u64,
    /// True if the node keeps layers under its key.
    pub has_layers: bool,
    /// Digest of the files of a stage that a copy takes: they need not be read again.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub content: String,
    #[serde(skip)]
    pub in_use: bool,
    /// An image has the same layers, so a removal frees no space.
    #[serde(skip)]
    pub is_shared: bool,
    #[serde(skip)]
    pub is_mount: bool,
}

impl Record {
    /// Returns BuildKit's name for its type.
    pub const fn kind(&self) -> &'static str {
        if self.is_mount {
            "exec.cachemount"
        } else {
            "regular"
        }
    }
}

#[derive(Default)]
struct Shared {
    records: BTreeMap<String, Record>,
    /// Number of builds that use a record.
    in_use: BTreeMap<String, usize>,
    /// Locks of the steps that builds carry out now.
    steps: BTreeMap<String, Weak<tokio::sync::Mutex<()>>>,
    /// Locks of the cache mounts.
    mounts: BTreeMap<String, Arc<RwLock<()>>>,
}

pub(crate) struct Cache {
    directory: PathBuf,
    host: Arc<dyn Host>,
    shared: Mutex<Shared>,
    /// Held while records beyond the limits are removed.
    trimming: tokio::sync::Mutex<()>,
}

/// Records that one build uses. They are kept until it is dropped.
pub(crate) struct Uses {
    cache: Arc<Cache>,
    keys: Mutex<Vec<String>>,
}

impl Drop for Uses {
    fn drop(&mut self) {
        let keys = std::mem::take(&mut *self.keys.lock());
        keys.iter().for_each(|key| self.cache.release(key));
    }
}

impl Cache {
    /// Reads the records of earlier builds, and releases layers without a record.
    pub(crate) async fn open(directory: PathBuf, host: Arc<dyn Host>) -> Result<Arc<Self>, Error> {
        let steps = directory.join("steps");
        let read = tokio::task::spawn_blocking(move || read_records(&steps));
        let records = read
            .await
            .map_err(|error| Error::Failed(error.to_string()))??;
        let this = Self {
            shared: Mutex::new(Shared {
                records,
                ..Shared::default()
            }),
            directory,
            host,
            trimming: tokio::sync::Mutex::default(),
        };
        let is_unknown = |key: &String| !this.shared.lock().records.contains_key(key);
        let mut unknown = this.host.kept_keys();
        unknown.retain(is_unknown);
        if !unknown.is_empty() {
            this.host.release(unknown).await?;
        }
        Ok(Arc::new(this))
    }

    pub(crate) fn begin(self: &Arc<Self>) -> Uses {
        Uses {
            cache: self.clone(),
            keys: Mutex::default(),
        }
    }

    /// Ends one use of a record.
    fn release(&self, key: &str) {
        let mut shared = self.shared.lock();
        if let Some(count) = shared.in_use.get_mut(key) {
            *count -= 1;
            if *count == 0 {
                shared.in_use.remove(key);
            }
        }
    }

    fn record_path(&self, key: &str) -> PathBuf {
        self.directory.join("steps").join(format!("{key}.json"))
    }

    async fn insert(&self, record: Record) {
        self.write(&record).await;
        self.shared
            .lock()
            .records
            .insert(record.key.clone(), record);
    }

    /// Writes a record. A lost one is only a step that is made again.
    async fn write(&self, record: &Record) {
        let path = self.record_path(&record.key);
        let bytes = serde_json::to_vec(record).unwrap_or_default();
        let write = move || wsw_archive::files::write_unsynced(&path, &bytes);
        let written = tokio::task::spawn_blocking(write).await;
        let written = written.unwrap_or_else(|error| Err(error.into()));
        if let Err(error) = written {
            tracing::warn!(%error, "cannot write a record of the build cache");
        }
    }

    /// Returns all records, the latest used first, with the cache mounts.
    pub(crate) async fn records(&self) -> Result<Vec<Record>, Error> {
        let mut records: Vec<Record> = {
            let shared = self.shared.lock();
            let with_use = |record: &Record| Record {
                in_use: shared.in_use.contains_key(&record.key),
                ..record.clone()
            };
            shared.records.values().map(with_use).collect()
        };
        for record in &mut records {
            let layers = match record.has_layers {
                true => self.host.kept(&record.key).unwrap_or_default(),
                false => Vec::new(),
            };
            record.is_shared = !layers.is_empty() && self.host.is_in_image(&layers);
        }
        records.extend(self.mount_records().await?);
        records.sort_by_key(|record| std::cmp::Reverse(record.last_used));
        Ok(records)
    }

    /// Removes records that no running build uses. Returns them.
    pub(crate) async fn prune(&self, prune: &Prune) -> Result<Vec<Record>, Error> {
        let free = self.space()?.free;
        self.remove(prune.surplus(self.records().await?, free))
            .await
    }

    fn space(&self) -> Result<Space, Error> {
        Space::of(&self.directory).map_err(|error| files::at("statfs", "build cache", error))
    }

    /// Removes the longest unused records, a few at a time. Returns true once the disk has so many bytes free. It
    /// asks the disk, because a layer is freed only with the last record that has it.
    pub(crate) async fn give_way(&self, min_free: u64) -> Result<bool, Error> {
        let mut records = self.records().await?;
        records.retain(|it| !it.in_use && !it.is_shared && (it.has_layers || it.is_mount));
        for oldest in records.rchunks(REMOVED_AT_ONCE) {
            if self.space()?.free < min_free {
                self.remove(oldest.to_vec()).await?;
            }
        }
        Ok(self.space()?.free >= min_free)
    }

    /// Returns the error of a build as soon as the disk has only its reserve left, even without the cache.
    pub(crate) async fn out_of_room(&self) -> Error {
        loop {
            let Some(space) = self.space().ok().filter(|it| it.free < it.reserve()) else {
                tokio::time::sleep(SPACE_INTERVAL).await;
                continue;
            };
            // An error of the removal leaves the disk as full.
            let _ = self.give_way(space.headroom()).await;
            if self.space().is_ok_and(|it| it.free < it.reserve()) {
                return Error::Failed(format!(
                    "no space left for the build: the last {} bytes of the disk are left to tasks; see `wsw system df -v`",
                    space.reserve()
                ));
            }
        }
    }

    /// Removes those records that no build has begun to use since the list was made. Returns them.
    pub(crate) async fn remove(&self, listed: Vec<Record>) -> Result<Vec<Record>, Error> {
        let (mut gone, mut layered) = (Vec::new(), Vec::new());
        for record in listed {
            let is_step = {
                let mut shared = self.shared.lock();
                if shared.in_use.contains_key(&record.key) {
                    continue;
                }
                shared.records.remove(&record.key).is_some()
            };
            if !is_step {
                if self.remove_mount(&record.key).await {
                    gone.push(record);
                }
                continue;
            }
            if record.has_layers {
                layered.push(record.key.clone());
            }
            // A record that stays on the disk has no layers, and so is no hit.
            let _ = tokio::fs::remove_file(self.record_path(&record.key)).await;
            gone.push(record);
        }
        if !layered.is_empty() {
            self.host.release(layered).await?;
        }
        Ok(gone)
    }

    /// Removes the longest unused records and cache mounts beyond the limits. Reads the sizes of all
    /// files in cache mounts, which takes a while.
    pub(crate) async fn trim(&self) -> Result<(), Error> {
        let Ok(_permit) = self.trimming.try_lock() else {
            // The next build does it again.
            return Ok(());
        };
        let mounts = self.mount_records().await?;
        let surplus: Vec<Record> = {
            let shared = self.shared.lock();
            let mut all: Vec<&Record> = shared.records.values().chain(&mounts).collect();
            all.sort_by_key(|record| std::cmp::Reverse(record.last_used));
            let mut bytes = 0;
            let is_surplus = |(position, record): &(usize, &Record)| {
                bytes += record.bytes;
                (*position >= MAX_RECORDS || bytes > MAX_CACHE)
                    && !shared.in_use.contains_key(&record.key)
            };
            let surplus = all.into_iter().enumerate().filter(is_surplus);
            surplus.map(|(_, record)| record.clone()).collect()
        };
        self.remove(surplus).await.map(drop)
    }
}

impl Uses {
    fn hold(&self, key: &str) {
        let mut shared = self.cache.shared.lock();
        *shared.in_use.entry(key.to_owned()).or_default() += 1;
        self.keys.lock().push(key.to_owned());
    }

    fn release(&self, key: &str) {
        let mut keys = self.keys.lock();
        if let Some(position) = keys.iter().rposition(|held| held == key) {
            keys.swap_remove(position);
            drop(keys);
            self.cache.release(key);
        }
    }

    /// Waits until no other build carries out the same step: its result will be in the cache.
    pub(crate) async fn lock_step(&self, key: &str) -> OwnedMutexGuard<()> {
        let step = {
            let mut shared = self.cache.shared.lock();
            shared.steps.retain(|_, step| step.strong_count() > 0);
            let known = shared.steps.get(key).and_then(Weak::upgrade);
            known.unwrap_or_else(|| {
                let new = Arc::default();
                shared.steps.insert(key.to_owned(), Arc::downgrade(&new));
                new
            })
        };
        step.lock_owned().await
    }

    /// Returns the key under which a new step keeps its layers, and holds it. It differs from the
    /// step's own key while a running build, also this one, uses the layers of an equal step: they
    /// must not be replaced.
    pub(crate) fn reserve_key(&self, key: &str) -> String {
        let layer_key = {
            let mut shared = self.cache.shared.lock();
            let others = (1_u64..).map(|number| format!("{key}-{number}"));
            let mut candidates = std::iter::once(key.to_owned()).chain(others);
            let free = candidates.find(|layer_key| !shared.in_use.contains_key(layer_key));
            let layer_key = free.unwrap_or_default();
            shared.in_use.insert(layer_key.clone(), 1);
            layer_key
        };
        self.keys.lock().push(layer_key.clone());
        layer_key
    }

    /// Finds an earlier step. Returns the time when it was made, with its layers if it has some.
    pub(crate) async fn find(&self, key: &str) -> Option<(Time, Option<Vec<Layer>>)> {
        // Held first: it cannot be removed between the two look-ups.
        self.hold(key);
        let found = self.find_held(key).await;
        if found.is_none() {
            self.release(key);
        }
        found
    }

    async fn find_held(&self, key: &str) -> Option<(Time, Option<Vec<Layer>>)> {
        let record = {
            let mut shared = self.cache.shared.lock();
            let record = shared.records.get_mut(key)?;
            record.uses += 1;
            record.last_used = self.cache.host.now();
            record.clone()
        };
        let layers = match record.has_layers {
            true => Some(self.cache.host.kept(key)?),
            false => None,
        };
        self.cache.write(&record).await;
        Some((record.created, layers))
    }

    /// Returns the digest that [`Self::add_content`] has stored.
    pub(crate) fn content(&self, key: &str) -> Option<String> {
        self.hold(key);
        let mut shared = self.cache.shared.lock();
        let record = shared.records.get_mut(key)?;
        record.last_used = self.cache.host.now();
        Some(record.content.clone())
    }

    /// Remembers the digest of copied files.
    pub(crate) async fn add_content(&self, key: &str, description: &str, content: &str) {
        let now = self.cache.host.now();
        let record = Record {
            key: key.to_owned(),
            description: format!("files of {description}"),
            created: now,
            last_used: now,
            content: content.to_owned(),
            ..Record::default()
        };
        self.hold(key);
        self.cache.insert(record).await;
    }

    /// Remembers a step. `written` is the size of what it has added to the layers that the node keeps
    /// under the key; none if it keeps none.
    pub(crate) async fn add(&self, key: &str, description: &str, written: Option<u64>) -> Time {
        let now = self.cache.host.now();
        let record = Record {
            key: key.to_owned(),
            description: description.to_owned(),
            created: now,
            last_used: now,
            bytes: written.unwrap_or_default(),
            has_layers: written.is_some(),
            ..Record::default()
        };
        self.hold(key);
        self.cache.insert(record).await;
        now
    }
}

/// Reads the records of a directory, which is created. Damaged ones are removed.
fn read_records(directory: &Path) -> Result<BTreeMap<String, Record>, Error> {
    let failed = |error| files::at("open", "build cache", error);
    std::fs::create_dir_all(directory).map_err(failed)?;
    let mut records = BTreeMap::new();
    for entry in std::fs::read_dir(directory).map_err(failed)?.flatten() {
        let path = entry.path();
        let read = std::fs::read(&path).ok();
        let record = read.and_then(|bytes| serde_json::from_slice::<Record>(&bytes).ok());
        let is_named = |record: &Record| path.ends_with(format!("{}.json", record.key));
        match record.filter(is_named) {
            Some(record) => drop(records.insert(record.key.clone(), record)),
            None => drop(std::fs::remove_file(&path)),
        }
    }
    Ok(records)
}
