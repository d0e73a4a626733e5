//! The files of one log: appending, rotation and handling of write errors.
//!
//! Owns: the files `<task>.log` (current), `.log.1`, `.log.2`, … (older).
//! Invariants:
//! - The files of a task take at most `max_size` × `max_files` bytes and one record.
//! - A record is never split over two files. After a partial write the next record starts on a new
//!   line. (A log has a single writer.)
//! - Rotation renames the oldest file first, so at any time the numbers of the existing files give
//!   their order.
//! - Records that cannot be written are counted, and the log reports their number once writing
//!   succeeds again.

use super::records::record_before;
use rustix::fs::OFlags;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use wsw_api::log::{LogLimits, Stream, older_name};

/// Only the writer's user and root may read logs.
pub const LOG_MODE: u32 = 0o600;

/// Writer of one log.
pub struct LogFile {
    path: PathBuf,
    limits: LogLimits,
    /// The current file and its length.
    open: Option<(File, u64)>,
    /// Number of lost records that the log does not mention yet, and the first write error.
    lost: u64,
    cause: Option<io::Error>,
}

impl LogFile {
    /// The file is opened for the first record.
    pub const fn new(path: PathBuf, limits: LogLimits) -> Self {
        Self {
            path,
            limits,
            open: None,
            lost: 0,
            cause: None,
        }
    }

    /// Appends whole records. Those that cannot be written are added to `dropped`, which several
    /// logs may share. The process logs an error only when that number doubles, so that a full disk
    /// does not flood its own log.
    pub fn append(&mut self, mut records: &[u8], dropped: &mut u64) {
        let Err(error) = self.try_append(&mut records) else {
            return;
        };
        // Reopen the file next time: it may have been replaced, or the disk may have space again.
        self.close();
        let lost = records.iter().filter(|byte| **byte == b'\n').count() as u64;
        let before = *dropped;
        *dropped += lost;
        if before.checked_ilog2() != dropped.checked_ilog2() {
            tracing::error!(path = %self.path.display(), dropped, %error, "log records dropped");
        }
        self.add_lost(lost);
        self.cause.get_or_insert(error);
    }

    /// Appends whole records whose writer has to know of a failure. With `is_synced` they survive a power cut.
    pub fn append_checked(&mut self, mut records: &[u8], is_synced: bool) -> io::Result<()> {
        let written = self
            .try_append(&mut records)
            .and_then(|()| match is_synced {
                true => self.current()?.0.sync_data(),
                false => Ok(()),
            });
        if written.is_err() {
            self.close();
            self.add_lost(1);
        }
        written
    }

    /// Counts lost records; the log reports them before its next record.
    pub const fn add_lost(&mut self, records: u64) {
        self.lost += records;
    }

    /// Closes the file; the next record opens it again.
    pub fn close(&mut self) {
        self.open = None;
    }

    /// Leaves the records that were not written in `left`.
    fn try_append(&mut self, left: &mut &[u8]) -> io::Result<()> {
        if self.lost > 0 && !left.is_empty() {
            let cause = self.cause.as_ref().map(|error| format!(": {error}"));
            let (lost, cause) = (self.lost, cause.unwrap_or_default());
            let text = format!("wsw: {lost} log records were lost{cause}");
            // Ends a record that may have been written in part.
            let mut note = vec![b'\n'];
            record_before(&mut note, left, Stream::Stderr, text.as_bytes());
            self.write(&note)?;
            (self.lost, self.cause) = (0, None);
        }
        while !left.is_empty() {
            let (_, length) = *self.current()?;
            let fits = fitting(left, self.limits.max_size.saturating_sub(length));
            if fits == 0 && length > 0 {
                self.rotate()?;
                continue;
            }
            // An empty file takes at least one record of any length.
            let (now, rest) = left.split_at(if fits == 0 { first_record(left) } else { fits });
            self.write(now)?;
            *left = rest;
        }
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let (file, length) = self.current()?;
        file.write_all(bytes)?;
        *length += bytes.len() as u64;
        Ok(())
    }

    fn current(&mut self) -> io::Result<&mut (File, u64)> {
        let current = self.open.take().map_or_else(|| open(&self.path), Ok)?;
        Ok(self.open.insert(current))
    }

    fn rotate(&mut self) -> io::Result<()> {
        self.close();
        let path = &self.path;
        let missing_is_fine = |result: io::Result<()>| match result {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        };
        if self.limits.max_files <= 1 {
            return missing_is_fine(fs::remove_file(path));
        }
        for number in (1..self.limits.max_files - 1).rev() {
            missing_is_fine(fs::rename(rotated(path, number), rotated(path, number + 1)))?;
        }
        missing_is_fine(fs::rename(path, rotated(path, 1)))
    }
}

/// Opens a log for writing only: the shim needs no permission to read logs.
fn open(path: &Path) -> io::Result<(File, u64)> {
    let file = OpenOptions::new()
        .append(true)
        .create(true)
        .mode(LOG_MODE)
        .custom_flags(OFlags::NOFOLLOW.bits().cast_signed())
        .open(path)?;
    let length = file.metadata()?.len();
    Ok((file, length))
}

fn rotated(path: &Path, number: u32) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    path.with_file_name(older_name(&name, number))
}

/// Returns the length of the whole records that fit into `room`.
fn fitting(records: &[u8], room: u64) -> usize {
    let room = usize::try_from(room).unwrap_or(usize::MAX);
    if records.len() <= room {
        return records.len();
    }
    let head = records.get(..room).unwrap_or(records);
    head.iter()
        .rposition(|byte| *byte == b'\n')
        .map_or(0, |end| end + 1)
}

fn first_record(records: &[u8]) -> usize {
    records
        .iter()
        .position(|byte| *byte == b'\n')
        .map_or(records.len(), |end| end + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: LogLimits = LogLimits {
        max_size: 10,
        max_files: 3,
        buffer: 0,
    };

    fn read(path: &Path) -> [Option<String>; 4] {
        [
            path.to_owned(),
            rotated(path, 1),
            rotated(path, 2),
            rotated(path, 3),
        ]
        .map(|path| std::fs::read_to_string(path).ok())
    }

    fn texts(parts: [Option<&str>; 4]) -> [Option<String>; 4] {
        parts.map(|part| part.map(str::to_owned))
    }

    #[test]
    fn rotation_limits_files_and_keeps_records_whole() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("t.log");
        let mut file = LogFile::new(path.clone(), SMALL);
        file.append(b"one\ntwo\nthree\n", &mut 0);
        assert_eq!(
            read(&path),
            texts([Some("three\n"), Some("one\ntwo\n"), None, None])
        );
        file.append(b"four\na record that is too long\nx\n", &mut 0);
        assert_eq!(
            read(&path),
            texts([
                Some("x\n"),
                Some("a record that is too long\n"),
                Some("four\n"),
                None
            ]),
            "the oldest went"
        );
    }

    #[test]
    fn replaces_a_full_log_without_rotated_files() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("t.log");
        let limits = LogLimits {
            max_files: 1,
            ..SMALL
        };
        LogFile::new(path.clone(), limits).append(b"one\ntwo\nthree\n", &mut 0);
        assert_eq!(read(&path), texts([Some("three\n"), None, None, None]));
    }

    #[test]
    fn rotates_despite_a_missing_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("t.log");
        std::fs::write(&path, "one\ntwo\n").unwrap();
        std::fs::write(rotated(&path, 2), "old\n").unwrap();
        let mut file = LogFile::new(path.clone(), SMALL);
        file.append(b"three\n", &mut 0);
        assert_eq!(
            read(&path),
            texts([Some("three\n"), Some("one\ntwo\n"), Some("old\n"), None])
        );
    }

    #[test]
    fn reports_lost_records_after_a_disk_failure() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("later").join("t.log");
        let mut file = LogFile::new(path.clone(), LogLimits::default());
        let mut dropped = 0;
        file.append(b"one\ntwo\n", &mut dropped);
        file.append(b"three\n", &mut dropped);
        assert_eq!(dropped, 3);
        std::fs::create_dir(directory.path().join("later")).unwrap();
        let four = "2026-01-01T00:00:00.000000000Z stdout F four";
        file.append(format!("{four}\n").as_bytes(), &mut dropped);
        let text = std::fs::read_to_string(&path).unwrap();
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[0], "");
        assert!(
            lines[1].starts_with(
                "2026-01-01T00:00:00.000000000Z stderr F wsw: 3 log records were lost: "
            ),
            "{text}"
        );
        assert_eq!(lines[2..], [four]);
    }
}
