//! Directory to which other tasks may write, too.
//!
//! Owns: the flags with which its files are opened.
//! Invariants: no call follows a link, which could lead to the files of another task, or waits for the
//! other end of a FIFO. A name is a single part of a path.

use rustix::{
    fs::{AtFlags, Dir, Mode, OFlags},
    io::Errno,
};
use std::{fs::File, io, os::fd::OwnedFd, path::Path};

const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::CLOEXEC);
const FILE: OFlags = OFlags::NOFOLLOW
    .union(OFlags::NONBLOCK)
    .union(OFlags::CLOEXEC);

/// Open directory.
pub(super) struct Directory(OwnedFd);

impl Directory {
    /// Opens a directory by a path that the daemon has chosen.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(rustix::fs::open(path, DIRECTORY, Mode::empty())?))
    }

    /// Opens a directory in this one.
    pub(super) fn directory(&self, name: &str) -> io::Result<Self> {
        let flags = DIRECTORY | OFlags::NOFOLLOW;
        let directory = rustix::fs::openat(&self.0, name, flags, Mode::empty())?;
        Ok(Self(directory))
    }

    /// Opens a directory in this one, and creates it first if it is missing.
    pub(super) fn create_directory(&self, name: &str) -> io::Result<Self> {
        match rustix::fs::mkdirat(&self.0, name, Mode::RWXU) {
            Ok(()) => self.sync().and_then(|()| self.directory(name)),
            Err(Errno::EXIST) => self.directory(name),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits until its entries are on the disk.
    pub(super) fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::fsync(&self.0)?)
    }

    /// Opens a file to read it.
    pub(super) fn read(&self, name: &str) -> io::Result<File> {
        let flags = OFlags::RDONLY | FILE;
        let file = rustix::fs::openat(&self.0, name, flags, Mode::empty())?;
        Ok(file.into())
    }

    /// Opens a file to read and write it, and creates it first if it is missing.
    pub(super) fn write(&self, name: &str) -> io::Result<File> {
        let flags = OFlags::RDWR | OFlags::CREATE | FILE;
        let mode = Mode::RUSR | Mode::WUSR;
        let file = rustix::fs::openat(&self.0, name, flags, mode)?;
        Ok(file.into())
    }

    /// Opens an existing file to write it.
    pub(super) fn overwrite(&self, name: &str) -> io::Result<File> {
        let flags = OFlags::WRONLY | FILE;
        let file = rustix::fs::openat(&self.0, name, flags, Mode::empty())?;
        Ok(file.into())
    }

    /// Returns the size of a file; `None` if it does not exist.
    pub(super) fn size(&self, name: &str) -> io::Result<Option<u64>> {
        match rustix::fs::statat(&self.0, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(status) => Ok(Some(u64::try_from(status.st_size).unwrap_or_default())),
            Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the names of its files and directories, in no certain order.
    pub(super) fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in Dir::read_from(&self.0)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if name != "." && name != ".." {
                names.push(name);
            }
        }
        Ok(names)
    }

    /// Moves a file to another directory, where it replaces one of the new name.
    pub(super) fn rename(&self, name: &str, directory: &Self, new: &str) -> io::Result<()> {
        Ok(rustix::fs::renameat(&self.0, name, &directory.0, new)?)
    }

    /// Removes a file.
    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(&self.0, name, AtFlags::empty())?)
    }

    /// Removes a directory that is empty.
    pub(super) fn remove_directory(&self, name: &str) -> io::Result<()> {
        Ok(rustix::fs::unlinkat(&self.0, name, AtFlags::REMOVEDIR)?)
    }
}
