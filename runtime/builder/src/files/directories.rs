//! Directories that `COPY`, `ADD` and `WORKDIR` create on the way to their target.

use rustix::io::Errno;
use std::io;
use std::os::fd::OwnedFd;
use wsw_archive::{Metadata, Root, path};

/// Owner and mode of directories that are created on the way to a target.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct NewDirectories {
    /// None for root, with the group of a set-group-ID parent.
    pub owner: Option<(u32, u32)>,
    /// None for 0755.
    pub mode: Option<u32>,
}

impl NewDirectories {
    /// Opens a directory for writing in it. Missing ones are created, also behind symbolic links.
    pub(crate) fn create(self, tree: &Root, directory: &str) -> io::Result<OwnedFd> {
        let mut mode = self.mode.unwrap_or(0o755) & 0o777;
        if !rustix::process::geteuid().is_root() {
            // Only root can fill a directory without these.
            mode |= 0o700;
        }
        let directory = tree.resolve(directory)?;
        for prefix in path::prefixes(directory.as_bytes()) {
            if let Some(new) = tree.create_directory(prefix, 0o700)? {
                let inherited = rustix::fs::fstat(&new)?.st_mode & 0o2000;
                let metadata = Metadata {
                    owner: self.owner,
                    mode: Some(mode | inherited),
                    ignored_owner_errors: ignored_owner_errors(),
                    ..Metadata::default()
                };
                metadata.apply(new)?;
            }
        }
        Ok(tree.directory(directory)?)
    }
}

/// Ignores that a daemon without root may not set owners: it builds images for WebAssembly only,
/// whose files have no use for one.
pub(super) fn ignored_owner_errors() -> &'static [Errno] {
    if rustix::process::geteuid().is_root() {
        &[]
    } else {
        &[Errno::PERM]
    }
}
