//! Atomic replacement of a file: write under a temporary name, sync, rename, sync the directory.
//!
//! Invariants: a file with its final name is complete. Only a crash leaves a temporary file.
//! Never: chooses the temporary name. The owner of a directory knows what it sweeps after a crash.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// What a power failure leaves of a committed file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// Possibly nothing: there is no sync.
    None,
    /// The old or the new content: the file is synced.
    Content,
    /// The new content: the file and its directory are synced.
    Full,
}

/// File under a temporary name. It is removed unless it is committed.
#[derive(Debug)]
pub struct AtomicFile {
    file: File,
    temporary: RemoveOnDrop,
}

#[derive(Debug)]
struct RemoveOnDrop {
    path: PathBuf,
    is_renamed: bool,
}

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        if !self.is_renamed {
            let _ = fs::remove_file(&self.path);
        }
    }
}

impl AtomicFile {
    /// Creates a file under a unique name, and fails if that exists. The umask applies to `mode`.
    pub fn create_new(temporary: PathBuf, mode: u32) -> io::Result<Self> {
        Self::open(temporary, writing(mode).create_new(true))
    }

    /// Creates a file under a name that has one writer, or empties the one that a crash has left.
    pub fn create(temporary: PathBuf, mode: u32) -> io::Result<Self> {
        Self::open(temporary, writing(mode).create(true).truncate(true))
    }

    /// Adopts a file that another process has written.
    pub fn adopt(temporary: PathBuf) -> io::Result<Self> {
        Self::open(temporary, OpenOptions::new().read(true))
    }

    fn open(path: PathBuf, options: &OpenOptions) -> io::Result<Self> {
        let file = options.open(&path)?;
        let temporary = RemoveOnDrop {
            path,
            is_renamed: false,
        };
        Ok(Self { file, temporary })
    }

    /// Returns the file, for writing its content and metadata.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Writes the content and commits it.
    pub fn write_to(self, path: &Path, content: &[u8], durability: Durability) -> io::Result<()> {
        self.file().write_all(content)?;
        self.commit(path, durability).map(drop)
    }

    /// Gives the file its final name. Returns it, still open.
    pub fn commit(mut self, path: &Path, durability: Durability) -> io::Result<File> {
        if durability != Durability::None {
            self.file.sync_all()?;
        }
        fs::rename(&self.temporary.path, path)?;
        self.temporary.is_renamed = true;
        if durability == Durability::Full
            && let Some(directory) = path.parent()
        {
            sync_directory(directory)?;
        }
        Ok(self.file)
    }
}

fn writing(mode: u32) -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true);
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    options
}

/// Makes the names in a directory durable.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_commit_changes_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let [path, temporary] = ["f", "f.new"].map(|name| dir.path().join(name));
        fs::write(&temporary, "left by a crash").unwrap();
        assert!(AtomicFile::create_new(temporary.clone(), 0o600).is_err() && temporary.exists());
        let first = AtomicFile::create(temporary.clone(), 0o600).unwrap();
        first.write_to(&path, b"one", Durability::Content).unwrap();
        let second = AtomicFile::create_new(temporary.clone(), 0o600).unwrap();
        second.file().write_all(b"two").unwrap();
        drop(second);
        assert_eq!(fs::read(&path).unwrap(), b"one");
        assert!(!temporary.exists());
    }
}
