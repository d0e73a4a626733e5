//! Files of one log, opened one after the other from the newest to the oldest.
//!
//! Invariants: a file is identified by its first bytes (`api::log::HEAD`), because rotation changes
//! its name and inodes are reused. Rotation only moves files towards older names, and this iterates
//! in the same direction, so a concurrent rotation hides no file; one that is found twice is
//! returned once. At most one file is open at a time.
//! Never: reads beyond the first bytes.

use super::paths;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use wsw_api::Time;
use wsw_api::log::{HEAD, MAX_LOG_FILES, older_name};

/// Number of consecutive names that may be missing: a rotation, also an interrupted one, leaves one
/// out.
pub const MAX_GAP: u32 = 1;

/// First bytes of a file. They start with a time, so later files compare greater unless the clock
/// was set back.
pub type Head = [u8; HEAD];

/// Open log file.
#[derive(Debug)]
pub struct Part {
    /// 0 for the current file.
    pub number: u32,
    pub head: Head,
    pub length: u64,
    pub file: File,
}

impl Part {
    /// Returns the time of the last write.
    pub fn modified(&self) -> Option<Time> {
        let since = self
            .file
            .metadata()
            .ok()?
            .modified()
            .ok()?
            .duration_since(UNIX_EPOCH)
            .ok()?;
        u64::try_from(since.as_nanos()).ok().map(Time)
    }
}

/// Metadata that shows whether the current file was written to, without opening it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileState {
    inode: u64,
    length: u64,
    changed: (i64, i64),
}

/// Reads the metadata of the current file.
pub fn file_state(current: &Path) -> Option<FileState> {
    let meta = current.symlink_metadata().ok()?;
    Some(FileState {
        inode: meta.ino(),
        length: meta.len(),
        changed: (meta.ctime(), meta.ctime_nsec()),
    })
}

/// Returns the path of a log's file by its number.
pub fn path(current: &Path, number: u32) -> PathBuf {
    let name = current.file_name().unwrap_or_default().to_string_lossy();
    if number == 0 {
        current.to_owned()
    } else {
        current.with_file_name(older_name(&name, number))
    }
}

/// Iterates over the existing files, newest first. Files that are too short for a record are
/// skipped.
pub fn newest_first(current: &Path) -> impl Iterator<Item = io::Result<Part>> + use<> {
    let current = current.to_owned();
    let mut missing = 0;
    let mut last: Option<Head> = None;
    let looks =
        (0..=MAX_LOG_FILES).map_while(move |number| match open(&path(&current, number), number) {
            Ok(Candidate::Missing) => {
                missing += 1;
                (missing <= MAX_GAP).then_some(None)
            }
            Ok(Candidate::Empty) => Some(None),
            Ok(Candidate::Part(part)) => Some(Some(Ok(part))),
            Err(error) => Some(Some(Err(error))),
        });
    looks.flatten().filter(move |part| match part {
        Ok(part) => last.replace(part.head) != Some(part.head),
        Err(_) => true,
    })
}

enum Candidate {
    Missing,
    Empty,
    Part(Part),
}

fn open(path: &Path, number: u32) -> io::Result<Candidate> {
    let file = match paths::open(path) {
        Ok(file) => file,
        Err(error)
            if error.kind() == io::ErrorKind::NotFound
                || error.raw_os_error() == Some(rustix::io::Errno::LOOP.raw_os_error()) =>
        {
            return Ok(Candidate::Missing);
        }
        Err(error) => return Err(error),
    };
    let meta = file.metadata()?;
    if !meta.is_file() {
        return Ok(Candidate::Missing);
    }
    let mut head = [0; HEAD];
    match file.read_exact_at(&mut head, 0) {
        Ok(()) => Ok(Candidate::Part(Part {
            number,
            head,
            length: meta.len(),
            file,
        })),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(Candidate::Empty),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(second: u32) -> String {
        format!("2026-01-01T00:00:{second:02}.000000000Z stdout F x\n")
    }

    #[test]
    fn iterates_over_files_newest_first() {
        let directory = tempfile::tempdir().unwrap();
        let current = directory.path().join("t.log");
        let seen = || {
            newest_first(&current)
                .map(|part| part.map(|part| (part.number, part.head[18])))
                .collect::<io::Result<Vec<_>>>()
                .unwrap()
        };
        assert_eq!(seen(), []);
        for (number, second) in [(1, 7), (2, 6), (3, 6), (5, 4)] {
            std::fs::write(path(&current, number), head(second)).unwrap();
        }
        assert_eq!(
            seen(),
            [(1, b'7'), (2, b'6')],
            "the current one is missing: one gap; 4 is missing too"
        );
        std::fs::write(&current, "2026-01-01T00").unwrap();
        assert_eq!(
            seen(),
            [(1, b'7'), (2, b'6'), (5, b'4')],
            "what has no record yet is no gap"
        );
        std::fs::remove_file(path(&current, 2)).unwrap();
        std::os::unix::fs::symlink("/etc/passwd", path(&current, 2)).unwrap();
        assert_eq!(seen(), [(1, b'7'), (3, b'6')], "a link is none");
    }

    #[test]
    fn detects_changes_without_opening_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let current = directory.path().join("t.log");
        assert_eq!(file_state(&current), None);
        std::fs::write(&current, "x").unwrap();
        let first = file_state(&current);
        assert_eq!(first, file_state(&current));
        std::fs::write(&current, "xy").unwrap();
        assert_ne!(first, file_state(&current));
    }
}
