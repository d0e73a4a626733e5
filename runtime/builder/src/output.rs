//! The result of a build that makes no image.

use crate::{cache, host};
use std::os::fd::OwnedFd;

/// Files of a finished build that is not stored as an image. They are mounted as long as this exists.
pub struct BuiltFiles {
    /// Directory with all files.
    pub root: OwnedFd,
    /// Undoes the mount.
    pub(crate) _mounted: Box<dyn host::WrittenFiles>,
    /// Keeps the layers. Dropped after the mount.
    pub(crate) _uses: cache::Uses,
}
