//! Fills a new volume with the files that its image has at the same path.
//!
//! Invariants: no link is followed, nothing outside the two directories is accessed, the number of
//! entries is limited. The files appear in the volume only when all are on the disk: after a failure or a
//! power cut it still counts as new, or the next container completes it.
//! Never: overwrites a file.

use crate::kernel;
use parking_lot::Mutex;
use rustix::fs::{Dir, DirEntry, FileType, Mode, OFlags};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use wsw_archive::{Child, DIRECTORY, FileCopier, Metadata, Node, Root};

/// Depth limit: each level holds two descriptors.
const MAX_DEPTH: usize = 256;
/// Maximum number of entries that are copied into a new volume.
const MAX_COPIED: usize = 1_000_000;
/// Files and directories that are synced one by one. For more, the whole file system is, which takes long
/// only if others have written much.
const MAX_SYNCS: usize = 32;
/// Directory in the volume that has the copy while it is written, and once it is on the disk.
const STAGING: &str = ".wsw-filling";
const STAGED: &str = ".wsw-filled";

/// Locks for volumes, chosen by inode: no replica starts on files that another is still copying.
static FILLING: [Mutex<()>; 61] = [const { Mutex::new(()) }; 61];

/// Copies the directory at `target` of a container's root into a volume that is empty.
pub(crate) fn fill(root: &Path, target: &Path, volume: BorrowedFd<'_>) -> io::Result<()> {
    let to = File::from(rustix::fs::openat(volume, ".", DIRECTORY, Mode::empty())?);
    let lock = FILLING.get((to.metadata()?.ino() % FILLING.len() as u64) as usize);
    let _permit = lock.map(|lock| lock.lock());
    let top = Root::untrusted(to.try_clone()?.into()).without_symlinks();
    discard(&top, to.as_fd())?;
    let is_staged = Child::new(&to, STAGED.as_bytes())?.existing()? == Some(FileType::Directory);
    if !is_staged && !is_empty(to.as_fd())? {
        return Ok(());
    }
    match kernel::open_in_root(kernel::open_source(root)?.as_fd(), target) {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
            ) =>
        {
            Ok(())
        }
        from if is_staged => publish(&node_of(from?)?, &to.into()),
        from => tree(from?, to.into(), MAX_COPIED),
    }
}

fn names(directory: BorrowedFd<'_>) -> io::Result<impl Iterator<Item = io::Result<OsString>>> {
    let name = |entry: DirEntry| OsStr::from_bytes(entry.file_name().to_bytes()).to_owned();
    let all = Dir::read_from(directory)?.map(move |entry| io::Result::Ok(name(entry?)));
    Ok(all.filter(|name| !matches!(name, Ok(name) if name == "." || name == "..")))
}

fn is_empty(directory: BorrowedFd<'_>) -> io::Result<bool> {
    Ok(names(directory)?.next().transpose()?.is_none())
}

/// Removes an incomplete copy.
fn discard(top: &Root, volume: BorrowedFd<'_>) -> io::Result<()> {
    let child = Child::new(volume, STAGING.as_bytes())?;
    match child.existing()? {
        Some(kind) => top.remove(&child, kind),
        None => Ok(()),
    }
}

/// Copies the contents of `from` into `to`, and owner, mode and attributes of `from` to `to`.
fn tree(from: OwnedFd, to: OwnedFd, most: usize) -> io::Result<()> {
    let (has_files, from) = (!is_empty(from.as_fd())?, node_of(from)?);
    // The volume stays empty, so the next container would repeat this.
    if !has_files {
        return Ok(metadata(&from)?.apply(&to)?);
    }
    let staging = Child::new(&to, STAGING.as_bytes())?.create_directory(0o700)?;
    let top = Root::untrusted(staging.try_clone()?).without_symlinks();
    let mut copy = Copier {
        files: FileCopier::new(&top),
        left: most,
        syncs: 0,
    };
    let copied = (copy.directory(&from, &staging, Path::new("."))).and_then(|()| {
        if copy.syncs > MAX_SYNCS {
            rustix::fs::syncfs(&staging)?;
        }
        rustix::fs::renameat(&to, STAGING, &to, STAGED)?;
        Ok(rustix::fs::fsync(&to)?)
    });
    if copied.is_err() {
        // The error of the copy says more.
        let _ = discard(&top, to.as_fd());
    }
    copied.and_then(|()| publish(&from, &to))
}

/// Moves the entries of a complete copy up into the volume.
fn publish(from: &Node, to: &OwnedFd) -> io::Result<()> {
    let staged = Child::new(to, STAGED.as_bytes())?;
    let directory = rustix::fs::openat(to, STAGED, DIRECTORY | OFlags::NOFOLLOW, Mode::empty())?;
    for name in names(directory.as_fd())?.collect::<io::Result<Vec<_>>>()? {
        // Another container may have created it meanwhile.
        if Child::new(to, name.as_bytes())?.existing()?.is_none() {
            rustix::fs::renameat(&directory, &name, to, &name)?;
        }
    }
    metadata(from)?.apply(to)?;
    rustix::fs::fsync(to)?;
    let top = Root::untrusted(to.try_clone()?).without_symlinks();
    top.remove(&staged, FileType::Directory)?;
    // The removal has changed the time.
    Ok(Metadata::of_status(&from.status).apply(to)?)
}

/// State of one copy.
struct Copier<'a> {
    files: FileCopier<'a>,
    /// Entries that may still be copied.
    left: usize,
    /// Files and directories that are complete.
    syncs: usize,
}

impl Copier<'_> {
    /// `path` leads from the top directory to `to`.
    fn directory(&mut self, from: &Node, to: &OwnedFd, path: &Path) -> io::Result<()> {
        let depth = path.iter().count();
        if depth > MAX_DEPTH {
            return Err(io::Error::other("the directory is nested too deeply"));
        }
        for name in from.names()? {
            let left = self.left.checked_sub(1);
            self.left = left.ok_or_else(|| io::Error::other("too many files"))?;
            let new = Child::new(to.as_fd(), name.as_bytes())?;
            let path = path.join(OsStr::from_bytes(name.as_bytes()));
            self.entry(&from.entry(&name)?, &new, &path)?;
        }
        // The top one stays the daemon's: the volume itself gets its properties.
        if depth > 1 {
            metadata(from)?.apply(to)?;
        }
        self.sync(to)
    }

    fn entry(&mut self, source: &Node, new: &Child<'_>, path: &Path) -> io::Result<()> {
        if source.is_directory() {
            return self.directory(source, &new.create_directory(0o700)?, path);
        }
        let path = path.as_os_str().as_bytes();
        let written = self.files.copy(source, new, path, &metadata(source)?)?;
        written.map_or(Ok(()), |file| self.sync(file))
    }

    fn sync(&mut self, file: impl AsFd) -> io::Result<()> {
        self.syncs += 1;
        if self.syncs <= MAX_SYNCS {
            rustix::fs::fsync(file)?;
        }
        Ok(())
    }
}

fn node_of(fd: OwnedFd) -> io::Result<Node> {
    let status = rustix::fs::fstat(&fd)?;
    Ok(Node { fd, status })
}

/// Returns owner, mode, time and all extended attributes of a file, access control lists among them.
fn metadata(source: &Node) -> io::Result<Metadata> {
    let metadata = Metadata {
        // Some belong to the node alone (`security.selinux`).
        ignored_attribute_errors: &[Errno::PERM, Errno::ACCESS],
        ..Metadata::of_status(&source.status)
    };
    Ok(metadata.with_attributes(wsw_archive::attributes(&source.fd, |_| true)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::fs::XattrFlags;
    use std::os::unix::fs::PermissionsExt;
    use wsw_test_support::prerequisites::Prerequisite;

    #[test]
    fn copies_extended_attributes_of_files_and_directories() {
        // The attributes that every file system has need it.
        wsw_test_support::require!(Prerequisite::Root);
        let dir = tempfile::tempdir().unwrap();
        let paths = ["from", "to"].map(|name| dir.path().join(name));
        for path in &paths {
            std::fs::create_dir(path).unwrap();
        }
        let [from, to] = &paths;
        std::fs::write(from.join("f"), "x").unwrap();
        let set = |path: &std::path::Path| {
            rustix::fs::setxattr(path, "trusted.test", b"5", XattrFlags::empty()).unwrap();
        };
        set(from);
        set(&from.join("f"));
        let open =
            |path: &std::path::Path| rustix::fs::open(path, DIRECTORY, Mode::empty()).unwrap();
        tree(open(from), open(to), 10).unwrap();
        for path in [to.clone(), to.join("f")] {
            let mut value = [0_u8; 8];
            let length = rustix::fs::getxattr(&path, "trusted.test", value.as_mut_slice()).unwrap();
            assert_eq!(value[..length], *b"5", "{}", path.display());
        }
    }

    #[test]
    fn a_failed_fill_is_reported_and_undone() {
        let (image, volume) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::create_dir_all(image.path().join("a/b/c")).unwrap();
        std::os::unix::fs::symlink("loop", image.path().join("loop")).unwrap();
        let open = |path: &Path| rustix::fs::open(path, DIRECTORY, Mode::empty()).unwrap();
        let fill =
            |target: &str| fill(image.path(), Path::new(target), open(volume.path()).as_fd());
        fill("/missing").unwrap();
        fill("/loop").unwrap_err();
        tree(open(image.path()), open(volume.path()), 3).unwrap_err();
        fill("/a").unwrap();
        assert!(volume.path().join("b/c").is_dir());
    }

    #[test]
    fn interrupted_fill_is_repeated_or_completed() {
        let image = tempfile::tempdir().unwrap();
        for name in ["a", "b"] {
            std::fs::write(image.path().join(name), "whole").unwrap();
        }
        let staged = [("a", "whole"), (".wsw-filled/b", "whole")];
        for left in [&[(".wsw-filling/a", "")][..], &staged] {
            let volume = tempfile::tempdir().unwrap();
            for (name, content) in left {
                let path = volume.path().join(name);
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, content).unwrap();
            }
            let open = rustix::fs::open(volume.path(), DIRECTORY, Mode::empty()).unwrap();
            fill(image.path(), Path::new("/"), open.as_fd()).unwrap();
            let read = |entry: io::Result<std::fs::DirEntry>| std::fs::read(entry?.path());
            let all: io::Result<Vec<_>> = std::fs::read_dir(&volume).unwrap().map(read).collect();
            assert_eq!(all.unwrap(), [b"whole", b"whole"]);
        }
    }

    #[test]
    fn copies_a_tree_without_following_links() {
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path().join("from");
        let to = dir.path().join("to");
        std::fs::create_dir_all(from.join("a/b")).unwrap();
        std::fs::create_dir(&to).unwrap();
        std::fs::write(from.join("a/b/f"), "x").unwrap();
        std::fs::set_permissions(from.join("a"), std::fs::Permissions::from_mode(0o750)).unwrap();
        std::os::unix::fs::symlink("/etc/passwd", from.join("link")).unwrap();
        let open = |path| rustix::fs::open(path, DIRECTORY, Mode::empty()).unwrap();
        tree(open(&from), open(&to), 10).unwrap();
        assert_eq!(std::fs::read(to.join("a/b/f")).unwrap(), b"x");
        assert_eq!(
            std::fs::metadata(to.join("a"))
                .unwrap()
                .permissions()
                .mode()
                & 0o777,
            0o750
        );
        assert_eq!(
            std::fs::read_link(to.join("link")).unwrap(),
            std::path::Path::new("/etc/passwd")
        );
        assert!(
            tree(open(&from), open(&dir.path().join("to/a")), 1)
                .unwrap_err()
                .to_string()
                .contains("too many")
        );
    }
}
