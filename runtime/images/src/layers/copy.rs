//! Content of unpacked files: exact sizes, holes, and copies of files of lower layers.

use super::unpack::{failed, shown};
use crate::archive::{truncated, unreadable};
use rustix::fs::FileType;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::PathBuf;
use wsw_api::runtime::{Error, Result};
use wsw_archive::{Child, Metadata, Root, SparseMap};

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

/// Copies a regular file from the topmost layer that has its path. Links are resolved inside each
/// layer.
pub(super) fn copy_up(layers: &[PathBuf], path: &[u8], new: Child<'_>) -> io::Result<()> {
    let original = layers
        .iter()
        .find_map(|layer| Root::open(layer).ok()?.find_link(path).ok())
        .filter(|node| node.kind() == FileType::RegularFile)
        .ok_or(io::ErrorKind::NotFound)?;
    let (mut from, mut to) = (original.read()?, new.create_file()?);
    io::copy(&mut from, &mut to)?;
    let mut metadata = Metadata::of_status(&original.status);
    // An archive has whole seconds.
    if let Some(time) = &mut metadata.modified {
        time.tv_nsec = 0;
    }
    Ok(metadata.apply(to)?)
}
