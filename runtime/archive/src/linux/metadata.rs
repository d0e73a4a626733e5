//! Owner, extended attributes, mode and time of a new file.
//!
//! Invariants: the owner is set first, because a change of owner clears set-user-ID bits and
//! capabilities. Attributes precede the mode, which may forbid writing them.

use crate::reader::Entry;
use rustix::fs::{Gid, Mode, Stat, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;
use std::io;
use std::os::fd::AsFd;

pub(super) const CHOWN: &str = "chown";

/// Failed step in the creation of a file.
#[derive(Debug)]
pub struct WriteError {
    /// Name of the step in Go's error messages.
    pub operation: &'static str,
    pub cause: io::Error,
}

impl WriteError {
    pub(super) fn during<E: Into<io::Error>>(operation: &'static str) -> impl Fn(E) -> Self {
        move |cause| Self {
            operation,
            cause: cause.into(),
        }
    }
}

impl From<WriteError> for io::Error {
    fn from(error: WriteError) -> Self {
        error.cause
    }
}

/// Metadata to set. The default changes nothing.
#[derive(Debug, Clone, Default)]
pub struct Metadata {
    /// User and group ID.
    pub owner: Option<(u32, u32)>,
    /// Names and values. They are left out on a file system that has none.
    pub attributes: Vec<(Vec<u8>, Vec<u8>)>,
    /// Permissions. The bits of the file's type are ignored.
    pub mode: Option<u32>,
    /// Time of the last modification and access.
    pub modified: Option<Timespec>,
    /// Errors on which the owner stays as it is.
    pub ignored_owner_errors: &'static [Errno],
    /// Errors on which an attribute is left out.
    pub ignored_attribute_errors: &'static [Errno],
}

impl Metadata {
    /// All that an archive says about an entry.
    pub fn of_entry(entry: &Entry<'_>) -> Self {
        let plain = Self {
            owner: Some((entry.uid, entry.gid)),
            mode: Some(entry.mode),
            ..Self::modified_at(entry.modified)
        };
        plain.with_attributes(entry.attributes.iter().cloned())
    }

    /// Owner, mode and time of another file.
    pub fn of_status(status: &Stat) -> Self {
        Self {
            owner: Some((status.st_uid, status.st_gid)),
            mode: Some(status.st_mode),
            modified: Some(Timespec {
                tv_sec: status.st_mtime as _,
                tv_nsec: status.st_mtime_nsec as _,
            }),
            ..Self::default()
        }
    }

    /// Only a time, in seconds since 1970.
    pub fn modified_at(seconds: i64) -> Self {
        Self {
            modified: Some(Timespec {
                tv_sec: seconds,
                tv_nsec: 0,
            }),
            ..Self::default()
        }
    }

    /// Adds extended attributes.
    pub fn with_attributes(mut self, more: impl IntoIterator<Item = (String, Vec<u8>)>) -> Self {
        let more = more.into_iter().map(|(name, value)| (name.into(), value));
        self.attributes.extend(more);
        self
    }

    /// Sets the metadata of an open file or directory.
    pub fn apply(&self, file: impl AsFd) -> Result<(), WriteError> {
        let file = file.as_fd();
        self.set_owner(|uid, gid| rustix::fs::fchown(file, uid, gid))?;
        for (name, value) in &self.attributes {
            match rustix::fs::fsetxattr(file, name.as_slice(), value, XattrFlags::empty()) {
                Err(Errno::OPNOTSUPP) => {}
                Err(error) if self.ignored_attribute_errors.contains(&error) => {}
                set => set.map_err(WriteError::during("lsetxattr"))?,
            }
        }
        if let Some(mode) = self.permissions() {
            rustix::fs::fchmod(file, mode).map_err(WriteError::during("chmod"))?;
        }
        self.set_times(|times| rustix::fs::futimens(file, times))
    }

    pub(super) fn permissions(&self) -> Option<Mode> {
        self.mode.map(|mode| Mode::from_raw_mode(mode & 0o7777))
    }

    pub(super) fn set_owner(
        &self,
        chown: impl FnOnce(Option<Uid>, Option<Gid>) -> Result<(), Errno>,
    ) -> Result<(), WriteError> {
        let Some((uid, gid)) = self.owner else {
            return Ok(());
        };
        match chown(Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid))) {
            Err(error) if self.ignored_owner_errors.contains(&error) => Ok(()),
            set => set.map_err(WriteError::during(CHOWN)),
        }
    }

    pub(super) fn set_times(
        &self,
        utimens: impl FnOnce(&Timestamps) -> Result<(), Errno>,
    ) -> Result<(), WriteError> {
        let Some(time) = self.modified else {
            return Ok(());
        };
        let times = Timestamps {
            last_access: time,
            last_modification: time,
        };
        utimens(&times).map_err(WriteError::during("chtimes"))
    }
}
