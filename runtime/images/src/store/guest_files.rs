//! Files that a Wasm image has beside its module, as one directory for all of its layers. That needs
//! neither root nor overlayfs.
//!
//! Owns: the content of this directory, which is empty for an image without such files.
//! Invariants: nothing is written through a symbolic link. All of them are relative,
//! because WASI follows no others. Owners and modes are not kept: a guest may read everything.

mod packaged;

use super::Images;
use crate::archive::{self, unreadable};
use crate::blobs::Blobs;
use crate::decompress::decompressed_up_to;
use crate::layers::copy::copy_exactly;
use crate::layers::unpack::failed;
use crate::layout::parse;
use crate::limits::MAX_UNPACKED_LAYER;
use crate::module_search::{
    Entry, MAX_NAMES, Tree, add_names, entry_point_path, normalize, resolve,
};
use crate::snapshots::guest_files_name;
use crate::staging::MAX_JSON;
use oci_spec::image::ImageManifest;
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use wsw_api::image::Image;
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;
use wsw_archive::{EntryKind, MAX_LAYER_ENTRIES, Metadata, Root, TarReader};

const DIRECTORY_MODE: u32 = 0o755;
const FILE_MODE: u32 = 0o644;

impl Images {
    /// Returns the directory with the files of a Wasm image, if it has any beside its module.
    pub async fn guest_files(&self, image: &Image) -> Result<Option<PathBuf>> {
        if image
            .layers
            .iter()
            .all(|layer| *layer == image.module_digest)
        {
            return Ok(None);
        }
        let image = image.clone();
        self.with_snapshots(move |snapshots, blobs| {
            let root = snapshots.make_once(&guest_files_name(&image), |root| {
                unpack(blobs, &image, root)
            })?;
            let mut entries =
                fs::read_dir(&root).map_err(|e| Error::io("read the image's files", &e))?;
            Ok(entries.next().map(|_| root))
        })
        .await?
    }
}

/// Returns the blobs of the layers that are file systems.
fn layers(blobs: &Blobs, image: &Image, manifest: &ImageManifest) -> Result<Vec<PathBuf>> {
    let is_artifact = image.layers.contains(&image.module_digest);
    let all = manifest.layers().iter().zip(&image.layers);
    all.filter(|(layer, _)| !is_artifact || layer.media_type().to_string().contains(".tar"))
        .map(|(_, digest)| blobs.verified(digest))
        .collect()
}

fn open(layer: &Path) -> Result<impl Read> {
    let file = File::open(layer).map_err(|e| Error::io("read the layer", &e))?;
    decompressed_up_to(file, MAX_UNPACKED_LAYER).map_err(unreadable)
}

fn unpack(blobs: &Blobs, image: &Image, root: &Path) -> Result<()> {
    let manifest: ImageManifest = parse(&blobs.read(&image.digest, MAX_JSON)?, "manifest")?;
    if image.application.is_some() {
        return packaged::unpack(blobs, image, &manifest, root);
    }
    let layers = layers(blobs, image, &manifest)?;
    let (mut tree, mut bytes) = (Tree::new(), 0);
    for (at, layer) in layers.iter().enumerate() {
        add_names(open(layer)?, at, &mut tree, &mut bytes)?;
    }
    if let Some(program) = image.entrypoint.first().or(image.cmd.first())
        && let Ok(path) = entry_point_path(program, &image.working_dir)
        && let Ok((module, _)) = resolve(&tree, &path)
    {
        tree.remove(&module);
    }
    if !tree.values().any(|entry| matches!(entry, Entry::File(_))) {
        return Ok(());
    }
    // As in overlayfs, the parent of an entry is a directory, whatever lower layers have there.
    let mut directories = BTreeSet::new();
    for (path, entry) in &tree {
        let own = usize::from(*entry != Entry::Directory);
        directories.extend(Path::new(path).ancestors().skip(own));
        if directories.len() > MAX_NAMES {
            return Err(Error::Invalid(format!(
                "more than {MAX_NAMES} directories in the image"
            )));
        }
    }
    let confined = create_root(root)?;
    directories.remove(Path::new(""));
    for directory in directories {
        create_directory(&confined, directory).map_err(|e| {
            let path = root.join(directory);
            Error::io(format_args!("make directory {}", path.display()), &e)
        })?;
    }
    tree.retain(|path, _| !confined.find(path).is_ok_and(|node| node.is_directory()));
    for (at, layer) in layers.iter().enumerate() {
        write_files(open(layer)?, &confined, |path| {
            tree.get(path) == Some(&Entry::File(at))
        })?;
    }
    for (path, entry) in &tree {
        if let Entry::Link(target) = entry {
            create_symlink(&confined, path, &relative(path, target))
                .map_err(|e| failed(path.as_bytes(), &e))?;
        }
    }
    sync(root)
}

fn create_root(root: &Path) -> Result<Root> {
    files::directory(root, DIRECTORY_MODE)?;
    let confined = Root::open(root).map_err(|e| Error::io("open the layer's directory", &e))?;
    Ok(confined.without_symlinks().without_mounts())
}

fn sync(root: &Path) -> Result<()> {
    File::open(root)
        .and_then(|root| Ok(rustix::fs::syncfs(root)?))
        .map_err(|e| Error::io("write the image's files to the disk", &e))
}

fn create_directory(root: &Root, path: &Path) -> io::Result<()> {
    let child = root.child(path.as_os_str().as_bytes())?;
    let metadata = Metadata {
        mode: Some(DIRECTORY_MODE),
        ..Metadata::default()
    };
    Ok(metadata.apply(child.open_or_create_directory()?.0)?)
}

fn create_symlink(root: &Root, path: &str, target: &Path) -> io::Result<()> {
    let child = root.child(path.as_bytes())?;
    Ok(child.create_symlink(target.as_os_str().as_bytes(), &Metadata::default())?)
}

/// Creates an empty file. A layer may have its name twice.
fn replace_file(root: &Root, path: &str) -> io::Result<File> {
    let child = root.child(path.as_bytes())?;
    match child.create_file() {
        Err(Errno::EXIST) => child.remove_file()?,
        created => return Ok(created?),
    }
    Ok(child.create_file()?)
}

fn write_files(layer: impl Read, root: &Root, is_wanted: impl Fn(&str) -> bool) -> Result<()> {
    let mut entries = TarReader::new(layer, MAX_LAYER_ENTRIES);
    while let Some(entry) = entries.next_entry()? {
        let Ok(name) = str::from_utf8(&entry.name) else {
            continue;
        };
        let path = archive::relative(name.trim_start_matches('/'))?;
        if entry.kind != EntryKind::File || !is_wanted(&path) {
            continue;
        }
        let doing = |error| failed(path.as_bytes(), &error);
        let mut file = replace_file(root, &path).map_err(doing)?;
        copy_exactly(entry.content, entry.size, &mut file, path.as_bytes())?;
        let metadata = Metadata {
            mode: Some(FILE_MODE),
            ..Metadata::modified_at(entry.modified)
        };
        metadata.apply(file).map_err(|error| doing(error.cause))?;
    }
    Ok(())
}

/// Returns the shortest relative form of the target of the link at `path`. It stays in the image.
fn relative(path: &str, target: &str) -> PathBuf {
    let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
    let target = PathBuf::from(normalize(parent, target).unwrap_or_default());
    let mut way = PathBuf::from(".");
    for above in Path::new(parent).ancestors() {
        if let Ok(rest) = target.strip_prefix(above) {
            way.extend(rest);
            break;
        }
        way.push("..");
    }
    way
}
