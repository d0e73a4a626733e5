//! Results of a build.

use crate::{cache, host};
use std::os::fd::OwnedFd;

/// Image that a build made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuiltImage {
    /// Digest of its manifest, which is its id.
    pub image: String,
    pub config: String,
    pub names: Vec<String>,
}

/// Files of a finished build that is not stored as an image. They are mounted as long as this exists.
pub struct BuiltFiles {
    /// Directory with all files.
    pub root: OwnedFd,
    /// Undoes the mount.
    pub(crate) _mounted: Box<dyn host::WrittenFiles>,
    /// Keeps the layers. Dropped after the mount.
    pub(crate) _uses: cache::Uses,
}
