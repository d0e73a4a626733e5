//! Files of Linux with all their properties, read through handles that follow no link.

use super::{BLOCK, Entry, Identity, Properties, Source};
use crate::{Metadata, Node};
use rustix::fs::{FileType, Mode, OFlags, SeekFrom, Timespec};
use rustix::io::Errno;
use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;
use std::path::Path;

/// File systems on which the first write to a clean page changes the ctime. On others each pass reads
/// all files.
const TRACK_WRITES: [u32; 3] = [
    0x0000_ef53, // ext4
    0x5846_5342, // XFS
    BTRFS,
];
const BTRFS: u32 = 0x9123_683e;
/// Inode of the empty directory that stands for a subvolume in a snapshot of Btrfs.
const OMITTED_SUBVOLUME: u64 = 2;

/// The label of SELinux belongs to the node.
pub(super) fn is_copied(attribute: &str) -> bool {
    attribute != "security.selinux"
}

impl Properties {
    pub(super) fn of(node: &Node) -> io::Result<Self> {
        let (status, kind) = (&node.status, node.kind());
        let has_attributes = matches!(kind, FileType::RegularFile | FileType::Directory);
        let device = status.st_rdev;
        Ok(Self {
            mode: status.st_mode,
            owner: (status.st_uid, status.st_gid),
            modified: (status.st_mtime as _, status.st_mtime_nsec as _),
            size: if kind == FileType::RegularFile {
                status.st_size as _
            } else {
                0
            },
            device: (rustix::fs::major(device), rustix::fs::minor(device)),
            link_target: (kind == FileType::Symlink)
                .then(|| node.link_target())
                .transpose()?,
            attributes: if has_attributes {
                crate::attributes(&node.fd, is_copied)?
            } else {
                Vec::new()
            },
        })
    }

    pub(super) fn metadata(&self) -> Metadata {
        let metadata = Metadata {
            owner: Some(self.owner),
            mode: Some(self.mode),
            modified: Some(Timespec {
                tv_sec: self.modified.0,
                tv_nsec: self.modified.1 as _,
            }),
            ..Metadata::default()
        };
        metadata.with_attributes(self.attributes.iter().cloned())
    }
}

fn file_system(node: &Node) -> io::Result<u32> {
    Ok(rustix::fs::fstatfs(&node.fd)?.f_type as u32)
}

impl Source for Node {
    fn top(path: &Path) -> io::Result<Self> {
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        Ok(Self::new(rustix::fs::open(path, flags, Mode::empty())?)?)
    }

    fn clean(&self) -> io::Result<bool> {
        let tracks = self.is_directory() && TRACK_WRITES.contains(&file_system(self)?);
        if tracks {
            rustix::fs::syncfs(self.directory()?)?;
        }
        Ok(tracks)
    }
}

impl Entry for Node {
    fn properties(&self) -> io::Result<Properties> {
        Properties::of(self)
    }

    fn identity(&self) -> Identity {
        let status = &self.status;
        Identity {
            file: (status.st_dev, status.st_ino),
            has_other_names: status.st_nlink > 1,
            changed: (status.st_ctime as _, status.st_ctime_nsec as _),
        }
    }

    fn list(&self) -> io::Result<Vec<CString>> {
        if self.status.st_ino == OMITTED_SUBVOLUME && file_system(self)? == BTRFS {
            let why = "a snapshot lacks the files of this subvolume";
            return Err(io::Error::new(io::ErrorKind::Unsupported, why));
        }
        Ok(self.names()?)
    }

    fn child(&self, name: &CStr) -> io::Result<Self> {
        Ok(self.entry(name)?)
    }

    fn content(&self) -> io::Result<File> {
        Ok(self.read()?)
    }

    fn next_data(file: &File, from: u64) -> io::Result<Option<u64>> {
        match rustix::fs::seek(file, SeekFrom::Data(from as _)) {
            Ok(offset) => Ok(Some(offset - offset % BLOCK as u64)),
            Err(Errno::NXIO) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
