//! A tree of files, held by its top folder.
//!
//! Invariant: the kernel resolves every path below the top (`openat2` with `RESOLVE_IN_ROOT`):
//! absolute links and `..` start at the top, too.

use rustix::fs::{Dir, FileType, Mode, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;
use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;

const HANDLE: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);
const FOLDER: OFlags = OFlags::RDONLY
    .union(OFlags::DIRECTORY)
    .union(OFlags::CLOEXEC);

#[derive(Debug)]
pub(crate) struct Tree(OwnedFd);

/// One file of a tree, opened as a handle.
#[derive(Debug)]
pub(crate) struct Node {
    pub fd: OwnedFd,
    pub status: Stat,
}

impl Node {
    fn new(fd: OwnedFd) -> Result<Self, Errno> {
        let status = rustix::fs::fstat(&fd)?;
        Ok(Self { fd, status })
    }

    pub(crate) fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.status.st_mode)
    }

    pub(crate) fn is_folder(&self) -> bool {
        self.kind() == FileType::Directory
    }

    pub(crate) fn link_target(&self) -> Result<CString, Errno> {
        rustix::fs::readlinkat(&self.fd, "", Vec::new())
    }

    /// Opens a regular file for reading.
    pub(crate) fn read(&self) -> Result<File, Errno> {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let path = format!("/proc/self/fd/{}", self.fd.as_raw_fd());
        rustix::fs::open(path, flags, Mode::empty()).map(File::from)
    }

    /// Opens a folder for reading.
    pub(crate) fn folder(&self) -> Result<OwnedFd, Errno> {
        rustix::fs::openat(&self.fd, ".", FOLDER, Mode::empty())
    }

    /// Names in a folder, sorted by their bytes.
    pub(crate) fn names(&self) -> Result<Vec<CString>, Errno> {
        let mut names = Vec::new();
        for entry in Dir::new(self.folder()?)? {
            let entry = entry?;
            if !matches!(entry.file_name().to_bytes(), b"." | b"..") {
                names.push(entry.file_name().to_owned());
            }
        }
        names.sort();
        Ok(names)
    }

    /// Opens an entry of a folder. A link is opened itself.
    pub(crate) fn entry(&self, name: &CStr) -> Result<Self, Errno> {
        Self::new(rustix::fs::openat(
            &self.fd,
            name,
            HANDLE | OFlags::NOFOLLOW,
            Mode::empty(),
        )?)
    }
}

impl Tree {
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        Ok(Self(rustix::fs::open(
            folder,
            HANDLE | OFlags::DIRECTORY,
            Mode::empty(),
        )?))
    }

    pub(crate) fn of(root: OwnedFd) -> Self {
        Self(root)
    }

    pub(crate) fn root(&self) -> io::Result<OwnedFd> {
        self.0.try_clone()
    }

    fn open_with(&self, path: &str, flags: OFlags, more: ResolveFlags) -> Result<OwnedFd, Errno> {
        let path = match path.trim_start_matches('/') {
            "" => ".",
            path => path,
        };
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS | more;
        wsw_archive::open_resolved(&self.0, path, flags, resolve)
    }

    /// Finds a file and follows links.
    pub(crate) fn find(&self, path: &str) -> Result<Node, Errno> {
        Node::new(self.open_with(path, HANDLE, ResolveFlags::empty())?)
    }

    /// Finds a file. A link at its end is not followed.
    pub(crate) fn find_link(&self, path: &str) -> Result<Node, Errno> {
        Node::new(self.open_with(path, HANDLE | OFlags::NOFOLLOW, ResolveFlags::empty())?)
    }

    /// Reads a small file; none if it is missing or larger.
    pub(crate) fn read_small(&self, path: &str, max: u64) -> Option<Vec<u8>> {
        let node = self.find(path).ok()?;
        if node.kind() != FileType::RegularFile {
            return None;
        }
        let mut bytes = Vec::new();
        let file = node.read().ok()?;
        file.take(max + 1).read_to_end(&mut bytes).ok()?;
        let is_complete = bytes.len() as u64 <= max;
        is_complete.then_some(bytes)
    }

    /// Opens a folder for writing in it. Missing ones are created with mode 0755 and owned by root.
    /// With `replaces_links`, links on the way are replaced by folders. Returns true if the last one
    /// is new.
    pub(crate) fn create_folders(
        &self,
        path: &str,
        replaces_links: bool,
    ) -> Result<(OwnedFd, bool), Errno> {
        let mut path_so_far = String::new();
        let mut is_new = false;
        for part in path
            .split('/')
            .filter(|part| !part.is_empty() && *part != ".")
        {
            let parent = self.open_with(&path_so_far, FOLDER, ResolveFlags::empty())?;
            path_so_far = format!("{path_so_far}/{part}");
            if part == ".." {
                continue;
            }
            let has_link = replaces_links
                && self
                    .find_link(&path_so_far)
                    .is_ok_and(|node| node.kind() == FileType::Symlink);
            if has_link {
                rustix::fs::unlinkat(&parent, part, rustix::fs::AtFlags::empty())?;
            }
            is_new = match rustix::fs::mkdirat(&parent, part, Mode::from_raw_mode(0o755)) {
                Ok(()) => {
                    let made = rustix::fs::openat(
                        &parent,
                        part,
                        FOLDER | OFlags::NOFOLLOW,
                        Mode::empty(),
                    )?;
                    // The process's umask may have removed some bits.
                    rustix::fs::fchmod(&made, Mode::from_raw_mode(0o755))?;
                    true
                }
                Err(Errno::EXIST) => {
                    // A link to a folder that does not exist yet: the folder is made in its place.
                    self.create_link_target(&path_so_far)?;
                    false
                }
                Err(error) => return Err(error),
            };
        }
        let folder = self.open_with(&path_so_far, FOLDER, ResolveFlags::empty())?;
        Ok((folder, is_new))
    }

    fn create_link_target(&self, path: &str) -> Result<(), Errno> {
        match self.find(path) {
            Ok(node) if node.is_folder() => Ok(()),
            Ok(_) => Err(Errno::NOTDIR),
            Err(Errno::NOENT) => {
                let target = self.find_link(path)?.link_target()?;
                let target = target.to_str().map_err(|_| Errno::NOENT)?;
                let parent = wsw_archive::path::parent(path);
                let full = match target.starts_with('/') {
                    true => wsw_archive::path::clean(target),
                    false => wsw_archive::path::join(&parent, target),
                };
                // Only one level: a longer chain of missing targets is a mistake in the image.
                let (folder, name) = wsw_archive::path::split(&full);
                let folder = self.open_with(&folder, FOLDER, ResolveFlags::empty())?;
                rustix::fs::mkdirat(&folder, name.as_str(), Mode::from_raw_mode(0o755))
            }
            Err(error) => Err(error),
        }
    }
}

impl AsFd for Tree {
    fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
        self.0.as_fd()
    }
}
