//! Creates directories with exact modes, and files that are either complete or absent.
//!
//! Owns: the temporary names in the runtime's directories.
//! Never: follows a link when it reads a file that another user could have placed.

use crate::atomic::{AtomicFile, Durability};
use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use wsw_api::runtime::{Error, Result};

pub use crate::atomic::sync_directory;
pub use crate::linux::remove_tree;

/// Prefix of temporary names, which are replaced by the real name once the file is complete.
const TEMPORARY: &str = ".tmp-";

/// Returns a name in `directory` that no other call of this or another process uses.
pub fn temporary(directory: &Path) -> PathBuf {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    directory.join(format!(
        "{TEMPORARY}{}-{}",
        std::process::id(),
        NEXT.fetch_add(1, Ordering::Relaxed)
    ))
}

/// Removes temporary files that a previous process left in a directory used only by the daemon.
pub fn sweep_temporary(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry
            .file_name()
            .to_str()
            .is_some_and(|name| name.starts_with(TEMPORARY))
        {
            let _ = fs::remove_file(entry.path());
        }
    }
}

/// Creates the directory if it is missing and sets its mode.
pub fn directory(path: &Path, mode: u32) -> Result<()> {
    let made = fs::DirBuilder::new()
        .recursive(true)
        .mode(mode)
        .create(path);
    // `recursive` does not change the mode of an existing directory, and the umask reduces that of a
    // new one.
    made.and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)))
        .map_err(|e| Error::io(format_args!("make directory {}", path.display()), &e))
}

/// Writes a file atomically and durably, with exactly this mode.
pub fn write_synced(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let temp = temporary_for(path)?;
    // An earlier process with the same ID may have left it.
    remove(&temp)?;
    let new = AtomicFile::create_new(temp, mode)?;
    new.file().write_all(bytes)?;
    commit(new, path, mode)
}

/// Writes a file atomically that need not outlast a power failure. The umask decides its mode.
pub fn write_unsynced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    AtomicFile::create(temporary_for(path)?, 0o666)?.write_to(path, bytes, Durability::None)
}

/// Renames a complete temporary file to its real name, durably and with exactly this mode.
pub fn publish(temp: &Path, path: &Path, mode: u32) -> io::Result<()> {
    commit(AtomicFile::adopt(temp.to_owned())?, path, mode)
}

fn temporary_for(path: &Path) -> io::Result<PathBuf> {
    Ok(temporary(path.parent().ok_or(io::ErrorKind::InvalidInput)?))
}

fn commit(new: AtomicFile, path: &Path, mode: u32) -> io::Result<()> {
    new.file().set_permissions(Permissions::from_mode(mode))?;
    new.commit(path, Durability::Full).map(drop)
}

/// Reads a small file that another user may have written: no links, no devices, at most `max`
/// bytes.
pub fn read_bounded(path: &Path, max: u64) -> io::Result<Vec<u8>> {
    let flags = (rustix::fs::OFlags::NOFOLLOW | rustix::fs::OFlags::NONBLOCK).bits();
    let file = OpenOptions::new()
        .read(true)
        .custom_flags(flags as i32)
        .open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "not a regular file",
        ));
    }
    let mut bytes = Vec::new();
    file.take(max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "too large"));
    }
    Ok(bytes)
}

/// Names of subdirectories that are numbers.
pub fn numbered(directory: &Path) -> Vec<u32> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect()
}

/// Removes a file, if it exists.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Runs blocking file operations outside the async threads.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Error::Temporary(format!("file work was cut off: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_files_atomically_with_their_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        write_synced(&path, b"one", 0o444).unwrap();
        write_synced(&path, b"two", 0o444).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o444
        );
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn refuses_links_and_large_files() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("t");
        let link = dir.path().join("l");
        fs::write(&target, b"12345").unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        assert!(read_bounded(&link, 10).is_err());
        assert!(read_bounded(&target, 4).is_err());
        assert_eq!(read_bounded(&target, 5).unwrap(), b"12345");
    }
}
