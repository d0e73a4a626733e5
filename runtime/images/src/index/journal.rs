//! The index on disk: `index.json`, and `index.journal` with a line for each later addition, so that
//! the cost of a new image does not grow with the number of images.
//!
//! Invariants: a line counts only for the `index.json` whose digest it names; nothing is appended
//! after a line that may be incomplete.

use super::{Index, MAX_INDEX, Record};
use crate::blobs::digest_of;
use serde::{Deserialize, Serialize};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;

const INDEX: &str = "index.json";
const JOURNAL: &str = "index.journal";
/// Size below which an index is rewritten as fast as a line is appended.
const SMALL_INDEX: u64 = 32 << 10;

/// One line of the journal.
#[derive(Serialize, Deserialize)]
struct Addition {
    /// Digest of `index.json`.
    base: String,
    /// Each with its new names.
    images: Vec<(Arc<Record>, Vec<String>)>,
}

pub(crate) struct IndexFiles {
    directory: PathBuf,
    base: String,
    /// Bytes that may be appended before the whole index is written again.
    room: u64,
    pub(crate) has_journal: bool,
}

impl IndexFiles {
    /// Reads both files, and changes neither.
    pub(crate) fn open(directory: &Path) -> Result<(Self, Index)> {
        let (whole, journal) = (directory.join(INDEX), directory.join(JOURNAL));
        let mut index = Index::read(&whole)?;
        let this = Self {
            directory: directory.to_owned(),
            base: String::new(),
            room: 0,
            has_journal: journal.exists(),
        };
        if !this.has_journal || !whole.exists() {
            return Ok((this, index));
        }
        let read = |path: &Path| {
            files::read_bounded(path, MAX_INDEX)
                .map_err(|e| Error::io(format_args!("read {}", path.display()), &e))
        };
        let (base, bytes) = (digest_of(&read(&whole)?), read(&journal)?);
        let lines = bytes.split_inclusive(|byte| *byte == b'\n');
        let mut lines = lines
            .filter(|line| !line.trim_ascii().is_empty())
            .peekable();
        while let Some(line) = lines.next() {
            let images = match serde_json::from_slice::<Addition>(line) {
                Ok(addition) if addition.base == base => addition.images,
                // The index has it already.
                Ok(_) => continue,
                Err(error) if lines.peek().is_none() && is_torn(line) => {
                    tracing::warn!(%error, "skipping the incomplete last line of the image journal");
                    continue;
                }
                Err(error) => {
                    return Err(Error::Invalid(format!(
                        "{}: {error}; move it away to start without the latest images",
                        journal.display()
                    )));
                }
            };
            for (record, names) in images {
                let digest = record.image.digest.clone();
                for name in names {
                    index.names.insert(name, digest.clone());
                }
                index.images.insert(digest, record);
            }
        }
        Ok((this, index))
    }

    /// Writes the whole index, and removes the journal.
    pub(crate) fn write(&mut self, index: &Index) -> Result<()> {
        self.room = 0;
        let bytes = index.write(&self.directory.join(INDEX))?;
        if self.has_journal {
            files::remove(&self.directory.join(JOURNAL))
                .and_then(|()| files::sync_directory(&self.directory))
                .map_err(|e| Error::io("remove the journal of the image index", &e))?;
            self.has_journal = false;
        }
        let size = bytes.len() as u64;
        if size >= SMALL_INDEX {
            self.base = digest_of(&bytes);
            self.room = size.min(MAX_INDEX - size);
        }
        Ok(())
    }

    /// Stores new images of the index, given by their digests and full names.
    pub(crate) fn add(&mut self, index: &Index, new: Vec<(String, Vec<String>)>) -> Result<()> {
        let images = new
            .into_iter()
            .filter_map(|(digest, names)| Some((Arc::clone(index.images.get(&digest)?), names)));
        let addition = Addition {
            base: self.base.clone(),
            images: images.collect(),
        };
        match self.append(&addition) {
            Ok(true) => Ok(()),
            Ok(false) | Err(_) => self.write(index),
        }
    }

    /// Returns false if the journal has no room for it.
    fn append(&mut self, addition: &Addition) -> io::Result<bool> {
        let mut line = serde_json::to_vec(addition)?;
        line.push(b'\n');
        let Some(room) = self.room.checked_sub(line.len() as u64) else {
            return Ok(false);
        };
        self.room = room;
        let existed = std::mem::replace(&mut self.has_journal, true);
        let path = self.directory.join(JOURNAL);
        let mut file = std::fs::File::options()
            .append(true)
            .create(true)
            .mode(0o600)
            .open(path)?;
        file.write_all(&line)?;
        file.sync_data()?;
        if !existed {
            files::sync_directory(&self.directory)?;
        }
        Ok(true)
    }
}

/// True if a crash may have interrupted the write: the line has no end, or unwritten blocks.
fn is_torn(line: &[u8]) -> bool {
    !matches!(line.last(), Some(b'\n' | b'\r')) || line.contains(&0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use wsw_api::image::Image;
    use wsw_api::reference::Reference;

    /// Adds a large image and two small ones, which are in the journal.
    fn filled(directory: &Path) -> (IndexFiles, Index) {
        let (mut files, mut index) = IndexFiles::open(directory).unwrap();
        for size in [SMALL_INDEX as usize, 1, 2] {
            let digest = format!("sha256:{size}");
            let image = Image {
                digest: digest.clone(),
                comment: "x".repeat(size),
                ..Image::default()
            };
            let name = Reference::parse("app:1").unwrap();
            let new = vec![(digest, vec![name.tagged()])];
            index.add(image, BTreeSet::new(), &[name]);
            files.add(&index, new).unwrap();
        }
        (files, index)
    }

    #[test]
    fn additions_survive_a_crash_without_a_rewrite() {
        let dir = tempfile::tempdir().unwrap();
        let (_, index) = filled(dir.path());
        assert_eq!(Index::read(&dir.path().join(INDEX)).unwrap().count(), 1);
        assert_eq!(IndexFiles::open(dir.path()).unwrap().1.list(), index.list());
        let path = dir.path().join(JOURNAL);
        let mut bytes = std::fs::read(&path).unwrap();
        for (length, count) in [(0, 1), (9, 1), (bytes.len() - 9, 2)] {
            std::fs::write(&path, &bytes[..length]).unwrap();
            assert_eq!(IndexFiles::open(dir.path()).unwrap().1.count(), count);
        }
        for (end, count) in [("\n\n", Some(3)), ("\0\0}\n", Some(3)), ("{,}\n", None)] {
            std::fs::write(&path, [&bytes[..], end.as_bytes()].concat()).unwrap();
            let opened = IndexFiles::open(dir.path()).ok();
            assert_eq!(opened.map(|(_, index)| index.count()), count, "{end:?}");
        }
        bytes[0] = 0;
        std::fs::write(&path, bytes).unwrap();
        let error = IndexFiles::open(dir.path()).err().unwrap();
        assert!(error.to_string().contains(JOURNAL), "{error}");
    }

    #[test]
    fn outdated_journal_brings_no_image_back() {
        let dir = tempfile::tempdir().unwrap();
        let (mut files, mut index) = filled(dir.path());
        let path = dir.path().join(JOURNAL);
        let bytes = std::fs::read(&path).unwrap();
        index.delete("sha256:1");
        files.write(&index).unwrap();
        assert!(!path.exists());
        std::fs::write(&path, bytes).unwrap();
        assert_eq!(IndexFiles::open(dir.path()).unwrap().1.list(), index.list());
    }
}
