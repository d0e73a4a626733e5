//! Files named by the digest of their content.
//!
//! Owns: `blobs/sha256/`. A blob with another digest algorithm has its whole digest as its name.
//! Invariant: every file there is complete and matches its name, because the digest is computed
//! while the file is staged.

use crate::digest::{Hash, same_kind};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;

#[derive(Debug, Clone)]
pub(crate) struct Blobs {
    directory: PathBuf,
}

impl Blobs {
    pub(crate) fn open(images: &Path) -> Result<Self> {
        let directory = images.join("blobs").join("sha256");
        files::directory(&images.join("blobs"), 0o700)?;
        files::directory(&directory, 0o700)?;
        Ok(Self { directory })
    }

    /// Path of the blob with this digest. The blob need not exist.
    pub(crate) fn path(&self, digest: &str) -> PathBuf {
        self.directory.join(digest.trim_start_matches("sha256:"))
    }

    /// Moves staged files into the store, with one sync of the directory for all of them.
    pub(crate) fn take(&self, staged: &[(String, PathBuf)]) -> io::Result<()> {
        for (digest, file) in staged {
            let target = self.path(digest);
            // The blob may remain from an interrupted load. Its content is the same by definition,
            // but may not have reached the disk yet.
            let source = if target.exists() { &target } else { file };
            fs::File::open(source)?.sync_all()?;
            if source == file {
                fs::rename(file, &target)?;
            }
        }
        files::sync_directory(&self.directory)
    }

    /// Removes all blobs that `keep` does not name. Returns the number of removed files.
    pub(crate) fn sweep(&self, keep: &BTreeSet<&str>) -> usize {
        let entries = fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten();
        let unwanted = entries.filter(|entry| {
            entry
                .file_name()
                .to_str()
                .is_none_or(|name| !keep.contains(name))
        });
        unwanted
            .filter(|entry| fs::remove_file(entry.path()).is_ok())
            .count()
    }

    /// Returns the path of a blob after comparing its content with its digest.
    pub(crate) fn verified(&self, digest: &str) -> Result<PathBuf> {
        let (path, mut hash) = (self.path(digest), Hash::like(digest));
        fs::File::open(&path)
            .and_then(|mut file| io::copy(&mut file, &mut hash))
            .map_err(|e| Error::io(format_args!("read {}", path.display()), &e))?;
        if hash.finish() == digest {
            return Ok(path);
        }
        Err(Error::Refused(format!(
            "{} is damaged; remove its image, then pull or load it again",
            path.display()
        )))
    }

    pub(crate) fn read(&self, digest: &str, max: u64) -> Result<Vec<u8>> {
        let bytes = files::read_bounded(&self.path(digest), max)
            .map_err(|e| Error::io(format_args!("read blob {digest}"), &e))?;
        let found = same_kind(digest, &bytes);
        if found == digest {
            Ok(bytes)
        } else {
            Err(Error::Temporary(format!(
                "blob {digest} is damaged (its content is {found}); load the image again"
            )))
        }
    }
}

/// Formats the SHA-256 digest of some bytes: `sha256:…`.
pub(crate) fn digest_of(bytes: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(bytes)))
}

/// Copies and hashes a stream. Returns digest and size.
pub fn copy_hashed(from: &mut impl Read, to: &mut impl Write) -> io::Result<(String, u64)> {
    // Twice as fast as `sha2` on CPUs without instructions for it.
    let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
    let mut size = 0_u64;
    let mut buffer = vec![0_u8; 64 * 1024];
    loop {
        let read = match from.read(&mut buffer) {
            Ok(0) => break,
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        let piece = buffer.get(..read).unwrap_or_default();
        hash.update(piece);
        to.write_all(piece)?;
        size += read as u64;
    }
    Ok((format!("sha256:{}", hex::encode(hash.finish())), size))
}
