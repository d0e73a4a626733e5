//! One tree whose paths the kernel resolves: `openat2` with `RESOLVE_IN_ROOT`, so that no link leads
//! out of it, however it is moved at the same time.
//!
//! Owns: opening paths, their status, and which file systems are excluded.
//! Invariant: an unknown path is first opened as a handle (`O_PATH`), which opens no device and
//! waits for no pipe.
//! Never: reads or writes a file.

use crate::error::CopyError;
use crate::path;
use rustix::fs::{FileType, OFlags, ResolveFlags, Stat};
use rustix::io::Errno;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use wsw_api::Time;
use wsw_api::files::PathStat;

/// Flags for a handle on a path of any kind. Links are not followed.
pub(super) const HANDLE: OFlags = OFlags::PATH.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);
pub(super) const FOLDER: OFlags = OFlags::RDONLY
    .union(OFlags::DIRECTORY)
    .union(OFlags::CLOEXEC);
/// Links in one path, as with Docker.
const MAX_LINKS: usize = 255;
/// File systems that show the kernel's state. They are neither read nor written, wherever they are
/// mounted: a read may never end, and a write may change the whole machine.
const PSEUDO_FILE_SYSTEMS: [u32; 18] = [
    0x0000_9fa0, // proc
    0x6265_6572, // sysfs
    0x0027_e0eb, // cgroup
    0x6367_7270, // cgroup2
    0x0000_1cd1, // devpts
    0x1980_0202, // mqueue
    0x6462_6720, // debugfs
    0x7472_6163, // tracefs
    0x7363_6673, // securityfs
    0xcafe_4a11, // bpf
    0x6265_6570, // configfs
    0xde5e_81e4, // efivarfs
    0x6165_676c, // pstore
    0x4249_4e4d, // binfmt_misc
    0xf97c_ff8c, // selinuxfs
    0x6e73_6673, // nsfs
    0x0bad_1dea, // futexfs
    0x5049_5045, // pipefs
];

/// A tree of files, held by a descriptor of its top folder.
#[derive(Debug)]
pub struct Root {
    fd: OwnedFd,
    excludes_pseudo_file_systems: bool,
}

impl Root {
    /// A tree that another user controls, such as the root of a container. Pseudo file systems are
    /// excluded.
    pub fn untrusted(fd: OwnedFd) -> Self {
        Self {
            fd,
            excludes_pseudo_file_systems: true,
        }
    }

    /// A tree of the calling user, who has no more than their own rights in it.
    pub(crate) fn of_caller(fd: OwnedFd) -> Self {
        Self {
            fd,
            excludes_pseudo_file_systems: false,
        }
    }

    /// Opens a path below the root.
    pub(super) fn open(&self, path: &str, flags: OFlags) -> Result<OwnedFd, Errno> {
        self.open_with(path, flags, ResolveFlags::empty())
    }

    fn open_with(&self, path: &str, flags: OFlags, more: ResolveFlags) -> Result<OwnedFd, Errno> {
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS | more;
        let path = if path.is_empty() { "." } else { path };
        super::open_resolved(&self.fd, path, flags, resolve)
    }

    /// Opens a folder and follows links. Folders of an excluded file system are refused.
    pub(super) fn folder(&self, path: &str) -> Result<OwnedFd, Errno> {
        let folder = self.open(path, FOLDER)?;
        if self.is_excluded(folder.as_fd())? {
            Err(Errno::ACCESS)
        } else {
            Ok(folder)
        }
    }

    pub(super) fn is_excluded(&self, fd: BorrowedFd<'_>) -> Result<bool, Errno> {
        if !self.excludes_pseudo_file_systems {
            return Ok(false);
        }
        let file_system = rustix::fs::fstatfs(fd)?.f_type as u32;
        Ok(PSEUDO_FILE_SYSTEMS.contains(&file_system))
    }

    /// True if a path is on the root's own file system and not on one mounted in it.
    pub(super) fn is_on_root_file_system(&self, path: &str) -> bool {
        self.open_with(path, HANDLE, ResolveFlags::NO_XDEV).is_ok()
    }

    /// Device and inode of `/dev` if it is a mount: the device files that the runtime puts there do
    /// not belong to the tree.
    pub(super) fn device_folder(&self) -> Option<(u64, u64)> {
        if !self.excludes_pseudo_file_systems || self.is_on_root_file_system("dev") {
            return None;
        }
        let status = rustix::fs::fstat(self.open("dev", HANDLE).ok()?).ok()?;
        Some((status.st_dev, status.st_ino))
    }

    /// Returns the status of a path (in the form of [`path::absolute`]) and a handle on it.
    pub fn stat(&self, path: &str) -> Result<(OwnedFd, PathStat), CopyError> {
        let failed = |error: Errno| CopyError::from_io("lstat", path, error);
        let flags = if path::names_folder(path) {
            OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC
        } else {
            HANDLE
        };
        let fd = self.open(path, flags).map_err(failed)?;
        if self.is_excluded(fd.as_fd()).map_err(failed)? {
            return Err(CopyError::NotFound);
        }
        let status = rustix::fs::fstat(&fd).map_err(failed)?;
        let link_target = if file_type(&status) == FileType::Symlink {
            self.link_target(path).map_err(failed)?
        } else {
            String::new()
        };
        let seconds = u64::try_from(status.st_mtime).unwrap_or_default();
        let nanoseconds = seconds
            .saturating_mul(wsw_api::time::SECOND)
            .saturating_add(status.st_mtime_nsec as u64);
        let stat = PathStat {
            name: path::base(path).to_owned(),
            size: u64::try_from(status.st_size).unwrap_or_default(),
            mode: status.st_mode,
            modified: Time(nanoseconds),
            link_target,
        };
        Ok((fd, stat))
    }

    /// Resolves a link to a path of the tree, as far as its parts exist. The result is only shown to
    /// clients; nothing is opened by it.
    fn link_target(&self, path: &str) -> Result<String, Errno> {
        let parts = path.split('/').rev().filter(|part| !part.is_empty());
        let mut parts_left: Vec<String> = parts.map(str::to_owned).collect();
        let (mut resolved, mut links) = (String::new(), 0);
        while let Some(part) = parts_left.pop() {
            match part.as_str() {
                "" | "." => continue,
                ".." => {
                    resolved.truncate(resolved.rfind('/').unwrap_or_default());
                    continue;
                }
                _ => {}
            }
            let next = format!("{resolved}/{part}");
            let target = self
                .open(&next, HANDLE)
                .and_then(|fd| rustix::fs::readlinkat(&fd, "", Vec::new()));
            let Ok(target) = target else {
                // Not a link, or missing.
                resolved = next;
                continue;
            };
            links += 1;
            if links > MAX_LINKS {
                return Err(Errno::LOOP);
            }
            let target = String::from_utf8_lossy(target.as_bytes()).into_owned();
            if target.starts_with('/') {
                resolved.clear();
            }
            parts_left.extend(target.split('/').rev().map(str::to_owned));
        }
        Ok(if resolved.is_empty() {
            "/".into()
        } else {
            resolved
        })
    }
}

pub(super) fn file_type(status: &Stat) -> FileType {
    FileType::from_raw_mode(status.st_mode)
}

/// Path that opens exactly the file behind a descriptor.
pub(super) fn proc_path(fd: BorrowedFd<'_>) -> String {
    format!("/proc/self/fd/{}", fd.as_raw_fd())
}
