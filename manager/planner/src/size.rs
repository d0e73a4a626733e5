//! Encoded size of a value in the log.
//!
//! Owns: the measurement that limits specs and splits entries. It counts bytes without storing
//! them.

use serde::Serialize;
use std::io::{self, Write};

struct Count(usize);

impl Write for Count {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Length in MessagePack with arrays for structs, the format of the log. A value that cannot be
/// encoded counts as infinitely large.
pub(crate) fn encoded<T: Serialize + ?Sized>(value: &T) -> usize {
    let mut count = Count(0);
    match rmp_serde::encode::write(&mut count, value) {
        Ok(()) => count.0,
        Err(_) => usize::MAX,
    }
}
