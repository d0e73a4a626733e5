//! MessagePack encodings of log entries and snapshots.
//!
//! ```text
//! struct { a: 7, b: (left out), c: 9 }     positional: cannot be written     numbered: {0: 7, 2: 9}
//! ```
//! Owns: writing, reading and measuring. The feature level chooses what is written
//! ([`Store::encoding`](crate::Store::encoding)); both encodings are always read.
//! Invariants: the number of a field is its position in the declaration, so fields are only ever
//! appended. An unknown field is an error: a manager that ignored it would apply another entry than
//! its peers.

mod numbered;
mod strict;
#[cfg(test)]
mod tests;

use numbered::Numbered;
use rmp_serde::{decode, encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};
use strict::Strict;

/// Encoding of structs. All other values are the same in both.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Encoding {
    /// An array of the fields. Only the last one can be left out.
    Positional,
    /// A map from field numbers to values. A number takes one byte; names would double the size of
    /// a task.
    Numbered,
}

impl Encoding {
    /// Writes a value. Errors of the writer keep their kind, so that a full disk is recognized.
    pub fn write<T: Serialize + ?Sized>(self, out: &mut impl Write, value: &T) -> io::Result<()> {
        let written = match self {
            Self::Positional => encode::write(out, value),
            Self::Numbered => value.serialize(&mut Numbered::new(out)),
        };
        written.map_err(|error| match error {
            encode::Error::InvalidValueWrite(error) => error.into(),
            other => io::Error::new(io::ErrorKind::InvalidInput, other),
        })
    }
}

/// Decodes a value of either encoding.
pub fn from_slice<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, decode::Error> {
    T::deserialize(Strict::new(&mut decode::Deserializer::from_read_ref(bytes)))
}

/// Decodes a value of either encoding from a stream.
pub fn from_reader<T: DeserializeOwned>(reader: impl Read) -> Result<T, decode::Error> {
    T::deserialize(Strict::new(&mut decode::Deserializer::new(reader)))
}

/// Length in the larger of the two encodings, which limits specs and splits entries. A value that
/// cannot be encoded counts as infinitely large.
pub(crate) fn size<T: Serialize + ?Sized>(value: &T) -> usize {
    let mut count = Count(0);
    let written = Encoding::Numbered.write(&mut count, value);
    written.map_or(usize::MAX, |()| count.0)
}

/// Writer that only counts bytes.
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
