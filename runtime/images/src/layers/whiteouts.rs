//! Files that a layer removes from the layers below it, in the format of overlayfs.
//!
//! Owns: whiteouts (`.wh.NAME`) and opaque markers (`.wh..wh..opq`) of the OCI layer format. They
//! are collected while a layer is unpacked and applied after its last entry, so their position in
//! the archive does not matter: they hide files of lower layers, never those of the layer itself.
//! Invariant: a whiteout is created only where lower layers have something to hide. In a directory
//! that is not merged, overlayfs would show the whiteout itself.

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use wsw_api::runtime::{Error, Result};
use wsw_archive::DIRECTORY;
use wsw_archive::path::split_bytes;

const OPAQUE_ATTRIBUTE: &str = "trusted.overlay.opaque";
/// Total length of the removed names. 100,000 files have some ten MiB.
const MAX_NAME_BYTES: usize = 64 << 20;

/// Extent of a removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Removal {
    /// The path with everything below it.
    Whole,
    /// Everything below a directory, but not the directory.
    Content,
}

/// The removals of one layer. Sorted, so that a directory precedes its content.
#[derive(Debug, Default)]
pub(super) struct Whiteouts {
    marks: BTreeSet<(Vec<u8>, Removal)>,
    bytes: usize,
}

impl Whiteouts {
    pub(super) fn add(&mut self, path: Vec<u8>, mark: Removal) -> Result<()> {
        self.bytes += path.len();
        if self.bytes > MAX_NAME_BYTES {
            return Err(Error::Invalid(format!(
                "the names that it removes are longer than {} MiB together",
                MAX_NAME_BYTES >> 20
            )));
        }
        self.marks.insert((path, mark));
        Ok(())
    }

    /// Returns the removals without those below another removed path. An opaque root becomes one
    /// removal for each name in it.
    pub(super) fn effective(self, below: &LowerLayers<'_>) -> io::Result<Vec<(Vec<u8>, Removal)>> {
        let mut marks = self.marks;
        if marks.contains(&(Vec::new(), Removal::Content)) {
            marks = below
                .names()?
                .into_iter()
                .map(|name| (name, Removal::Whole))
                .collect();
        }
        let mut removed = BTreeSet::new();
        let mut effective = Vec::new();
        for (path, mark) in marks {
            let covered = removed.contains(&path)
                || ancestors(&path).any(|directory| removed.contains(directory));
            if !covered {
                removed.insert(path.clone());
                effective.push((path, mark));
            }
        }
        Ok(effective)
    }
}

/// All parent directories of a path except the root.
fn ancestors(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.iter()
        .enumerate()
        .filter(|(_, byte)| **byte == b'/')
        .filter_map(|(at, _)| path.get(..at))
}

/// Hides a name of the lower layers.
pub(super) fn hide(parent: &OwnedFd, name: &[u8]) -> io::Result<()> {
    Ok(rustix::fs::mknodat(
        parent,
        name,
        FileType::CharacterDevice,
        Mode::empty(),
        0,
    )?)
}

/// Hides the content that lower layers have in a directory.
pub(super) fn make_opaque(directory: &OwnedFd) -> io::Result<()> {
    Ok(rustix::fs::fsetxattr(
        directory,
        OPAQUE_ATTRIBUTE,
        b"y",
        rustix::fs::XattrFlags::empty(),
    )?)
}

/// True if a directory hides the content that lower layers have in it.
pub(super) fn is_opaque(directory: &OwnedFd) -> bool {
    let mut value = [0_u8; 1];
    rustix::fs::fgetxattr(directory, OPAQUE_ATTRIBUTE, &mut value[..])
        .is_ok_and(|length| length == 1 && value == *b"y")
}

/// The lower layers merged as overlayfs does. Links are never followed.
pub(super) struct LowerLayers<'a> {
    /// The topmost first.
    layers: &'a [PathBuf],
}

impl<'a> LowerLayers<'a> {
    pub(super) fn new(layers: &'a [PathBuf]) -> Self {
        Self { layers }
    }

    /// Opens the directories that are merged at a path, the topmost first. Returns none if the path is
    /// not a directory.
    pub(super) fn directories(&self, path: &[u8]) -> io::Result<Vec<OwnedFd>> {
        let mut merged = Vec::new();
        for layer in self.layers {
            merged.push(rustix::fs::open(layer, DIRECTORY, Mode::empty())?);
        }
        for part in path
            .split(|byte| *byte == b'/')
            .filter(|part| !part.is_empty())
        {
            let mut next = Vec::new();
            for directory in &merged {
                match rustix::fs::openat(
                    directory,
                    part,
                    DIRECTORY | OFlags::NOFOLLOW,
                    Mode::empty(),
                ) {
                    Ok(found) => {
                        let opaque = is_opaque(&found);
                        next.push(found);
                        if opaque {
                            break;
                        }
                    }
                    Err(Errno::NOENT) => {}
                    // A file, a link or a whiteout hides the directories below it.
                    Err(Errno::NOTDIR | Errno::LOOP) => break,
                    Err(error) => return Err(error.into()),
                }
            }
            merged = next;
        }
        Ok(merged)
    }

    /// Names in the root directories of all layers.
    fn names(&self) -> io::Result<BTreeSet<Vec<u8>>> {
        let mut names = BTreeSet::new();
        for layer in self.layers {
            for entry in std::fs::read_dir(layer)? {
                names.insert(std::os::unix::ffi::OsStringExt::into_vec(
                    entry?.file_name(),
                ));
            }
        }
        Ok(names)
    }
}

/// Returns the directory that shows a name among merged directories, with the name's status there; none if
/// it is hidden.
pub(super) fn find<'f>(
    merged: &'f [OwnedFd],
    name: &[u8],
) -> io::Result<Option<(&'f OwnedFd, Stat)>> {
    for directory in merged {
        match rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => {}
            Ok(found) if is_whiteout(&found) => return Ok(None),
            Ok(found) => return Ok(Some((directory, found))),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(None)
}

/// True for the device that hides a name of lower layers.
pub(super) fn is_whiteout(status: &Stat) -> bool {
    FileType::from_raw_mode(status.st_mode) == FileType::CharacterDevice && status.st_rdev == 0
}

/// Returns the names that merged directories show.
pub(super) fn names_in(merged: &[OwnedFd]) -> io::Result<BTreeSet<Vec<u8>>> {
    let mut names = BTreeSet::new();
    for directory in merged {
        for entry in Dir::read_from(directory)? {
            names.insert(entry?.file_name().to_bytes().to_vec());
        }
    }
    let mut shown = BTreeSet::new();
    for name in names {
        if !matches!(&*name, b"." | b"..") && find(merged, &name)?.is_some() {
            shown.insert(name);
        }
    }
    Ok(shown)
}

/// Caches the merged directories of the previous path's parent, because removed files are often in the
/// same directory.
#[derive(Default)]
pub(super) struct ParentCache {
    path: Option<Vec<u8>>,
    merged: Vec<OwnedFd>,
}

impl ParentCache {
    /// Returns the directories that are merged at a path.
    pub(super) fn merged(
        &mut self,
        below: &LowerLayers<'_>,
        directory: &[u8],
    ) -> io::Result<&[OwnedFd]> {
        if self.path.as_deref() != Some(directory) {
            self.merged = below.directories(directory)?;
            self.path = Some(directory.to_vec());
        }
        Ok(&self.merged)
    }

    /// Returns the status of a path in the merged lower layers.
    pub(super) fn shown(
        &mut self,
        below: &LowerLayers<'_>,
        path: &[u8],
    ) -> io::Result<Option<Stat>> {
        let (directory, name) = split_bytes(path);
        let found = find(self.merged(below, directory)?, name)?;
        Ok(found.map(|(_, status)| status))
    }
}
