//! Folder that receives the files of a client.
//!
//! Owns: creating files and links, with their modes and times.
//! Invariants: the kernel resolves every path below the folder and follows no link on the way, so
//! nothing outside can be written or read. Files belong to the daemon's user, whatever the client
//! says: in a build context all files belong to root.

use rustix::fs::{
    AtFlags, CWD, Mode, OFlags, ResolveFlags, Timespec, Timestamps, UTIME_OMIT, XattrFlags,
    mkdirat, openat,
};
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;
use wsw_archive::open_resolved;

const FOLDER: OFlags = OFlags::RDONLY
    .union(OFlags::DIRECTORY)
    .union(OFlags::CLOEXEC);
const BELOW: ResolveFlags = ResolveFlags::BENEATH.union(ResolveFlags::NO_SYMLINKS);
/// Modes while files are written; the client's modes might forbid that.
const OPEN_FOLDER: Mode = Mode::RWXU;
const OPEN_FILE: Mode = Mode::RUSR.union(Mode::WUSR);

pub struct Tree(OwnedFd);

/// Mode and modification time, which are set when nothing is written any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metadata {
    /// Permissions in the kernel's form.
    pub mode: u32,
    /// Nanoseconds since the Unix epoch.
    pub modified: i64,
}

impl Metadata {
    fn times(self) -> Timestamps {
        let since_epoch = Duration::from_nanos(u64::try_from(self.modified).unwrap_or_default());
        let unchanged = Timespec {
            tv_sec: 0,
            tv_nsec: UTIME_OMIT,
        };
        Timestamps {
            last_access: unchanged,
            last_modification: Timespec::try_from(since_epoch).unwrap_or(unchanged),
        }
    }
}

impl Tree {
    /// Opens an existing folder.
    pub fn open(folder: &Path) -> io::Result<Self> {
        Ok(Self(openat(CWD, folder, FOLDER, Mode::empty())?))
    }

    /// Opens the folder of a path. Returns it with the path's last part.
    fn parent<'a>(&self, path: &'a str) -> Result<(OwnedFd, &'a str), Errno> {
        let (folder, name) = path.rsplit_once('/').unwrap_or((".", path));
        if matches!(name, "" | "." | "..") {
            return Err(Errno::INVAL);
        }
        let folder = open_resolved(&self.0, folder, FOLDER, BELOW)?;
        Ok((folder, name))
    }

    pub fn create_folder(&self, path: &str) -> io::Result<()> {
        let (parent, name) = self.parent(path)?;
        Ok(mkdirat(&parent, name, OPEN_FOLDER)?)
    }

    /// Creates an empty file.
    pub fn create_file(&self, path: &str) -> io::Result<()> {
        let (parent, name) = self.parent(path)?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        openat(&parent, name, flags, OPEN_FILE)?;
        Ok(())
    }

    /// Creates a symbolic link. Its target may be anything, because no link is followed here.
    pub fn create_link(&self, path: &str, target: &str, metadata: Metadata) -> io::Result<()> {
        let (parent, name) = self.parent(path)?;
        rustix::fs::symlinkat(target, &parent, name)?;
        let flags = AtFlags::SYMLINK_NOFOLLOW;
        Ok(rustix::fs::utimensat(
            &parent,
            name,
            &metadata.times(),
            flags,
        )?)
    }

    /// Gives an existing file of this folder a further name.
    pub fn create_name(&self, path: &str, existing: &str) -> io::Result<()> {
        let (from, old) = self.parent(existing)?;
        let (to, new) = self.parent(path)?;
        Ok(rustix::fs::linkat(&from, old, &to, new, AtFlags::empty())?)
    }

    /// Opens an existing file for writing.
    pub fn write(&self, path: &str) -> io::Result<File> {
        let flags = OFlags::WRONLY | OFlags::CLOEXEC;
        let file = open_resolved(&self.0, path, flags, BELOW)?;
        Ok(File::from(file))
    }

    /// Sets an extended attribute of a file or directory, if the file system can store it.
    pub fn set_attribute(&self, path: &str, name: &str, value: &[u8]) -> io::Result<()> {
        let file = open_resolved(&self.0, path, OFlags::RDONLY | OFlags::CLOEXEC, BELOW)?;
        match rustix::fs::fsetxattr(&file, name, value, XattrFlags::empty()) {
            Err(Errno::OPNOTSUPP) => Ok(()),
            set => Ok(set?),
        }
    }

    /// Sets the metadata of a folder that is complete.
    pub fn finish_folder(&self, path: &str, metadata: Metadata) -> io::Result<()> {
        let folder = open_resolved(&self.0, path, FOLDER, BELOW)?;
        set_metadata(&File::from(folder), metadata)
    }

    /// Reads a whole file of at most `max` bytes; none if it does not exist. Links are followed, but
    /// not out of the folder.
    pub fn read(&self, path: &str, max: u64) -> io::Result<Option<Vec<u8>>> {
        // An archive may contain a pipe of this name, which must not block here.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let inside = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        let file = match open_resolved(&self.0, path, flags, inside) {
            Ok(file) => file,
            Err(Errno::NOENT | Errno::NOTDIR) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let file = File::from(file);
        if !file.metadata()?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut content = Vec::new();
        file.take(max + 1).read_to_end(&mut content)?;
        if content.len() as u64 > max {
            return Err(io::Error::other(format!("it is larger than {max} bytes")));
        }
        Ok(Some(content))
    }
}

/// Sets mode and modification time of an open file or folder.
pub fn set_metadata(file: &File, metadata: Metadata) -> io::Result<()> {
    rustix::fs::fchmod(file, Mode::from_raw_mode(metadata.mode))?;
    Ok(rustix::fs::futimens(file, &metadata.times())?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    const PLAIN: Metadata = Metadata {
        mode: 0o640,
        modified: 1_700_000_000_000_000_001,
    };

    fn tree() -> (tempfile::TempDir, Tree) {
        let folder = tempfile::tempdir().unwrap();
        let inner = folder.path().join("context");
        std::fs::create_dir(&inner).unwrap();
        std::fs::write(folder.path().join("outside"), "secret").unwrap();
        let tree = Tree::open(&inner).unwrap();
        (folder, tree)
    }

    #[test]
    fn writes_files_with_their_metadata() {
        use std::os::unix::fs::MetadataExt;
        let (folder, tree) = tree();
        tree.create_folder("a").unwrap();
        tree.create_file("a/b").unwrap();
        tree.create_name("c", "a/b").unwrap();
        let mut file = tree.write("a/b").unwrap();
        file.write_all(b"text").unwrap();
        set_metadata(&file, PLAIN).unwrap();
        let second = folder.path().join("context/c");
        assert_eq!(std::fs::read(&second).unwrap(), b"text");
        let status = std::fs::metadata(second).unwrap();
        assert_eq!(
            (status.mode() & 0o7777, status.mtime(), status.mtime_nsec()),
            (0o640, 1_700_000_000, 1)
        );
    }

    #[test]
    fn never_writes_outside_of_its_folder() {
        let (folder, tree) = tree();
        tree.create_link("up", "..", PLAIN).unwrap();
        tree.create_link("out", "../outside", PLAIN).unwrap();
        for path in [
            "../new",
            "up/new",
            "/tmp/new",
            "a/../../new",
            "",
            ".",
            "..",
            "up/..",
        ] {
            assert!(tree.create_file(path).is_err(), "{path}");
            assert!(tree.create_folder(path).is_err(), "{path}");
            assert!(tree.create_link(path, "x", PLAIN).is_err(), "{path}");
        }
        for path in ["out", "../outside", "up/outside"] {
            assert!(tree.write(path).is_err(), "{path}");
            assert!(
                tree.create_name("name", path).is_err() || path == "out",
                "{path}"
            );
            assert_eq!(tree.read(path, 10).unwrap(), None, "{path}");
        }
        assert!(!folder.path().join("new").exists());
        let outside = std::fs::read(folder.path().join("outside")).unwrap();
        assert_eq!(outside, b"secret");
    }

    #[test]
    fn reads_through_links_inside() {
        let (_folder, tree) = tree();
        tree.create_file("real").unwrap();
        tree.write("real").unwrap().write_all(b"FROM x").unwrap();
        tree.create_link("Dockerfile", "/real", PLAIN).unwrap();
        assert_eq!(tree.read("Dockerfile", 6).unwrap().unwrap(), b"FROM x");
        assert!(tree.read("Dockerfile", 5).is_err(), "too large");
        let pipe = rustix::fs::FileType::Fifo;
        rustix::fs::mknodat(&tree.0, "pipe", pipe, Mode::RUSR, 0).unwrap();
        assert!(tree.read("pipe", 5).is_err(), "not a file");
    }
}
