//! Limits a thread to a [`View`] on a kernel without Landlock: by a mount namespace whose root has nothing
//! but the view's paths, and by a network namespace without interfaces if it may open no ports.
//!
//! Invariants: the old root is unmounted, so no path leads to it. Nothing that is mounted here shows
//! outside. What is mounted later below a listed directory shows here if that is on a shared mount.
//! A caller without `CAP_SYS_ADMIN` needs a user namespace, and so a process with one thread.

use super::view::{Ports, View};
use rustix::fs::{Mode, OFlags, StatVfsMountFlags};
use rustix::mount::{self, MountFlags, MountPropagationFlags, UnmountFlags};
use rustix::thread::{CapabilitySet, UnshareFlags};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

/// Directory that every machine has. The new root is built on top of it.
const STAGE: &str = "/dev";
const SAFE: MountFlags = MountFlags::NOSUID.union(MountFlags::NODEV);

/// Moves the calling thread into the new root. It keeps its capabilities, which the caller must drop.
pub(super) fn enter(view: &View) -> io::Result<()> {
    let working_directory = std::env::current_dir()?;
    let (mut mounts, mut links) = (BTreeMap::new(), Vec::new());
    for (path, what) in &view.paths {
        let real = path.canonicalize()?;
        *mounts.entry(real.clone()).or_insert(false) |= what.writes();
        if path.is_absolute() && *path != real {
            links.push((path, real));
        }
    }

    leave_namespaces(view.ports)?;
    mount::mount_change(
        "/",
        MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC,
    )?;

    // Everybody may pass the directories of the new root.
    let umask = rustix::process::umask(Mode::WGRP | Mode::WOTH);
    let built = build(&outermost(&mounts)).and_then(|()| {
        // Only now an absolute link cannot lead to the node's own files.
        for (path, real) in links.iter().filter(|(path, _)| !path.exists()) {
            fs::create_dir_all(path.parent().unwrap_or(path))?;
            std::os::unix::fs::symlink(real, path)?;
        }
        Ok(())
    });
    rustix::process::umask(umask);
    built?;

    mount::mount_remount("/", MountFlags::BIND | MountFlags::RDONLY | SAFE, "")?;
    if working_directory.exists() {
        std::env::set_current_dir(working_directory)?;
    }
    Ok(())
}

/// Leaves out the paths that the directory above them shows in the same way. True stands for writable.
fn outermost(mounts: &BTreeMap<PathBuf, bool>) -> Vec<(&Path, bool)> {
    let is_shown = |path: &Path, writes: bool| {
        let above = path.ancestors().skip(1).find_map(|it| mounts.get(it));
        above.is_some_and(|above| *above || !writes)
    };
    let all = mounts.iter().map(|(path, writes)| (&**path, *writes));
    all.filter(|(path, writes)| !is_shown(path, *writes))
        .collect()
}

#[allow(
    unsafe_code,
    reason = "rustix marks unshare as unsafe for the sake of shared descriptors"
)]
fn leave_namespaces(ports: Ports) -> io::Result<()> {
    let mut rights = rustix::thread::capabilities(None)?;
    rights.effective = rights.permitted;
    rustix::thread::set_capabilities(None, rights)?;
    let is_privileged = rights.effective.contains(CapabilitySet::SYS_ADMIN);
    let (uid, gid) = (rustix::process::geteuid(), rustix::process::getegid());

    let mut flags = UnshareFlags::NEWNS | UnshareFlags::NEWIPC;
    flags.set(
        UnshareFlags::NEWNET,
        matches!(ports, Ports::None | Ports::NoTcp),
    );
    flags.set(UnshareFlags::NEWUSER, !is_privileged);
    // SAFETY: descriptors stay shared as they are.
    unsafe { rustix::thread::unshare_unsafe(flags) }?;

    if !is_privileged {
        let same = |id: u32| format!("{id} {id} 1");
        fs::write("/proc/self/setgroups", "deny")?;
        fs::write("/proc/self/uid_map", same(uid.as_raw()))?;
        fs::write("/proc/self/gid_map", same(gid.as_raw()))?;
    }
    Ok(())
}

/// Replaces the root by one with these paths, of which the outer ones come first.
fn build(mounts: &[(&Path, bool)]) -> io::Result<()> {
    // The stage may hide them.
    let open = |(path, _): &(&Path, bool)| {
        rustix::fs::open(*path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
    };
    let sources: Vec<OwnedFd> = mounts.iter().map(open).collect::<Result<_, _>>()?;
    mount::mount("tmpfs", STAGE, "tmpfs", SAFE, c"mode=755")?;

    for ((path, writes), source) in mounts.iter().zip(&sources) {
        let source = PathBuf::from(format!("/proc/thread-self/fd/{}", source.as_raw_fd()));
        let target = Path::new(STAGE).join(path.strip_prefix("/").unwrap_or(path));
        if source.is_dir() {
            fs::create_dir_all(&target)?;
        } else {
            fs::create_dir_all(target.parent().unwrap_or(&target))?;
            File::create_new(&target)?;
        }
        mount::mount_bind_recursive(&source, &target)?;

        // A user namespace may not lift a restriction of the original.
        let original = rustix::fs::statvfs(&target)?.f_flag;
        let mut flags = MountFlags::BIND | SAFE;
        flags.set(
            MountFlags::NOEXEC,
            original.contains(StatVfsMountFlags::NOEXEC),
        );
        flags.set(
            MountFlags::RDONLY,
            !writes || original.contains(StatVfsMountFlags::RDONLY),
        );
        mount::mount_remount(&target, flags, "")?;
    }

    // This stacks the old root on top of the new one.
    std::env::set_current_dir(STAGE)?;
    rustix::process::pivot_root(".", ".")?;
    mount::unmount(".", UnmountFlags::DETACH)?;
    std::env::set_current_dir("/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::confine::Use;
    use std::io::ErrorKind::{NotFound, ReadOnlyFilesystem};
    use std::net::{TcpListener, TcpStream};
    use wsw_test_support::prerequisites::Prerequisite::Root;
    use wsw_test_support::require;

    #[test]
    fn a_thread_sees_its_view_and_nothing_else() {
        require!(Root);
        let top = tempfile::tempdir().unwrap();
        let at = |name: &str| top.path().join(name);
        for name in ["read", "write", "other"] {
            fs::create_dir(at(name)).unwrap();
            fs::write(at(name).join("file"), name).unwrap();
        }
        std::os::unix::fs::symlink(at("read"), at("link")).unwrap();
        std::os::unix::fs::symlink(at("other"), at("read/out")).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();

        let mut view = View::default();
        view.allow(at("link"), Use::Read);
        view.allow(at("write"), Use::Files);
        let confined = || {
            enter(&view).unwrap();
            crate::confine::drop_capabilities().unwrap();

            assert_eq!(fs::read(at("link/file")).unwrap(), b"read");
            fs::write(at("write/new"), "text").unwrap();
            for path in [at("read/new"), at("new")] {
                assert_eq!(fs::write(path, "").unwrap_err().kind(), ReadOnlyFilesystem);
            }
            for path in [
                at("other/file"),
                at("read/out/file"),
                "/../etc/passwd".into(),
            ] {
                assert_eq!(fs::read(path).unwrap_err().kind(), NotFound);
            }
            assert!(TcpStream::connect(listener.local_addr().unwrap()).is_err());
        };
        std::thread::scope(|scope| drop(scope.spawn(confined)));

        assert!(at("write/new").exists() && at("other/file").exists());
    }
}
