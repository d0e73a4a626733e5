//! Unpacked layers: `images/layers/<chain id>/`, each unpacked once per node. The files of Wasm images
//! (`guest_files`) are kept there in the same way.
//!
//! Owns: that directory.
//! Invariants: every directory with a chain id as its name is complete and was verified by the layer's
//! diff id or is the directory that the layer was made of, because it is renamed last; two tasks that
//! need a layer unpack it once. A layer is removed with the last image that needs it, and an
//! interrupted one at the next start.
//! A diff id is only a claim of an image's author, so a directory is given to an image whose own blob unpacks to it.

use crate::archive::unreadable;
use crate::blobs::Blobs;
use crate::decompress::decompressed_up_to;
use crate::digest::Hash;
use crate::index::Index;
use crate::layers::unpack::LayerUnpacker;
use crate::limits::MAX_UNPACKED_LAYER;
use crate::notes::Note;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wsw_api::image::Image;
use wsw_api::reference::is_digest;
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;
use wsw_archive::{MAX_LAYER_ENTRIES, TarReader};

/// Digits of a chain id in a directory's name. 128 bits are unique, and the mount options of an
/// overlay have to fit into one page.
const NAME: usize = 32;

/// The unpacked layers of this node.
#[derive(Debug)]
pub(crate) struct Snapshots {
    directory: PathBuf,
    /// Locks of the layers that are being unpacked, by chain id.
    locks: Mutex<BTreeMap<String, Arc<Mutex<()>>>>,
    /// Disk space of the layers that have been measured. A layer does not change.
    sizes: Mutex<BTreeMap<PathBuf, u64>>,
}

impl Snapshots {
    pub(crate) fn open(images: &Path) -> Result<Self> {
        let directory = images.join("layers");
        files::directory(&directory, 0o700)?;
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            if entry
                .file_name()
                .to_str()
                .is_some_and(|name| name.starts_with('.'))
            {
                let _ = files::remove_tree(&entry.path());
            }
        }
        Ok(Self {
            directory,
            locks: Mutex::default(),
            sizes: Mutex::default(),
        })
    }

    /// Returns the disk space of all layers. Blocking.
    pub(crate) fn size(&self) -> u64 {
        let layers = fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten();
        let complete = layers.filter(|it| !it.file_name().as_encoded_bytes().starts_with(b"."));
        let mut sizes = self.sizes.lock();
        let measure = |path: PathBuf| {
            let size = sizes
                .get(&path)
                .copied()
                .unwrap_or_else(|| wsw_archive::space::used_by(&path));
            (path, size)
        };
        *sizes = complete.map(|it| it.path()).map(measure).collect();
        sizes.values().sum()
    }

    /// Returns the directories of an image's layers, the lowest first. Missing ones are unpacked.
    /// Blocking.
    pub(crate) fn ensure(&self, blobs: &Blobs, image: &Image) -> Result<Vec<PathBuf>> {
        if image.layers.len() != image.diff_ids.len() {
            let (layers, ids) = (image.layers.len(), image.diff_ids.len());
            return Err(Error::Invalid(format!(
                "image {}: its configuration has {ids} diff ids for {layers} layers",
                image.digest
            )));
        }
        self.ensure_layers(blobs, &image.layers, &image.diff_ids)
    }

    /// Returns the directories of these layers, the lowest first. Missing ones are unpacked. Blocking.
    pub(crate) fn ensure_layers(
        &self,
        blobs: &Blobs,
        layers: &[String],
        diff_ids: &[String],
    ) -> Result<Vec<PathBuf>> {
        let mut directories: Vec<PathBuf> = Vec::new();
        for ((layer, diff), chain) in layers.iter().zip(diff_ids).zip(chains(diff_ids)) {
            let path = self.ensure_layer(&blobs.path(layer), diff, &chain, &directories);
            directories.push(path.map_err(|error| match error {
                Error::Invalid(text) => Error::Invalid(format!("layer {layer}: {text}")),
                Error::Temporary(text) => Error::Temporary(format!("layer {layer}: {text}")),
                other => other,
            })?);
        }
        Ok(directories)
    }

    /// Returns the directory of one layer above those in `lower`. Its blob is compared with its diff id once.
    fn ensure_layer(
        &self,
        blob: &Path,
        diff: &str,
        chain: &str,
        lower: &[PathBuf],
    ) -> Result<PathBuf> {
        // The name of the lowest directory is a part of it.
        if !is_digest(diff) {
            return Err(Error::Invalid(format!(
                "its diff id {diff:?} in the image's configuration is no digest"
            )));
        }
        let (path, mut is_unpacked) = (self.directory.join(chain), false);
        if !path.is_dir() {
            let below = lower.iter().rev().cloned().collect::<Vec<_>>();
            self.make_once(chain, |temp| {
                is_unpacked = true;
                unpack(temp, blob, diff, &below)
            })?;
        }
        if !is_unpacked && Note::DiffId.read(blob).as_deref() != Some(diff) {
            HashReader::open(blob, diff)?.verify(blob, diff)?;
        }
        Ok(path)
    }

    /// Takes over the writable directory from which the topmost of these layers was made, which needs
    /// no unpacking then. Nothing may be mounted on the directory any more. Blocking.
    pub(crate) fn adopt(&self, diff_ids: &[String], written: &Path) -> io::Result<()> {
        let Some(chain) = chains(diff_ids).pop() else {
            return Ok(());
        };
        let path = self.directory.join(&chain);
        let lock = self.layer_lock(&chain);
        let _permit = lock.lock();
        let adopted = if path.is_dir() {
            Ok(())
        } else {
            fs::set_permissions(written, fs::Permissions::from_mode(0o755))
                .and_then(|()| Ok(rustix::fs::syncfs(File::open(written)?)?))
                .and_then(|()| fs::rename(written, &path))
                .and_then(|()| files::sync_directory(&self.directory))
        };
        self.remove_lock(&chain);
        adopted
    }

    /// Lock of a layer that is being made.
    fn layer_lock(&self, chain: &str) -> Arc<Mutex<()>> {
        let mut locks = self.locks.lock();
        locks.entry(chain.to_owned()).or_default().clone()
    }

    fn remove_lock(&self, chain: &str) {
        let mut locks = self.locks.lock();
        locks.remove(chain);
    }

    /// Returns the directory of this name, which `fill` makes if it is missing. Blocking.
    pub(crate) fn make_once(
        &self,
        chain: &str,
        fill: impl FnOnce(&Path) -> Result<()>,
    ) -> Result<PathBuf> {
        let path = self.directory.join(chain);
        let lock = self.layer_lock(chain);
        let _permit = lock.lock();
        if path.is_dir() {
            self.remove_lock(chain);
            return Ok(path);
        }
        let temp = self.directory.join(format!(".{chain}"));
        let cleared = files::remove_tree(&temp).and_then(|()| fs::create_dir(&temp));
        cleared.map_err(|e| Error::io(format_args!("make {}", temp.display()), &e))?;
        let done = fill(&temp).and_then(|()| {
            let renamed =
                fs::rename(&temp, &path).and_then(|()| files::sync_directory(&self.directory));
            renamed.map_err(|e| Error::io("keep the unpacked layer", &e))
        });
        if done.is_err() {
            let _ = files::remove_tree(&temp);
        }
        self.remove_lock(chain);
        done.map(|()| path)
    }

    /// Removes the layers that neither an image nor a build needs. Returns the number of removed
    /// directories.
    pub(crate) fn sweep(&self, index: &Index) -> usize {
        let kept = index
            .list()
            .iter()
            .flat_map(|image| {
                if image.module_digest.is_empty() {
                    chains(&image.diff_ids)
                } else {
                    vec![guest_files_name(image)]
                }
            })
            .chain(index.held.diff_ids().flat_map(|ids| chains(&ids)))
            .collect::<BTreeSet<_>>();
        let entries = fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten();
        let unwanted = entries.filter(|entry| {
            entry
                .file_name()
                .to_str()
                .is_some_and(|name| !name.starts_with('.') && !kept.contains(name))
        });
        unwanted.filter(|entry| self.remove(&entry.path())).count()
    }

    /// Renames the directory before deleting it, so that an incomplete layer never has a layer's name.
    fn remove(&self, path: &Path) -> bool {
        let aside = files::temporary(&self.directory);
        fs::rename(path, &aside).is_ok() && files::remove_tree(&aside).is_ok()
    }
}

/// Calculates the OCI's chain ids, shortened to directory names.
fn chains(diff_ids: &[String]) -> Vec<String> {
    let mut chain = String::new();
    let mut all = Vec::new();
    for diff in diff_ids {
        chain = if chain.is_empty() {
            diff.clone()
        } else {
            format!(
                "sha256:{}",
                hex::encode(Sha256::digest(format!("{chain} {diff}")))
            )
        };
        all.push(
            chain
                .split(':')
                .next_back()
                .unwrap_or_default()
                .chars()
                .take(NAME)
                .collect(),
        );
    }
    all
}

fn unpack(directory: &Path, blob: &Path, diff: &str, below: &[PathBuf]) -> Result<()> {
    let root = rustix::fs::open(
        directory,
        rustix::fs::OFlags::DIRECTORY | rustix::fs::OFlags::CLOEXEC,
        rustix::fs::Mode::empty(),
    );
    let root = root.map_err(|e| Error::io("open the layer's directory", &e.into()))?;
    rustix::fs::fchmod(&root, rustix::fs::Mode::from_raw_mode(0o755))
        .map_err(|e| Error::io("open the layer's directory", &e.into()))?;
    let mut reader = HashReader::open(blob, diff)?;
    let mut unpacker = LayerUnpacker::open(directory, below)?;
    let mut entries = TarReader::new(&mut reader, MAX_LAYER_ENTRIES).allow_unpadded_end();
    while let Some(mut entry) = entries.next_entry()? {
        unpacker.add(&mut entry)?;
    }
    reader.verify(blob, diff)?;
    unpacker.finish()
}

/// The uncompressed content of a layer.
struct HashReader {
    reader: Box<dyn Read>,
    hash: Hash,
    bytes: u64,
}

impl HashReader {
    fn open(blob: &Path, diff: &str) -> Result<Self> {
        let file = File::open(blob).map_err(|e| Error::io("read the layer", &e))?;
        Ok(Self {
            reader: Box::new(decompressed_up_to(file, MAX_UNPACKED_LAYER).map_err(unreadable)?),
            hash: Hash::like(diff),
            bytes: 0,
        })
    }

    /// Reads the rest, compares the whole with the diff id, and notes the result.
    fn verify(mut self, blob: &Path, diff: &str) -> Result<()> {
        // The layer's digest includes the bytes after the archive's end.
        io::copy(&mut self, &mut io::sink()).map_err(unreadable)?;
        let found = self.hash.finish();
        if found != diff {
            return Err(Error::Invalid(format!(
                "it unpacks to {found}; the image's configuration says {diff}"
            )));
        }
        // The chain id of an upper layer is the digest of a text that is shorter than a header of tar. With that
        // text as its lowest layer, an image would get the directory of the upper one.
        if (1..wsw_archive::BLOCK as u64).contains(&self.bytes) {
            return Err(Error::Invalid("it is too short for a tar archive".into()));
        }
        Note::DiffId.write(blob, diff);
        Ok(())
    }
}

impl Read for HashReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.reader.read(buf)?;
        self.hash.update(buf.get(..read).unwrap_or_default());
        self.bytes += read as u64;
        Ok(read)
    }
}

/// Name of the directory with a Wasm image's files.
pub(crate) fn guest_files_name(image: &Image) -> String {
    image.digest.replace(':', "-")
}
