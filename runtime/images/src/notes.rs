//! What the store has found out about one of its files.
//!
//! A note is an extended attribute, so it follows its file through renames and links, and ends with it.
//! Invariant: a missing note only causes work. On a file system without attributes, that work is done each time.

use rustix::fs::{XattrFlags, getxattr, removexattr, setxattr};
use std::path::Path;

/// Length of a note: a digest, or the name of a repository.
const MAX_NOTE: usize = 512;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Note {
    /// Digest of what a layer's blob unpacks to.
    DiffId,
    /// Who has sent the bytes of a download.
    Source,
}

impl Note {
    fn attribute(self) -> &'static str {
        match self {
            Self::DiffId => "user.wsw.diff-id",
            Self::Source => "user.wsw.source",
        }
    }

    pub(crate) fn read(self, file: &Path) -> Option<String> {
        let mut value = [0_u8; MAX_NOTE];
        let length = getxattr(file, self.attribute(), &mut value[..]).ok()?;
        String::from_utf8(value.get(..length)?.to_vec()).ok()
    }

    /// Replaces the note. After a failure the file has none.
    pub(crate) fn write(self, file: &Path, text: &str) {
        if setxattr(file, self.attribute(), text.as_bytes(), XattrFlags::empty()).is_err() {
            self.remove(file);
        }
    }

    pub(crate) fn remove(self, file: &Path) {
        // Most files have none.
        let _ = removexattr(file, self.attribute());
    }
}
