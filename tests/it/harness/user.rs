//! Running as an ordinary user when the tests run as root, as they do in CI.

use super::WSW;
use std::path::{Path, PathBuf};

/// Numeric ID of `nobody`, a user without rights and groups.
const NOBODY: u32 = 65_534;

/// Copy of `wsw` that an ordinary user can execute, because the build directory is often closed to
/// others, and that user's ID. None if the tests run as an ordinary user already.
pub fn ordinary_user(directory: &Path) -> (PathBuf, Option<u32>) {
    let built = PathBuf::from(*WSW);
    if !rustix::process::geteuid().is_root() {
        return (built, None);
    }
    let copy = directory.join("wsw");
    if !copy.exists() {
        // Copied by another process: a file that this process has open for writing may also be open
        // in a child of another test ("text file busy").
        let done = std::process::Command::new("cp")
            .arg(built)
            .arg(&copy)
            .status()
            .expect("cp is there");
        assert!(done.success(), "{} is ours", directory.display());
    }
    (copy, Some(NOBODY))
}

/// Makes an ordinary user the owner of a directory and its contents.
pub fn give_to_ordinary_user(directory: &Path) {
    if !rustix::process::geteuid().is_root() {
        return;
    }
    std::os::unix::fs::chown(directory, Some(NOBODY), Some(NOBODY)).expect("we are root");
    for entry in std::fs::read_dir(directory)
        .expect("it is readable")
        .flatten()
    {
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => give_to_ordinary_user(&entry.path()),
            _ => std::os::unix::fs::chown(entry.path(), Some(NOBODY), Some(NOBODY))
                .expect("we are root"),
        }
    }
}
