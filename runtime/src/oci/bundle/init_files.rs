//! Files that programs expect in each container: `/etc/mtab` and `/.dockerenv`.
//!
//! Invariants: files of the image stay as they are, and no symbolic link is followed. `diff`, `commit`
//! and builds leave the added files out (`images/written.rs`).

use rustix::fs::{Mode, OFlags};
use rustix::io::{Errno, Result};
use std::path::Path;

/// Adds the missing files to a mounted root. A container also runs without them. Blocking.
pub(crate) fn add(root: &Path) {
    if let Err(error) = try_add(root) {
        tracing::debug!(%error, root = %root.display(), "cannot add /etc/mtab and /.dockerenv");
    }
}

fn try_add(root: &Path) -> Result<()> {
    let is_new = |result: Result<()>| match result {
        Err(Errno::EXIST) => Ok(false),
        other => other.map(|()| true),
    };
    let mode = Mode::from_raw_mode(0o755);
    let directory = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let root = rustix::fs::open(root, directory, Mode::empty())?;
    let new_file = OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let marker = rustix::fs::openat(&root, ".dockerenv", new_file, mode);
    // The modes must not depend on the daemon's umask.
    is_new(marker.and_then(|file| rustix::fs::fchmod(file, mode)))?;
    let is_etc_new = is_new(rustix::fs::mkdirat(&root, "etc", mode))?;
    let etc = rustix::fs::openat(&root, "etc", directory, Mode::empty())?;
    if is_etc_new {
        rustix::fs::fchmod(&etc, mode)?;
    }
    is_new(rustix::fs::symlinkat("/proc/mounts", &etc, "mtab")).map(drop)
}

#[cfg(test)]
mod tests {
    #[test]
    fn follows_no_link_of_the_image() {
        let [root, node] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        for (name, target) in [("etc", ""), (".dockerenv", "file")] {
            std::os::unix::fs::symlink(node.path().join(target), root.path().join(name)).unwrap();
        }
        super::add(root.path());
        assert_eq!(std::fs::read_dir(node.path()).unwrap().count(), 0);
    }
}
