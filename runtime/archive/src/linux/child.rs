//! One name in an open directory: creates and removes the untrusted files of archives, layers,
//! builds and volumes.
//!
//! Invariants: the name is a single component, and a symbolic link of that name is never followed.
//! A file is always new, and private to its creator until it gets its [`Metadata`]. Pipes and
//! devices are never opened.

use super::metadata::{Metadata, WriteError};
use super::node::{DIRECTORY, Node, file_type, proc_path};
use rustix::fs::{AtFlags, FileType, Mode, OFlags};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

const PRIVATE: Mode = Mode::RUSR.union(Mode::WUSR);
const NO_FOLLOW: AtFlags = AtFlags::SYMLINK_NOFOLLOW;

/// Name in a directory. A file of this name need not exist.
#[derive(Debug, Clone, Copy)]
pub struct Child<'a, Parent = BorrowedFd<'a>> {
    parent: Parent,
    name: &'a [u8],
}

impl<'a, Parent: AsFd> Child<'a, Parent> {
    /// Refuses a name that is not an entry of `parent` itself.
    pub fn new(parent: Parent, name: &'a [u8]) -> Result<Self, Errno> {
        if matches!(name, b"" | b"." | b"..") || name.contains(&b'/') {
            return Err(Errno::INVAL);
        }
        Ok(Self { parent, name })
    }

    /// Returns the type of the file that has this name, if any.
    pub fn existing(&self) -> Result<Option<FileType>, Errno> {
        match rustix::fs::statat(&self.parent, self.name, NO_FOLLOW) {
            Err(Errno::NOENT) => Ok(None),
            status => Ok(Some(file_type(&status?))),
        }
    }

    /// Creates an empty regular file.
    pub fn create_file(&self) -> Result<File, Errno> {
        let flags =
            OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        rustix::fs::openat(&self.parent, self.name, flags, PRIVATE).map(File::from)
    }

    /// Creates and opens a directory. The umask applies to `mode`.
    pub fn create_directory(&self, mode: u32) -> Result<OwnedFd, Errno> {
        rustix::fs::mkdirat(&self.parent, self.name, Mode::from_raw_mode(mode))?;
        self.open_directory()
    }

    /// Opens a directory, which is created if it is missing. Returns true if it is new.
    pub fn open_or_create_directory(&self) -> Result<(OwnedFd, bool), Errno> {
        match self.create_directory(0o700) {
            Err(Errno::EXIST) => Ok((self.open_directory()?, false)),
            created => Ok((created?, true)),
        }
    }

    pub(super) fn open_directory(&self) -> Result<OwnedFd, Errno> {
        let flags = DIRECTORY | OFlags::NOFOLLOW;
        rustix::fs::openat(&self.parent, self.name, flags, Mode::empty())
    }

    /// Creates a symbolic link to any target, with owner and time.
    pub fn create_symlink(&self, target: &[u8], metadata: &Metadata) -> Result<(), WriteError> {
        rustix::fs::symlinkat(target, &self.parent, self.name)
            .map_err(WriteError::during("symlink"))?;
        self.set_owner_and_times(metadata)
    }

    /// Creates a block or character device, with owner, mode and time.
    pub fn create_device(
        &self,
        is_block: bool,
        (major, minor): (u32, u32),
        metadata: &Metadata,
    ) -> Result<(), WriteError> {
        let kind = if is_block {
            FileType::BlockDevice
        } else {
            FileType::CharacterDevice
        };
        self.create_special(kind, rustix::fs::makedev(major, minor), metadata)
    }

    /// Creates a pipe or device, with owner, mode and time.
    pub fn create_special(
        &self,
        kind: FileType,
        device: u64,
        metadata: &Metadata,
    ) -> Result<(), WriteError> {
        rustix::fs::mknodat(&self.parent, self.name, kind, PRIVATE, device)
            .map_err(WriteError::during("mknod"))?;
        self.set_owner_and_times(metadata)?;
        let mode = metadata.permissions();
        let set = mode.map_or(Ok(()), |mode| self.set_mode(kind, mode));
        set.map_err(WriteError::during("chmod"))
    }

    /// Makes this a further name of the file `name` in `directory`.
    pub(super) fn create_hard_link(&self, directory: &OwnedFd, name: &[u8]) -> Result<(), Errno> {
        rustix::fs::linkat(directory, name, &self.parent, self.name, AtFlags::empty())
    }

    /// Removes anything but a directory.
    pub fn remove_file(&self) -> Result<(), Errno> {
        rustix::fs::unlinkat(&self.parent, self.name, AtFlags::empty())
    }

    /// Removes an empty directory.
    pub fn remove_directory(&self) -> Result<(), Errno> {
        rustix::fs::unlinkat(&self.parent, self.name, AtFlags::REMOVEDIR)
    }

    fn set_owner_and_times(&self, metadata: &Metadata) -> Result<(), WriteError> {
        let (parent, name) = (&self.parent, self.name);
        metadata.set_owner(|uid, gid| rustix::fs::chownat(parent, name, uid, gid, NO_FOLLOW))?;
        metadata.set_times(|times| rustix::fs::utimensat(parent, name, times, NO_FOLLOW))
    }

    /// Sets the mode through a handle, because the name may be a symbolic link by now.
    fn set_mode(&self, created: FileType, mode: Mode) -> io::Result<()> {
        let node = Node::open(&self.parent, self.name)?;
        if node.kind() != created {
            return Err(io::Error::other("it was replaced meanwhile"));
        }
        Ok(rustix::fs::chmod(proc_path(node.fd.as_fd()), mode)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn names_are_single_components() {
        for name in ["", ".", "..", "a/b", "/a", "a/"] {
            let child = Child::new(rustix::fs::CWD, name.as_bytes());
            assert_eq!(child.unwrap_err(), Errno::INVAL, "{name}");
        }
    }

    #[test]
    fn never_follows_a_symlink_of_its_name() {
        let dir = tempfile::tempdir().unwrap();
        let (parent, target) = (File::open(dir.path()).unwrap(), dir.path().join("target"));
        let link = Child::new(&parent, b"link").unwrap();
        fs::create_dir(&target).unwrap();
        link.create_symlink(b"target", &Metadata::modified_at(7))
            .unwrap();
        assert_ne!(fs::metadata(&target).unwrap().mtime(), 7);
        assert!(link.open_or_create_directory().is_err());
        assert!(link.set_mode(FileType::Directory, Mode::empty()).is_err());
        fs::remove_dir(&target).unwrap();
        assert_eq!(link.create_file().unwrap_err(), Errno::EXIST);
    }
}
