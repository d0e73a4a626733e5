//! Content of unpacked files: exact sizes, holes, and copies of files of lower layers.

use super::unpack::{FOLDER, failed, shown, times};
use crate::archive::{truncated, unreadable};
use rustix::fs::{Gid, Mode, OFlags, ResolveFlags, Uid};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::fd::OwnedFd;
use std::path::Path;
use wsw_api::runtime::{Error, Result};
use wsw_archive::SparseMap;

/// Shortest run of zeros that becomes a hole: a block of common file systems.
const MIN_HOLE: usize = 4 << 10;

/// Writes a file with holes. The holes take no disk space.
pub(super) fn write_pieces(
    from: &mut dyn Read,
    map: &SparseMap,
    to: &mut File,
    path: &[u8],
) -> Result<()> {
    for (offset, length) in &map.pieces {
        to.seek(SeekFrom::Start(*offset))
            .map_err(|error| failed(path, &error))?;
        copy_exactly(from, *length, to, path)?;
    }
    to.set_len(map.size).map_err(|error| failed(path, &error))
}

pub(crate) fn copy_exactly(
    from: &mut dyn Read,
    size: u64,
    to: &mut File,
    path: &[u8],
) -> Result<()> {
    if copy(&mut from.take(size), to, path)? == size {
        Ok(())
    } else {
        Err(truncated())
    }
}

/// Copies to the file's current position. Runs of zeros become holes, so that a `lastlog` of
/// gigabytes takes no space.
fn copy(from: &mut dyn Read, to: &mut File, path: &[u8]) -> Result<u64> {
    let doing = |error: io::Error| Error::io(format_args!("unpack {:?}", shown(path)), &error);
    let mut buffer = vec![0_u8; 128 << 10];
    let (mut copied, mut hole) = (0, false);
    loop {
        let read = match from.read(&mut buffer) {
            Ok(0) => break,
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(unreadable(error)),
        };
        let piece = buffer.get(..read).unwrap_or_default();
        hole = read >= MIN_HOLE && piece.iter().all(|byte| *byte == 0);
        if hole {
            to.seek(SeekFrom::Current(i64::try_from(read).unwrap_or_default()))
                .map_err(doing)?;
        } else {
            io::Write::write_all(to, piece).map_err(doing)?;
        }
        copied += read as u64;
    }
    if hole {
        let end = to.stream_position().map_err(doing)?;
        to.set_len(end).map_err(doing)?;
    }
    Ok(copied)
}

/// Returns the status of a path in a layer. Links are resolved inside the layer.
pub(super) fn status_in(layer: &Path, path: &[u8]) -> Option<rustix::fs::Stat> {
    let root = rustix::fs::open(layer, FOLDER, Mode::empty()).ok()?;
    let found = wsw_archive::open_resolved(
        &root,
        path,
        OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC,
        ResolveFlags::IN_ROOT,
    )
    .ok()?;
    rustix::fs::fstat(&found).ok()
}

pub(super) fn copy_up(layer: &Path, path: &[u8], parent: &OwnedFd, name: &[u8]) -> io::Result<()> {
    let root = rustix::fs::open(layer, FOLDER, Mode::empty())?;
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let from = wsw_archive::open_resolved(&root, path, flags, ResolveFlags::IN_ROOT)?;
    let status = rustix::fs::fstat(&from)?;
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut to = File::from(rustix::fs::openat(
        parent,
        name,
        flags,
        Mode::RUSR | Mode::WUSR,
    )?);
    io::copy(&mut File::from(from), &mut to)?;
    rustix::fs::fchown(
        &to,
        Some(Uid::from_raw(status.st_uid)),
        Some(Gid::from_raw(status.st_gid)),
    )?;
    rustix::fs::fchmod(&to, Mode::from_raw_mode(status.st_mode & 0o7777))?;
    Ok(rustix::fs::futimens(&to, &times(status.st_mtime as i64))?)
}
