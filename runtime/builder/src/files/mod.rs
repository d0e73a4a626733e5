//! Files on their way from a context, stage or archive into an image.
//!
//! ```text
//! directories    missing directories of a target                  select    names with wildcards → files
//! digest     files → part of a cache key                      copy      files → another tree
//! users      `--chown` → IDs                                  context   a received tar → directory
//! ```
//!
//! Invariants: no link leads out of a tree, neither while reading nor while writing; nothing is
//! opened but directories and regular files.
//! Everything here blocks.

pub mod context;
mod copy;
mod digest;
mod directories;
mod mode;
mod mount_points;
mod select;
mod size;
mod users;

pub(crate) use copy::{Ownership, Target, copy, duplicate};
pub(crate) use digest::Hasher;
pub(crate) use directories::NewDirectories;
pub(crate) use mode::Chmod;
pub use mount_points::remove_mount_points;
pub(crate) use select::{select, single};
pub use size::size;
pub(crate) use users::owner;

use std::io;
use wsw_archive::Decompressor;

/// Formats of contexts and of the archives that `ADD` unpacks.
pub(crate) const DECOMPRESSOR: Decompressor = Decompressor::All {
    xz_memory_kib: 256 << 10,
};

/// Adds the path to an error, in Go's form.
pub(crate) fn at(operation: &str, path: &str, error: impl Into<io::Error>) -> crate::Error {
    let reason = wsw_archive::go_error_text(&error.into());
    crate::Error::Failed(format!("{operation} {path}: {reason}"))
}
