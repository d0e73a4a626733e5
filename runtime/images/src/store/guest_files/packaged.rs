//! Files that the manifest of a Spin application lists, each with the digest of its content.

use super::{create_directory, open, replace_file};
use crate::blobs::{Blobs, copy_hashed};
use crate::layers::unpack::failed;
use crate::limits::MAX_LAYER;
use crate::module_search::MAX_NAMES;
use crate::spin::{self, Content};
use crate::staging::MAX_JSON;
use oci_spec::image::ImageManifest;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use wsw_api::image::Image;
use wsw_api::runtime::{Error, Result};
use wsw_archive::{EntryKind, Metadata, TarReader, files};

/// Directory for the content of bundles, until it is copied to its places.
const BUNDLED: &str = "bundled";

/// Writes the files of all components to a new directory.
pub(super) fn unpack(
    blobs: &Blobs,
    image: &Image,
    manifest: &ImageManifest,
    root: &Path,
) -> Result<()> {
    let Some(locked) = spin::manifest_of(manifest) else {
        return Ok(());
    };
    let locked = blobs.read(locked.digest().as_ref(), MAX_JSON)?;
    let (_, wanted) = spin::read(&locked).map_err(Error::Invalid)?;
    if wanted.is_empty() {
        return Ok(());
    }
    let confined = super::create_root(root)?;
    let (mut sources, mut written) = (BTreeMap::new(), 0);
    for (layer, digest) in manifest.layers().iter().zip(&image.layers) {
        if layer.media_type().as_ref() == spin::BUNDLE {
            unbundle(&blobs.verified(digest)?, root, &mut sources, &mut written)?;
        } else {
            sources.insert(layer.digest().to_string(), blobs.verified(digest)?);
        }
    }
    let parents = wanted
        .iter()
        .flat_map(|file| Path::new(&file.path).ancestors().skip(1));
    let parents: BTreeSet<&Path> = parents.filter(|path| *path != Path::new("")).collect();
    for parent in parents {
        create_directory(&confined, parent).map_err(|e| Error::io("make a directory", &e))?;
    }
    for file in &wanted {
        let source = |digest| {
            let missing = || io::Error::other(format!("no layer has its content, {digest}"));
            File::open(sources.get(digest).ok_or_else(missing)?)
        };
        let write = || {
            let mut target = replace_file(&confined, &file.path)?;
            let size = match &file.content {
                Content::Inline(bytes) => target.write_all(bytes).map(|()| 0)?,
                Content::Digest(digest) => io::copy(&mut source(digest)?, &mut target)?,
            };
            let metadata = Metadata {
                mode: Some(super::FILE_MODE),
                ..Metadata::default()
            };
            metadata.apply(target).map_err(|error| error.cause)?;
            Ok(size)
        };
        let size = write().map_err(|error| failed(file.path.as_bytes(), &error))?;
        count(&mut written, size)?;
    }
    files::remove_tree(&root.join(BUNDLED)).map_err(|e| Error::io("remove bundled files", &e))?;
    super::sync(root)
}

/// Limits the bytes of all files: a manifest can name one content many times.
fn count(written: &mut u64, more: u64) -> Result<()> {
    *written = written.saturating_add(more);
    if *written > MAX_LAYER {
        return Err(Error::Invalid(format!(
            "the application's files have more than {MAX_LAYER} bytes"
        )));
    }
    Ok(())
}

/// Unpacks the files of a bundle under numbers, and records them by digest.
fn unbundle(
    bundle: &Path,
    root: &Path,
    sources: &mut BTreeMap<String, PathBuf>,
    written: &mut u64,
) -> Result<()> {
    files::directory(&root.join(BUNDLED), super::DIRECTORY_MODE)?;
    let mut entries = TarReader::new(open(bundle)?, MAX_NAMES as _);
    while let Some(mut entry) = entries.next_entry()? {
        if entry.kind != EntryKind::File {
            continue;
        }
        count(written, entry.size)?;
        let path = root.join(BUNDLED).join(sources.len().to_string());
        let copied =
            File::create(&path).and_then(|mut file| copy_hashed(&mut entry.content, &mut file));
        let (digest, _) = copied.map_err(|error| failed(&entry.name, &error))?;
        sources.entry(digest).or_insert(path);
    }
    Ok(())
}
