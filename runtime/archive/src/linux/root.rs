//! One tree whose paths the kernel resolves: `openat2` with `RESOLVE_IN_ROOT`, so that no link leads
//! out of it, however it is moved at the same time.
//!
//! Owns: opening paths, their status, and which file systems are excluded.
//! Invariant: an unknown path is first opened as a handle (`O_PATH`), which opens no device and
//! waits for no pipe.
//! Never: creates a file by a path. It opens the parent directory and leaves the rest to [`Child`].

use super::child::Child;
use super::node::{DIRECTORY, HANDLE, Node, file_type};
use super::remove::empty_directory;
use crate::error::CopyError;
use crate::path;
use rustix::fs::{FileType, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use wsw_api::Time;
use wsw_api::files::PathStat;

/// Symbolic links in one path: the kernel's limit.
pub(super) const MAX_SYMLINKS: usize = 40;
/// Symbolic links in a path that is only shown, as with Docker.
const MAX_SHOWN_SYMLINKS: usize = 255;
/// File systems that show the kernel's state. They are neither read nor written, wherever they are
/// mounted: a read may never end, and a write may change the whole machine.
const PSEUDO_FILE_SYSTEMS: [u32; 18] = [
    0x0000_9fa0, // proc
    0x6265_6572, // sysfs
    0x0027_e0eb, // cgroup
    0x6367_7270, // cgroup2
    0x0000_1cd1, // devpts
    0x1980_0202, // mqueue
    0x6462_6720, // debugfs
    0x7472_6163, // tracefs
    0x7363_6673, // securityfs
    0xcafe_4a11, // bpf
    0x6265_6570, // configfs
    0xde5e_81e4, // efivarfs
    0x6165_676c, // pstore
    0x4249_4e4d, // binfmt_misc
    0xf97c_ff8c, // selinuxfs
    0x6e73_6673, // nsfs
    0x0bad_1dea, // futexfs
    0x5049_5045, // pipefs
];

/// A tree of files, held by a descriptor of its top directory. Absolute paths, absolute symbolic
/// links and `..` stay below it. Paths are bytes in any encoding; the empty one is the top.
#[derive(Debug)]
pub struct Root {
    fd: OwnedFd,
    resolve: ResolveFlags,
    excludes_pseudo_file_systems: bool,
}

impl Root {
    /// A tree that another user controls, such as the root of a container. Pseudo file systems are
    /// excluded.
    pub fn untrusted(fd: OwnedFd) -> Self {
        Self {
            fd,
            resolve: ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS,
            excludes_pseudo_file_systems: true,
        }
    }

    /// Opens the directory at a trusted path as an [untrusted](Self::untrusted) tree.
    pub fn open(directory: &Path) -> io::Result<Self> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let fd = rustix::fs::open(directory, flags, Mode::empty())?;
        Ok(Self::untrusted(fd))
    }

    /// A tree of the calling user, who has no more than their own rights in it.
    pub(crate) fn of_caller(fd: OwnedFd) -> Self {
        Self {
            excludes_pseudo_file_systems: false,
            ..Self::untrusted(fd)
        }
    }

    /// Refuses paths that are absolute, pass a symbolic link, or leave the tree by `..`.
    pub fn without_symlinks(mut self) -> Self {
        self.resolve -= ResolveFlags::IN_ROOT;
        self.resolve |= ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        self
    }

    /// Refuses paths that cross a mount point.
    pub fn without_mounts(mut self) -> Self {
        self.resolve |= ResolveFlags::NO_XDEV;
        self
    }

    fn open_path(&self, path: impl AsRef<[u8]>, flags: OFlags) -> Result<OwnedFd, Errno> {
        self.open_with(path.as_ref(), flags, ResolveFlags::empty())
    }

    fn open_with(&self, path: &[u8], flags: OFlags, more: ResolveFlags) -> Result<OwnedFd, Errno> {
        let path = if path.is_empty() { b"." } else { path };
        super::open_resolved(&self.fd, path, flags, self.resolve | more)
    }

    /// Finds a file and follows symbolic links.
    pub fn find(&self, path: impl AsRef<[u8]>) -> Result<Node, Errno> {
        Node::new(self.open_path(path, HANDLE - OFlags::NOFOLLOW)?)
    }

    /// Finds a file. A symbolic link at the end of the path is not followed.
    pub fn find_link(&self, path: impl AsRef<[u8]>) -> Result<Node, Errno> {
        Node::new(self.open_path(path, HANDLE)?)
    }

    /// Reads a whole regular file of at most `max` bytes; none if it does not exist.
    pub fn read(&self, path: &str, max: u64) -> io::Result<Option<Vec<u8>>> {
        let content = match self.find(path) {
            Err(Errno::NOENT | Errno::NOTDIR) => return Ok(None),
            node => node?.read_up_to(max + 1)?,
        };
        if content.len() as u64 > max {
            return Err(io::Error::other(format!("it is larger than {max} bytes")));
        }
        Ok(Some(content))
    }

    /// Opens a regular file for writing that the caller has created, in a tree that nobody else
    /// changes.
    pub fn reopen(&self, path: &str) -> Result<File, Errno> {
        let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        self.open_path(path, flags).map(File::from)
    }

    /// Opens the parent directory of a path, to create or remove its last component.
    pub fn child<'a>(&self, path: &'a [u8]) -> Result<Child<'a, OwnedFd>, Errno> {
        let (parent, name) = path::split_bytes(path);
        Child::new(self.directory(parent)?, name)
    }

    /// Creates and opens one directory; none if anything has its name. The umask applies to `mode`.
    pub fn create_directory(&self, path: &[u8], mode: u32) -> Result<Option<OwnedFd>, Errno> {
        match self.child(path)?.create_directory(mode) {
            Err(Errno::EXIST) => Ok(None),
            created => created.map(Some),
        }
    }

    /// Gives a file of this tree a further name. A symbolic link is linked itself.
    pub fn hard_link(&self, existing: &[u8], new: &Child<'_, impl AsFd>) -> Result<(), Errno> {
        let (parent, name) = path::split_bytes(existing);
        new.create_hard_link(&self.directory(parent)?, name)
    }

    /// Removes a file of the type that [`Child::existing`] has found, a directory with its content.
    pub fn remove(&self, child: &Child<'_, impl AsFd>, kind: FileType) -> io::Result<()> {
        if kind != FileType::Directory {
            return Ok(child.remove_file()?);
        }
        empty_directory(&self.unless_excluded(child.open_directory()?)?)?;
        Ok(child.remove_directory()?)
    }

    /// Opens a directory and follows symbolic links. Those of an excluded file system are refused.
    pub fn directory(&self, path: impl AsRef<[u8]>) -> Result<OwnedFd, Errno> {
        let directory = self.open_path(path, DIRECTORY)?;
        if self.resolve.contains(ResolveFlags::NO_XDEV) {
            // It is on the file system of the top, which the caller has chosen.
            return Ok(directory);
        }
        self.unless_excluded(directory)
    }

    pub(super) fn unless_excluded(&self, directory: OwnedFd) -> Result<OwnedFd, Errno> {
        if self.is_excluded(directory.as_fd())? {
            Err(Errno::ACCESS)
        } else {
            Ok(directory)
        }
    }

    pub(super) fn is_excluded(&self, fd: BorrowedFd<'_>) -> Result<bool, Errno> {
        if !self.excludes_pseudo_file_systems {
            return Ok(false);
        }
        let file_system = rustix::fs::fstatfs(fd)?.f_type as u32;
        Ok(PSEUDO_FILE_SYSTEMS.contains(&file_system))
    }

    /// True if a path is on the root's own file system and not on one mounted in it.
    pub(super) fn is_on_root_file_system(&self, path: &str) -> bool {
        self.open_with(path.as_bytes(), HANDLE, ResolveFlags::NO_XDEV)
            .is_ok()
    }

    /// Device and inode of `/dev` if it is a mount: the device files that the runtime puts there do
    /// not belong to the tree.
    pub(super) fn device_directory(&self) -> Option<(u64, u64)> {
        if !self.excludes_pseudo_file_systems || self.is_on_root_file_system("dev") {
            return None;
        }
        let status = self.find_link("dev").ok()?.status;
        Some((status.st_dev, status.st_ino))
    }

    /// Returns the status of a path (in the form of [`path::absolute`]) and a handle on it.
    pub fn stat(&self, path: &str) -> Result<(OwnedFd, PathStat), CopyError> {
        let failed = |error: Errno| CopyError::from_io("lstat", path, error);
        let flags = if path::names_directory(path) {
            OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC
        } else {
            HANDLE
        };
        let fd = self.open_path(path, flags).map_err(failed)?;
        if self.is_excluded(fd.as_fd()).map_err(failed)? {
            return Err(CopyError::NotFound);
        }
        let status = rustix::fs::fstat(&fd).map_err(failed)?;
        let link_target = if file_type(&status) == FileType::Symlink {
            self.link_target(path).map_err(failed)?
        } else {
            String::new()
        };
        let seconds = u64::try_from(status.st_mtime).unwrap_or_default();
        let nanoseconds = seconds
            .saturating_mul(wsw_api::time::SECOND)
            .saturating_add(status.st_mtime_nsec as u64);
        let stat = PathStat {
            name: path::base(path).to_owned(),
            size: u64::try_from(status.st_size).unwrap_or_default(),
            mode: status.st_mode,
            modified: Time(nanoseconds),
            link_target,
        };
        Ok((fd, stat))
    }

    /// Resolves a link to a path of the tree, as far as its parts exist. The result is only shown to
    /// clients; nothing is opened by it.
    fn link_target(&self, path: &str) -> Result<String, Errno> {
        follow_symlinks(path, MAX_SHOWN_SYMLINKS, |path| {
            let target = self.find_link(path).and_then(|node| node.link_target());
            Ok(target.ok().map(|to| to.to_string_lossy().into_owned()))
        })
    }

    /// Returns the absolute path without symbolic links. Its end need not exist.
    pub fn resolve(&self, path: &str) -> Result<String, Errno> {
        follow_symlinks(path, MAX_SYMLINKS, |path| match self.find_link(path) {
            Ok(node) if node.kind() == FileType::Symlink => {
                let target = node.link_target()?.into_string();
                target.map(Some).map_err(|_| Errno::ILSEQ)
            }
            Ok(_) | Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(error),
        })
    }
}

impl AsFd for Root {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// Replaces each component for which `target_of` returns the target of a symbolic link.
pub(super) fn follow_symlinks(
    path: &str,
    mut links_left: usize,
    target_of: impl Fn(&str) -> Result<Option<String>, Errno>,
) -> Result<String, Errno> {
    let mut waiting: Vec<String> = path.rsplit('/').map(str::to_owned).collect();
    let mut resolved = "/".to_owned();
    while let Some(part) = waiting.pop() {
        let next = path::join(&resolved, &part);
        let is_name = !matches!(part.as_str(), "" | "." | "..");
        if is_name && let Some(target) = target_of(&next)? {
            links_left = links_left.checked_sub(1).ok_or(Errno::LOOP)?;
            if target.starts_with('/') {
                resolved.truncate(1);
            }
            waiting.extend(target.rsplit('/').map(str::to_owned));
        } else {
            resolved = next;
        }
    }
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::linux::Metadata;
    use std::fs;
    use std::io::Write;
    use std::os::unix::fs::{MetadataExt, symlink};

    fn tree() -> (tempfile::TempDir, Root) {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().join("top");
        fs::create_dir(&top).unwrap();
        fs::write(dir.path().join("outside"), "secret").unwrap();
        fs::write(top.join("real"), "FROM x").unwrap();
        for (name, target) in [("up", ".."), ("out", "../outside"), ("absolute", "/real")] {
            symlink(target, top.join(name)).unwrap();
        }
        (dir, Root::open(&top).unwrap())
    }

    #[test]
    fn writes_files_with_their_metadata() {
        let (dir, root) = tree();
        root.create_directory(b"a", 0o700).unwrap();
        root.child(b"a/b").unwrap().create_file().unwrap();
        root.hard_link(b"a/b", &root.child(b"c").unwrap()).unwrap();
        let mut file = root.reopen("a/b").unwrap();
        file.write_all(b"text").unwrap();
        let metadata = Metadata {
            mode: Some(0o640),
            modified: std::time::Duration::new(1_700_000_000, 1).try_into().ok(),
            ..Metadata::default()
        };
        metadata.apply(&file).unwrap();
        let second = dir.path().join("top/c");
        assert_eq!(fs::read(&second).unwrap(), b"text");
        let status = fs::metadata(second).unwrap();
        assert_eq!(
            (status.mode() & 0o7777, status.mtime(), status.mtime_nsec()),
            (0o640, 1_700_000_000, 1)
        );
    }

    #[test]
    fn refuses_paths_out_of_the_tree() {
        let (_dir, root) = tree();
        let root = root.without_symlinks();
        for path in [
            "../new",
            "up/new",
            "/new",
            "/tmp/new",
            "a/../../new",
            "",
            ".",
            "..",
            "up/..",
        ] {
            assert!(root.child(path.as_bytes()).is_err(), "{path}");
        }
        let new = root.child(b"new").unwrap();
        for path in ["../outside", "up/outside", "/real", ".."] {
            assert!(root.reopen(path).is_err(), "{path}");
            assert!(root.hard_link(path.as_bytes(), &new).is_err(), "{path}");
        }
        assert!(root.reopen("out").is_err());
        root.hard_link(b"out", &new).unwrap();
        assert_eq!(new.existing(), Ok(Some(FileType::Symlink)));
    }

    #[test]
    fn reads_through_links_inside() {
        let (_dir, root) = tree();
        assert_eq!(root.read("absolute", 6).unwrap().unwrap(), b"FROM x");
        assert!(root.read("absolute", 5).is_err(), "too large");
        for path in ["out", "../outside", "up/outside"] {
            assert_eq!(root.read(path, 10).unwrap(), None, "{path}");
        }
        let pipe = root.child(b"pipe").unwrap();
        pipe.create_special(FileType::Fifo, 0, &Metadata::default())
            .unwrap();
        assert!(root.read("pipe", 5).is_err(), "not a file");
    }
}
