//! The staging area of a load or pull: numbered files in a temporary directory, with their digests.
//!
//! Owns: that directory, which is removed on drop. Its files are not part of the store until the store
//! moves them.

use crate::archive::{self, ArchiveKind, Kind};
use crate::blobs::copy_hashed;
use crate::decompress::{MAX_UNPACKED, decompressed_file};
use crate::digest::{Hash, same_kind};
use crate::limits::{MAX_LAYER, check_room};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;

/// Largest JSON document of an image. Manifests and configurations have a few KiB.
pub(crate) const MAX_JSON: u64 = 4 << 20;
/// Links that lead to links in an archive.
const MAX_HOPS: usize = 8;

/// One file of an archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StagedFile {
    pub path: PathBuf,
    pub digest: String,
    pub size: u64,
}

/// All files of an archive, by name and by digest.
#[derive(Debug)]
pub(crate) struct StagingArea {
    directory: PathBuf,
    names: BTreeMap<String, StagedFile>,
    links: BTreeMap<String, String>,
    digests: BTreeMap<String, StagedFile>,
    next: AtomicUsize,
    /// Unpacked bytes that may still be read from the layers, all together.
    left: Arc<AtomicU64>,
}

impl Drop for StagingArea {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.directory);
    }
}

impl StagingArea {
    /// Creates an empty staging area below `staging`.
    pub(crate) fn empty(staging: &Path) -> Result<Self> {
        let directory = files::temporary(staging);
        files::directory(&directory, 0o700)?;
        Ok(Self {
            directory,
            names: BTreeMap::new(),
            links: BTreeMap::new(),
            digests: BTreeMap::new(),
            next: AtomicUsize::new(0),
            left: Arc::new(MAX_UNPACKED.into()),
        })
    }

    /// Returns an unused path in the directory.
    pub(crate) fn next_path(&self) -> PathBuf {
        self.directory
            .join(self.next.fetch_add(1, Ordering::Relaxed).to_string())
    }

    /// Adds a file of this directory whose digest was already verified.
    pub(crate) fn adopt(&mut self, path: PathBuf, digest: String, size: u64) {
        self.digests
            .insert(digest.clone(), StagedFile { path, digest, size });
    }

    /// Reads a whole archive into a new staging area below `staging`.
    pub(crate) fn read(reader: impl Read, staging: &Path) -> Result<Self> {
        let mut this = Self::empty(staging)?;
        archive::walk(reader, ArchiveKind::Images, |name, kind, content, size| {
            let name = archive::relative(&name)?;
            match kind {
                Kind::Directory => return Ok(()),
                Kind::Symlink(target) => {
                    this.links.insert(name, target);
                    return Ok(());
                }
                // The target of a hard link is relative to the archive's root, not to the link's
                // directory.
                Kind::HardLink(target) => {
                    let up = "../".repeat(name.matches('/').count());
                    this.links.insert(name, format!("{up}{target}"));
                    return Ok(());
                }
                Kind::File => {}
            }
            if this.names.contains_key(&name) {
                return Err(Error::Invalid(format!(
                    "archive: entry {name:?} appears twice"
                )));
            }
            if size > MAX_LAYER {
                let (size, most) = (size >> 20, MAX_LAYER >> 20);
                return Err(Error::Invalid(format!(
                    "archive: entry {name:?} has {size} MiB; at most {most} MiB of one are taken"
                )));
            }
            check_room(&this.directory, size)?;
            let staged = this.stage(content)?;
            if staged.size != size {
                return Err(archive::truncated());
            }
            this.index_by_name(&name, &staged)?;
            this.names.insert(name, staged);
            Ok(())
        })?;
        Ok(this)
    }

    /// Also indexes a blob of an OCI layout by the SHA-512 digest in its name. Staging computes
    /// only SHA-256.
    fn index_by_name(&mut self, name: &str, staged: &StagedFile) -> Result<()> {
        let Some(digest) = name
            .strip_prefix("blobs/sha512/")
            .map(|hex| format!("sha512:{hex}"))
        else {
            return Ok(());
        };
        let file = File::open(&staged.path).map_err(|e| Error::io("read an unpacked file", &e))?;
        let mut hash = Hash::like(&digest);
        std::io::copy(&mut BufReader::with_capacity(64 << 10, file), &mut hash)
            .map_err(|e| Error::io("read an unpacked file", &e))?;
        if hash.finish() == digest {
            self.digests.insert(
                digest.clone(),
                StagedFile {
                    digest,
                    ..staged.clone()
                },
            );
        }
        Ok(())
    }

    /// Returns the same file with its SHA-256 digest, which identifies images.
    pub(crate) fn by_sha256(&self, staged: StagedFile) -> StagedFile {
        let same = |known: &&StagedFile| known.path == staged.path;
        self.names.values().find(same).cloned().unwrap_or(staged)
    }

    /// Adds content. The error distinguishes a failure of the source from one of the disk.
    pub(crate) fn stage(&mut self, content: &mut (impl Read + ?Sized)) -> Result<StagedFile> {
        let path = self.next_path();
        let mut file = Writer {
            file: File::create_new(&path).map_err(|e| Error::io("unpack", &e))?,
            failed: None,
        };
        let copied = copy_hashed(&mut &mut *content, &mut file);
        if let Some(error) = file.failed {
            return Err(Error::io("unpack", &error));
        }
        let (digest, size) = copied.map_err(archive::unreadable)?;
        let staged = StagedFile { path, digest, size };
        self.digests
            .entry(staged.digest.clone())
            .or_insert_with(|| staged.clone());
        Ok(staged)
    }

    /// Adds a generated document.
    pub(crate) fn stage_bytes(&mut self, mut bytes: &[u8]) -> Result<StagedFile> {
        self.stage(&mut bytes)
    }

    /// Looks up a file by its name in the archive. Links are resolved inside the archive.
    pub(crate) fn named(&self, name: &str) -> Result<Option<&StagedFile>> {
        let mut name = archive::relative(name)?;
        for _ in 0..MAX_HOPS {
            if let Some(staged) = self.names.get(&name) {
                return Ok(Some(staged));
            }
            let Some(target) = self.links.get(&name) else {
                return Ok(None);
            };
            name = follow(&name, target)?;
        }
        Err(Error::Invalid(format!(
            "archive: {name:?} is a link that leads in a circle"
        )))
    }

    /// Returns the file of a descriptor. It is looked up by its computed digest, so a file whose
    /// content does not match its name is never used.
    pub(crate) fn blob(&self, digest: &str, what: &str) -> Result<&StagedFile> {
        if let Some(staged) = self.digests.get(digest) {
            return Ok(staged);
        }
        let named = digest
            .split_once(':')
            .and_then(|(kind, hex)| self.names.get(&format!("blobs/{kind}/{hex}")));
        Err(Error::Invalid(match named {
            Some(found) => format!(
                "archive: {what} {digest}: the file of that name does not match its digest (it is {})",
                found.digest
            ),
            None => format!("archive: {what} {digest} is missing"),
        }))
    }

    /// Reads a small document.
    pub(crate) fn json(&self, staged: &StagedFile, what: &str) -> Result<Vec<u8>> {
        if staged.size > MAX_JSON {
            return Err(Error::Invalid(format!(
                "archive: {what} is larger than {} MiB",
                MAX_JSON >> 20
            )));
        }
        let bytes = files::read_bounded(&staged.path, MAX_JSON)
            .map_err(|e| Error::io(format_args!("read {what}"), &e))?;
        debug_assert_eq!(same_kind(&staged.digest, &bytes), staged.digest);
        Ok(bytes)
    }

    /// Opens a layer for reading, decompressed.
    pub(crate) fn layer(&self, staged: &StagedFile) -> Result<impl Read + use<>> {
        let file = File::open(&staged.path).map_err(|e| Error::io("read a layer", &e))?;
        decompressed_file(file, self.left.clone()).map_err(archive::unreadable)
    }
}

/// Resolves the target of the link `name`, relative to the link's directory.
fn follow(name: &str, target: &str) -> Result<String> {
    let mut parts: Vec<&str> = name.split('/').collect();
    parts.pop();
    for part in target
        .split('/')
        .filter(|part| !part.is_empty() && *part != ".")
    {
        match part {
            ".." if parts.pop().is_some() => {}
            ".." => {
                return Err(Error::Invalid(format!(
                    "archive: link {name:?} leads out of the archive"
                )));
            }
            part => parts.push(part),
        }
    }
    if target.starts_with('/') {
        return Err(Error::Invalid(format!(
            "archive: link {name:?} leads out of the archive"
        )));
    }
    Ok(parts.join("/"))
}

/// Records its own errors, to distinguish a full disk from a broken stream.
struct Writer {
    file: File,
    failed: Option<std::io::Error>,
}

impl std::io::Write for Writer {
    fn write(&mut self, buf: &[u8]) -> std::io::Result<usize> {
        self.file.write(buf).map_err(|error| {
            let copy = std::io::Error::new(error.kind(), error.to_string());
            self.failed = Some(error);
            copy
        })
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.file.flush()
    }
}
