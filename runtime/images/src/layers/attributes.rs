//! Extended attributes of files in an overlay's writable directory.
//!
//! Invariant: files are read through handles, so no link is followed.

use std::os::fd::{AsFd, OwnedFd};
pub(super) use wsw_archive::kept_attributes as kept;
use wsw_archive::proc_path;

/// Linux's own attribute of executables, the only one outside of `user.` that a layer keeps.
pub(super) const CAPABILITY: &str = "security.capability";
/// Set by overlayfs on a renamed directory, whose content stays in the lower layers.
pub(super) const REDIRECT: &str = "trusted.overlay.redirect";
/// Set by overlayfs on a file of which only the metadata is in the writable directory.
pub(super) const METACOPY: &str = "trusted.overlay.metacopy";

/// True if the file behind a handle has an attribute.
pub(super) fn has(node: &OwnedFd, name: &str) -> bool {
    rustix::fs::getxattr_query(proc_path(node.as_fd()), name).is_ok()
}

/// Value of one attribute of a file in a directory; none if the file lacks it.
pub(super) fn value_in(directory: &OwnedFd, file: &[u8], name: &str) -> Option<Vec<u8>> {
    let path = [proc_path(directory.as_fd()).as_bytes(), b"/", file].concat();
    let mut value = vec![0; rustix::fs::lgetxattr_query(&path, name).ok()?];
    let length = rustix::fs::lgetxattr(&path, name, value.as_mut_slice()).ok()?;
    value.truncate(length);
    Some(value)
}
