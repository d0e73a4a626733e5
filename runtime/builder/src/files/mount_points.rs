//! Empty files and folders that a container runtime has created as places for mounts.
//!
//! Invariant: no link is followed: the process could have put one in their way.

use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use std::os::fd::OwnedFd;
use std::path::Path;

const HANDLE: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);

fn open(folder: &Path, path: &str) -> Result<OwnedFd, Errno> {
    let top = rustix::fs::open(folder, HANDLE | OFlags::DIRECTORY, Mode::empty())?;
    let path = if path.is_empty() { "." } else { path };
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    wsw_archive::open_resolved(&top, path, HANDLE | OFlags::NOFOLLOW, resolve)
}

/// Removes the mount points of a process from the files that it has written, and their new parents.
/// What the layers below have, or what is not empty, stays. Blocking.
pub fn remove_mount_points(written: &Path, below: &[impl AsRef<Path>], targets: &[String]) {
    for target in targets {
        let cleaned = wsw_archive::path::clean(&format!("/{target}"));
        let mut path = cleaned.trim_start_matches('/');
        while !path.is_empty() {
            let is_older = below.iter().any(|layer| open(layer.as_ref(), path).is_ok());
            if is_older || remove_empty(written, path).is_err() {
                break;
            }
            path = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        }
    }
}

fn remove_empty(written: &Path, path: &str) -> Result<(), Errno> {
    let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
    let status = rustix::fs::fstat(open(written, path)?)?;
    let parent = open(written, parent)?;
    if rustix::fs::FileType::from_raw_mode(status.st_mode).is_dir() {
        return rustix::fs::unlinkat(&parent, name, AtFlags::REMOVEDIR);
    }
    if status.st_size > 0 {
        return Err(Errno::NOTEMPTY);
    }
    rustix::fs::unlinkat(&parent, name, AtFlags::empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn removes_only_new_and_empty_places() {
        let dir = tempfile::tempdir().unwrap();
        let (written, below) = (dir.path().join("written"), dir.path().join("below"));
        for folder in [
            "written/a/b/c",
            "written/kept/x",
            "written/old",
            "below/old",
            "outside/x",
        ] {
            fs::create_dir_all(dir.path().join(folder)).unwrap();
        }
        fs::write(written.join("kept/file"), "x").unwrap();
        fs::write(written.join("empty"), "").unwrap();
        std::os::unix::fs::symlink("../outside", written.join("link")).unwrap();
        let targets = [
            "/a/b/c",
            "/kept/x",
            "/old",
            "/empty",
            "/link/x",
            "/nothing",
            "/kept/file",
        ];
        remove_mount_points(&written, &[below], &targets.map(str::to_owned));
        let left = |name: &str| written.join(name).exists();
        assert!(!left("a") && !left("kept/x") && !left("empty"));
        assert!(left("kept/file") && left("old") && dir.path().join("outside/x").exists());
    }
}
