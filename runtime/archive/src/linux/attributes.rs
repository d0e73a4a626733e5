//! Extended attributes that belong to a file, so that layers and copies keep them.

use super::node::proc_path;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

/// Linux's own attribute of executables, the only one outside of `user.` that is kept.
const CAPABILITY: &str = "security.capability";
/// Attributes of overlays that were mounted by users.
const OVERLAY_OF_USER: &str = "user.overlay.";
/// Total size of one file's attributes: they have to fit into an extension record of the archive.
const MAX_BYTES: usize = 192 << 10;

/// Reads the attributes of a file or directory that an image keeps, sorted by name.
pub fn kept_attributes(node: &OwnedFd) -> io::Result<Vec<(String, Vec<u8>)>> {
    attributes(node, is_kept)
}

/// Reads the attributes of a file or directory whose names pass a filter, sorted by name.
pub fn attributes(node: &OwnedFd, is_kept: fn(&str) -> bool) -> io::Result<Vec<(String, Vec<u8>)>> {
    let path = proc_path(node.as_fd());
    // The file system has no attributes.
    let Ok(size) = rustix::fs::listxattr_query(&*path) else {
        return Ok(Vec::new());
    };
    if size == 0 {
        return Ok(Vec::new());
    }
    let mut list = vec![0; size];
    let length = rustix::fs::listxattr(&*path, list.as_mut_slice())?;
    list.truncate(length);
    let mut names: Vec<&str> = list
        .split(|byte| *byte == 0)
        .filter_map(|name| std::str::from_utf8(name).ok())
        .filter(|name| !name.is_empty() && is_kept(name))
        .collect();
    names.sort_unstable();
    let mut attributes = Vec::new();
    let mut bytes = 0;
    for name in names {
        let mut value = vec![0; rustix::fs::getxattr_query(&*path, name)?];
        let length = rustix::fs::getxattr(&*path, name, value.as_mut_slice())?;
        value.truncate(length);
        bytes += name.len() + value.len();
        if bytes > MAX_BYTES {
            let limit = MAX_BYTES >> 10;
            let text = format!("its extended attributes are larger than {limit} KiB");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        attributes.push((name.to_owned(), value));
    }
    Ok(attributes)
}

fn is_kept(name: &str) -> bool {
    name == CAPABILITY || (name.starts_with("user.") && !name.starts_with(OVERLAY_OF_USER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_only_attributes_of_the_files() {
        let names = [
            "user.note",
            CAPABILITY,
            "user.overlay.opaque",
            "trusted.overlay.redirect",
            "security.selinux",
            "system.posix_acl_access",
        ];
        let kept: Vec<&str> = names.into_iter().filter(|name| is_kept(name)).collect();
        assert_eq!(kept, ["user.note", CAPABILITY]);
    }
}
