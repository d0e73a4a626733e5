//! Differences between the writable directory of an overlay and the layers below it, from which new
//! layers and `docker diff` are made.
//!
//! Owns: the walk through the directory, in the order of names, and the comparison with the layers.
//! Invariants: a directory is reported before its content, and only if it differs itself or something
//! in it is reported; links are never followed, and everything is opened from its parent's
//! descriptor, so a container that moves files meanwhile cannot lead the walk out of the directory.
//! Never: changes a file.

use super::attributes::{self, CAPABILITY};
use super::unpack::shown;
use super::whiteouts::{self, LowerLayers, ParentCache};
use rustix::fs::{Dir, FileType, Mode, Stat};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::{Change, ChangeKind};
use wsw_archive::path::split_bytes;
use wsw_archive::{DIRECTORY, HANDLE, MAX_LAYER_ENTRIES};

/// Nested directories. Each one holds two descriptors during the walk.
pub(super) const MAX_DEPTH: u32 = 256;
/// Total length of the names that are sorted at a time. A directory with 100,000 files has some MiB.
const MAX_NAME_BYTES: usize = 64 << 20;
/// Directories and files that a container runtime creates as mount points. Docker has them in
/// a layer that belongs to no image.
const MOUNT_DIRECTORIES: [&[u8]; 4] = [b"dev", b"etc", b"proc", b"sys"];
const MOUNT_FILES: [&[u8]; 4] = [
    b".dockerenv",
    b"etc/hostname",
    b"etc/hosts",
    b"etc/resolv.conf",
];

/// Writable directory of an overlay (`upperdir`).
#[derive(Debug, Clone)]
pub struct WrittenDirectory {
    pub path: PathBuf,
    /// A container ran in the overlay: empty files and directories that its runtime created as targets
    /// for mounts are left out, if the image does not have them.
    pub had_container: bool,
}

/// Use of the reported differences.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A layer: every file of the directory. A directory that hides all content below it is one item.
    Layer,
    /// A list for users: files that really differ, and each hidden name.
    List,
}

/// One difference.
#[derive(Clone, Copy)]
pub(super) enum Item<'a> {
    /// The layers below have it, and the directory hides it.
    Removed,
    Present(Present<'a>),
}

/// Added or changed file or directory.
#[derive(Clone, Copy)]
pub(super) struct Present<'a> {
    /// Handle without the right to read (`O_PATH`).
    pub node: &'a OwnedFd,
    pub status: &'a Stat,
    pub is_new: bool,
    /// The directory hides everything that the layers below have in it.
    pub is_opaque: bool,
}

/// State of the layers below at the path of a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lower {
    Missing,
    /// They have a directory, which is merged with that of the writable directory.
    Merged,
    /// They have a directory, which is hidden.
    Hidden,
}

/// Directory that is reported together with the first difference in it.
struct Pending {
    path: Vec<u8>,
    node: OwnedFd,
    status: Stat,
    is_new: bool,
    is_opaque: bool,
}

type Visit<'a> = &'a mut dyn FnMut(&[u8], Item<'_>) -> Result<()>;

struct Walk<'a> {
    below: LowerLayers<'a>,
    parents: ParentCache,
    purpose: Purpose,
    had_container: bool,
    visit: Visit<'a>,
    /// Path of the current entry, without a slash at its beginning.
    path: Vec<u8>,
    pending: Vec<Pending>,
    reported: u64,
    name_bytes: usize,
}

/// Calls `visit` with the path of each difference. `below` has the layers' directories, the topmost
/// first. Blocking.
pub(super) fn walk(
    directory: &WrittenDirectory,
    below: &[PathBuf],
    purpose: Purpose,
    visit: Visit<'_>,
) -> Result<()> {
    let top = rustix::fs::open(&directory.path, DIRECTORY, Mode::empty())
        .map_err(|error| unreadable(b"/", &error.into()))?;
    let lower = if below.is_empty() {
        Lower::Missing
    } else {
        Lower::Merged
    };
    let mut walk = Walk {
        below: LowerLayers::new(below),
        parents: ParentCache::default(),
        purpose,
        had_container: directory.had_container,
        visit,
        path: Vec::new(),
        pending: Vec::new(),
        reported: 0,
        name_bytes: 0,
    };
    walk.directory(&top, lower, MAX_DEPTH)
}

/// Lists the differences in the order of their paths. Blocking.
pub fn changes(directory: &WrittenDirectory, below: &[PathBuf]) -> Result<Vec<Change>> {
    let mut changes = Vec::new();
    walk(directory, below, Purpose::List, &mut |path, item| {
        let kind = match item {
            Item::Removed => ChangeKind::Deleted,
            Item::Present(present) if present.is_new => ChangeKind::Added,
            Item::Present(_) => ChangeKind::Modified,
        };
        let path = format!("/{}", String::from_utf8_lossy(path));
        changes.push(Change { path, kind });
        Ok(())
    })?;
    Ok(changes)
}

/// Total size of the files in a writable directory, each counted once. Files that disappear meanwhile
/// are not counted. Blocking.
pub fn size(directory: &Path) -> u64 {
    let mut seen = BTreeSet::new();
    let mut directories = vec![directory.to_owned()];
    let mut bytes = 0;
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            let Ok(status) = rustix::fs::lstat(entry.path()) else {
                continue;
            };
            match FileType::from_raw_mode(status.st_mode) {
                FileType::Directory => directories.push(entry.path()),
                FileType::RegularFile => {
                    let is_first = status.st_nlink < 2 || seen.insert(status.st_ino);
                    if is_first {
                        bytes += u64::try_from(status.st_size).unwrap_or_default();
                    }
                }
                _ => {}
            }
        }
    }
    bytes
}

fn unreadable(path: &[u8], error: &io::Error) -> Error {
    let path = shown(path);
    if error.kind() == io::ErrorKind::InvalidData {
        return Error::Invalid(format!("file {path:?}: {error}"));
    }
    Error::io(format_args!("read {path:?}"), error)
}

/// True if a file is as it was, by Docker's rule: attributes and time decide, not the content. A file
/// system or archive without fractions of seconds has zero for them.
fn is_same(old: &Stat, new: &Stat) -> bool {
    let is_directory = FileType::from_raw_mode(new.st_mode) == FileType::Directory;
    let has_fractions = old.st_mtime_nsec != 0 && new.st_mtime_nsec != 0;
    let is_same_time =
        old.st_mtime == new.st_mtime && (!has_fractions || old.st_mtime_nsec == new.st_mtime_nsec);
    old.st_mode == new.st_mode
        && (old.st_uid, old.st_gid) == (new.st_uid, new.st_gid)
        && old.st_rdev == new.st_rdev
        && (is_directory || (is_same_time && old.st_size == new.st_size))
}

impl Walk<'_> {
    fn directory(&mut self, directory: &OwnedFd, lower: Lower, levels_left: u32) -> Result<()> {
        let Some(levels_left) = levels_left.checked_sub(1) else {
            return Err(Error::Invalid(format!(
                "file {:?}: more than {MAX_DEPTH} directories within each other",
                shown(&self.path)
            )));
        };
        let names = self.names(directory, lower)?;
        let length = self.path.len();
        for name in &names {
            if length > 0 {
                self.path.push(b'/');
            }
            self.path.extend_from_slice(name);
            self.entry(directory, name, lower, levels_left)?;
            self.path.truncate(length);
        }
        self.name_bytes -= names.iter().map(Vec::len).sum::<usize>();
        Ok(())
    }

    /// Names in a directory, with those of the layers below it if they are hidden.
    fn names(&mut self, directory: &OwnedFd, lower: Lower) -> Result<BTreeSet<Vec<u8>>> {
        let failed = |error: io::Error| unreadable(&self.path, &error);
        let mut names = BTreeSet::new();
        if lower == Lower::Hidden {
            let merged = self.parents.merged(&self.below, &self.path);
            names = merged.and_then(whiteouts::names_in).map_err(failed)?;
        }
        let mut bytes: usize = names.iter().map(Vec::len).sum();
        for entry in Dir::read_from(directory).map_err(|error| failed(error.into()))? {
            let entry = entry.map_err(|error| failed(error.into()))?;
            let name = entry.file_name().to_bytes();
            if matches!(name, b"." | b"..") || !names.insert(name.to_vec()) {
                continue;
            }
            bytes += name.len();
            if self.name_bytes + bytes > MAX_NAME_BYTES {
                return Err(Error::Invalid(format!(
                    "file {:?}: the names in its directories are longer than {} MiB together",
                    shown(&self.path),
                    MAX_NAME_BYTES >> 20
                )));
            }
        }
        self.name_bytes += bytes;
        Ok(names)
    }

    fn entry(
        &mut self,
        directory: &OwnedFd,
        name: &[u8],
        lower: Lower,
        levels_left: u32,
    ) -> Result<()> {
        let old = if lower == Lower::Missing {
            None
        } else {
            let old = self.parents.shown(&self.below, &self.path);
            old.map_err(|error| unreadable(&self.path, &error))?
        };
        let node = match rustix::fs::openat(directory, name, HANDLE, Mode::empty()) {
            Ok(node) => node,
            Err(Errno::NOENT) if lower == Lower::Hidden && old.is_some() => {
                return self.report(Item::Removed);
            }
            // Removed meanwhile.
            Err(Errno::NOENT) => return Ok(()),
            Err(error) => return Err(unreadable(&self.path, &error.into())),
        };
        let status =
            rustix::fs::fstat(&node).map_err(|error| unreadable(&self.path, &error.into()))?;
        if whiteouts::is_whiteout(&status) {
            return match old {
                Some(_) => self.report(Item::Removed),
                None => Ok(()),
            };
        }
        if FileType::from_raw_mode(status.st_mode) == FileType::Directory {
            return self.inner_directory(node, status, old, lower, levels_left);
        }
        if attributes::has(&node, attributes::METACOPY) {
            return Err(self.is_partial("metacopy"));
        }
        let is_unchanged = self.purpose == Purpose::List
            && old.is_some_and(|old| is_same(&old, &status))
            && self.has_same_capability(directory, name);
        let is_mount_point = self.had_container
            && old.is_none()
            && status.st_size == 0
            && MOUNT_FILES.contains(&self.path.as_slice());
        let is_added_mtab = self.had_container
            && old.is_none()
            && self.path == b"etc/mtab"
            && rustix::fs::readlinkat(&node, "", Vec::new())
                .is_ok_and(|target| target.as_bytes() == b"/proc/mounts");
        if is_unchanged || is_mount_point || is_added_mtab {
            return Ok(());
        }
        self.report(Item::Present(Present {
            node: &node,
            status: &status,
            is_new: old.is_none(),
            is_opaque: false,
        }))
    }

    fn inner_directory(
        &mut self,
        node: OwnedFd,
        status: Stat,
        old: Option<Stat>,
        lower: Lower,
        levels_left: u32,
    ) -> Result<()> {
        let inner = rustix::fs::openat(&node, ".", DIRECTORY, Mode::empty())
            .map_err(|error| unreadable(&self.path, &error.into()))?;
        if attributes::has(&node, attributes::REDIRECT) {
            return Err(self.is_partial("redirect_dir"));
        }
        let was_directory =
            old.is_some_and(|old| FileType::from_raw_mode(old.st_mode) == FileType::Directory);
        let hides = was_directory && lower == Lower::Merged && whiteouts::is_opaque(&inner);
        let is_layer = self.purpose == Purpose::Layer;
        let lower = match lower {
            _ if !was_directory => Lower::Missing,
            Lower::Merged if !hides => Lower::Merged,
            _ if is_layer => Lower::Missing,
            _ => Lower::Hidden,
        };
        let is_opaque = hides && is_layer;
        let has_attributes = || attributes::kept(&node).is_ok_and(|kept| !kept.is_empty());
        let is_unchanged = old.is_some_and(|old| is_same(&old, &status))
            && !is_opaque
            && !(is_layer && has_attributes());
        let is_mount_point = self.had_container
            && old.is_none()
            && MOUNT_DIRECTORIES.contains(&self.path.as_slice());
        let outer = self.pending.len();
        self.pending.push(Pending {
            path: self.path.clone(),
            node,
            status,
            is_new: old.is_none(),
            is_opaque,
        });
        if !is_unchanged && !is_mount_point {
            self.report_pending()?;
        }
        self.directory(&inner, lower, levels_left)?;
        self.pending.truncate(outer);
        Ok(())
    }

    /// Compares the capabilities of a file in `directory` with those that it has in the layers below.
    fn has_same_capability(&mut self, directory: &OwnedFd, name: &[u8]) -> bool {
        let (parent, _) = split_bytes(&self.path);
        let merged = self.parents.merged(&self.below, parent);
        let old = merged.and_then(|merged| whiteouts::find(merged, name));
        let old = old.ok().flatten();
        let old = old.and_then(|(lower, _)| attributes::value_in(lower, name, CAPABILITY));
        old == attributes::value_in(directory, name, CAPABILITY)
    }

    /// Error for an overlay with an option that leaves a part of a file in the layers below. wsw
    /// mounts none with these options.
    fn is_partial(&self, option: &str) -> Error {
        Error::Unsupported(format!(
            "file {:?}: the overlay was mounted with the option {option}, so a part of it is not in the writable directory",
            shown(&self.path)
        ))
    }

    fn report(&mut self, item: Item<'_>) -> Result<()> {
        self.report_pending()?;
        self.count()?;
        (self.visit)(&self.path, item)
    }

    fn report_pending(&mut self) -> Result<()> {
        for directory in std::mem::take(&mut self.pending) {
            self.count()?;
            let item = Item::Present(Present {
                node: &directory.node,
                status: &directory.status,
                is_new: directory.is_new,
                is_opaque: directory.is_opaque,
            });
            (self.visit)(&directory.path, item)?;
        }
        Ok(())
    }

    fn count(&mut self) -> Result<()> {
        self.reported += 1;
        if self.reported > MAX_LAYER_ENTRIES {
            return Err(Error::Invalid(format!(
                "more than {MAX_LAYER_ENTRIES} changed files"
            )));
        }
        Ok(())
    }
}
