//! Whether a process still writes to a file that no directory has any more. All calls block.

use super::tree::{Identity, identity};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A program that replaces its own file closes the old one within this time.
const CLOSING_TIME: Duration = Duration::from_secs(1);

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let all = fs::read_dir(directory).into_iter().flatten().flatten();
    all.map(|it| it.path())
}

/// True if a descriptor in `/proc` writes to this file, and the file has no name.
fn writes_to(descriptor: &Path, file: Identity) -> bool {
    // The link comes first, because the status of some other file may never arrive.
    (descriptor.read_link()).is_ok_and(|it| it.to_string_lossy().ends_with(" (deleted)"))
        && (descriptor.symlink_metadata()).is_ok_and(|it| it.mode() & 0o200 != 0)
        && identity(descriptor) == Some(file)
}

pub(super) fn is_held(file: Identity) -> bool {
    let mut all = entries(Path::new("/proc")).flat_map(|it| entries(&it.join("fd")));
    all.find(|it| writes_to(it, file)).is_some_and(|holder| {
        std::thread::sleep(CLOSING_TIME);
        writes_to(&holder, file)
    })
}
