//! Overlay networks of this node: the links of its containers, and everything that their packets
//! need.
//!
//! ```text
//! worker ── Overlay ──> router ──> table, changed keys
//!                         └─ sync ─┬─ rules, script, conntrack    kernel: VIPs, isolation
//!                                  ├─ links, streams              routes, connections to Wasm tasks
//!                                  ├─ datagrams                   UDP to services that sleep
//!                                  ├─ plain                       packets without encryption
//!                                  └─ shim_record                 the net shim; its descriptors are
//!                                                                 from carrier, names, bypass
//! containers ── links (namespace)
//! ```
//! Owns: the router namespace; sending all names to the net shim, also those in the node's own
//! networks (`local`), whose links are in `oci/network/local`.
//! Invariants: links, rules and names outlive the daemon; the kernel and the net shim follow the
//! table with whole rows, so they can be brought up to date at any time.
//! Never: changes routes or rules of the node's own network.

mod attachments;
mod bypass;
mod carrier;
mod changes;
pub(crate) mod conntrack;
mod datagrams;
mod drain;
#[cfg(test)]
mod fixture;
mod links;
mod local;
mod names;
pub(crate) mod namespace;
mod plain;
mod probe;
mod router;
mod rules;
mod script;
mod shim_record;
mod state;
mod streams;
mod sync;
#[cfg(test)]
mod tests;

pub(crate) use attachments::Attachments;
pub(crate) use drain::drain;
pub(crate) use local::{LocalContainer, LocalRows};
pub(crate) use probe::routes;
pub(crate) use router::Router;

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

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
