//! Makes relative paths of a guest start at its working directory.
//!
//! WASI's C library starts in `/` whatever the host says, and looks both `x` and `/x` up in the
//! directory that is named `/` or `.`. So the working directory can become `.` only where that hides
//! nothing: without a root, or with a read-only one whose entries are all directories, which the guest
//! then gets one by one.
//! Invariant: links are not followed out of a mount.

use crate::preopens::Directory;
use rustix::fs::{Mode, OFlags, ResolveFlags};
use std::{
    fs::{self, File},
    os::fd::{AsRawFd, OwnedFd},
    path::Path,
};
use wsw_api::mount::is_root;

/// Directories of a root that are passed one by one; each takes a descriptor. A Linux system has 20.
const MAX_TOP_LEVEL: usize = 64;
/// Attempts to open a path: the kernel gives up on `..` while anything is renamed or mounted.
const ATTEMPTS: usize = 1_000;

/// Adds the working directory to the directories, if it can be one. The sources of the new directories are
/// valid while the returned descriptors are open.
pub(super) fn enter(directories: &mut Vec<Directory>, cwd: &str) -> Option<Vec<OwnedFd>> {
    let mut held = Vec::new();
    let containing = directories.iter().filter_map(|directory| {
        Some((
            directory,
            Path::new(cwd).strip_prefix(&directory.target).ok()?,
        ))
    });
    let (mount, rest) = containing.min_by_key(|(_, rest)| rest.components().count())?;
    let current = below(mount, rest, ".".to_owned(), &mut held)?;
    let Some(at) = directories
        .iter()
        .position(|directory| is_root(&directory.target))
    else {
        directories.push(current);
        return Some(held);
    };
    let root = directories.get(at).filter(|root| root.read_only)?;
    let mut parts = vec![current];
    for entry in fs::read_dir(&root.source).ok()? {
        let name = entry.ok()?.file_name().into_string().ok()?;
        let target = format!("/{name}");
        if !directories
            .iter()
            .any(|directory| Path::new(&directory.target) == Path::new(&target))
        {
            parts.push(below(root, Path::new(&name), target, &mut held)?);
        }
        if parts.len() > MAX_TOP_LEVEL {
            return None;
        }
    }
    directories.splice(at..=at, parts);
    Some(held)
}

/// Opens a directory in a mount as a directory of its own.
fn below(
    mount: &Directory,
    path: &Path,
    target: String,
    held: &mut Vec<OwnedFd>,
) -> Option<Directory> {
    let (top, path) = (File::open(&mount.source).ok()?, Path::new(".").join(path));
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    let directory = (0..ATTEMPTS)
        .map(|_| rustix::fs::openat2(&top, &path, flags, Mode::empty(), resolve))
        .find(|opened| !matches!(opened, Err(rustix::io::Errno::AGAIN)))?
        .ok()?;
    let source = format!("/proc/self/fd/{}", directory.as_raw_fd()).into();
    held.push(directory);
    Some(Directory {
        source,
        target,
        read_only: mount.read_only,
    })
}
