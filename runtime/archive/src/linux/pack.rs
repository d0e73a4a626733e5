//! Packs a file, or a directory with its content, as docker does.
//!
//! Owns: the walk through the tree.
//! Invariants: each name is first opened as a handle, and only directories and regular files are then
//! opened through it; the names of a directory are read during the walk, never collected; a file has as
//! many bytes in the archive as its header says, even if it changes meanwhile; pseudo file systems
//! and the directory of devices are packed as empty directories. Sockets are left out, as with docker.

use super::node::{DIRECTORY, HANDLE, file_type, proc_path};
use super::root::Root;
use crate::error::go_error_text;
use crate::header::{BLOCK, EntryHeader, write_padding};
use rustix::fs::{Dir, FileType, Mode, OFlags, Stat};
use rustix::io::Errno;
use std::collections::HashMap;
use std::ffi::CStr;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use tar::EntryType;

/// Nested directories. Each one holds a descriptor during the walk.
const MAX_DEPTH: usize = 512;
/// Total length of the names remembered for files with several hard links. Beyond it, such a file is
/// packed again under each name.
const MAX_LINK_BYTES: usize = 16 << 20;
const BUFFER: usize = 64 << 10;
/// Longest value of the attribute `security.capability` that is read; the kernel's have 24 bytes.
const MAX_CAPABILITY: usize = 256;

/// Writes one archive to `out`.
pub struct Packer<'a, W> {
    root: &'a Root,
    out: W,
    device_directory: Option<(u64, u64)>,
    /// Name in the archive of each packed file with several hard links, by device and inode.
    links: HashMap<(u64, u64), Vec<u8>>,
    link_bytes: usize,
    buffer: Vec<u8>,
    has_user_attributes: bool,
}

/// A directory whose entries are being packed.
struct Level {
    entries: Dir,
    device: u64,
    path_length: usize,
}

impl<'a, W: Write> Packer<'a, W> {
    pub fn new(root: &'a Root, out: W) -> Self {
        Self {
            root,
            out,
            device_directory: root.device_directory(),
            links: HashMap::new(),
            link_bytes: 0,
            buffer: vec![0; BUFFER],
            has_user_attributes: false,
        }
    }

    /// Also writes the extended attributes `user.*`, which `docker cp` leaves out.
    pub fn with_user_attributes(mut self) -> Self {
        self.has_user_attributes = true;
        self
    }

    /// Packs the file or directory behind a handle under this name. The name is empty for the root of a
    /// tree.
    pub fn pack(&mut self, node: OwnedFd, name: &[u8]) -> io::Result<()> {
        let mut path = name.to_vec();
        let mut levels = Vec::new();
        levels.extend(self.pack_node(node, &path, None)?);
        while let Some(level) = levels.last_mut() {
            path.truncate(level.path_length);
            let device = level.device;
            let Some(entry) = level.entries.next() else {
                levels.pop();
                continue;
            };
            let entry = entry?;
            if matches!(entry.file_name().to_bytes(), b"." | b"..") {
                continue;
            }
            let Some(node) = open_handle(level, entry.file_name())? else {
                continue;
            };
            path.push(b'/');
            path.extend_from_slice(entry.file_name().to_bytes());
            if let Some(inner) = self.pack_node(node, &path, Some(device))? {
                if levels.len() >= MAX_DEPTH {
                    return Err(io::Error::other(format!(
                        "more than {MAX_DEPTH} directories within each other"
                    )));
                }
                levels.push(inner);
            }
        }
        Ok(())
    }

    /// Writes the end of the archive.
    pub fn finish(mut self) -> io::Result<W> {
        self.out.write_all(&[0; 2 * BLOCK])?;
        self.out.flush()?;
        Ok(self.out)
    }

    /// Packs one file, or the entry of a directory. Returns the directory if its content is to be packed.
    fn pack_node(
        &mut self,
        node: OwnedFd,
        path: &[u8],
        parent_device: Option<u64>,
    ) -> io::Result<Option<Level>> {
        let status = rustix::fs::fstat(&node)?;
        let mut header = header_of(&status, path);
        header.kind = match file_type(&status) {
            FileType::RegularFile => {
                self.pack_file(node, &status, path, parent_device)?;
                return Ok(None);
            }
            FileType::Directory => {
                let name = [path, b"/"].concat();
                header.name = &name;
                header.kind = EntryType::Directory;
                if self.has_user_attributes {
                    header.attributes = super::kept_attributes(&node)?;
                }
                header.write(&mut self.out)?;
                return self.enter(&node, &status, path, parent_device);
            }
            FileType::Symlink => {
                let target = rustix::fs::readlinkat(&node, "", Vec::new())?;
                header.link = target.as_bytes();
                header.kind = EntryType::Symlink;
                header.write(&mut self.out)?;
                return Ok(None);
            }
            FileType::Fifo => EntryType::Fifo,
            FileType::CharacterDevice => EntryType::Char,
            FileType::BlockDevice => EntryType::Block,
            _ => return Ok(None),
        };
        header.device = (
            rustix::fs::major(status.st_rdev),
            rustix::fs::minor(status.st_rdev),
        );
        header.write(&mut self.out)?;
        Ok(None)
    }

    /// Opens a directory for the walk, unless its content is excluded.
    fn enter(
        &self,
        node: &OwnedFd,
        status: &Stat,
        path: &[u8],
        parent_device: Option<u64>,
    ) -> io::Result<Option<Level>> {
        let is_other_file_system = parent_device != Some(status.st_dev);
        if is_other_file_system && self.root.is_excluded(node.as_fd())? {
            return Ok(None);
        }
        let is_top = parent_device.is_none();
        if !is_top && self.device_directory == Some((status.st_dev, status.st_ino)) {
            return Ok(None);
        }
        let directory = rustix::fs::openat(node, ".", DIRECTORY, Mode::empty())
            .map_err(|error| open_failed(path, error))?;
        Ok(Some(Level {
            entries: Dir::new(directory)?,
            device: status.st_dev,
            path_length: path.len(),
        }))
    }

    fn pack_file(
        &mut self,
        node: OwnedFd,
        status: &Stat,
        path: &[u8],
        parent_device: Option<u64>,
    ) -> io::Result<()> {
        let is_other_file_system = parent_device != Some(status.st_dev);
        if is_other_file_system && self.root.is_excluded(node.as_fd())? {
            return Ok(());
        }
        let mut header = header_of(status, path);
        if status.st_nlink > 1 {
            let key = (status.st_dev, status.st_ino);
            if let Some(first_name) = self.links.get(&key) {
                let link = EntryHeader {
                    kind: EntryType::Link,
                    link: first_name,
                    size: 0,
                    ..header
                };
                return link.write(&mut self.out);
            }
            if self.link_bytes + path.len() <= MAX_LINK_BYTES {
                self.link_bytes += path.len();
                self.links.insert(key, path.to_vec());
            }
        }
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = rustix::fs::open(proc_path(node.as_fd()), flags, Mode::empty())
            .map_err(|error| open_failed(path, error))?;
        if self.has_user_attributes {
            header.attributes = super::kept_attributes(&node)?;
        } else {
            header.attributes.extend(capability(&file));
        }
        header.write(&mut self.out)?;
        self.copy_content(file.into(), header.size)
    }

    /// Copies exactly `size` bytes: a file that grew is cut off, one that shrank is filled with
    /// zeros.
    fn copy_content(&mut self, mut file: std::fs::File, size: u64) -> io::Result<()> {
        let mut left = size;
        while left > 0 {
            let wanted = usize::try_from(left).unwrap_or(BUFFER).min(BUFFER);
            let read = match file.read(&mut self.buffer[..wanted]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Ok(0) => {
                    self.buffer[..wanted].fill(0);
                    wanted
                }
                other => other?,
            };
            self.out.write_all(&self.buffer[..read])?;
            left -= read as u64;
        }
        write_padding(&mut self.out, size)
    }
}

/// Opens a handle on an entry of a directory; `None` if it was removed meanwhile.
fn open_handle(level: &Level, name: &CStr) -> io::Result<Option<OwnedFd>> {
    match rustix::fs::openat(level.entries.fd()?, name, HANDLE, Mode::empty()) {
        Ok(node) => Ok(Some(node)),
        Err(Errno::NOENT) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn capability(file: &OwnedFd) -> Option<(String, Vec<u8>)> {
    let name = "security.capability";
    let mut value = vec![0; MAX_CAPABILITY];
    let length = rustix::fs::fgetxattr(file, name, value.as_mut_slice()).ok()?;
    value.truncate(length);
    Some((name.to_owned(), value))
}

fn open_failed(path: &[u8], error: Errno) -> io::Error {
    let error = io::Error::from(error);
    let path = String::from_utf8_lossy(path);
    let text = format!("open {path}: {}", go_error_text(&error));
    io::Error::new(error.kind(), text)
}

fn header_of<'n>(status: &Stat, name: &'n [u8]) -> EntryHeader<'n> {
    let size = if file_type(status) == FileType::RegularFile {
        u64::try_from(status.st_size).unwrap_or_default()
    } else {
        0
    };
    EntryHeader {
        name,
        link: b"",
        kind: EntryType::Regular,
        mode: status.st_mode,
        uid: status.st_uid,
        gid: status.st_gid,
        size,
        modified: status.st_mtime,
        device: (0, 0),
        attributes: Vec::new(),
    }
}
