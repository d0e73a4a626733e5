//! Directory in memory for the secrets and configs of a node's tasks.
//!
//! Owns: its path and the checks before each use. It is below the exec root if that is on a tmpfs,
//! else below `/dev/shm`, with a name derived from the exec root, so that the next daemon process
//! finds it.
//! Invariant: the directory is on a tmpfs, belongs to the daemon's user, and no other user can enter
//! it.

use sha2::{Digest, Sha256};
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};

/// File system in memory that every Linux has and every user can write to.
const SHARED_MEMORY: &str = "/dev/shm";
/// Directory below the exec root.
const NAME: &str = "payloads";
/// Digits of the exec root's digest in a name below [`SHARED_MEMORY`].
const DIGITS: usize = 16;
/// Type of a tmpfs in `statfs(2)`.
const TMPFS: u32 = 0x0102_1994;

/// Path of the directory for a daemon with this exec root. Nothing is created.
pub(super) fn path(exec_root: &Path) -> PathBuf {
    if is_tmpfs(exec_root) {
        return exec_root.join(NAME);
    }
    let digest = hex::encode(Sha256::digest(exec_root.as_os_str().as_bytes()));
    let digits = digest.chars().take(DIGITS).collect::<String>();
    Path::new(SHARED_MEMORY).join(format!("wsw-{digits}"))
}

/// Creates the directory if it is missing. Refuses one that is not in memory or not ours alone.
pub(super) fn open(directory: &Path) -> Result<()> {
    let parent = directory.parent().unwrap_or(directory);
    if !is_tmpfs(parent) {
        return Err(Error::Unsupported(format!(
            "secrets and configs are kept in memory only, and {} is no tmpfs on this node; put the exec root on one (--exec-root)",
            parent.display()
        )));
    }
    let failed = |error: io::Error| Error::io(format_args!("make {}", directory.display()), &error);
    match DirBuilder::new().mode(0o700).create(directory) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(failed(error)),
        _ => {}
    }
    if is_private(directory) && is_tmpfs(directory) {
        return Ok(());
    }
    Err(Error::Unsupported(format!(
        "{} must be a directory in memory that only user {} can enter; remove it",
        directory.display(),
        rustix::process::geteuid().as_raw()
    )))
}

/// Returns true for a directory that belongs to the daemon's user and that no other user can enter.
/// Below `/dev/shm` other users can create a directory or link of this name first.
pub(super) fn is_private(directory: &Path) -> bool {
    let own = rustix::process::geteuid().as_raw();
    fs::symlink_metadata(directory)
        .is_ok_and(|status| status.is_dir() && status.uid() == own && status.mode() & 0o077 == 0)
}

fn is_tmpfs(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|status| status.f_type as u32 == TMPFS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt, symlink};

    #[test]
    fn uses_the_exec_root_if_in_memory() {
        let in_memory = tempfile::tempdir_in(SHARED_MEMORY).unwrap();
        let directory = path(in_memory.path());
        assert_eq!(directory, in_memory.path().join(NAME));
        open(&directory).unwrap();
        open(&directory).unwrap();
        assert_eq!(
            fs::metadata(&directory).unwrap().permissions().mode() & 0o7777,
            0o700
        );
        let elsewhere = path(Path::new("/proc/self"));
        assert_eq!(elsewhere.parent(), Some(Path::new(SHARED_MEMORY)));
        assert_eq!(elsewhere, path(Path::new("/proc/self")));
        assert_ne!(elsewhere, path(Path::new("/proc/thread-self")));
    }

    #[test]
    fn refuses_directories_that_are_not_private() {
        let error = open(Path::new("/proc/self/payloads")).unwrap_err();
        assert!(
            error.to_string().contains("/proc/self is no tmpfs") && !error.is_temporary(),
            "{error}"
        );
        let dir = tempfile::tempdir_in(SHARED_MEMORY).unwrap();
        let readable = dir.path().join("readable");
        fs::create_dir(&readable).unwrap();
        fs::set_permissions(&readable, fs::Permissions::from_mode(0o750)).unwrap();
        let link = dir.path().join("link");
        let target = dir.path().join("target");
        DirBuilder::new().mode(0o700).create(&target).unwrap();
        symlink(&target, &link).unwrap();
        for directory in [readable, link] {
            let error = open(&directory).unwrap_err();
            assert!(error.to_string().contains("remove it"), "{error}");
        }
        open(&target).unwrap();
    }
}
