//! Assignments on disk: an append-only file, rewritten when most of its content is outdated.
//!
//! ```text
//! tasks/assignments    "wswtasks" u32 version · { u32 length · u32 crc · MessagePack record }*      (little endian)
//! ```
//! Owns: the file format.
//! Invariants: one append and at most one sync per change, whatever its size. A rewrite goes to a
//! temporary name, is synced, then renamed. An incomplete record at the end (the process was killed
//! while appending) is cut off and logged.
//! Never: decides what to keep. All calls block; the agent makes them on a blocking thread.

use crate::row::TaskRecord;
use crate::set::Set;
use rustix::fs::OFlags;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wsw_api::offline::Restarts;
use wsw_api::session::tables::EndpointChange;
use wsw_api::session::{AssignedTask, PeerNode, ServiceEndpoint};
use wsw_api::{NodeId, ServiceId, TaskId, TaskStatus, Template, Time};
use wsw_archive::{AtomicFile, Durability};

const MAGIC: &[u8; 8] = b"wswtasks";
/// Format version; raised when an older build could misread the file. Newer versions are refused.
const VERSION: u32 = 1;
const HEADER: usize = MAGIC.len() + 4;
const FRAME: usize = 8;
/// Outdated bytes tolerated before a rewrite, in addition to the file's size after the last
/// rewrite.
const REWRITE_SLACK: u64 = 1024 * 1024;

/// Reason why the file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    #[error(
        "{path}: written by a newer version of wsw (format {found}, this build reads up to {VERSION})"
    )]
    Newer { path: PathBuf, found: u32 },
    #[error("{path}: not a file of assignments; delete it, and a manager sends them again")]
    Foreign { path: PathBuf },
    #[error("cannot encode a record: {0}")]
    Encode(#[from] rmp_serde::encode::Error),
    #[error("a record of {0} bytes is too large")]
    TooLarge(usize),
}

/// Task as stored on disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredTask {
    pub task: AssignedTask,
    #[serde(default)]
    pub removed: bool,
    /// Latest committed status, if the task was running or had exited.
    #[serde(default)]
    pub status: Option<TaskStatus>,
    pub created: Time,
    #[serde(default)]
    pub started: Option<Time>,
    #[serde(default)]
    pub finished: Option<Time>,
    #[serde(default, rename = "put_away")]
    pub container_removed: bool,
    #[serde(default, skip_serializing_if = "Restarts::is_empty")]
    pub restarts: Restarts,
}

/// One change. Rows are complete; later ones replace earlier ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub templates: Vec<Arc<Template>>,
    pub tasks: Vec<StoredTask>,
    pub forgotten: Vec<TaskId>,
    pub endpoints: Vec<ServiceEndpoint>,
    pub removed_endpoints: Vec<ServiceId>,
    pub peers: Vec<PeerNode>,
    pub removed_peers: Vec<NodeId>,
    /// Changes of the nodes in earlier rows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub endpoint_changes: Vec<EndpointChange>,
}

impl Record {
    /// Returns true when there is nothing to write.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Content of the file at start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StoredState {
    pub set: Set,
    pub tasks: BTreeMap<TaskId, StoredTask>,
}

impl StoredState {
    fn apply(&mut self, record: Record) {
        for template in record.templates {
            self.set
                .templates
                .insert((template.service, template.version), template);
        }
        for row in record.tasks {
            self.set.insert(row.task.clone(), row.removed);
            if let Some(entry) = self.set.tasks.get_mut(&row.task.id) {
                entry.restarts.clone_from(&row.restarts);
            }
            self.tasks.insert(row.task.id, row);
        }
        for id in record.forgotten {
            self.set.forget(id);
            self.tasks.remove(&id);
        }
        for row in record.endpoints {
            self.set.endpoints.insert(row.service, row);
        }
        for id in record.removed_endpoints {
            self.set.endpoints.remove(&id);
        }
        for change in record.endpoint_changes {
            if let Some(row) = self.set.endpoints.get_mut(&change.service) {
                change.apply(&mut row.nodes);
            }
        }
        for row in record.peers {
            self.set.peers.insert(row.node, row);
        }
        for id in record.removed_peers {
            self.set.peers.remove(&id);
        }
    }
}

impl StoredTask {
    /// Converts to the record of the board; `fallback` is used when no status was stored.
    pub fn record(&self, fallback: TaskStatus) -> TaskRecord {
        TaskRecord {
            id: self.task.id,
            service: self.task.service,
            slot: self.task.slot,
            status: self.status.clone().unwrap_or(fallback),
            created: self.created,
            started: self.started,
            finished: self.finished,
            container_removed: self.container_removed,
            template: None,
        }
    }
}

/// Open assignments file.
#[derive(Debug)]
pub struct Store {
    path: PathBuf,
    file: File,
    length: u64,
    /// Length after the last rewrite, or at start.
    base: u64,
    /// An append failed: the end of the file may be incomplete, so the next write must be a
    /// rewrite.
    broken: bool,
}

impl Store {
    /// Opens or creates `<directory>/assignments` and reads its content.
    pub fn open(directory: &Path) -> Result<(Self, StoredState), Error> {
        let path = directory.join("assignments");
        let at = |source| Error::Io {
            path: path.clone(),
            source,
        };
        // Assignments contain the environment of tasks.
        let made = fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory);
        made.map_err(at)?;
        let mut bytes = Vec::new();
        match File::open(&path) {
            Ok(mut file) => {
                if file.read_to_end(&mut bytes).map_err(at)? == 0 {
                    tracing::warn!(path = %path.display(), "the file of assignments is empty; the leader sends them again");
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(at(error)),
        }
        let (loaded, good) = read(&path, &bytes)?;
        if good < HEADER {
            write_new(&path, &[]).map_err(at)?;
        }
        let file = File::options().append(true).open(&path).map_err(at)?;
        let length = good.max(HEADER) as u64;
        file.set_len(length).map_err(at)?;
        Ok((
            Self {
                path,
                file,
                length,
                base: length,
                broken: false,
            },
            loaded,
        ))
    }

    /// Appends a record; with `sync` it survives a power failure.
    pub fn append(&mut self, record: &Record, sync: bool) -> Result<(), Error> {
        let frame = frame(record)?;
        let result = if self.broken {
            Err(io::Error::other("an earlier write failed"))
        } else {
            self.file
                .write_all(&frame)
                .and_then(|()| if sync { self.file.sync_data() } else { Ok(()) })
        };
        self.broken |= result.is_err();
        self.length += frame.len() as u64;
        result.map_err(|source| self.at(source))
    }

    /// Replaces the file with a single record that contains everything.
    pub fn rewrite(&mut self, everything: &Record) -> Result<(), Error> {
        let frame = frame(everything)?;
        self.file = write_new(&self.path, &frame).map_err(|source| self.at(source))?;
        self.length = (HEADER + frame.len()) as u64;
        self.base = self.length;
        self.broken = false;
        Ok(())
    }

    /// Returns true when the next write should be a rewrite.
    pub fn wants_rewrite(&self) -> bool {
        self.broken || self.length > 2 * self.base + REWRITE_SLACK
    }

    /// Redirects writes to another file, such as a device that is always full.
    #[cfg(test)]
    pub fn with_file(mut self, file: File) -> Self {
        self.file = file;
        self
    }

    fn at(&self, source: io::Error) -> Error {
        Error::Io {
            path: self.path.clone(),
            source,
        }
    }
}

/// Encodes a record behind its length and checksum.
pub fn frame(record: &impl Serialize) -> Result<Vec<u8>, Error> {
    let mut bytes = vec![0; FRAME];
    rmp_serde::encode::write_named(&mut bytes, record)?;
    let (head, body) = bytes.split_at_mut(FRAME);
    let length = u32::try_from(body.len()).map_err(|_| Error::TooLarge(body.len()))?;
    let (first, second) = head.split_at_mut(4);
    first.copy_from_slice(&length.to_le_bytes());
    second.copy_from_slice(&crc32fast::hash(body).to_le_bytes());
    Ok(bytes)
}

/// Reads all complete records. Returns their content and the length of the valid part of the file.
fn read(path: &Path, bytes: &[u8]) -> Result<(StoredState, usize), Error> {
    let mut loaded = StoredState::default();
    let Some(header) = bytes.get(..HEADER) else {
        // The file is created by renaming a complete one, so a shorter file is either empty or not
        // ours.
        return if bytes.is_empty() {
            Ok((loaded, 0))
        } else {
            Err(Error::Foreign {
                path: path.to_owned(),
            })
        };
    };
    let (magic, version) = header.split_at(MAGIC.len());
    if magic != MAGIC {
        return Err(Error::Foreign {
            path: path.to_owned(),
        });
    }
    let found = number(version);
    if found > VERSION {
        return Err(Error::Newer {
            path: path.to_owned(),
            found,
        });
    }
    let mut good = HEADER;
    while let Some(record) = next_record(bytes.get(good..).unwrap_or_default()) {
        loaded.apply(record.0);
        good += record.1;
    }
    if good < bytes.len() {
        tracing::warn!(path = %path.display(), kept = good, cut = bytes.len() - good, "assignments cut off at an incomplete or damaged record; the leader sends the rest again");
    }
    loaded.set.drop_unused_templates();
    Ok((loaded, good))
}

/// Decodes the first result of [`frame`], and returns its length too.
pub fn next_record<T: DeserializeOwned>(bytes: &[u8]) -> Option<(T, usize)> {
    let (head, rest) = bytes.split_at_checked(FRAME)?;
    let (length, crc) = head.split_at(4);
    let body = rest.get(..number(length) as usize)?;
    if crc32fast::hash(body) != number(crc) {
        return None;
    }
    let record = rmp_serde::from_slice(body)
        .inspect_err(|error| tracing::error!(%error, "cannot decode a record of the assignments"))
        .ok()?;
    Some((record, FRAME + body.len()))
}

fn number(bytes: &[u8]) -> u32 {
    bytes.try_into().map_or(0, u32::from_le_bytes)
}

fn write_new(path: &Path, frames: &[u8]) -> io::Result<File> {
    let new = AtomicFile::create(path.with_extension("new"), 0o666)?;
    let mut file = new.file();
    file.write_all(MAGIC)?;
    file.write_all(&VERSION.to_le_bytes())?;
    file.write_all(frames)?;
    let file = new.commit(path, Durability::Full)?;
    // The file was opened for writing at its current position; from now on it must only append.
    rustix::fs::fcntl_setfl(&file, rustix::fs::fcntl_getfl(&file)? | OFlags::APPEND)?;
    Ok(file)
}

#[cfg(test)]
mod tests;
