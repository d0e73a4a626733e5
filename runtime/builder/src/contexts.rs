//! Contexts of earlier builds, kept so that a client sends only what has changed.
//!
//! A file has the archive, its signature ([`wsw_archive::delta`]), and the length of that (u64).
//! Invariant: a file is replaced as a whole, and synced first.

use crate::Error;
use crate::files::context::{MAX_CONTEXT, unpack};
use crate::files::{DECOMPRESSOR, at};
use sha2::{Digest, Sha256};
use std::cmp::Reverse;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use wsw_archive::delta::{self, LONGEST_SIGNATURE};
use wsw_archive::files;

/// Size of all kept contexts; the longest unused ones are removed first.
const MAX_KEPT_CONTEXTS: u64 = 4 << 30;
/// Their number: one for each directory that a project builds or mounts.
const KEPT: usize = 1_000;

/// Directory of the kept contexts. All methods block.
#[derive(Debug, Clone)]
pub struct Contexts(pub(crate) PathBuf);

impl Contexts {
    fn path(&self, key: &str) -> PathBuf {
        self.0.join(hex::encode(Sha256::digest(key)))
    }

    fn open(&self, key: &str) -> Option<(File, Vec<u8>)> {
        let file = File::open(self.path(key)).ok()?;
        let mut length = [0; 8];
        let end = file.metadata().ok()?.len().checked_sub(8)?;
        file.read_exact_at(&mut length, end).ok()?;
        let length =
            Some(u64::from_be_bytes(length)).filter(|it| *it <= LONGEST_SIGNATURE as u64)?;
        let mut signature = vec![0; usize::try_from(length).ok()?];
        file.read_exact_at(&mut signature, end.checked_sub(length)?)
            .ok()?;
        Some((file, signature))
    }

    /// Returns the signature of the context with this key; empty if there is none.
    pub fn signature(&self, key: &str) -> Vec<u8> {
        self.open(key).map(|(_, it)| it).unwrap_or_default()
    }

    /// Unpacks a context that arrives as a delta, compressed or not, into an existing directory, and
    /// keeps it. Returns false if another build has replaced the base of the delta meanwhile.
    pub fn receive(
        &self,
        key: &str,
        delta: impl Read + Send + 'static,
        directory: &Path,
    ) -> Result<bool, Error> {
        let failed = |error| at("receive", "the build context", error);
        // Beside the directory of the build, so that it is removed after a crash.
        let temporary = directory.with_extension("tar");
        let received = self.write(key, delta, &temporary).map_err(failed);
        let kept = received.and_then(|archive| {
            let Some((file, length)) = archive else {
                return Ok(false);
            };
            let archive = file.try_clone().map_err(failed)?.take(length);
            unpack(BufReader::new(archive), directory)?;
            fs::create_dir_all(&self.0).map_err(failed)?;
            files::publish(&temporary, &self.path(key), 0o600).map_err(failed)?;
            Ok(true)
        });
        let _ = fs::remove_file(&temporary);
        self.trim(MAX_KEPT_CONTEXTS);
        kept
    }

    /// Returns the new file, and the length of its archive.
    fn write(
        &self,
        key: &str,
        delta: impl Read + Send + 'static,
        path: &Path,
    ) -> io::Result<Option<(File, u64)>> {
        let mut delta = BufReader::new(DECOMPRESSOR.open(delta).map_err(io::Error::other)?);
        let mut out = BufWriter::new(
            File::options()
                .read(true)
                .write(true)
                .create_new(true)
                .open(path)?,
        );
        let new = match self.open(key) {
            Some((mut base, known)) => {
                delta::decode(&mut delta, (&mut base, &known), &mut out, MAX_CONTEXT)
            }
            None => delta::decode(&mut delta, (&mut io::empty(), &[]), &mut out, MAX_CONTEXT),
        }?;
        // The client reads the answer when it has sent everything.
        io::copy(&mut delta.take(MAX_CONTEXT), &mut io::sink())?;
        let Some(signature) = new else {
            return Ok(None);
        };
        let length = out.stream_position()?;
        out.write_all(&signature)?;
        out.write_all(&(signature.len() as u64).to_be_bytes())?;
        let mut file = out.into_inner()?;
        file.rewind()?;
        Ok(Some((file, length)))
    }

    /// Removes the oldest contexts beyond a size.
    pub(crate) fn trim(&self, bytes: u64) {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let mut all: Vec<_> = entries
            .filter_map(|it| Some((it.metadata().ok()?, it.path())))
            .collect();
        all.sort_by_key(|(status, _)| Reverse(status.modified().ok()));
        let mut sum = 0_u64;
        for (position, (status, path)) in all.into_iter().enumerate() {
            if position >= KEPT || sum + status.len() > bytes {
                // Another build may have removed it.
                let _ = fs::remove_file(path);
            } else {
                sum += status.len();
            }
        }
    }
}
