//! Key-value store in a directory, the storage behind `wasi:keyvalue`.
//!
//! ```text
//! <directory>/lock           locked by each change; contains the number and total size of the values
//! <directory>/counted        its modification time is that of the last count of a full store
//! <directory>/b/<bucket>/<key>    both are digests of the names; the file begins with the key itself
//! ```
//! Owns: the files and their limits.
//! Invariants: a value is replaced as a whole, so a reader sees the old or the new one, also after a power cut.
//! Changes lock the store, because tasks of one service may be in different processes. The totals
//! of a full store are counted again now and then, so a crash between two steps does not take space
//! forever. A damaged file stays, and affects no other key. The volume may also be mounted in other
//! tasks, so no link in it is followed (`directory`).
//! A change returns when it is on the disk (`commit`).

mod commit;

use super::directory::Directory;
use commit::Group;
use sha2::{Digest, Sha256};
use std::{
    fs::File,
    io::{self, ErrorKind, Read, Seek, Write},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

/// Size of a key or of a bucket's name.
pub const MAX_KEY: usize = 1 << 10;
/// Size of one value: the host holds it in memory while it is read or written.
pub const MAX_VALUE: usize = 4 << 20;
/// Values of one store. Listing a bucket reads the names of all its files.
pub const MAX_VALUES: u64 = 100_000;
/// Size of all values of one store, with their keys.
pub const MAX_STORE: u64 = 1 << 30;
/// Keys that one call lists.
const PAGE: usize = 1_000;
/// Directory with the buckets.
const BUCKETS: &str = "b";
/// File that becomes the next value.
const NEW: &str = "new";
/// File that is written whenever a full store is counted.
const COUNTED: &str = "counted";
/// Shortest time between two counts of a full store, each of which locks it for a third of a second.
const RECOUNT_INTERVAL: Duration = Duration::from_secs(600);
/// Size of the file with the totals: more than two numbers need.
const MAX_TOTALS: u64 = 64;

/// Reason why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("a key or a bucket's name is longer than {MAX_KEY} bytes")]
    KeyTooLong,
    #[error("a value is larger than {MAX_VALUE} bytes")]
    ValueTooLarge,
    #[error("the store has {MAX_VALUES} values")]
    TooMany,
    #[error("the store is full: its values may have {MAX_STORE} bytes")]
    Full,
    #[error("the value is not a decimal number that can be changed by {0}")]
    NotANumber(i128),
    #[error(
        "the file {0} in the volume of wasi:keyvalue is damaged: set or delete its key, or remove the file"
    )]
    Damaged(String),
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub type Result<T> = std::result::Result<T, Error>;

/// Number and size of the values.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Totals {
    values: u64,
    bytes: u64,
}

impl Totals {
    fn parse(text: &str) -> Option<Self> {
        let (values, bytes) = text.trim().split_once(' ')?;
        Some(Self {
            values: values.parse().ok()?,
            bytes: bytes.parse().ok()?,
        })
    }

    /// Returns the totals after a file of size `old` has become one of size `new`.
    fn after(self, old: Option<u64>, new: Option<u64>) -> Self {
        let count = |size: Option<u64>| u64::from(size.is_some());
        Self {
            values: self
                .values
                .saturating_add(count(new))
                .saturating_sub(count(old)),
            bytes: self
                .bytes
                .saturating_add(new.unwrap_or(0))
                .saturating_sub(old.unwrap_or(0)),
        }
    }

    fn check(self) -> Result<Self> {
        if self.values > MAX_VALUES {
            return Err(Error::TooMany);
        }
        if self.bytes > MAX_STORE {
            return Err(Error::Full);
        }
        Ok(self)
    }
}

/// Bucket of a store: a separate set of keys.
#[derive(Debug, Clone)]
pub struct Bucket {
    store: PathBuf,
    /// Digest of its name.
    name: String,
    /// Error text of the first damaged file that a call has met.
    damage: Arc<OnceLock<String>>,
}

/// Page of keys, and the position of the next one.
#[derive(Debug, PartialEq, Eq)]
pub struct Keys {
    pub keys: Vec<String>,
    pub next: Option<String>,
}

fn digest(name: &str) -> Result<String> {
    if name.len() > MAX_KEY {
        return Err(Error::KeyTooLong);
    }
    Ok(hex::encode(Sha256::digest(name)))
}

/// Returns `None` for a file or directory that does not exist.
fn existing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reads the key at the beginning of a file.
fn read_key(file: &mut File) -> io::Result<String> {
    let mut length = [0; 4];
    file.read_exact(&mut length)?;
    let length = usize::try_from(u32::from_le_bytes(length)).map_err(io::Error::other)?;
    if length > MAX_KEY {
        return Err(ErrorKind::InvalidData.into());
    }
    let mut key = vec![0; length];
    file.read_exact(&mut key)?;
    String::from_utf8(key).map_err(|_| ErrorKind::InvalidData.into())
}

impl Bucket {
    /// Names a bucket of the store in `store`; it exists with its first value.
    pub fn new(store: &Path, name: &str) -> Result<Self> {
        Ok(Self {
            store: store.to_owned(),
            name: digest(name)?,
            damage: Arc::default(),
        })
    }

    /// Describes a damaged file that a call has met, for the task's log.
    pub fn damage(&self) -> Option<&str> {
        self.damage.get().map(String::as_str)
    }

    /// Path of a value's file in the volume.
    fn path(&self, name: &str) -> String {
        format!("{BUCKETS}/{}/{name}", self.name)
    }

    /// Reads the key of a value's file, which has to match the file's name.
    fn key(&self, name: &str, file: &mut File) -> Result<String> {
        use ErrorKind::{InvalidData, IsADirectory, UnexpectedEof};
        match read_key(file) {
            Ok(key) if digest(&key)? == name => Ok(key),
            Err(error) if !matches!(error.kind(), InvalidData | IsADirectory | UnexpectedEof) => {
                Err(error.into())
            }
            _ => {
                let error = Error::Damaged(self.path(name));
                self.damage.get_or_init(|| error.to_string());
                Err(error)
            }
        }
    }

    /// Opens the directory with all buckets; none before the store's first value.
    fn buckets(&self) -> io::Result<Option<Directory>> {
        let store = Directory::open(&self.store)?;
        existing(store.directory(BUCKETS))
    }

    /// Opens the directory of the bucket, if it has a value.
    fn directory(&self) -> io::Result<Option<Directory>> {
        match self.buckets()? {
            Some(buckets) => existing(buckets.directory(&self.name)),
            None => Ok(None),
        }
    }

    pub fn get(&self, key: &str) -> Result<Option<Vec<u8>>> {
        let name = digest(key)?;
        let Some(directory) = self.directory()? else {
            return Ok(None);
        };
        let Some(mut file) = existing(directory.read(&name))? else {
            return Ok(None);
        };
        // A small value is overwritten in place.
        file.lock_shared()?;
        self.key(&name, &mut file)?;
        let mut value = Vec::new();
        file.take(MAX_VALUE as u64 + 1).read_to_end(&mut value)?;
        if value.len() > MAX_VALUE {
            return Err(Error::ValueTooLarge);
        }
        Ok(Some(value))
    }

    pub fn exists(&self, key: &str) -> Result<bool> {
        Ok(self.size(&digest(key)?)?.is_some())
    }

    pub fn set(&self, key: &str, value: &[u8]) -> Result<()> {
        commit::change(&self.store, |group| self.write(group, key, value))
    }

    pub fn delete(&self, key: &str) -> Result<()> {
        commit::change(&self.store, |group| self.stage(group, digest(key)?, None))
    }

    /// Adds to a decimal number; a missing one counts as zero.
    pub fn increment<N: Copy + Into<i128> + TryFrom<i128>>(&self, key: &str, by: N) -> Result<N> {
        let by: i128 = by.into();
        commit::change(&self.store, |group| {
            let old = match self.staged(group, key)? {
                None => Some(0),
                Some(value) => std::str::from_utf8(&value)
                    .ok()
                    .and_then(|text| text.parse::<i128>().ok()),
            };
            let sum = old.and_then(|old| old.checked_add(by));
            let new = sum.and_then(|sum| N::try_from(sum).ok());
            let new = new.ok_or(Error::NotANumber(by))?;
            let text = Into::<i128>::into(new).to_string();
            self.write(group, key, text.as_bytes()).map(|()| new)
        })
    }

    /// Replaces a value if it is still `old`. Otherwise returns the present one.
    pub fn swap(
        &self,
        key: &str,
        old: Option<&[u8]>,
        new: &[u8],
    ) -> Result<std::result::Result<(), Option<Vec<u8>>>> {
        commit::change(&self.store, |group| {
            let present = self.staged(group, key)?;
            if present.as_deref() != old {
                return Ok(Err(present));
            }
            self.write(group, key, new).map(Ok)
        })
    }

    /// Returns a value as it is with the changes of a group.
    fn staged(&self, group: &Group, key: &str) -> Result<Option<Vec<u8>>> {
        let value = |content: &Vec<u8>| {
            content
                .get(size_of::<u32>() + key.len()..)
                .map(<[u8]>::to_vec)
        };
        match group.files.get(&(self.name.clone(), digest(key)?)) {
            Some(content) => Ok(content.as_ref().and_then(value)),
            None => self.get(key),
        }
    }

    /// Lists keys in a fixed order, from a position that an earlier call returned.
    pub fn list(&self, from: Option<&str>) -> Result<Keys> {
        let Some(directory) = self.directory()? else {
            return Ok(Keys {
                keys: Vec::new(),
                next: None,
            });
        };
        let mut names = directory.names()?;
        names.retain(|name| from.is_none_or(|from| name.as_str() >= from));
        names.sort_unstable();
        let next = names.get(PAGE).cloned();
        names.truncate(PAGE);
        let mut keys = Vec::new();
        for name in names {
            // A value may have been deleted meanwhile.
            if let Some(mut file) = existing(directory.read(&name))? {
                match self.key(&name, &mut file) {
                    Err(Error::Damaged(_)) => {}
                    key => keys.push(key?),
                }
            }
        }
        Ok(Keys { keys, next })
    }

    /// Returns the size of a value's file.
    fn size(&self, name: &str) -> io::Result<Option<u64>> {
        match self.directory()? {
            Some(directory) => directory.size(name),
            None => Ok(None),
        }
    }

    fn totals(&self, lock: &mut File) -> io::Result<Totals> {
        let mut text = Vec::new();
        lock.rewind()?;
        lock.take(MAX_TOTALS).read_to_end(&mut text)?;
        match Totals::parse(&String::from_utf8_lossy(&text)) {
            Some(totals) => Ok(totals),
            None => self.recount(lock),
        }
    }

    fn recount(&self, lock: &mut File) -> io::Result<Totals> {
        let totals = self.count()?;
        store_totals(lock, totals)?;
        Ok(totals)
    }

    /// Returns true at most once in [`RECOUNT_INTERVAL`], for all processes that use the store.
    fn may_recount(&self) -> io::Result<bool> {
        let mut file = Directory::open(&self.store)?.write(COUNTED)?;
        let data = file.metadata()?;
        if data.len() > 0
            && data
                .modified()?
                .elapsed()
                .is_ok_and(|age| age < RECOUNT_INTERVAL)
        {
            return Ok(false);
        }
        file.write_all(b"\n")?;
        Ok(true)
    }

    /// Counts the values of the whole store.
    fn count(&self) -> io::Result<Totals> {
        let mut totals = Totals::default();
        let Some(buckets) = self.buckets()? else {
            return Ok(totals);
        };
        for bucket in buckets.names()? {
            let directory = match buckets.directory(&bucket) {
                Err(error) if error.kind() == ErrorKind::NotADirectory => continue,
                directory => directory?,
            };
            for value in directory.names()? {
                totals = totals.after(None, directory.size(&value)?);
            }
        }
        Ok(totals)
    }

    fn write(&self, group: &mut Group, key: &str, value: &[u8]) -> Result<()> {
        let name = digest(key)?;
        if value.len() > MAX_VALUE {
            return Err(Error::ValueTooLarge);
        }
        let length = u32::try_from(key.len()).map_err(|_| Error::KeyTooLong)?;
        let content = [length.to_le_bytes().as_slice(), key.as_bytes(), value].concat();
        self.stage(group, name, Some(content))
    }

    /// Adds the new content of a file to a group, or its deletion, unless the store would be too full.
    fn stage(&self, group: &mut Group, name: String, content: Option<Vec<u8>>) -> Result<()> {
        let length = |content: &Option<Vec<u8>>| content.as_ref().map(|it| it.len() as u64);
        let file = (self.name.clone(), name);
        let old = match group.files.get(&file) {
            Some(staged) => length(staged),
            None => self.size(&file.1)?,
        };
        let (new, before) = (
            length(&content),
            group
                .totals
                .map_or_else(|| self.totals(&mut group.lock), Ok)?,
        );
        let after = before.after(old, new);
        group.totals = Some(match after.check() {
            _ if old.or(new).is_none() => return Ok(()),
            _ if new.is_none() => after,
            // A count does not see the changes of a group.
            Err(_) if group.files.is_empty() && self.may_recount()? => {
                self.recount(&mut group.lock)?.after(old, new).check()?
            }
            checked => checked?,
        });
        group.files.insert(file, content);
        Ok(())
    }
}

/// The file is not emptied first, because ext4 would then write it to the disk at once.
fn store_totals(lock: &mut File, totals: Totals) -> io::Result<()> {
    let text = format!("{} {}\n", totals.values, totals.bytes);
    lock.rewind()?;
    lock.write_all(text.as_bytes())?;
    lock.set_len(text.len() as u64)
}

#[cfg(test)]
mod tests;
