//! A tree of files, held by its top folder.
//!
//! Invariant: the kernel resolves every path below the top (`openat2` with `RESOLVE_IN_ROOT`):
//! absolute links and `..` start at the top, too.

use rustix::fs::{Dir, FileType, Gid, Mode, OFlags, ResolveFlags, Stat, Uid};
use rustix::io::Errno;
use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::Path;

const HANDLE: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);
const FOLDER: OFlags = OFlags::RDONLY
    .union(OFlags::DIRECTORY)
    .union(OFlags::CLOEXEC);

/// Symbolic links in one path: the kernel's limit.
const MAX_SYMLINKS: usize = 40;

/// Owner and mode of directories that are created on the way to a target.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct NewFolders {
    /// None for root, with the group of a set-group-ID parent.
    pub owner: Option<(u32, u32)>,
    /// None for 0755.
    pub mode: Option<u32>,
}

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

    /// Returns the absolute path without symbolic links. Its end need not exist.
    pub(crate) fn resolve(&self, path: &str) -> Result<String, Errno> {
        let mut waiting: Vec<String> = path.rsplit('/').map(str::to_owned).collect();
        let (mut resolved, mut links) = ("/".to_owned(), 0);
        while let Some(part) = waiting.pop() {
            let next = wsw_archive::path::join(&resolved, &part);
            match self.find_link(&next) {
                Ok(node) if node.kind() == FileType::Symlink => {
                    links += 1;
                    if links > MAX_SYMLINKS {
                        return Err(Errno::LOOP);
                    }
                    let target = node.link_target()?;
                    let target = target.to_str().map_err(|_| Errno::ILSEQ)?;
                    if target.starts_with('/') {
                        resolved.truncate(1);
                    }
                    waiting.extend(target.rsplit('/').map(str::to_owned));
                }
                Ok(_) | Err(Errno::NOENT) => resolved = next,
                Err(error) => return Err(error),
            }
        }
        Ok(resolved)
    }

    /// Opens a directory for writing in it. Missing ones are created, also behind symbolic links.
    pub(crate) fn create_folders(&self, path: &str, new: NewFolders) -> Result<OwnedFd, Errno> {
        let mut mode = new.mode.unwrap_or(0o755) & 0o777;
        if !rustix::process::geteuid().is_root() {
            // Only root can fill a directory without these.
            mode |= 0o700;
        }
        let mut folder = self.find("/")?.folder()?;
        for part in self
            .resolve(path)?
            .split('/')
            .filter(|part| !part.is_empty())
        {
            let (inner, is_new) = create_folder(folder.as_fd(), part)?;
            if is_new {
                if let Some((uid, gid)) = new.owner {
                    set_owner(inner.as_fd(), uid, gid)?;
                }
                let inherited = rustix::fs::fstat(&inner)?.st_mode & 0o2000;
                rustix::fs::fchmod(&inner, Mode::from_raw_mode(mode | inherited))?;
            }
            folder = inner;
        }
        Ok(folder)
    }
}

/// Opens or creates one directory, and follows no link. Returns true if it is new.
pub(super) fn create_folder(
    parent: BorrowedFd<'_>,
    name: impl rustix::path::Arg + Copy,
) -> Result<(OwnedFd, bool), Errno> {
    let is_new = match rustix::fs::mkdirat(parent, name, Mode::RWXU) {
        Ok(()) => true,
        Err(Errno::EXIST) => false,
        Err(error) => return Err(error),
    };
    let folder = rustix::fs::openat(parent, name, FOLDER | OFlags::NOFOLLOW, Mode::empty())?;
    Ok((folder, is_new))
}

pub(super) fn set_owner(file: BorrowedFd<'_>, uid: u32, gid: u32) -> Result<(), Errno> {
    let owner = (Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)));
    unless_forbidden(rustix::fs::fchown(file, owner.0, owner.1))
}

/// Ignores that a daemon without root may not set owners: it builds images for WebAssembly only,
/// whose files have no use for one.
pub(super) fn unless_forbidden(changed: Result<(), Errno>) -> Result<(), Errno> {
    match changed {
        Err(Errno::PERM) if !rustix::process::geteuid().is_root() => Ok(()),
        changed => changed,
    }
}

impl AsFd for Tree {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
