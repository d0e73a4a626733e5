//! Copies files from one tree into another.
//!
//! Owns: the rules of `COPY` for targets, owners, modes and times.
//! Invariants: an existing file is replaced, never written through; the parent of each new file is a
//! descriptor in the target's tree; sockets are left out.

use super::directories::{NewDirectories, ignored_owner_errors};
use super::select::{CopySource, MAX_DEPTH, is_left_out};
use super::{Chmod, at};
use crate::Error;
use crate::ignore::IgnoreFile;
use rustix::fs::FileType;
use rustix::io::Errno;
use std::ffi::{CStr, CString};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use wsw_archive::{Child, FileCopier, Metadata, Node, Root, WriteError, path};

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

/// Destination and properties of the copies.
#[derive(Debug)]
pub(crate) struct Target<'a> {
    pub tree: &'a Root,
    /// Absolute path; it names a directory if it ends with a slash.
    pub path: String,
    pub owner: Ownership,
    pub chmod: Option<Chmod>,
    pub exclude: IgnoreFile,
    /// Keeps the directories in front of the sources (`--parents`).
    pub keeps_parents: bool,
}

/// Copies one source with its content.
pub(crate) fn copy(source: &CopySource, target: &Target<'_>) -> Result<(), Error> {
    let mut copier = Copier {
        target,
        files: FileCopier::new(target.tree),
    };
    let mut destination = target.path.clone();
    if target.keeps_parents {
        let parent = path::parent(&format!("/{}", source.kept_path));
        destination = format!("{destination}/{parent}/");
        if source.node.is_directory() {
            destination = format!("{}/{}/", target.path, source.kept_path);
        }
    }
    if source.node.is_directory() {
        let directory = copier.open_target(&destination)?;
        return copier.copy_content(&source.node, &directory, "", &path::clean(&destination), 0);
    }
    let is_existing_directory = || {
        let existing = target.tree.find(&destination);
        existing.is_ok_and(|node| node.is_directory())
    };
    let source_name = path::base(&source.path);
    let (directory, name) = if path::names_directory(&destination) || is_existing_directory() {
        (destination.clone(), source_name.to_owned())
    } else {
        let resolved = target.tree.resolve(&destination);
        path::split(&resolved.map_err(|error| at("stat", &destination, error))?)
    };
    if target.exclude.excludes(source_name) {
        return Ok(());
    }
    let parent = copier.open_target(&directory)?;
    let full = path::join(&directory, &name);
    let name = CString::new(name).map_err(|_| Error::Failed("a name contains a NUL".into()))?;
    let destination = Destination::new(parent.as_fd(), &name, &full)?;
    copier.copy_node(&source.node, destination, "", 0)
}

/// Copies a file or directory into the top of a tree. A directory keeps its own owner and mode, too.
pub(crate) fn duplicate(
    source: &Node,
    tree: &Root,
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
        files: FileCopier::new(tree),
    };
    let destination = Destination::new(tree.as_fd(), name, &target.path)?;
    copier.copy_node(source, destination, "", 0)
}

struct Copier<'a> {
    target: &'a Target<'a>,
    files: FileCopier<'a>,
}

/// Name of a new file.
#[derive(Clone, Copy)]
struct Destination<'a> {
    child: Child<'a>,
    /// Path from the top of the target's tree, for errors and hard links.
    path: &'a str,
}

impl<'a> Destination<'a> {
    fn new(parent: BorrowedFd<'a>, name: &'a CStr, path: &'a str) -> Result<Self, Error> {
        let child = Child::new(parent, name.to_bytes()).map_err(|error| at("open", path, error))?;
        Ok(Self { child, path })
    }

    fn failed(self, operation: &'static str) -> impl Fn(Errno) -> Error {
        move |error| at(operation, self.path, error)
    }

    fn check(self, written: Result<(), WriteError>) -> Result<(), Error> {
        written.map_err(|error| at(error.operation, self.path, error))
    }
}

impl Copier<'_> {
    /// Opens the directory that the copies are put in. New ones get `--chown` and an octal `--chmod`.
    fn open_target(&self, directory: &str) -> Result<OwnedFd, Error> {
        let new = NewDirectories {
            owner: self.target.owner.fixed(),
            mode: match self.target.chmod {
                Some(Chmod::Fixed(mode)) => Some(mode),
                Some(Chmod::Symbolic(_)) | None => None,
            },
        };
        let made = new.create(self.target.tree, directory);
        made.map_err(|error| at("mkdir", directory, error))
    }

    fn copy_content(
        &mut self,
        source: &Node,
        directory: &OwnedFd,
        below: &str,
        directory_path: &str,
        depth: usize,
    ) -> Result<(), Error> {
        if depth == MAX_DEPTH {
            return Err(Error::Failed(format!(
                "{directory_path}: more than {MAX_DEPTH} directories within each other"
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
            let full = match directory_path {
                "/" => format!("/{text}"),
                directory_path => format!("{directory_path}/{text}"),
            };
            let destination = Destination::new(directory.as_fd(), &name, &full)?;
            self.copy_node(&entry, destination, &inner, depth)?;
        }
        Ok(())
    }

    fn copy_node(
        &mut self,
        source: &Node,
        destination: Destination<'_>,
        below: &str,
        depth: usize,
    ) -> Result<(), Error> {
        let kind = source.kind();
        if kind == FileType::Directory {
            let (directory, is_new) = self.directory(destination)?;
            self.copy_content(source, &directory, below, destination.path, depth + 1)?;
            // An excluded directory stays only if an exception has put something into it.
            if is_new
                && self.target.exclude.excludes(below)
                && destination.child.remove_directory().is_ok()
            {
                return Ok(());
            }
            let metadata = self.metadata(source, destination)?;
            return destination.check(metadata.apply(directory));
        }
        if kind == FileType::Socket {
            return Ok(());
        }
        clear(destination)?;
        let metadata = self.metadata(source, destination)?;
        let Destination { child, path } = destination;
        let copied = self.files.copy(source, &child, path.as_bytes(), &metadata);
        destination.check(copied.map(drop))
    }

    /// Opens a directory of this name, which may exist already, also as a link to a directory.
    /// Returns true if it is new.
    fn directory(&self, destination: Destination<'_>) -> Result<(OwnedFd, bool), Error> {
        match destination.child.open_or_create_directory() {
            Err(Errno::NOTDIR | Errno::LOOP) => {
                let linked = self.target.tree.find(destination.path);
                let linked = linked.and_then(|node| Ok((node.directory()?, false)));
                linked.map_err(|_| {
                    Error::Failed(format!(
                        "cannot copy to non-directory: {}",
                        destination.path
                    ))
                })
            }
            made => made.map_err(destination.failed("mkdir")),
        }
    }

    /// Returns owner, extended attributes, mode and time of a copy.
    fn metadata(&self, source: &Node, destination: Destination<'_>) -> Result<Metadata, Error> {
        let mode = source.status.st_mode & 0o7777;
        let metadata = Metadata {
            owner: Some(match self.target.owner {
                Ownership::Source => (source.status.st_uid, source.status.st_gid),
                Ownership::Root => (0, 0),
                Ownership::Fixed(uid, gid) => (uid, gid),
            }),
            mode: Some(match &self.target.chmod {
                Some(chmod) => chmod.apply(mode, source.is_directory()),
                None => mode,
            }),
            ignored_owner_errors: ignored_owner_errors(),
            ignored_attribute_errors: &[Errno::PERM],
            ..Metadata::of_status(&source.status)
        };
        let attributes = wsw_archive::kept_attributes(&source.fd);
        let attributes = attributes.map_err(|error| at("lgetxattr", destination.path, error))?;
        Ok(metadata.with_attributes(attributes))
    }
}

/// Removes a file of this name. A directory is not replaced by a file.
fn clear(destination: Destination<'_>) -> Result<(), Error> {
    match destination.child.remove_file() {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(Errno::ISDIR | Errno::PERM) => Err(Error::Failed(format!(
            "cannot copy a file over the directory {}",
            destination.path
        ))),
        Err(error) => Err(at("remove", destination.path, error)),
    }
}

#[cfg(test)]
mod tests;
