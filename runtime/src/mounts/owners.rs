//! Ownership on id-mapped mounts: user namespaces that swap the service's user with the shims' own.
//!
//! Owns: the mappings, the short-lived process whose namespace carries one, and the created
//! namespaces. The kernel only accepts a mapping as a namespace; nothing runs in it.
//! Invariant: the mapping is one to one, so that different owners on disk stay different on the
//! mount.
//! mount.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use wsw_shim_common::users::User;

/// Maximum number of cached namespaces, one per user of a service; beyond it a namespace is created
/// for each mount.
const MAX_KEPT: usize = 64;
/// Highest valid id of the kernel.
const LAST_ID: u32 = u32::MAX - 1;

/// Namespaces by the user on disk.
#[derive(Default)]
pub(super) struct Owners {
    kept: Mutex<BTreeMap<(u32, u32), Arc<OwnedFd>>>,
}

impl Owners {
    /// Returns a namespace that shows files of `disk` as the shims', and stores new files of the
    /// shims as those of `disk`.
    pub(super) fn swapped(&self, disk: User, shim: User) -> io::Result<Arc<OwnedFd>> {
        let mut kept = self.kept.lock();
        if let Some(namespace) = kept.get(&(disk.uid, disk.gid)) {
            return Ok(namespace.clone());
        }
        let made = Arc::new(namespace(
            &swap(disk.uid, shim.uid),
            &swap(disk.gid, shim.gid),
        )?);
        if kept.len() < MAX_KEPT {
            kept.insert((disk.uid, disk.gid), made.clone());
        }
        Ok(made)
    }
}

/// Mapping in the kernel's format that swaps two ids and keeps all others. Each line is `first
/// second count`.
fn swap(a: u32, b: u32) -> String {
    let low = a.min(b);
    let high = a.max(b);
    if low == high {
        return format!("0 0 {LAST_ID}\n");
    }
    let ranges = [
        (0, 0, low),
        (low, high, 1),
        (low + 1, low + 1, high - low - 1),
        (high, low, 1),
        (high + 1, high + 1, LAST_ID - high - 1),
    ];
    ranges
        .iter()
        .filter(|(_, _, count)| *count > 0)
        .map(|(first, second, count)| format!("{first} {second} {count}\n"))
        .collect()
}

/// Creates a user namespace with these mappings.
#[allow(unsafe_code, reason = "fork, and what a fork of one thread may do")]
fn namespace(users: &str, groups: &str) -> io::Result<OwnedFd> {
    let (result_read, result) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC)?;
    let (hold_read, hold) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC)?;
    // SAFETY: the child only makes system calls before it exits, as required for a copy of one
    // thread of many.
    let pid = unsafe { libc::fork() };
    if pid < 0 {
        return Err(io::Error::last_os_error());
    }
    if pid == 0 {
        // SAFETY: system calls on numbers only; the descriptors are the child's own copies, and
        // `_exit` runs no destructors. Its copy of `hold` is closed, so that the child also exits
        // when the parent does.
        unsafe {
            libc::close(hold.as_raw_fd());
            let code = u8::from(libc::unshare(libc::CLONE_NEWUSER) != 0);
            let mut byte = [code];
            libc::write(result.as_raw_fd(), byte.as_ptr().cast(), 1);
            libc::read(hold_read.as_raw_fd(), byte.as_mut_ptr().cast(), 1);
            libc::_exit(0);
        }
    }
    drop(result);
    let made = fill(pid, File::from(result_read), users, groups);
    drop(hold);
    let mut status = 0;
    // SAFETY: waits for our own child, which exits because `hold` is closed.
    while unsafe { libc::waitpid(pid, &raw mut status, 0) } < 0
        && io::Error::last_os_error().kind() == io::ErrorKind::Interrupted
    {}
    made
}

fn fill(pid: libc::pid_t, mut result: File, users: &str, groups: &str) -> io::Result<OwnedFd> {
    let mut code = [1_u8];
    io::Read::read_exact(&mut result, &mut code)?;
    if code != [0] {
        return Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "user namespaces cannot be made here",
        ));
    }
    fs::write(format!("/proc/{pid}/uid_map"), users)?;
    fs::write(format!("/proc/{pid}/gid_map"), groups)?;
    File::open(format!("/proc/{pid}/ns/user")).map(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_test_support::prerequisites::Prerequisite;

    #[test]
    fn swaps_exactly_two_ids() {
        assert_eq!(
            swap(0, 64_000),
            "0 64000 1\n1 1 63999\n64000 0 1\n64001 64001 4294903293\n"
        );
        assert_eq!(
            swap(64_000, 1_000),
            "0 0 1000\n1000 64000 1\n1001 1001 62999\n64000 1000 1\n64001 64001 4294903293\n"
        );
        assert_eq!(swap(5, 5), "0 0 4294967294\n");
        assert_eq!(swap(0, 1), "0 1 1\n1 0 1\n2 2 4294967292\n");
    }

    #[test]
    fn caches_the_namespace_of_a_user() {
        wsw_test_support::require!(Prerequisite::Root);
        let owners = Owners::default();
        let disk = User { uid: 0, gid: 0 };
        let shim = User {
            uid: 64_000,
            gid: 64_001,
        };
        let first = owners.swapped(disk, shim).unwrap();
        assert!(Arc::ptr_eq(&first, &owners.swapped(disk, shim).unwrap()));
    }
}
