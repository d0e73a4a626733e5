//! The file `synced`: how far the log is known to be durable.
//!
//! ```text
//! sequence of the segment 8 | its length 8 | crc32 4      (little endian)
//! ```
//! A log that has lost its end looks like one whose last write was torn; this mark tells them apart.
//! Invariant: it is written after each sync of the log and never synced itself. So it costs no wait,
//! and may be behind the log or unreadable after a power loss, but is never ahead of it.

use super::disk::{Directory, Handle};
use super::file_header::part;
use std::io;
use std::path::Path;

pub const FILE: &str = "synced";
const CHECKED: usize = 16;

/// Position in the log.
#[derive(Debug, Clone, Copy)]
pub struct Mark {
    pub sequence: u64,
    pub end: u64,
}

impl Mark {
    /// Reads the mark of a directory, if it has a valid one.
    pub fn read(directory: &Directory) -> Option<Self> {
        let mut bytes = [0; CHECKED + 4];
        let file = directory.disk.open(&directory.path.join(FILE)).ok()?;
        file.read_at(&mut bytes, 0).ok()?;
        (crc32fast::hash(&bytes[..CHECKED]).to_le_bytes() == bytes[CHECKED..]).then(|| Self {
            sequence: u64::from_le_bytes(part(&bytes, 0)),
            end: u64::from_le_bytes(part(&bytes, 8)),
        })
    }

    /// Writes the mark; `file` stays open for the next one.
    pub fn write(
        self,
        directory: &Directory,
        file: &mut Option<Box<dyn Handle>>,
    ) -> io::Result<()> {
        let file = match file {
            Some(file) => file,
            None => file.insert(directory.disk.create(&directory.path.join(FILE))?),
        };
        let mut bytes = [self.sequence.to_le_bytes(), self.end.to_le_bytes()].concat();
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        file.write_at(&bytes, 0)
    }

    /// Error for the marked segment, of which only `intact` bytes are left.
    pub fn lost(self, segment: &Path, intact: u64) -> io::Error {
        let text = format!(
            "log segment {} has lost acknowledged changes: {intact} of its {} bytes are intact (as a last resort, delete {} to continue without the rest)",
            segment.display(),
            self.end,
            segment.with_file_name(FILE).display()
        );
        io::Error::new(io::ErrorKind::InvalidData, text)
    }
}
