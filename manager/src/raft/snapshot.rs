//! Snapshot files: the whole state after one entry, encrypted in chunks.
//!
//! ```text
//! header 96 | meta record | chunk 1 | … | chunk n (marked as the last)
//! ```
//! Invariants: a snapshot only has its final name when it is complete and synced. A damaged one is
//! refused with its file name. The newest snapshot is never replaced by an older one, whichever is
//! completed first.
//! Never: interprets the state (`planner::Store`).

mod chunks;

pub use chunks::{Meta, Reader};

use super::disk::Directory;
use super::types::SnapshotMeta;
use crate::files;
use chunks::Chunks;
use parking_lot::{Mutex, RwLock};
use serde::Serialize;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use wsw_planner::Encoding;

/// File extension of snapshots.
const EXTENSION: &str = "snapshot";

/// Complete snapshot on disk: openraft's snapshot handle.
#[derive(Debug, Clone)]
pub struct SnapshotFile {
    pub path: PathBuf,
    pub bytes: u64,
}

/// Newest snapshot of a directory. Snapshots that this manager writes and those that it receives from
/// a leader are both published here.
#[derive(Default)]
pub struct Newest {
    current: RwLock<Option<(SnapshotMeta, SnapshotFile)>>,
    /// Held from the comparison to the end of a publication.
    publishing: Mutex<()>,
}

impl Newest {
    /// Finds the current snapshot of a directory.
    pub fn load(&self, directory: &Directory) -> io::Result<()> {
        let _publishing = self.publishing.lock();
        let found = newest(directory)?
            .map(|file| Ok::<_, io::Error>((Reader::open(directory, &file.path)?.meta, file)))
            .transpose()?;
        self.set(found);
        Ok(())
    }

    /// Returns the newest snapshot and its metadata.
    pub fn get(&self) -> Option<(SnapshotMeta, SnapshotFile)> {
        self.current.read().clone()
    }

    /// Renames a complete snapshot to its final name and removes the others. If the directory has a
    /// newer one, removes this one instead. Returns the newest. Blocks.
    pub fn publish(
        &self,
        directory: &Directory,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> io::Result<(SnapshotMeta, SnapshotFile)> {
        let _publishing = self.publishing.lock();
        if let Some(newer) = self
            .get()
            .filter(|(current, _)| current.last_log_id >= meta.last_log_id)
        {
            // At start openraft installs the snapshot that is already published.
            if newer.1.path != snapshot.path {
                directory.disk.remove(&snapshot.path)?;
            }
            return Ok(newer);
        }
        let path = path_of(directory, meta);
        if let Err(err) = directory.publish(&snapshot.path, &path) {
            let _ = directory.disk.remove(&snapshot.path);
            return Err(err);
        }
        let published = (meta.clone(), SnapshotFile { path, ..snapshot });
        self.set(Some(published.clone()));
        keep_only(directory, &published.1.path)?;
        Ok(published)
    }

    fn set(&self, current: Option<(SnapshotMeta, SnapshotFile)>) {
        *self.current.write() = current;
    }
}

/// Writes a snapshot of `state` under a temporary name.
pub fn write<T: Serialize>(
    directory: &Directory,
    meta: &SnapshotMeta,
    state: &T,
    encoding: Encoding,
) -> io::Result<SnapshotFile> {
    let mut incoming = Incoming::begin(directory, meta)?;
    encoding.write(&mut incoming.chunks, state)?;
    incoming.end()
}

/// Returns the final name of a snapshot.
fn path_of(directory: &Directory, meta: &SnapshotMeta) -> PathBuf {
    let (term, index) = meta
        .last_log_id
        .as_ref()
        .map_or((0, 0), |id| (id.leader_id.term, id.index));
    directory
        .path
        .join(format!("{index:016x}-{term:016x}.{EXTENSION}"))
}

/// Incomplete snapshot, written by this manager or received from another. It has a temporary name
/// and is removed if it is not completed.
pub struct Incoming {
    file: Temporary,
    chunks: Chunks,
}

/// Temporary file that is removed unless it is completed.
struct Temporary {
    directory: Directory,
    path: PathBuf,
    whole: bool,
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if !self.whole {
            let _ = self.directory.disk.remove(&self.path);
        }
    }
}

impl Incoming {
    /// Creates the file under a unique name: two snapshots of one state may be written at the same
    /// time.
    pub fn begin(directory: &Directory, meta: &SnapshotMeta) -> io::Result<Self> {
        let chance = u64::from_le_bytes(super::crypto::random()?);
        let path =
            files::temporary(&path_of(directory, meta).with_extension(format!("{chance:016x}")));
        let file = Temporary {
            directory: directory.clone(),
            path,
            whole: false,
        };
        let chunks = Chunks::begin(directory, &file.path, meta)?;
        Ok(Self { file, chunks })
    }

    /// Appends unencrypted bytes of the state.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.chunks.write_all(bytes)
    }

    /// Completes and syncs the snapshot.
    pub fn end(self) -> io::Result<SnapshotFile> {
        let Self { mut file, chunks } = self;
        let bytes = chunks.end()?;
        file.whole = true;
        Ok(SnapshotFile {
            bytes,
            path: file.path.clone(),
        })
    }
}

/// Finds the newest snapshot of a directory.
pub fn newest(directory: &Directory) -> io::Result<Option<SnapshotFile>> {
    let newest = directory.with_extension(EXTENSION)?.pop();
    newest
        .map(|path| {
            Ok(SnapshotFile {
                bytes: directory.disk.open(&path)?.length()?,
                path,
            })
        })
        .transpose()
}

/// Makes a complete snapshot the only one of a directory, even if others are newer.
pub fn replace_all(directory: &Directory, meta: &SnapshotMeta, path: &Path) -> io::Result<()> {
    keep_only(directory, path)?;
    directory.disk.sync_directory(&directory.path)?;
    directory.publish(path, &path_of(directory, meta))
}

/// Removes all snapshots of a directory except one.
fn keep_only(directory: &Directory, kept: &Path) -> io::Result<()> {
    directory
        .with_extension(EXTENSION)?
        .iter()
        .filter(|path| *path != kept)
        .try_for_each(|path| directory.disk.remove(path))
}

#[cfg(test)]
mod tests {
    use super::chunks::CHUNK_BYTES;
    use super::*;
    use crate::raft::crypto::DataKey;
    use crate::raft::file_header::FILE_HEADER_BYTES;
    use crate::raft::stored::StoredId;

    /// A snapshot that this manager started may be completed after a newer one has arrived from the
    /// leader.
    #[test]
    fn an_older_snapshot_never_replaces_a_newer_one() {
        let directory = tempfile::tempdir().unwrap();
        let at = Directory::of_machine(directory.path().to_owned(), DataKey::generate(1).unwrap());
        let meta = |index| SnapshotMeta {
            last_log_id: Some(StoredId(2, 1, index).log_id()),
            ..SnapshotMeta::default()
        };
        let newest = Newest::default();
        let own = write(&at, &meta(50), &"own", Encoding::Numbered).unwrap();
        let received = write(&at, &meta(900), &"received", Encoding::Numbered).unwrap();
        newest.publish(&at, &meta(900), received).unwrap();
        let (kept, file) = newest.publish(&at, &meta(50), own).unwrap();
        assert_eq!(
            kept,
            meta(900),
            "the purge of the log goes by what is stored"
        );
        newest.publish(&at, &kept, file.clone()).unwrap();
        assert_eq!(
            Reader::open(&at, &file.path)
                .unwrap()
                .state::<String>()
                .unwrap(),
            "received"
        );
        assert_eq!(
            std::fs::read_dir(directory.path()).unwrap().count(),
            1,
            "the older one is gone"
        );

        let next = write(&at, &meta(901), &"next", Encoding::Numbered).unwrap();
        newest.publish(&at, &meta(901), next).unwrap();
        drop(Incoming::begin(&at, &meta(1_000)).unwrap());
        assert_eq!(
            std::fs::read_dir(directory.path()).unwrap().count(),
            1,
            "nothing is left of one that was broken off"
        );
        let again = Newest::default();
        again.load(&at).unwrap();
        assert_eq!(again.get().unwrap().0, meta(901));
    }

    #[test]
    fn snapshots_round_trip_and_damaged_ones_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let at = Directory::of_machine(directory.path().to_owned(), DataKey::generate(1).unwrap());
        let meta = SnapshotMeta {
            last_log_id: Some(StoredId(2, 1, 77).log_id()),
            ..SnapshotMeta::default()
        };
        let state: Vec<String> = (0..100_000)
            .map(|n| format!("a line of the state, number {n}"))
            .collect();
        let file = write(&at, &meta, &state, Encoding::Numbered).unwrap();
        assert!(file.bytes > 2 * CHUNK_BYTES as u64);
        let reader = Reader::open(&at, &file.path).unwrap();
        assert_eq!(reader.meta, meta);
        assert_eq!(reader.state::<Vec<String>>().unwrap(), state);
        assert!(
            Reader::open(
                &Directory {
                    key: DataKey::generate(1).unwrap(),
                    ..at.clone()
                },
                &file.path
            )
            .is_err_and(|err| err.to_string().contains("does not open"))
        );

        let whole = std::fs::read(&file.path).unwrap();
        for cut in [whole.len() - 1, whole.len() / 2, FILE_HEADER_BYTES + 10] {
            std::fs::write(&file.path, &whole[..cut]).unwrap();
            let read = Reader::open(&at, &file.path).and_then(Reader::state::<Vec<String>>);
            assert!(
                read.is_err_and(|err| err.to_string().contains("damaged")),
                "{cut}"
            );
        }
    }
}
