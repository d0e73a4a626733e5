//! Log files on disk: appending, rotation and handling of write errors.
//!
//! Owns: the files `<task>.log` (current), `.log.1`, `.log.2`, … (older).
//! Invariants:
//! - The files of a task take at most `max_size` × `max_files` bytes and one record.
//! - A record is never split over two files. After a partial write the next record starts on a new
//!   line. (A log has a single writer, because a task never outlives its shim.)
//! - Rotation renames the oldest file first, so at any time the numbers of the existing files give
//!   their order.
//! - Records that cannot be written are counted, and the log reports their number once writing
//!   succeeds again.

use crate::cri;
use std::{
    collections::{BTreeMap, HashMap},
    fs::{File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};
use wsw_api::log::{LogLimits, Stream};

/// Log files open at once; most descriptors are reserved for connections.
pub const MAX_OPEN: usize = 256;
/// Only the shim's user and root may read logs.
pub const LOG_MODE: u32 = 0o600;

/// Open log file.
struct OpenFile {
    file: File,
    length: u64,
    /// Number of the last use, the key in `LogFiles::order`.
    used: u64,
}

/// Records that a log has lost.
struct LossRecord {
    records: u64,
    error: io::Error,
}

/// Log files of the writer.
#[derive(Default)]
pub struct LogFiles {
    open: HashMap<u64, OpenFile>,
    /// Ids by last use, least recently used first.
    order: BTreeMap<u64, u64>,
    uses: u64,
    lost: HashMap<u64, LossRecord>,
    /// Number of records lost on all logs together.
    pub dropped: u64,
}

impl LogFiles {
    /// Appends whole records to the log `id`; records that cannot be written are counted.
    pub fn append(&mut self, id: u64, path: &Path, limits: LogLimits, records: &[u8]) {
        if let Err(error) = self.try_append(id, path, limits, records) {
            // Reopen the file next time: it may have been replaced, or the disk may have space
            // again.
            self.close(id);
            let records = error.left.iter().filter(|byte| **byte == b'\n').count();
            let records = u64::try_from(records).unwrap_or(u64::MAX);
            let before = self.dropped;
            self.dropped += records;
            // Logs at each power of two only, because a full disk must not fill the shim's own log
            // too.
            if before.checked_ilog2() != self.dropped.checked_ilog2() {
                tracing::error!(
                    dropped = self.dropped,
                    "log records dropped: {}: {}",
                    path.display(),
                    error.error
                );
            }
            let lost = self.lost.entry(id).or_insert(LossRecord {
                records: 0,
                error: error.error,
            });
            lost.records += records;
        }
    }

    fn try_append<'a>(
        &mut self,
        id: u64,
        path: &Path,
        limits: LogLimits,
        records: &'a [u8],
    ) -> Result<(), WriteFailure<'a>> {
        let mut left = records;
        let fail = |error, left| WriteFailure { error, left };
        if let Some(lost) = self.lost.get(&id) {
            // Ends a record that may have been written in part.
            let mut note = vec![b'\n'];
            let text = format!(
                "wsw: {} log records were lost: {}",
                lost.records, lost.error
            );
            cri::record_before(&mut note, records, Stream::Stderr, text.as_bytes());
            self.write(id, path, &note)
                .map_err(|error| fail(error, left))?;
            self.lost.remove(&id);
        }
        while !left.is_empty() {
            let length = self
                .current(id, path)
                .map_err(|error| fail(error, left))?
                .length;
            let fits = fitting(left, limits.max_size.saturating_sub(length));
            if fits == 0 && length > 0 {
                self.rotate(id, path, limits)
                    .map_err(|error| fail(error, left))?;
                continue;
            }
            // An empty file takes at least one record of any length.
            let (now, rest) = left.split_at(if fits == 0 { first_record(left) } else { fits });
            self.write(id, path, now)
                .map_err(|error| fail(error, left))?;
            left = rest;
        }
        Ok(())
    }

    fn write(&mut self, id: u64, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let current = self.current(id, path)?;
        current.file.write_all(bytes)?;
        current.length += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        Ok(())
    }

    /// Returns the log's current file; opens it if necessary.
    fn current(&mut self, id: u64, path: &Path) -> io::Result<&mut OpenFile> {
        self.uses += 1;
        if let Some(current) = self.open.get(&id) {
            self.order.remove(&current.used);
        } else {
            if self.open.len() >= MAX_OPEN
                && let Some((_, oldest)) = self.order.pop_first()
            {
                self.open.remove(&oldest);
            }
            let (file, length) = open(path)?;
            self.open.insert(
                id,
                OpenFile {
                    file,
                    length,
                    used: 0,
                },
            );
        }
        self.order.insert(self.uses, id);
        let current = self
            .open
            .get_mut(&id)
            .ok_or_else(|| io::Error::other("just opened"))?;
        current.used = self.uses;
        Ok(current)
    }

    fn rotate(&mut self, id: u64, path: &Path, limits: LogLimits) -> io::Result<()> {
        self.close(id);
        let missing_is_fine = |result: io::Result<()>| match result {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        };
        if limits.max_files <= 1 {
            return missing_is_fine(std::fs::remove_file(path));
        }
        for number in (1..limits.max_files - 1).rev() {
            missing_is_fine(std::fs::rename(
                rotated(path, number),
                rotated(path, number + 1),
            ))?;
        }
        missing_is_fine(std::fs::rename(path, rotated(path, 1)))
    }

    /// Closes the log's file; the next record opens it again.
    pub fn close(&mut self, id: u64) {
        if let Some(current) = self.open.remove(&id) {
            self.order.remove(&current.used);
        }
    }

    /// Removes all state of a log whose task was deleted.
    pub fn forget(&mut self, id: u64) {
        self.close(id);
        self.lost.remove(&id);
    }
}

/// Unwritten records with the error.
struct WriteFailure<'a> {
    error: io::Error,
    left: &'a [u8],
}

/// Opens a log for writing only: the shim needs no permission to read logs.
fn open(path: &Path) -> io::Result<(File, u64)> {
    let file = OpenOptions::new()
        .append(true)
        .create(true)
        .mode(LOG_MODE)
        .custom_flags(libc::O_NOFOLLOW)
        .open(path)?;
    let length = file.metadata()?.len();
    Ok((file, length))
}

fn rotated(path: &Path, number: u32) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{number}"));
    name.into()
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
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("t.log");
        let mut files = LogFiles::default();
        files.append(1, &path, SMALL, b"one\ntwo\nthree\n");
        assert_eq!(
            read(&path),
            texts([Some("three\n"), Some("one\ntwo\n"), None, None])
        );
        files.append(1, &path, SMALL, b"four\na record that is too long\nx\n");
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
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("t.log");
        LogFiles::default().append(
            1,
            &path,
            LogLimits {
                max_size: 10,
                max_files: 1,
                buffer: 0,
            },
            b"one\ntwo\nthree\n",
        );
        assert_eq!(read(&path), texts([Some("three\n"), None, None, None]));
    }

    #[test]
    fn rotates_despite_a_missing_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("t.log");
        std::fs::write(&path, "one\ntwo\n").unwrap();
        std::fs::write(rotated(&path, 2), "old\n").unwrap();
        let mut files = LogFiles::default();
        files.append(1, &path, SMALL, b"three\n");
        assert_eq!(
            read(&path),
            texts([Some("three\n"), Some("one\ntwo\n"), Some("old\n"), None])
        );
    }

    #[test]
    fn reports_lost_records_after_a_disk_failure() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("later").join("t.log");
        let mut files = LogFiles::default();
        files.append(1, &path, LogLimits::default(), b"one\ntwo\n");
        files.append(1, &path, LogLimits::default(), b"three\n");
        assert_eq!(files.dropped, 3);
        std::fs::create_dir(folder.path().join("later")).unwrap();
        let four = "2026-01-01T00:00:00.000000000Z stdout F four";
        files.append(
            1,
            &path,
            LogLimits::default(),
            format!("{four}\n").as_bytes(),
        );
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

    #[test]
    fn many_logs_share_few_descriptors() {
        let folder = tempfile::tempdir().unwrap();
        let mut files = LogFiles::default();
        let path = |id: u64| folder.path().join(format!("{id}.log"));
        for round in 0..3 {
            (0..300).for_each(|id| {
                files.append(
                    id,
                    &path(id),
                    LogLimits::default(),
                    format!("{round}\n").as_bytes(),
                )
            });
            assert_eq!((files.open.len(), files.order.len()), (MAX_OPEN, MAX_OPEN));
        }
        (0..300).for_each(|id| assert_eq!(std::fs::read_to_string(path(id)).unwrap(), "0\n1\n2\n"));
        (0..300).for_each(|id| files.forget(id));
        assert!(files.open.is_empty() && files.order.is_empty());
    }
}
