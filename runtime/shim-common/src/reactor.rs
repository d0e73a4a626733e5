//! Registers descriptors with tokio's reactor.

#![allow(unsafe_code)]

use std::io;
use std::os::fd::OwnedFd;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Registers a descriptor and takes ownership of it.
pub fn register(fd: OwnedFd, interest: Interest) -> io::Result<AsyncFd<OwnedFd>> {
    // SAFETY: `OwnedFd` always returns the same descriptor and keeps it open until the `AsyncFd`,
    // which owns it, is dropped.
    Ok(unsafe { AsyncFd::register_with_interest(fd, interest) }?)
}
