//! Removing directories with all their content, but nothing that is mounted in them.

use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

const DIRECTORY: OFlags = OFlags::RDONLY
    .union(OFlags::DIRECTORY)
    .union(OFlags::NOFOLLOW)
    .union(OFlags::CLOEXEC);
/// Levels of one descent. Each one holds a descriptor and a stack frame.
const MAX_DEPTH: u32 = 48;

/// Removes a directory with its content. Fails if something is mounted in it: the files of another
/// directory that are visible there must not be deleted. Something that is missing, or that another
/// removal takes away at the same time, is no error.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    let directory = match rustix::fs::open(path, DIRECTORY, Mode::empty()) {
        Ok(directory) => directory,
        Err(Errno::NOENT) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    empty_directory(&directory)?;
    match fs::remove_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Removes the content of a directory, by the rules of [`remove_tree`]. Directories that are too deep for
/// one descent are moved up and removed by the next one.
pub(super) fn empty_directory(directory: &OwnedFd) -> io::Result<()> {
    while empty_level(directory, directory, MAX_DEPTH)? {}
    Ok(())
}

/// Returns true if something was moved up to `top`.
fn empty_level(top: &OwnedFd, directory: &OwnedFd, levels_left: u32) -> io::Result<bool> {
    let mut moved = false;
    for entry in rustix::fs::Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if matches!(name.to_bytes(), b"." | b"..") {
            continue;
        }
        match rustix::fs::unlinkat(directory, name, AtFlags::empty()) {
            Err(Errno::ISDIR | Errno::PERM) => {}
            Err(Errno::NOENT) => continue,
            other => {
                other?;
                continue;
            }
        }
        if levels_left == 0 {
            moved |=
                unless_gone(rustix::fs::renameat(directory, name, top, unique_name()))?.is_some();
            continue;
        }
        let resolve = ResolveFlags::NO_XDEV | ResolveFlags::NO_SYMLINKS;
        let inner = super::open_resolved(directory, name, DIRECTORY, resolve);
        let inner = unless_gone(inner).map_err(|error| match error {
            Errno::XDEV => io::Error::new(
                io::ErrorKind::ResourceBusy,
                format!("{} is still mounted", name.to_string_lossy()),
            ),
            other => other.into(),
        })?;
        if let Some(inner) = inner {
            moved |= empty_level(top, &inner, levels_left - 1)?;
            unless_gone(rustix::fs::unlinkat(directory, name, AtFlags::REMOVEDIR))?;
        }
    }
    Ok(moved)
}

/// Returns `None` if the entry does not exist any more.
fn unless_gone<T>(result: rustix::io::Result<T>) -> rustix::io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(Errno::NOENT) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Name that no other removal on this machine uses.
fn unique_name() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    format!(".removed-{}-{number}", std::process::id())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_links_but_not_their_targets() {
        let dir = tempfile::tempdir().unwrap();
        let (tree, other) = (dir.path().join("t"), dir.path().join("other"));
        fs::create_dir_all(tree.join("a/b")).unwrap();
        fs::create_dir(&other).unwrap();
        fs::write(other.join("kept"), b"x").unwrap();
        fs::write(tree.join("a/b/f"), b"x").unwrap();
        std::os::unix::fs::symlink(&other, tree.join("a/link")).unwrap();
        remove_tree(&tree).unwrap();
        assert!(!tree.exists() && other.join("kept").exists());
        remove_tree(&tree).unwrap();
    }

    #[test]
    fn concurrent_removals_of_a_tree_do_not_interfere() {
        let dir = tempfile::tempdir().unwrap();
        for round in 0..20 {
            let tree = dir.path().join(round.to_string());
            for directory in 0..50 {
                fs::create_dir_all(tree.join(format!("{directory}/a/b"))).unwrap();
                fs::write(tree.join(format!("{directory}/a/f")), b"x").unwrap();
            }
            std::thread::scope(|threads| {
                let removals = [0; 3].map(|_| threads.spawn(|| remove_tree(&tree)));
                for removal in removals {
                    removal.join().unwrap().unwrap();
                }
            });
            assert!(!tree.exists());
        }
    }

    #[test]
    fn removes_trees_deeper_than_one_descent() {
        let dir = tempfile::tempdir().unwrap();
        let tree = dir.path().join("t");
        fs::create_dir_all(tree.join("d/".repeat(3 * MAX_DEPTH as usize))).unwrap();
        remove_tree(&tree).unwrap();
        assert!(!tree.exists());
    }

    #[test]
    fn refuses_to_remove_mounted_directories() {
        wsw_test_support::require!(wsw_test_support::prerequisites::Prerequisite::Root);
        let dir = tempfile::tempdir().unwrap();
        let (tree, other) = (dir.path().join("t"), dir.path().join("other"));
        fs::create_dir_all(tree.join("m/0")).unwrap();
        fs::create_dir(&other).unwrap();
        fs::write(other.join("kept"), b"x").unwrap();
        rustix::mount::mount_bind(&other, tree.join("m/0")).unwrap();
        let error = remove_tree(&tree).unwrap_err();
        rustix::mount::unmount(tree.join("m/0"), rustix::mount::UnmountFlags::DETACH).unwrap();
        assert!(error.to_string().contains("0 is still mounted"), "{error}");
        assert!(other.join("kept").exists());
        remove_tree(&tree).unwrap();
    }
}
