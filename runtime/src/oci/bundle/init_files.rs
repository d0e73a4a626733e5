//! Files that programs expect in each container: `/etc/mtab` and `/.dockerenv`.
//!
//! Invariants: files of the image stay as they are, and no symbolic link is followed. `diff`, `commit`
//! and builds leave the added files out (`images/written.rs`).

use rustix::io::Errno;
use std::io;
use std::path::Path;
use wsw_archive::{Child, Metadata, Root};

/// Adds the missing files to a mounted root. A container also runs without them. Blocking.
pub(crate) fn add(root: &Path) {
    if let Err(error) = try_add(root) {
        tracing::debug!(%error, root = %root.display(), "cannot add /etc/mtab and /.dockerenv");
    }
}

fn try_add(root: &Path) -> io::Result<()> {
    let root = Root::open(root)?;
    let public = Metadata {
        mode: Some(0o755),
        ..Metadata::default()
    };
    match Child::new(&root, b".dockerenv")?.create_file() {
        Err(Errno::EXIST) => {}
        marker => public.apply(marker?)?,
    }
    let (etc, is_new) = Child::new(&root, b"etc")?.open_or_create_directory()?;
    if is_new {
        public.apply(&etc)?;
    }
    match Child::new(etc, b"mtab")?.create_symlink(b"/proc/mounts", &Metadata::default()) {
        Err(error) if error.cause.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => Ok(created?),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn follows_no_link_of_the_image() {
        let [root, node] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        for (name, target) in [("etc", ""), (".dockerenv", "file")] {
            std::os::unix::fs::symlink(node.path().join(target), root.path().join(name)).unwrap();
        }
        super::add(root.path());
        assert_eq!(std::fs::read_dir(node.path()).unwrap().count(), 0);
    }
}
