//! Writes layers: the tar of an overlay's writable directory by the rules of the OCI, compressed with
//! gzip.
//!
//! Owns: the entries and their order, which follows from names alone, and the digests of a new layer.
//! Invariants: the same directory gives the same bytes; a file has as many bytes in the archive as its
//! header says, even if it changes meanwhile; nothing is collected but the names of hard links.
//! Sockets are left out. Holes are written as zeros, which unpacking turns into holes again: not
//! every tool can read and repeat the sparse forms of tar.

use super::attributes;
use super::unpack::{OPAQUE, WHITEOUT, shown};
use super::written::{Item, Present, Purpose, WrittenDirectory, walk};
use crate::limits::{MAX_LAYER, MAX_UNPACKED_LAYER, check_room};
use flate2::Compression;
use flate2::write::GzEncoder;
use rustix::fs::{FileType, Mode, OFlags, Stat};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use tar::EntryType;
use wsw_api::runtime::{Error, Result};
use wsw_archive::path::split_bytes;
use wsw_archive::{BLOCK, EntryHeader, proc_path, write_padding};

/// Total length of the names remembered for files with several hard links. Beyond it, such a file is
/// written again under each name.
const MAX_LINK_BYTES: usize = 16 << 20;
/// Bytes read from a file at a time.
const BUFFER: usize = 128 << 10;
/// Written bytes between two checks for free disk space.
const ROOM_STEP: u64 = 32 << 20;

/// Layer of an image on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layer {
    /// Digest and size as it is stored and sent.
    pub digest: String,
    pub size: u64,
    /// Digest of the uncompressed archive.
    pub diff_id: String,
}

/// Writes the layer of a writable directory to a new file. `below` has the directories of the layers below
/// it, the topmost first. Returns none if the directory changes nothing. Blocking.
pub(crate) fn pack(
    directory: &WrittenDirectory,
    below: &[PathBuf],
    path: &Path,
) -> Result<Option<Layer>> {
    let mut blob = LayerBlob::create(path)?;
    let mut writer = LayerWriter::new(&mut blob);
    walk(directory, below, Purpose::Layer, &mut |path, item| {
        writer.add(path, item)
    })?;
    let is_empty = writer.is_empty;
    writer.finish()?;
    let layer = blob.finish()?;
    Ok((!is_empty).then_some(layer))
}

/// A layer's file while it is written: compresses, and computes both digests.
pub(crate) struct LayerBlob {
    diff: Sha256,
    unpacked: u64,
    compressed: GzEncoder<HashedFile>,
}

struct HashedFile {
    file: BufWriter<File>,
    path: PathBuf,
    hash: Sha256,
    size: u64,
    next_check: u64,
}

impl Write for HashedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.size >= self.next_check {
            check_room(&self.path, ROOM_STEP).map_err(io::Error::other)?;
            self.next_check = self.size + ROOM_STEP;
        }
        let written = self.file.write(bytes)?;
        self.hash.update(bytes.get(..written).unwrap_or_default());
        self.size += written as u64;
        if self.size > MAX_LAYER {
            let limit = MAX_LAYER >> 20;
            return Err(invalid(format!("it is larger than {limit} MiB")));
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn invalid(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

pub(crate) fn unwritten(error: &io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::InvalidData => Error::Invalid(format!("new layer: {error}")),
        _ => Error::io("write a new layer", error),
    }
}

impl LayerBlob {
    pub(crate) fn create(path: &Path) -> Result<Self> {
        let file = File::create_new(path).map_err(|error| unwritten(&error))?;
        let file = HashedFile {
            file: BufWriter::new(file),
            path: path.to_owned(),
            hash: Sha256::new(),
            size: 0,
            next_check: 0,
        };
        Ok(Self {
            diff: Sha256::new(),
            unpacked: 0,
            // Most layers are used on this node or sent in its network: speed matters more than
            // size.
            compressed: GzEncoder::new(file, Compression::fast()),
        })
    }

    pub(crate) fn finish(self) -> Result<Layer> {
        let done = self.compressed.finish().and_then(|mut file| {
            file.flush()?;
            Ok(file)
        });
        let file = done.map_err(|error| unwritten(&error))?;
        Ok(Layer {
            digest: format!("sha256:{}", hex::encode(file.hash.finalize())),
            size: file.size,
            diff_id: format!("sha256:{}", hex::encode(self.diff.finalize())),
        })
    }
}

impl Write for LayerBlob {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.compressed.write(bytes)?;
        self.diff.update(bytes.get(..written).unwrap_or_default());
        self.unpacked += written as u64;
        if self.unpacked > MAX_UNPACKED_LAYER {
            let limit = MAX_UNPACKED_LAYER >> 20;
            return Err(invalid(format!("its files have more than {limit} MiB")));
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.compressed.flush()
    }
}

/// Writes the entries of a layer.
pub(super) struct LayerWriter<W> {
    out: W,
    /// Name of each written file with several hard links, by device and inode.
    links: BTreeMap<(u64, u64), Vec<u8>>,
    link_bytes: usize,
    pub(super) is_empty: bool,
}

impl<W: Write> LayerWriter<W> {
    pub(super) fn new(out: W) -> Self {
        Self {
            out,
            links: BTreeMap::new(),
            link_bytes: 0,
            is_empty: true,
        }
    }

    /// Writes one difference as an entry.
    pub(super) fn add(&mut self, path: &[u8], item: Item<'_>) -> Result<()> {
        let (directory, name) = split_bytes(path);
        if name.starts_with(WHITEOUT) {
            return Err(Error::Invalid(format!(
                "file {:?}: it cannot be in an image, because names that begin with \".wh.\" stand for removed files",
                shown(path)
            )));
        }
        let written = match item {
            Item::Removed => self.mark(directory, &[WHITEOUT, name].concat()),
            Item::Present(present) => self.present(path, &present),
        };
        written.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => {
                Error::Invalid(format!("file {:?}: {error}", shown(path)))
            }
            _ => Error::io(format_args!("write {:?} to a layer", shown(path)), &error),
        })
    }

    /// Writes the end of the archive.
    pub(super) fn finish(mut self) -> Result<()> {
        self.out
            .write_all(&[0; 2 * BLOCK])
            .map_err(|error| unwritten(&error))
    }

    /// Writes an empty file that stands for a removal.
    fn mark(&mut self, directory: &[u8], name: &[u8]) -> io::Result<()> {
        let path = if directory.is_empty() {
            name.to_vec()
        } else {
            [directory, b"/", name].concat()
        };
        self.write_header(&EntryHeader {
            name: &path,
            link: b"",
            kind: EntryType::Regular,
            mode: 0,
            uid: 0,
            gid: 0,
            size: 0,
            modified: 0,
            device: (0, 0),
            attributes: Vec::new(),
        })
    }

    fn write_header(&mut self, header: &EntryHeader<'_>) -> io::Result<()> {
        self.is_empty = false;
        header.write(&mut self.out)
    }

    /// Writes a file, or the entry of a directory.
    pub(super) fn present(&mut self, path: &[u8], found: &Present<'_>) -> io::Result<()> {
        let status = found.status;
        let mut header = header_of(status, path);
        header.kind = match FileType::from_raw_mode(status.st_mode) {
            FileType::RegularFile => return self.file(path, found),
            FileType::Directory => {
                let name = [path, b"/"].concat();
                header.name = &name;
                header.kind = EntryType::Directory;
                header.attributes = attributes::kept(found.node)?;
                self.write_header(&header)?;
                return if found.is_opaque {
                    self.mark(path, OPAQUE)
                } else {
                    Ok(())
                };
            }
            FileType::Symlink => {
                let target = rustix::fs::readlinkat(found.node, "", Vec::new())?;
                header.link = target.as_bytes();
                header.kind = EntryType::Symlink;
                return self.write_header(&header);
            }
            FileType::Fifo => EntryType::Fifo,
            FileType::CharacterDevice => EntryType::Char,
            FileType::BlockDevice => EntryType::Block,
            _ => return Ok(()),
        };
        header.device = (
            rustix::fs::major(status.st_rdev),
            rustix::fs::minor(status.st_rdev),
        );
        self.write_header(&header)
    }

    fn file(&mut self, path: &[u8], found: &Present<'_>) -> io::Result<()> {
        let mut header = header_of(found.status, path);
        if found.status.st_nlink > 1 {
            let key = (found.status.st_dev, found.status.st_ino);
            if let Some(first) = self.links.get(&key).cloned() {
                header.kind = EntryType::Link;
                header.link = &first;
                header.size = 0;
                return self.write_header(&header);
            }
            if self.link_bytes + path.len() <= MAX_LINK_BYTES {
                self.link_bytes += path.len();
                self.links.insert(key, path.to_vec());
            }
        }
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = rustix::fs::open(proc_path(found.node.as_fd()), flags, Mode::empty())?;
        header.attributes = attributes::kept(found.node)?;
        self.write_header(&header)?;
        let size = header.size;
        let mut content = BufReader::with_capacity(BUFFER, File::from(file).take(size));
        let copied = io::copy(&mut content, &mut self.out)?;
        // The file has shrunk.
        io::copy(&mut io::repeat(0).take(size - copied), &mut self.out)?;
        write_padding(&mut self.out, size)
    }
}

fn header_of<'n>(status: &Stat, name: &'n [u8]) -> EntryHeader<'n> {
    let is_file = FileType::from_raw_mode(status.st_mode) == FileType::RegularFile;
    EntryHeader {
        name,
        link: b"",
        kind: EntryType::Regular,
        mode: status.st_mode,
        uid: status.st_uid,
        gid: status.st_gid,
        size: if is_file {
            u64::try_from(status.st_size).unwrap_or_default()
        } else {
            0
        },
        modified: status.st_mtime,
        device: (0, 0),
        attributes: Vec::new(),
    }
}
