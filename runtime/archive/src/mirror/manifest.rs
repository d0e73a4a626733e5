//! The manifest: what a pass has sent, in the order of its walk.
//!
//! The next pass walks in the same order and reads it alongside, so it is never in memory.

use super::{random, read_message, write_message};
use serde::{Deserialize, Serialize};
use std::ffi::CString;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Seek};
use std::path::Path;

/// Keyed hash of a block.
pub(super) type Tag = u128;

/// One record. That of a directory or regular file is followed by its content, and by `End`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Record {
    Directory(CString),
    File(CString, Stamp),
    /// Any other file, and further names of one: each pass sends them again.
    Other(CString),
    /// A block with data, by its offset.
    Block(u64, Tag),
    End,
}

/// State of a regular file before it was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    /// Device and inode.
    pub file: (u64, u64),
    /// Its ctime in seconds and nanoseconds; none if a later write could leave that unchanged.
    pub changed: Option<(i64, u32)>,
}

impl Record {
    pub(super) fn name(&self) -> Option<&CString> {
        match self {
            Self::Directory(name) | Self::File(name, _) | Self::Other(name) => Some(name),
            Self::Block(..) | Self::End => None,
        }
    }
}

pub(super) struct Writer(BufWriter<File>);

impl Writer {
    /// Creates a file without a name.
    pub(super) fn new(directory: &Path) -> io::Result<Self> {
        let path = directory.join(format!(".new-wsw-{:x}", u128::from_le_bytes(random()?)));
        let mut options = File::options();
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let file = options
            .read(true)
            .write(true)
            .create_new(true)
            .open(&path)?;
        std::fs::remove_file(path)?;
        Ok(Self(BufWriter::new(file)))
    }

    pub(super) fn push(&mut self, record: &Record) -> io::Result<()> {
        write_message(&mut self.0, record)
    }

    /// Ends the manifest of a pass, and opens it for the next one.
    pub(super) fn into_reader(mut self) -> io::Result<Reader> {
        // One more, because the reader is a record ahead.
        self.push(&Record::End)?;
        let mut file = self
            .0
            .into_inner()
            .map_err(io::IntoInnerError::into_error)?;
        file.rewind()?;
        Reader::new(file)
    }
}

pub(super) struct Reader {
    file: BufReader<File>,
    next: Record,
}

impl Reader {
    /// Reads a manifest from the position of the file.
    pub(super) fn new(file: File) -> io::Result<Self> {
        let mut file = BufReader::new(file);
        let next = read_message(&mut file)?;
        Ok(Self { file, next })
    }

    /// Writes the records that it has not taken, and keeps them.
    pub(super) fn copy(&mut self, out: &mut impl io::Write) -> io::Result<()> {
        let position = self.file.stream_position()?;
        write_message(out, &self.next)?;
        io::copy(&mut self.file, out)?;
        self.file.seek(io::SeekFrom::Start(position)).map(drop)
    }

    pub(super) fn peek(&self) -> &Record {
        &self.next
    }

    pub(super) fn take(&mut self) -> io::Result<Record> {
        let next = read_message(&mut self.file)?;
        Ok(std::mem::replace(&mut self.next, next))
    }

    /// Takes a record with its content.
    pub(super) fn skip(&mut self) -> io::Result<()> {
        let mut depth = 0_usize;
        loop {
            match self.take()? {
                Record::Directory(_) | Record::File(..) => depth += 1,
                Record::End => depth = depth.saturating_sub(1),
                Record::Other(_) | Record::Block(..) => {}
            }
            if depth == 0 {
                return Ok(());
            }
        }
    }
}
