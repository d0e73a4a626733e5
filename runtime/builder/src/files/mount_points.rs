//! Empty files and directories that a container runtime has created as mount points.
//!
//! Invariant: no link is followed: the process could have put one in their way.

use std::io;
use std::path::Path;
use wsw_archive::Root;

fn open(directory: &Path) -> io::Result<Root> {
    Root::open(directory).map(Root::without_symlinks)
}

/// Removes the mount points of a process from the files that it has written, and their new parents.
/// What the layers below have, or what is not empty, stays. Blocking.
pub fn remove_mount_points(written: &Path, below: &[impl AsRef<Path>], targets: &[String]) {
    for target in targets {
        let cleaned = wsw_archive::path::clean(&format!("/{target}"));
        let mut path = cleaned.trim_start_matches('/');
        while !path.is_empty() {
            let mut layers = below.iter().flat_map(|layer| open(layer.as_ref()));
            let is_older = layers.any(|layer| layer.find_link(path).is_ok());
            if is_older || remove_empty(written, path).is_err() {
                break;
            }
            path = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        }
    }
}

fn remove_empty(written: &Path, path: &str) -> io::Result<()> {
    let root = open(written)?;
    let (node, child) = (root.find_link(path)?, root.child(path.as_bytes())?);
    if node.is_directory() {
        return Ok(child.remove_directory()?);
    }
    if node.status.st_size > 0 {
        return Err(io::Error::other("it is not empty"));
    }
    Ok(child.remove_file()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn removes_only_new_and_empty_mount_points() {
        let dir = tempfile::tempdir().unwrap();
        let (written, below) = (dir.path().join("written"), dir.path().join("below"));
        for directory in [
            "written/a/b/c",
            "written/kept/x",
            "written/old",
            "below/old",
            "outside/x",
        ] {
            fs::create_dir_all(dir.path().join(directory)).unwrap();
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
