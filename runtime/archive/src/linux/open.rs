//! `openat2` with retries.
//!
//! The kernel refuses to resolve `..` below a directory while anything on the machine is renamed or
//! mounted, and expects the caller to try again.

use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use std::os::fd::{AsFd, OwnedFd};

/// Attempts to open a path, some milliseconds in all. Without a limit, a process that renames files
/// all the time could block the caller forever.
const MAX_ATTEMPTS: usize = 4_096;

/// Opens an existing path relative to `directory`, within the restrictions of `resolve`.
pub fn open_resolved(
    directory: impl AsFd,
    path: impl rustix::path::Arg,
    flags: OFlags,
    resolve: ResolveFlags,
) -> Result<OwnedFd, Errno> {
    path.into_with_c_str(|path| {
        for _ in 0..MAX_ATTEMPTS {
            match rustix::fs::openat2(&directory, path, flags, Mode::empty(), resolve) {
                Err(Errno::AGAIN | Errno::INTR) => {}
                other => return other,
            }
        }
        Err(Errno::AGAIN)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn opens_parents_while_files_are_renamed() {
        let dir = tempfile::tempdir().unwrap();
        let [one, other] = ["one", "other"].map(|name| dir.path().join(name));
        fs::create_dir(dir.path().join("in")).unwrap();
        fs::write(&one, "").unwrap();
        let root = fs::File::open(dir.path()).unwrap();
        let renamer = std::thread::spawn(move || {
            for _ in 0..2_000 {
                fs::rename(&one, &other).unwrap();
                fs::rename(&other, &one).unwrap();
            }
        });
        while !renamer.is_finished() {
            open_resolved(&root, "in/../in/..", OFlags::PATH, ResolveFlags::IN_ROOT).unwrap();
        }
        renamer.join().unwrap();
    }
}
