//! Access to the kernel's networking: namespaces, netlink, `/proc/net`, `nft` and `iptables`.
//!
//! Never: chooses an address or a rule.

pub(crate) mod bpf;
pub(crate) mod connection;
pub(crate) mod conntrack;
pub(crate) mod namespace;
pub(crate) mod netlink;
pub(crate) mod program;
pub(crate) mod sockets;
pub(crate) mod tables;
pub(crate) mod traffic;

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::Path;

/// Sets a socket option that has no safe wrapper.
#[allow(unsafe_code, reason = "no safe wrapper exists for these options")]
pub(crate) fn socket_option<T>(
    socket: BorrowedFd<'_>,
    level: libc::c_int,
    option: libc::c_int,
    value: &T,
) -> io::Result<()> {
    let length = libc::socklen_t::try_from(size_of::<T>()).map_err(io::Error::other)?;
    // SAFETY: the kernel only reads `length` bytes, which `value` has.
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            level,
            option,
            std::ptr::from_ref(value).cast(),
            length,
        )
    };
    if result == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

/// Returns true if the kernel has IPv6, whether or not the node uses it.
pub(crate) fn has_ipv6() -> bool {
    Path::new("/proc/sys/net/ipv6").exists()
}

/// Name of a container's interface by its position: `eth0`, `eth1`, …
pub fn container_interface(position: usize) -> String {
    format!("eth{position}")
}
