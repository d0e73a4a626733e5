//! Copies files from one tree into another.
//!
//! Owns: the rules of `COPY` for targets, owners, modes and times, and hard links.
//! Invariants: an existing file is replaced, never written through; the parent of each new file is a
//! descriptor in the target's tree; sockets are left out.

use super::select::{CopySource, MAX_DEPTH, is_left_out};
use super::tree::{NewFolders, Node, Tree, create_folder, set_owner, unless_forbidden};
use super::{Chmod, at};
use crate::Error;
use crate::ignore::IgnoreFile;
use rustix::fs::{
    AtFlags, CWD, FileType, Gid, Mode, OFlags, Timespec, Timestamps, Uid, XattrFlags,
};
use rustix::io::Errno;
use std::collections::HashMap;
use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use wsw_archive::path;

/// Hard links that are remembered. Beyond it, a file is copied again under each name.
pub(super) const MAX_LINKS: usize = 100_000;

/// Owner of the copied files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ownership {
    /// That of each source: for files of an image.
    Source,
    /// For files of a context.
    Root,
    /// `--chown`, which also applies to new directories and to the content of archives.
    Fixed(u32, u32),
}

impl Ownership {
    /// Returns the owner of `--chown`.
    pub(crate) fn fixed(self) -> Option<(u32, u32)> {
        match self {
            Self::Fixed(uid, gid) => Some((uid, gid)),
            Self::Source | Self::Root => None,
        }
    }
}

/// Place and properties of the copies.
#[derive(Debug)]
pub(crate) struct Target<'a> {
    pub tree: &'a Tree,
    /// Absolute path; it names a folder if it ends with a slash.
    pub path: String,
    pub owner: Ownership,
    pub chmod: Option<Chmod>,
    pub exclude: IgnoreFile,
    /// Keeps the folders in front of the sources (`--parents`).
    pub keeps_parents: bool,
}

/// Copies one source with its content.
pub(crate) fn copy(source: &CopySource, target: &Target<'_>) -> Result<(), Error> {
    let mut copier = Copier {
        target,
        links: HashMap::new(),
    };
    let mut place = target.path.clone();
    if target.keeps_parents {
        let parent = path::parent(&format!("/{}", source.kept_path));
        place = format!("{place}/{parent}/");
        if source.node.is_folder() {
            place = format!("{}/{}/", target.path, source.kept_path);
        }
    }
    if source.node.is_folder() {
        let folder = copier.open_target(&place)?;
        return copier.copy_content(&source.node, &folder, "", &path::clean(&place), 0);
    }
    let is_existing_folder = || {
        let existing = target.tree.find(&place);
        existing.is_ok_and(|node| node.is_folder())
    };
    let source_name = path::base(&source.path);
    let (folder, name) = if path::names_folder(&place) || is_existing_folder() {
        (place.clone(), source_name.to_owned())
    } else {
        let resolved = target.tree.resolve(&place);
        path::split(&resolved.map_err(|error| at("stat", &place, error))?)
    };
    if target.exclude.excludes(source_name) {
        return Ok(());
    }
    let parent = copier.open_target(&folder)?;
    let full = path::join(&folder, &name);
    let name = CString::new(name).map_err(|_| Error::Failed("a name contains a NUL".into()))?;
    let place = Place {
        parent: parent.as_fd(),
        name: &name,
        path: &full,
    };
    copier.copy_node(&source.node, place, "", 0)
}

/// Copies a file or directory into the top of a tree. A directory keeps its own owner and mode, too.
pub(crate) fn duplicate(
    source: &Node,
    tree: &Tree,
    name: &CStr,
    owner: Ownership,
) -> Result<(), Error> {
    let target = Target {
        tree,
        path: format!("/{}", name.to_string_lossy()),
        owner,
        chmod: None,
        exclude: IgnoreFile::default(),
        keeps_parents: false,
    };
    let mut copier = Copier {
        target: &target,
        links: HashMap::new(),
    };
    let place = Place {
        parent: tree.as_fd(),
        name,
        path: &target.path,
    };
    copier.copy_node(source, place, "", 0)
}

struct Copier<'a> {
    target: &'a Target<'a>,
    /// Path of the first copy of each file with several names, by its device and inode.
    links: HashMap<(u64, u64), String>,
}

/// Name of a new file.
#[derive(Clone, Copy)]
struct Place<'a> {
    parent: BorrowedFd<'a>,
    name: &'a CStr,
    /// Path from the top of the target's tree, for errors and hard links.
    path: &'a str,
}

impl Place<'_> {
    fn failed(&self, operation: &str) -> impl Fn(Errno) -> Error {
        let (operation, path) = (operation.to_owned(), self.path.to_owned());
        move |error| at(&operation, &path, error)
    }
}

impl Copier<'_> {
    /// Opens the directory that the copies are put in. New ones get `--chown` and an octal `--chmod`.
    fn open_target(&self, folder: &str) -> Result<OwnedFd, Error> {
        let new = NewFolders {
            owner: self.target.owner.fixed(),
            mode: match self.target.chmod {
                Some(Chmod::Fixed(mode)) => Some(mode),
                Some(Chmod::Symbolic(_)) | None => None,
            },
        };
        let made = self.target.tree.create_folders(folder, new);
        made.map_err(|error| at("mkdir", folder, error))
    }

    fn copy_content(
        &mut self,
        source: &Node,
        folder: &OwnedFd,
        below: &str,
        folder_path: &str,
        depth: usize,
    ) -> Result<(), Error> {
        if depth == MAX_DEPTH {
            return Err(Error::Failed(format!(
                "{folder_path}: more than {MAX_DEPTH} folders within each other"
            )));
        }
        let failed = |error| at("read", below, error);
        for name in source.names().map_err(failed)? {
            let text = name.to_string_lossy();
            let inner = match below {
                "" => text.clone().into_owned(),
                below => format!("{below}/{text}"),
            };
            let entry = source.entry(&name).map_err(failed)?;
            if is_left_out(&self.target.exclude, &inner, &entry) {
                continue;
            }
            let full = match folder_path {
                "/" => format!("/{text}"),
                folder_path => format!("{folder_path}/{text}"),
            };
            let place = Place {
                parent: folder.as_fd(),
                name: &name,
                path: &full,
            };
            self.copy_node(&entry, place, &inner, depth)?;
        }
        Ok(())
    }

    fn copy_node(
        &mut self,
        source: &Node,
        place: Place<'_>,
        below: &str,
        depth: usize,
    ) -> Result<(), Error> {
        let kind = source.kind();
        if kind == FileType::Directory {
            let (folder, is_new) = self.folder(place)?;
            self.copy_content(source, &folder, below, place.path, depth + 1)?;
            // An excluded directory stays only if an exception has put something into it.
            if is_new
                && self.target.exclude.excludes(below)
                && rustix::fs::unlinkat(place.parent, place.name, AtFlags::REMOVEDIR).is_ok()
            {
                return Ok(());
            }
            return self.finish(source, folder.as_fd(), place);
        }
        if kind == FileType::Socket {
            return Ok(());
        }
        clear(place)?;
        if source.status.st_nlink > 1 && self.link(source, place)? {
            return Ok(());
        }
        match kind {
            FileType::RegularFile => self.copy_file(source, place),
            FileType::Symlink => {
                let to = source.link_target().map_err(place.failed("readlink"))?;
                rustix::fs::symlinkat(&to, place.parent, place.name)
                    .map_err(place.failed("symlink"))?;
                self.finish_by_name(source, place)
            }
            kind => {
                let mode = self.mode_of(source);
                let device = source.status.st_rdev;
                rustix::fs::mknodat(place.parent, place.name, kind, mode, device)
                    .map_err(place.failed("mknod"))?;
                self.finish_by_name(source, place)?;
                // The umask may have removed some bits.
                rustix::fs::chmodat(place.parent, place.name, mode, AtFlags::empty())
                    .map_err(place.failed("chmod"))
            }
        }
    }

    /// Opens a folder of this name, which may exist already, also as a link to a folder.
    /// Returns true if it is new.
    fn folder(&self, place: Place<'_>) -> Result<(OwnedFd, bool), Error> {
        match create_folder(place.parent, place.name) {
            Err(Errno::NOTDIR | Errno::LOOP) => {
                let linked = self.target.tree.find(place.path);
                let linked = linked.and_then(|node| Ok((node.folder()?, false)));
                linked.map_err(|_| {
                    Error::Failed(format!("cannot copy to non-directory: {}", place.path))
                })
            }
            made => made.map_err(place.failed("mkdir")),
        }
    }

    /// Creates a hard link if another name of the file was copied before.
    fn link(&mut self, source: &Node, place: Place<'_>) -> Result<bool, Error> {
        let key = (source.status.st_dev, source.status.st_ino);
        let Some(first) = self.links.get(&key) else {
            if self.links.len() < MAX_LINKS {
                self.links.insert(key, place.path.to_owned());
            }
            return Ok(false);
        };
        // A later source may have replaced the first copy.
        let Ok(first) = self.target.tree.find_link(first) else {
            return Ok(false);
        };
        let from = format!("/proc/self/fd/{}", first.fd.as_raw_fd());
        let flags = AtFlags::SYMLINK_FOLLOW;
        rustix::fs::linkat(CWD, from, place.parent, place.name, flags)
            .map_err(place.failed("link"))?;
        Ok(true)
    }

    fn copy_file(&self, source: &Node, place: Place<'_>) -> Result<(), Error> {
        let flags =
            OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let mode = Mode::RUSR | Mode::WUSR;
        let file = rustix::fs::openat(place.parent, place.name, flags, mode)
            .map_err(place.failed("open"))?;
        let mut file = File::from(file);
        let mut from = source.read().map_err(place.failed("open source of"))?;
        io::copy(&mut from, &mut file).map_err(|error| at("write", place.path, error))?;
        self.finish(source, file.as_fd(), place)
    }

    fn mode_of(&self, source: &Node) -> Mode {
        let mode = source.status.st_mode & 0o7777;
        Mode::from_raw_mode(match &self.target.chmod {
            Some(chmod) => chmod.apply(mode, source.is_folder()),
            None => mode,
        })
    }

    fn owner_of(&self, source: &Node) -> (u32, u32) {
        match self.target.owner {
            Ownership::Source => (source.status.st_uid, source.status.st_gid),
            Ownership::Root => (0, 0),
            Ownership::Fixed(uid, gid) => (uid, gid),
        }
    }

    /// Sets owner, extended attributes, mode and time of an open file or folder.
    fn finish(&self, source: &Node, file: BorrowedFd<'_>, place: Place<'_>) -> Result<(), Error> {
        let (uid, gid) = self.owner_of(source);
        set_owner(file, uid, gid).map_err(place.failed("chown"))?;
        // After the owner, whose change removes capabilities.
        let attributes = wsw_archive::kept_attributes(&source.fd);
        for (name, value) in attributes.map_err(|error| at("lgetxattr", place.path, error))? {
            match rustix::fs::fsetxattr(file, name.as_str(), &value, XattrFlags::empty()) {
                Ok(()) | Err(Errno::OPNOTSUPP | Errno::PERM) => {}
                Err(error) => return Err(at("lsetxattr", place.path, error)),
            }
        }
        rustix::fs::fchmod(file, self.mode_of(source)).map_err(place.failed("chmod"))?;
        rustix::fs::futimens(file, &times(source)).map_err(place.failed("chtimes"))
    }

    /// Sets owner and time of a file that must not be opened.
    fn finish_by_name(&self, source: &Node, place: Place<'_>) -> Result<(), Error> {
        let (uid, gid) = self.owner_of(source);
        let owner = (Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)));
        let flags = AtFlags::SYMLINK_NOFOLLOW;
        let changed = rustix::fs::chownat(place.parent, place.name, owner.0, owner.1, flags);
        unless_forbidden(changed).map_err(place.failed("chown"))?;
        rustix::fs::utimensat(place.parent, place.name, &times(source), flags)
            .map_err(place.failed("chtimes"))
    }
}

/// Removes a file of this name. A folder is not replaced by a file.
fn clear(place: Place<'_>) -> Result<(), Error> {
    match rustix::fs::unlinkat(place.parent, place.name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(Errno::ISDIR | Errno::PERM) => Err(Error::Failed(format!(
            "cannot copy a file over the directory {}",
            place.path
        ))),
        Err(error) => Err(at("remove", place.path, error)),
    }
}

fn times(source: &Node) -> Timestamps {
    let time = Timespec {
        tv_sec: source.status.st_mtime,
        tv_nsec: source.status.st_mtime_nsec as _,
    };
    Timestamps {
        last_access: time,
        last_modification: time,
    }
}

#[cfg(test)]
mod tests;
