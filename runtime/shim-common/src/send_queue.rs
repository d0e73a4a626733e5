//! Bytes of a TCP connection that its peer has not acknowledged.

#![allow(unsafe_code)]

use rustix::ioctl::{Getter, Opcode, ioctl};
use std::ffi::c_int;
use std::io;
use std::os::fd::AsFd;

/// The same number on all architectures that wsw runs on.
const SIOCOUTQ: Opcode = 0x5411;

/// True when the peer's kernel has everything that was written.
pub fn is_empty(socket: impl AsFd) -> io::Result<bool> {
    // SAFETY: on a socket this request writes one `int`, and nothing else.
    let bytes = unsafe { ioctl(socket, Getter::<SIOCOUTQ, c_int>::new()) }?;
    Ok(bytes == 0)
}
