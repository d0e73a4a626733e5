//! Crash-safe files and directories: written under a temporary name, synced and renamed; removed in one
//! step.
//!
//! Invariant: a file with its final name is complete. Never: knows the content of a file.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use wsw_archive::files::sync_directory;
use wsw_archive::{AtomicFile, Durability};

/// Suffix of an incomplete file. One found at start was left by a crash and is removed.
pub const TEMPORARY: &str = ".tmp";
/// Infix in the name of a directory that is being deleted.
const REMOVED: &str = ".removed-";
/// Number of names tried for a directory to be deleted: each left-over of a crash occupies one.
const MAX_REMOVED: u32 = 1_000;

/// Writes or replaces a file in one step, readable by this user only.
pub fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    AtomicFile::create(temporary(path), 0o600)?.write_to(path, content, Durability::Full)
}

/// Creates an empty file that only this user may read.
pub fn create_private(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
}

/// Returns the temporary name under which `path` is written.
pub fn temporary(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(TEMPORARY);
    name.into()
}

/// Syncs the directory that contains `path`, which makes its file names durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), sync_directory)
}

/// Creates a directory that only this user may enter. An existing directory is not changed.
pub fn create_directory(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)?;
    sync_parent(path)
}

/// Renames a directory away, then deletes it. A missing directory is no error.
pub fn remove_directory(path: &Path) -> io::Result<()> {
    let Some(name) = path.file_name().and_then(|name| name.to_str()) else {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "a directory without a name",
        ));
    };
    for number in 0..MAX_REMOVED {
        let away = path.with_file_name(format!("{name}{REMOVED}{number}"));
        match fs::rename(path, &away) {
            Ok(()) => {
                sync_parent(path)?;
                return fs::remove_dir_all(&away);
            }
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(err)
                if matches!(
                    err.kind(),
                    io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::AlreadyExists
                ) => {}
            Err(err) => return Err(err),
        }
    }
    Err(io::Error::new(
        io::ErrorKind::AlreadyExists,
        "too many left-overs of removed directories",
    ))
}

/// Deletes directories whose removal was interrupted by a crash.
pub fn remove_leftovers(parent: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(parent) {
        Ok(entries) => entries,
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(err) => return Err(err),
    };
    for entry in entries {
        let path = entry?.path();
        if path
            .file_name()
            .and_then(|name| name.to_str())
            .is_some_and(|name| name.contains(REMOVED))
            && path.is_dir()
        {
            fs::remove_dir_all(&path)?;
        }
    }
    Ok(())
}

/// Private directory for temporary files, deleted on drop or, after a crash, by [`remove_leftovers`].
pub struct Scratch(pub PathBuf);

impl Scratch {
    pub fn new(parent: &Path) -> io::Result<Self> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = parent.join(format!("scratch{REMOVED}{number}"));
        remove_directory(&path)?;
        create_directory(&path)?;
        Ok(Self(path))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Detects errors of a full file system or an exhausted quota.
pub fn is_full(err: &io::Error) -> bool {
    matches!(
        err.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn private_file_is_replaced_in_one_step() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        write_private(&path, b"first").unwrap();
        write_private(&path, b"second").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"second");
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o600
        );
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn directory_removal_completes_after_an_interrupted_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("raft");
        fs::create_dir_all(directory.path().join("raft.removed-0/old")).unwrap();
        fs::create_dir_all(path.join("inside")).unwrap();
        remove_directory(&path).unwrap();
        assert!(!path.exists());
        remove_directory(&path).unwrap();
        remove_leftovers(directory.path()).unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
