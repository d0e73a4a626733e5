//! crun on a host where both versions of cgroups have controllers, which it refuses.
//!
//! Owns: the script that stands for crun there, and the mount namespace in which that creates a container.
//! Invariant: the namespace differs from the daemon's only by the mount of version 2. All other mounts keep
//! their propagation.

use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_change, unmount};
use rustix::thread::UnshareFlags;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use wsw_archive::{AtomicFile, Durability, files};

const CGROUPS: &str = "/sys/fs/cgroup";
const VERSION_2: &str = "/sys/fs/cgroup/unified";
/// A script, because shims call it for as long as their containers run, whatever replaces wsw's binary.
const WRAPPER: &str = include_str!("crun.sh");
/// Link in a bundle, which the script reads.
const LINK: &str = "mount-namespace";

fn is_hybrid() -> bool {
    let controllers = fs::read_to_string(Path::new(VERSION_2).join("cgroup.controllers"));
    controllers.is_ok_and(|names| !names.trim().is_empty())
}

/// Writes the program that stands for crun on such a host; none on other hosts. It is in the data root,
/// because `/run` is often mounted with `noexec`.
pub(crate) fn crun_wrapper(data_root: &Path) -> Option<PathBuf> {
    let path = is_hybrid().then(|| data_root.join("crun"))?;
    if fs::read_to_string(&path).is_ok_and(|text| text == WRAPPER) {
        return Some(path);
    }
    AtomicFile::create(data_root.join("crun.new"), 0o700)
        .and_then(|file| file.write_to(&path, WRAPPER.as_bytes(), Durability::None))
        .inspect_err(|error| tracing::warn!(%error, "cannot write the wrapper of crun"))
        .ok()?;
    Some(path)
}

/// Awaits `create`, which makes `program` create the container of a bundle whose mounts are complete.
pub(crate) async fn creating<T>(
    program: &Path,
    bundle: &Path,
    create: impl Future<Output = T>,
) -> io::Result<T> {
    if !program.ends_with("crun") || !is_hybrid() {
        return Ok(create.await);
    }
    let (send, made) = tokio::sync::oneshot::channel();
    // The thread exits in the namespace.
    std::thread::Builder::new().spawn(move || send.send(hide_version_2()))?;
    let namespace = made.await.map_err(io::Error::other)??;
    let descriptor = fs::canonicalize("/proc/self/fd")?.join(namespace.as_raw_fd().to_string());
    let link = bundle.join(LINK);
    files::remove(&link)?;
    std::os::unix::fs::symlink(descriptor, &link)?;
    let created = create.await;
    // One that stays is replaced before the next container.
    let _ = files::remove(&link);
    // The kernel waits for a grace period when a namespace ends.
    tokio::task::spawn_blocking(move || drop(namespace));
    Ok(created)
}

/// Moves this thread into a new mount namespace, and opens that.
#[allow(unsafe_code)]
fn hide_version_2() -> io::Result<File> {
    // SAFETY: only the mounts and directories of this one thread change; descriptors stay shared.
    unsafe { rustix::thread::unshare_unsafe(UnshareFlags::NEWNS) }?;
    mount_change(CGROUPS, MountPropagationFlags::PRIVATE)?;
    unmount(VERSION_2, UnmountFlags::DETACH)?;
    File::open("/proc/thread-self/ns/mnt")
}
