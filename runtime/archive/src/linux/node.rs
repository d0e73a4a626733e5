//! Handles (`O_PATH`) on files of unknown type. A handle opens no device and waits for no pipe.

use rustix::fs::{Dir, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;
use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

/// Flags for a handle on a path of any kind. Links are not followed.
pub const HANDLE: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);
/// Flags for reading a directory.
pub const DIRECTORY: OFlags = OFlags::RDONLY
    .union(OFlags::DIRECTORY)
    .union(OFlags::CLOEXEC);

/// One file of a tree, opened as a handle.
#[derive(Debug)]
pub struct Node {
    pub fd: OwnedFd,
    pub status: Stat,
}

impl Node {
    pub(crate) fn new(fd: OwnedFd) -> Result<Self, Errno> {
        let status = rustix::fs::fstat(&fd)?;
        Ok(Self { fd, status })
    }

    pub(super) fn open(parent: impl AsFd, name: &[u8]) -> Result<Self, Errno> {
        Self::new(rustix::fs::openat(parent, name, HANDLE, Mode::empty())?)
    }

    pub fn kind(&self) -> FileType {
        file_type(&self.status)
    }

    pub fn is_directory(&self) -> bool {
        self.kind() == FileType::Directory
    }

    pub fn link_target(&self) -> Result<CString, Errno> {
        rustix::fs::readlinkat(&self.fd, "", Vec::new())
    }

    /// Opens a regular file for reading.
    pub fn read(&self) -> Result<File, Errno> {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let path = proc_path(self.fd.as_fd());
        rustix::fs::open(path, flags, Mode::empty()).map(File::from)
    }

    /// Empties a regular file, and opens it for writing. Anything else is refused.
    pub fn overwrite(&self) -> Result<File, Errno> {
        if self.kind() != FileType::RegularFile {
            return Err(Errno::INVAL);
        }
        let flags = OFlags::WRONLY | OFlags::TRUNC | OFlags::CLOEXEC;
        rustix::fs::open(proc_path(self.fd.as_fd()), flags, Mode::empty()).map(File::from)
    }

    /// Reads at most `max` bytes. Anything but a regular file is refused.
    pub fn read_up_to(&self, max: u64) -> io::Result<Vec<u8>> {
        if self.kind() != FileType::RegularFile {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut content = Vec::new();
        self.read()?.take(max).read_to_end(&mut content)?;
        Ok(content)
    }

    /// Opens a directory for reading.
    pub fn directory(&self) -> Result<OwnedFd, Errno> {
        rustix::fs::openat(&self.fd, ".", DIRECTORY, Mode::empty())
    }

    /// Names in a directory, sorted by their bytes.
    pub fn names(&self) -> Result<Vec<CString>, Errno> {
        let mut names = Vec::new();
        for entry in Dir::new(self.directory()?)? {
            let entry = entry?;
            if !matches!(entry.file_name().to_bytes(), b"." | b"..") {
                names.push(entry.file_name().to_owned());
            }
        }
        names.sort();
        Ok(names)
    }

    /// Opens an entry of a directory. A link is opened itself.
    pub fn entry(&self, name: &CStr) -> Result<Self, Errno> {
        Self::open(&self.fd, name.to_bytes())
    }
}

pub(super) fn file_type(status: &Stat) -> FileType {
    FileType::from_raw_mode(status.st_mode)
}

/// Path that opens exactly the file behind a descriptor.
pub fn proc_path(fd: BorrowedFd<'_>) -> String {
    format!("/proc/self/fd/{}", fd.as_raw_fd())
}
