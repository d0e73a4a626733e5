//! The commits of SQLite databases since a snapshot, as the ends of their write-ahead logs.
//!
//! A database and its whole log have all commits, whatever a checkpoint has copied meanwhile. That holds until
//! SQLite begins the log anew, with another header. Then the standby needs a snapshot.
//!
//! Owns: the position in each log. The files belong to a sandboxed process, so nothing in them is trusted.

use rustix::fs::FileType;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::SystemTime;
use wsw_archive::{Node, Root, proc_path};

/// Commits that are sent at once. More go with a snapshot.
const MAX_APPEND: u64 = 16 << 20;
/// Bytes of a log's header, and of that of a frame.
const HEADER: usize = 32;
const FRAME: usize = 24;
/// First word of a log. With the lowest bit set, its checksums read big-endian words.
const MAGIC: u32 = 0x377f_0682;
const MAX_PAGE: u32 = 1 << 16;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Position {
    /// There is no log. It has the ctime of the database, unless a write could leave that unchanged.
    Empty(Option<(i64, i64)>),
    /// The header, the end of the last commit, and the checksum there.
    Log([u8; HEADER], u64, [u32; 2]),
}

/// Positions of all databases of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Positions(BTreeMap<String, Position>);

/// A log, an offset, and the bytes there.
pub(super) type Commits = (String, u64, Vec<u8>);

fn word(bytes: &[u8], index: usize) -> u32 {
    let (words, _) = bytes.as_chunks();
    words.get(index).map_or(0, |word| u32::from_be_bytes(*word))
}

fn checksum(header: &[u8], mut sum: [u32; 2], bytes: &[u8]) -> [u32; 2] {
    let read = if word(header, 0) & 1 == 1 {
        u32::from_be_bytes
    } else {
        u32::from_le_bytes
    };
    for [first, second] in bytes.as_chunks::<4>().0.as_chunks::<2>().0 {
        sum[0] = sum[0].wrapping_add(read(*first)).wrapping_add(sum[1]);
        sum[1] = sum[1].wrapping_add(read(*second)).wrapping_add(sum[0]);
    }
    sum
}

/// False at the end of the file.
fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<bool> {
    match file.read_exact_at(buffer, offset) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(false),
        read => read.map(|()| true),
    }
}

fn regular(root: &Root, name: &str) -> io::Result<Option<Node>> {
    match root.find_link(name) {
        Err(Errno::NOENT) => Ok(None),
        found => Ok(Some(found?).filter(|node| node.kind() == FileType::RegularFile)),
    }
}

/// Returns the position before the first frame of a database's log, with the log if there is one.
fn beginning(root: &Root, database: &str) -> io::Result<(Position, Option<File>)> {
    let mut header = [0; HEADER];
    if let Some(log) = regular(root, &format!("{database}-wal"))? {
        let log = log.read()?;
        let is_read = read_at(&log, &mut header, 0)?;
        let (page, sum) = (word(&header, 2), [word(&header, 6), word(&header, 7)]);
        let is_valid =
            word(&header, 0) & !1 == MAGIC && checksum(&header, [0; 2], &header[..24]) == sum;
        if is_read && is_valid && page.is_power_of_two() && page <= MAX_PAGE {
            return Ok((Position::Log(header, HEADER as u64, sum), Some(log)));
        }
    }
    // A second earlier, because the kernel's clock for files is coarse.
    let settled = SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs() as i64
        - 1;
    let changed =
        regular(root, database)?.map(|it| (it.status.st_ctime as _, it.status.st_ctime_nsec as _));
    Ok((
        Position::Empty(changed.filter(|(seconds, _)| *seconds < settled)),
        None,
    ))
}

impl Position {
    /// Moves behind the last whole commit of a log. False if the log does not continue this position.
    fn advance(&mut self, log: &File) -> io::Result<bool> {
        let Self::Log(header, end, last) = self else {
            return Ok(false);
        };
        let mut frame = vec![0; FRAME + word(header, 2) as usize];
        let (length, stored) = (frame.len() as u64, |frame: &[u8]| {
            [word(frame, 4), word(frame, 5)]
        });
        // SQLite overwrites a commit whose sync has failed.
        if *end > HEADER as u64
            && !(read_at(log, &mut frame, *end - length)? && stored(&frame) == *last)
        {
            return Ok(false);
        }
        let (mut offset, mut sum) = (*end, *last);
        while read_at(log, &mut frame, offset)? && frame[8..16] == header[16..24] {
            sum = checksum(header, checksum(header, sum, &frame[..8]), &frame[FRAME..]);
            if sum != stored(&frame) {
                break;
            }
            offset += length;
            if word(&frame, 1) != 0 {
                (*end, *last) = (offset, sum);
            }
        }
        Ok(true)
    }

    /// True if a log that begins at `start` is the one of this position.
    fn is_within(&self, start: &Self) -> bool {
        match (self, start) {
            (Self::Log(own, ..), Self::Log(other, ..)) => own == other,
            (Self::Empty(own), Self::Empty(other)) => own.is_some() && own == other,
            _ => false,
        }
    }
}

fn databases(root: &Root) -> io::Result<Vec<String>> {
    let names = root.find("")?.names()?.into_iter();
    let names = names.filter_map(|name| name.into_string().ok());
    Ok(names.filter(|name| name.ends_with(".db")).collect())
}

impl Positions {
    /// Reads the positions that a later snapshot has reached at least.
    pub(super) fn read(data: &Path) -> io::Result<Self> {
        let (root, mut all) = (Root::open(data)?.without_symlinks(), BTreeMap::new());
        for database in databases(&root)? {
            let (mut position, log) = beginning(&root, &database)?;
            log.map(|log| position.advance(&log)).transpose()?;
            all.insert(database, position);
        }
        Ok(Self(all))
    }

    /// Returns the commits since these positions, and moves behind them. None if it takes a snapshot.
    pub(super) fn take_commits(&mut self, data: &Path) -> io::Result<Option<Vec<Commits>>> {
        let (root, mut all) = (Root::open(data)?.without_symlinks(), Vec::new());
        if !databases(&root)?.iter().eq(self.0.keys()) {
            return Ok(None);
        }
        for (database, position) in &mut self.0 {
            let (start, log) = beginning(&root, database)?;
            if !position.is_within(&start) {
                return Ok(None);
            }
            let (Some(log), &Position::Log(_, from, _)) = (log, &*position) else {
                continue;
            };
            let (true, &Position::Log(_, to, _)) = (position.advance(&log)?, &*position) else {
                return Ok(None);
            };
            let mut bytes = vec![0; (to - from).min(MAX_APPEND) as usize];
            let is_read = to - from <= MAX_APPEND && read_at(&log, &mut bytes, from)?;
            // SQLite may have begun the log anew meanwhile.
            if !is_read || beginning(&root, database)?.0 != start {
                return Ok(None);
            }
            all.extend((to > from).then(|| (format!("{database}-wal"), from, bytes)));
        }
        Ok(Some(all))
    }
}

/// Reads commits from the home's stream.
pub(super) fn receive(input: &mut impl Read, length: u32) -> io::Result<Vec<u8>> {
    if u64::from(length) > MAX_APPEND {
        return Err(io::Error::other(format!("commits of {length} bytes")));
    }
    let mut bytes = vec![0; length as usize];
    input.read_exact(&mut bytes).map(|()| bytes)
}

/// Writes commits into a log of the standby's copy, and syncs them.
pub(super) fn append(data: &Path, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
    let root = Root::open(data)?.without_symlinks().without_mounts();
    let log = regular(&root, name)?.filter(|log| offset <= log.status.st_size as u64);
    let log =
        log.ok_or_else(|| io::Error::other(format!("the copy lacks the beginning of {name}")))?;
    let file = File::options()
        .write(true)
        .open(proc_path(log.fd.as_fd()))?;
    file.write_all_at(bytes, offset)?;
    file.sync_data()
}

#[cfg(test)]
mod tests;
