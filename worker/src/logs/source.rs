//! Log of one task, read across its files from the start of the query.
//!
//! Owns: the position up to which the log was read.
//! Invariants: files are identified by their first bytes (see `files`), so rotations between two
//! reads neither skip nor repeat existing records. One chunk is read at a time, and no file stays
//! open. An incomplete record of a writer that was killed is never returned.
//! Never: filters lines by time.

use super::files::{self, FileState, Head, Part};
use super::paths;
use super::record::{LineAssembler, LogLine, parse};
use super::tail::{self, Start};
use std::ffi::OsString;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::PathBuf;
use wsw_api::log::Query;

/// Maximum length of a record, far above `api::log::MAX_LINE` and its tags; longer ones are
/// skipped.
const MAX_RECORD: usize = 64 * 1024;

/// See the module's documentation.
#[derive(Debug)]
pub struct Source {
    current: PathBuf,
    /// File that is being read, once there is one.
    at: Option<Head>,
    offset: u64,
    end: End,
    /// Metadata of the current file when it was last read to its end.
    seen: Option<FileState>,
    /// Number of complete lines to skip before the first line of a `tail` query.
    skip: u64,
    carry: Vec<u8>,
    assembler: LineAssembler,
}

/// Position at which reading stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// None: new content is read too.
    Open,
    /// This length of this file.
    At(Head, u64),
    /// The current position.
    Reached,
}

/// Result of a read.
#[derive(Debug, Default)]
pub struct Chunk {
    pub lines: Vec<LogLine>,
    /// Number of bytes read from disk.
    pub bytes: usize,
}

impl Source {
    /// Opens the log from the start of the query to its current end.
    pub fn open(current: PathBuf, query: &Query) -> io::Result<Self> {
        let assembler = LineAssembler::default();
        let mut source = Self {
            current,
            at: None,
            offset: 0,
            end: End::Reached,
            seen: None,
            skip: 0,
            carry: Vec::new(),
            assembler,
        };
        source.find_file();
        if let Some(Start {
            head,
            offset,
            skip,
            end,
        }) = tail::start(&source.current, query)?
        {
            (source.at, source.offset, source.skip) = (Some(head), offset, skip);
            source.end = End::At(end.0, end.1);
        }
        Ok(source)
    }

    /// Looks for the log in all directories: until it exists, its shim is unknown.
    fn find_file(&mut self) {
        let (Some(parent), Some(name)) = (self.current.parent(), self.current.file_name()) else {
            return;
        };
        let older = files::path(&self.current, 1)
            .file_name()
            .map(OsString::from)
            .unwrap_or_default();
        if let Some(directory) = paths::find(parent, &[name, &older]) {
            self.current = directory.join(name);
        }
    }

    /// Continues with content added later.
    pub fn follow(&mut self) {
        self.end = End::Open;
    }

    /// Stops reading.
    pub fn stop(&mut self) {
        self.end = End::Reached;
    }

    /// Reads up to `budget` bytes. An empty chunk means that there is currently nothing more.
    pub fn read(&mut self, budget: usize, query: &Query) -> io::Result<Chunk> {
        if self.end == End::Reached {
            return Ok(Chunk::default());
        }
        // Checked before the files are read, so that later writes are detected next time.
        let file_state = files::file_state(&self.current);
        if file_state.is_some() && file_state == self.seen {
            return Ok(Chunk::default());
        }
        if file_state.is_none() && self.at.is_none() {
            self.find_file();
        }
        let Some(part) = self.next_part()? else {
            self.seen = file_state;
            return Ok(Chunk::default());
        };
        let limit = match self.end {
            End::At(head, length) if head == part.head => length.min(part.length),
            _ => part.length,
        };
        let left = limit.saturating_sub(self.offset).min(budget as u64);
        let mut bytes = Vec::new();
        if left > 0 {
            let mut file = part.file;
            file.seek(SeekFrom::Start(self.offset))?;
            file.take(left).read_to_end(&mut bytes)?;
        }
        if bytes.is_empty() && self.end != End::Open {
            self.end = End::Reached;
        }
        Ok(self.parse(&bytes, query))
    }

    /// Returns the file with the next content and moves the position to it.
    fn next_part(&mut self) -> io::Result<Option<Part>> {
        // `newer` is the previously visited file, `later` the last visited one whose first bytes
        // are greater than ours; `newer` is none when both are the same file.
        let (mut newer, mut later): (Option<Part>, Option<Part>) = (None, None);
        for part in files::newest_first(&self.current) {
            let part = part?;
            if Some(part.head) == self.at {
                if part.length > self.offset {
                    return Ok(Some(part));
                }
                if part.length < self.offset {
                    // The file was truncated.
                    self.carry.clear();
                    self.offset = part.length;
                }
                if matches!(self.end, End::At(head, _) if head == part.head) {
                    return Ok(Some(part));
                }
                // A file with a newer one is complete.
                return Ok(newer.or(later).inspect(|part| self.move_to(part)));
            }
            if self.at.is_none_or(|at| part.head > at) {
                (newer, later) = (None, Some(part));
            } else {
                newer = Some(part);
            }
        }
        // Rotations have deleted our file, or there was none: continue with the oldest one after
        // it.
        if let (Some(part), End::At(end, _)) = (&later, self.end)
            && part.head > end
        {
            self.end = End::Reached;
            return Ok(None);
        }
        Ok(later.inspect(|part| self.move_to(part)))
    }

    fn move_to(&mut self, part: &Part) {
        (self.at, self.offset) = (Some(part.head), 0);
        // Discard an incomplete record.
        self.carry.clear();
    }

    fn parse(&mut self, bytes: &[u8], query: &Query) -> Chunk {
        self.offset += bytes.len() as u64;
        let mut chunk = Chunk {
            lines: Vec::new(),
            bytes: bytes.len(),
        };
        let mut data = std::mem::take(&mut self.carry);
        data.extend_from_slice(bytes);
        let mut rest = data.as_slice();
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            let (record, after) = rest.split_at(end);
            rest = after.get(1..).unwrap_or_default();
            let Some(record) = parse(record).filter(|record| tail::includes(query, record.stream))
            else {
                continue;
            };
            if let Some(line) = self.assembler.push(record) {
                if self.skip == 0 {
                    chunk.lines.push(line);
                } else if record.ends_line() {
                    self.skip -= 1;
                }
            }
        }
        if rest.len() <= MAX_RECORD {
            self.carry = rest.to_vec();
        }
        chunk
    }

    /// See [`LineAssembler::open_since`].
    pub fn open_since(&self) -> Option<wsw_api::Time> {
        self.assembler.open_since()
    }

    /// Returns the lines without an end, after the last read.
    pub fn rest(&mut self) -> Vec<LogLine> {
        let mut lines = self.assembler.rest();
        let passed = usize::try_from(self.skip)
            .unwrap_or(usize::MAX)
            .min(lines.len());
        self.skip -= passed as u64;
        lines.split_off(passed)
    }
}
