//! Small file system for tests of full disks. Requires root.

use super::leftovers::unmount_below;
use std::io::Write;
use std::path::{Path, PathBuf};

/// Large enough for a node with a guest or two, and small enough to be filled quickly.
const SIZE: &str = "size=48m";

/// tmpfs that is unmounted on drop.
pub struct SmallDisk {
    directory: tempfile::TempDir,
}

impl SmallDisk {
    /// Mounts the file system.
    pub fn mount() -> Self {
        let directory = tempfile::Builder::new()
            .prefix("w")
            .tempdir()
            .expect("there is a temporary directory");
        let options = std::ffi::CString::new(SIZE).expect("no zero byte in it");
        let flags = rustix::mount::MountFlags::empty();
        rustix::mount::mount(
            "tmpfs",
            directory.path(),
            "tmpfs",
            flags,
            Some(options.as_c_str()),
        )
        .expect("root can mount a tmpfs");
        Self { directory }
    }

    /// Mount point.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Fills the remaining space with a file. Removing it frees the space.
    pub fn fill(&self) -> PathBuf {
        let path = self.directory.path().join("filler");
        let mut file = std::fs::File::create(&path).expect("the directory is writable");
        // Large blocks first, then down to the last byte.
        for size in [1 << 20, 4096, 1] {
            let piece = vec![0x55; size];
            while file.write_all(&piece).is_ok() {}
        }
        path
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        unmount_below(self.directory.path());
    }
}
