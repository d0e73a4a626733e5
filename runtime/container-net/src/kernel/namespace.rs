//! Network namespaces. Named ones are files on which the kernel's namespace is mounted.
//!
//! Owns: making, entering and removing them. A thread of its own moves into the namespace and exits
//! there, so no other thread ever changes its network.

use crate::kernel::netlink::Socket;
use parking_lot::Mutex;
use rustix::mount::{UnmountFlags, unmount};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::path::{Path, PathBuf};
use wsw_archive::files;

/// Stack of the threads: they start programs and hold one netlink answer on the heap.
const STACK: usize = 256 << 10;
/// Type of the file system of namespaces (`NSFS_MAGIC`).
const NSFS: u64 = 0x6e73_6673;

/// Namespace that lasts as long as this value, and the sockets in it.
pub(crate) struct Unnamed(File);

impl Unnamed {
    pub fn new() -> io::Result<Self> {
        in_thread(|| {
            leave_network()?;
            File::open("/proc/thread-self/ns/net").map(Self)
        })
    }

    /// Stands for a name, in this process.
    pub fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }

    /// See [`enter`].
    pub fn enter<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        enter(&self.path(), work)
    }
}

impl AsFd for Unnamed {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Creates a named namespace and opens a socket in it.
pub(crate) fn make(path: &Path) -> io::Result<Socket> {
    remove(path)?;
    File::create_new(path)?;
    let name = path.to_owned();
    in_thread(move || {
        leave_network()?;
        rustix::mount::mount_bind("/proc/thread-self/ns/net", &name)?;
        Socket::open()
    })
}

/// Creates a named namespace unless it exists, also with concurrent callers.
pub(crate) fn ensure(path: &Path) -> io::Result<()> {
    static CREATING: Mutex<()> = Mutex::new(());
    let _creating = CREATING.lock();
    if exists(path) {
        Ok(())
    } else {
        make(path).map(drop)
    }
}

/// Returns true if a namespace is mounted on the file.
pub fn exists(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|status| status.f_type as u64 == NSFS)
}

/// Runs `work` in a namespace, on a thread of its own. Sockets that it opens, `/proc/sys/net` and
/// programs that it starts belong to the namespace.
pub fn enter<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let namespace = File::open(path)?;
    in_thread(move || {
        let kind = rustix::thread::LinkNameSpaceType::Network;
        rustix::thread::move_into_link_name_space(namespace.as_fd(), Some(kind))?;
        work()
    })
}

/// Removes a namespace's name. The kernel frees the namespace with its last process and socket.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    // If a mount stays, removing the file fails.
    while unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW).is_ok() {}
    files::remove(path)
}

fn in_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let thread = std::thread::Builder::new()
        .name("netns".into())
        .stack_size(STACK)
        .spawn(work)?;
    thread
        .join()
        .map_err(|_| io::Error::other("the thread in a network namespace ended"))?
}

#[allow(
    unsafe_code,
    reason = "rustix marks unshare as unsafe for the sake of shared descriptors"
)]
fn leave_network() -> io::Result<()> {
    // SAFETY: only the network namespace of this one thread changes; descriptors stay shared as
    // they are.
    Ok(unsafe { rustix::thread::unshare_unsafe(rustix::thread::UnshareFlags::NEWNET) }?)
}
