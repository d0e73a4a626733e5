//! Layout of a task's mounts below its bundle.
//!
//! Owns: the directories `m/<i>`. A file is mounted in a directory of its own, because a guest only
//! receives directories; files with the same parent share it.

use super::{MountSource, ResolvedMount};
use crate::kernel;
use std::fs;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};

/// Directory that is passed to the guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GuestDirectory {
    pub target: String,
    pub source: PathBuf,
    pub read_only: bool,
}

/// Normalizes a path: no empty components and no dots.
pub(super) fn clean(path: &str) -> PathBuf {
    Path::new(path).components().collect()
}

/// Returns the index of the directory for a file, the target's parent, and the file's name.
pub(super) fn locate_file<'a>(
    found: &'a [ResolvedMount],
    target: &'a str,
) -> Result<(usize, PathBuf, std::ffi::OsString)> {
    let path = clean(target);
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(Error::Invalid(format!(
            "invalid mount config for type \"bind\": {target}: a file needs a name"
        )));
    };
    let is_here = |other: &ResolvedMount| {
        matches!(other.what, MountSource::Tree { is_file: true, .. })
            && clean(&other.target).parent() == Some(parent)
    };
    let index = found.iter().position(is_here).unwrap_or_default();
    Ok((index, parent.to_owned(), name.to_owned()))
}

pub(super) fn plan(found: &[ResolvedMount], directory: &Path) -> Result<Vec<GuestDirectory>> {
    let mut ready: Vec<GuestDirectory> = Vec::new();
    for (index, one) in found.iter().enumerate() {
        match &one.what {
            MountSource::Path(path) => ready.push(GuestDirectory {
                target: one.target.clone(),
                source: path.clone(),
                read_only: one.read_only,
            }),
            MountSource::Tree { is_file: false, .. } => ready.push(GuestDirectory {
                target: one.target.clone(),
                source: directory.join(index.to_string()),
                read_only: one.read_only,
            }),
            MountSource::Tree { is_file: true, .. } => {
                let (first, parent, _) = locate_file(found, &one.target)?;
                let taken = |other: &ResolvedMount| {
                    !matches!(other.what, MountSource::Tree { is_file: true, .. })
                        && clean(&other.target) == parent
                };
                if found.iter().any(taken) {
                    let target = &one.target;
                    let parent = parent.display();
                    return Err(Error::Unsupported(format!(
                        "invalid mount config for type \"bind\": {target}: a file cannot be mounted into {parent}, which is a mount itself; put it elsewhere"
                    )));
                }
                let target = parent.to_string_lossy().into_owned();
                let source = directory.join(first.to_string());
                match ready.iter_mut().find(|ready| ready.source == source) {
                    // The directory is writable if any file in it is; the other files are read-only by
                    // their own mounts.
                    Some(ready) => ready.read_only &= one.read_only,
                    None => ready.push(GuestDirectory {
                        target,
                        source,
                        read_only: one.read_only,
                    }),
                }
            }
        }
    }
    Ok(ready)
}

/// Creates the directories and mounts on them. They belong to root, so that the guest's user can
/// neither move nor fill them.
pub(super) fn put(found: &[ResolvedMount], directory: &Path) -> Result<()> {
    let doing = |mount_point: &Path| format!("mount on {}", mount_point.display());
    if found
        .iter()
        .any(|one| matches!(one.what, MountSource::Tree { .. }))
    {
        make(directory).map_err(|e| Error::io(doing(directory), &e))?;
    }
    for (index, one) in found.iter().enumerate() {
        let MountSource::Tree { tree, is_file } = &one.what else {
            continue;
        };
        let mut mount_point = directory.join(index.to_string());
        if *is_file {
            let (first, _, name) = locate_file(found, &one.target)?;
            mount_point = directory.join(first.to_string());
            make(&mount_point).map_err(|e| Error::io(doing(&mount_point), &e))?;
            mount_point.push(name);
            fs::File::create_new(&mount_point).map_err(|e| Error::io(doing(&mount_point), &e))?;
        } else {
            make(&mount_point).map_err(|e| Error::io(doing(&mount_point), &e))?;
        }
        kernel::attach(tree.as_fd(), &mount_point)
            .map_err(|e| Error::io(doing(&mount_point), &e))?;
    }
    Ok(())
}

fn make(directory: &Path) -> io::Result<()> {
    match fs::create_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        other => other,
    }
}

/// Removes all mounts below a bundle's `m`, if it exists.
pub(super) fn clear(directory: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        other => other?,
    };
    for entry in entries.collect::<io::Result<Vec<_>>>()? {
        kernel::detach(&entry.path())?;
        // The remaining directory is ours: empty, or with mount points for files.
        for file in fs::read_dir(entry.path())?.collect::<io::Result<Vec<_>>>()? {
            kernel::detach(&file.path())?;
        }
    }
    Ok(())
}
