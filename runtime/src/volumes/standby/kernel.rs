//! Calls of file systems that share blocks between files: snapshots of Btrfs, and the maps of extents.

#![allow(unsafe_code)]

use rustix::ioctl::{Opcode, Setter, Updater, ioctl, opcode};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const BTRFS: u32 = 0x9123_683e;
/// Inode of the top of each subvolume.
const SUBVOLUME: u64 = 256;
const CREATE_SNAPSHOT: Opcode = opcode::write::<Subvolume>(0x94, 1);
const DELETE_SNAPSHOT: Opcode = opcode::write::<Subvolume>(0x94, 15);
const FIEMAP: Opcode = opcode::read_write::<MapHeader>(b'f', 11);
/// Writes dirty pages first, which have no extent yet.
const FIEMAP_SYNC: u32 = 1;
/// Flags of an extent that leave its address meaningful: last, merged, and shared. Others mark data that is
/// compressed, inline or not written.
const PLAIN: u32 = 0x1 | 0x1000 | 0x2000;
/// Extents of one call.
const BATCH: usize = 512;
/// Extents of a file that are compared, at 24 bytes each. The rest of it is read.
const MAX_EXTENTS: usize = 1 << 20;

/// `struct btrfs_ioctl_vol_args`.
#[repr(C)]
struct Subvolume {
    fd: i64,
    name: [u8; 4_088],
}

/// `struct fiemap`.
#[repr(C)]
#[derive(Default)]
struct MapHeader {
    start: u64,
    length: u64,
    flags: u32,
    mapped: u32,
    count: u32,
    reserved: u32,
}

/// `struct fiemap_extent`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct MappedExtent {
    logical: u64,
    physical: u64,
    length: u64,
    reserved: [u64; 2],
    flags: u32,
    more_reserved: [u32; 3],
}

#[repr(C)]
struct Map(MapHeader, [MappedExtent; BATCH]);

/// A range of a file, and the distance to its blocks on disk.
type Extent = (Range<u64>, u64);

/// True if a directory is the top of a subvolume of Btrfs.
pub(super) fn is_subvolume(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|status| status.f_type as u32 == BTRFS)
        && path
            .metadata()
            .is_ok_and(|status| status.ino() == SUBVOLUME)
}

fn call<const OPCODE: Opcode>(path: &Path, fd: i64) -> io::Result<()> {
    let (parent, name) =
        (path.parent().zip(path.file_name())).ok_or(io::ErrorKind::InvalidInput)?;
    let (mut argument, name) = (Subvolume { fd, name: [0; _] }, name.as_encoded_bytes());
    let field = argument.name.get_mut(..name.len());
    field
        .ok_or(io::ErrorKind::InvalidInput)?
        .copy_from_slice(name);
    // SAFETY: both calls only read this structure, and end the name themselves.
    Ok(unsafe { ioctl(File::open(parent)?, Setter::<OPCODE, _>::new(argument)) }?)
}

pub(super) fn create_snapshot(subvolume: &Path, path: &Path) -> io::Result<()> {
    let source = File::open(subvolume)?;
    call::<CREATE_SNAPSHOT>(path, source.as_raw_fd().into())
}

pub(super) fn delete_snapshot(path: &Path) -> io::Result<()> {
    call::<DELETE_SNAPSHOT>(path, 0)
}

/// Lists the plain extents of a file, or those at its beginning.
fn extents(file: &File) -> Vec<Extent> {
    let (mut all, mut start) = (Vec::new(), 0);
    while all.len() < MAX_EXTENTS {
        let header = MapHeader {
            start,
            length: u64::MAX - start,
            flags: FIEMAP_SYNC,
            count: BATCH as u32,
            ..MapHeader::default()
        };
        let mut map = Map(header, [MappedExtent::default(); BATCH]);
        // SAFETY: the kernel writes the header, and at most `count` extents behind it.
        let mapped = unsafe { ioctl(file, Updater::<FIEMAP, _>::new(&mut map)) };
        let found = map.1.get(..map.0.mapped as usize).unwrap_or_default();
        let end = |it: &MappedExtent| it.logical.saturating_add(it.length);
        let Some(next) = found
            .last()
            .map(end)
            .filter(|next| mapped.is_ok() && *next > start)
        else {
            break;
        };
        let plain = found.iter().filter(|it| it.flags & !PLAIN == 0);
        all.extend(plain.map(|it| (it.logical..end(it), it.physical.wrapping_sub(it.logical))));
        start = next;
    }
    all
}

/// Returns the ranges in which two files that do not change have the same blocks on disk.
pub(super) fn shared_ranges(one: &File, other: &File) -> Vec<Range<u64>> {
    intersect(&extents(one), &extents(other))
}

fn intersect(mut one: &[Extent], mut other: &[Extent]) -> Vec<Range<u64>> {
    let mut shared: Vec<Range<u64>> = Vec::new();
    while let ([(a, here), rest @ ..], [(b, there), others @ ..]) = (one, other) {
        let both = a.start.max(b.start)..a.end.min(b.end);
        match shared.last_mut() {
            _ if both.is_empty() || here != there => {}
            Some(last) if last.end == both.start => last.end = both.end,
            _ => shared.push(both),
        }
        (one, other) = if a.end <= b.end {
            (rest, other)
        } else {
            (one, others)
        };
    }
    shared
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_blocks_at_the_same_offsets_are_shared() {
        let before = [(0..40, 100), (40..60, 500), (70..90, 7)];
        let after = [(0..10, 100), (10..20, 900), (20..40, 100), (40..80, 500)];
        assert_eq!(intersect(&before, &after), [0..10, 20..60]);
        assert_eq!(intersect(&after, &before), [0..10, 20..60]);
    }
}
