//! The sender: walks the source, and writes what differs from its last pass.
//!
//! Owns: the decision which files are read again.
//! Invariant: a file is passed over only if a write since its last reading would have changed its
//! ctime. A write through `mmap` to a dirty page does not, so a pass beside running tasks first syncs
//! the file system, and trusts only the files that were older than that.

use super::manifest::{Reader, Record, Stamp, Tag, Writer};
use super::{BLOCK, Change, MAX_DEPTH, Properties, TreeDigest, ZEROS, at, join, write_message};
use ring::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use rustix::fs::{FileType, SeekFrom};
use rustix::io::Errno;
use std::collections::HashMap;
use std::ffi::CString;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use wsw_api::time::SECOND;
use wsw_archive::{Node, Root};

/// File systems on which the first write to a clean page changes the ctime. On others each pass reads
/// all files.
const TRACK_WRITES: [u32; 3] = [
    0x0000_ef53, // ext4
    0x5846_5342, // XFS
    0x9123_683e, // Btrfs
];

/// Kind of a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::volumes) enum Pass {
    /// Files may change meanwhile.
    Live,
    /// Nothing writes any more. The receiver verifies its tree afterwards.
    Last,
}

/// See the module's documentation.
pub(in crate::volumes) struct Sender {
    source: PathBuf,
    /// Directory for the manifests.
    scratch: PathBuf,
    manifest: Reader,
    key: LessSafeKey,
    /// Bytes of files that all passes have sent.
    sent: u64,
}

impl Sender {
    pub(in crate::volumes) fn new(source: &Path, scratch: &Path) -> io::Result<Self> {
        let failed = |_| io::Error::other("there are no random numbers");
        let key: [u8; 16] = ring::rand::generate(&ring::rand::SystemRandom::new())
            .map_err(failed)?
            .expose();
        let mut empty = Writer::new(scratch)?;
        empty.push(&Record::End)?;
        Ok(Self {
            source: source.to_owned(),
            scratch: scratch.to_owned(),
            manifest: empty.into_reader()?,
            key: LessSafeKey::new(UnboundKey::new(&AES_128_GCM, &key).map_err(failed)?),
            sent: 0,
        })
    }

    /// Sends the changes since the last pass. `progress` is called often, with the bytes sent so far;
    /// its error ends the pass.
    pub(in crate::volumes) fn pass(
        &mut self,
        pass: Pass,
        out: &mut impl Write,
        progress: &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> io::Result<()> {
        let top = Root::open(&self.source)?.find("")?;
        let tracks_writes = TRACK_WRITES.contains(&(rustix::fs::fstatfs(&top.fd)?.f_type as u32));
        // A second earlier, because the kernel's clock for files is coarse.
        let settled = (crate::clock::now().0 / SECOND).saturating_sub(1) as i64;
        if pass == Pass::Live {
            rustix::fs::syncfs(top.directory()?)?;
        }
        let mut walk = Walk {
            new: Writer::new(&self.scratch)?,
            sender: self,
            out,
            progress,
            settled: tracks_writes.then_some(settled),
            links: HashMap::new(),
            digest: TreeDigest::new(),
            block: vec![0; BLOCK],
        };
        walk.directory(&top, b"", 0, true)?;
        let Walk { new, digest, .. } = walk;
        self.manifest = new.into_reader()?;
        let end = match pass {
            Pass::Live => Change::Pause,
            Pass::Last => Change::Verify(digest.finish()),
        };
        write_message(out, &end)?;
        out.flush()
    }

    /// Hashes a block with GMAC, which is ten times as fast as SHA-256 on many CPUs. Nobody can make two
    /// blocks collide: the key is random, and no tag leaves this node.
    fn tag(&self, block: &[u8]) -> io::Result<Tag> {
        let nonce = Nonce::assume_unique_for_key([0; 12]);
        let tag = self
            .key
            .seal_in_place_separate_tag(nonce, Aad::from(block), &mut []);
        let bytes = tag.ok().and_then(|tag| tag.as_ref().try_into().ok());
        bytes
            .map(Tag::from_le_bytes)
            .ok_or_else(|| io::Error::other("a block cannot be hashed"))
    }
}

/// One pass.
struct Walk<'w, W> {
    sender: &'w mut Sender,
    out: &'w mut W,
    progress: &'w mut dyn FnMut(u64) -> io::Result<()>,
    new: Writer,
    /// Files whose ctime is before this second were clean when the pass began.
    settled: Option<i64>,
    /// First path of each file with several names.
    links: HashMap<(u64, u64), Vec<u8>>,
    digest: TreeDigest,
    block: Vec<u8>,
}

impl<W: Write> Walk<'_, W> {
    fn send(&mut self, change: &Change) -> io::Result<()> {
        write_message(self.out, change)
    }

    fn old(&mut self) -> &mut Reader {
        &mut self.sender.manifest
    }

    /// Sends the entries of a directory. With `is_known`, those of the last pass are next in the manifest.
    fn directory(
        &mut self,
        node: &Node,
        path: &[u8],
        depth: usize,
        is_known: bool,
    ) -> io::Result<()> {
        if depth > MAX_DEPTH {
            return Err(io::Error::other(format!(
                "more than {MAX_DEPTH} directories within each other"
            )));
        }
        let properties = Properties::of(node).map_err(|error| at(path, &error))?;
        self.digest.add(path, &properties)?;
        let names = match node.names() {
            Err(Errno::NOENT) => Vec::new(),
            names => names.map_err(|error| at(path, &error.into()))?,
        };
        for name in names {
            (self.progress)(self.sender.sent)?;
            let path = join(path, &name);
            let entry = match node.entry(&name) {
                Err(Errno::NOENT) => continue,
                entry => entry.map_err(|error| at(&path, &error.into()))?,
            };
            // A socket is useless without its process.
            if entry.kind() == FileType::Socket {
                continue;
            }
            let old = if is_known {
                self.remove_before(Some(&name))?
            } else {
                None
            };
            self.entry(&entry, name, &path, depth, old)?;
        }
        if is_known {
            self.remove_before(None)?;
            self.old().take()?;
        }
        self.new.push(&Record::End)?;
        self.send(&Change::Leave(properties))
    }

    /// Removes the entries of the last pass that come before a name, or all that remain. Returns the
    /// record of that name, without taking it.
    fn remove_before(&mut self, name: Option<&CString>) -> io::Result<Option<Record>> {
        while let Some(old) = self.old().peek().name().cloned() {
            if let Some(name) = name.filter(|name| **name <= old) {
                return Ok((*name == old).then(|| self.old().peek().clone()));
            }
            self.old().skip()?;
            self.send(&Change::Remove(old))?;
        }
        Ok(None)
    }

    /// Takes the old record of an entry: alone if its content is compared, or else with its content.
    fn take_old(&mut self, old: Option<&Record>, is_compared: bool) -> io::Result<()> {
        match old {
            Some(_) if is_compared => self.old().take().map(drop),
            Some(_) => self.old().skip(),
            None => Ok(()),
        }
    }

    fn entry(
        &mut self,
        node: &Node,
        name: CString,
        path: &[u8],
        depth: usize,
        old: Option<Record>,
    ) -> io::Result<()> {
        if node.is_directory() {
            let is_known = matches!(old, Some(Record::Directory(_)));
            self.take_old(old.as_ref(), is_known)?;
            self.new.push(&Record::Directory(name.clone()))?;
            self.send(&Change::Enter(name))?;
            return self.directory(node, path, depth + 1, is_known);
        }
        let properties = Properties::of(node).map_err(|error| at(path, &error))?;
        self.digest.add(path, &properties)?;
        let status = &node.status;
        let file = (status.st_dev, status.st_ino);
        let first = self
            .links
            .get(&file)
            .filter(|_| status.st_nlink > 1)
            .cloned();
        if first.is_none() && status.st_nlink > 1 {
            self.links.insert(file, path.to_vec());
        }
        if first.is_some() || node.kind() != FileType::RegularFile {
            self.take_old(old.as_ref(), false)?;
            self.new.push(&Record::Other(name.clone()))?;
            return self.send(&match first {
                Some(path) => Change::Link { name, path },
                None => Change::Special(name, properties),
            });
        }
        let changed: (i64, u32) = (status.st_ctime as _, status.st_ctime_nsec as _);
        let is_settled = self.settled.is_some_and(|settled| changed.0 < settled);
        let stamp = Stamp {
            file,
            changed: is_settled.then_some(changed),
        };
        let known = match &old {
            Some(Record::File(_, known)) if known.file == file => Some(*known),
            _ => None,
        };
        self.take_old(old.as_ref(), known.is_some())?;
        self.new.push(&Record::File(name.clone(), stamp))?;
        if known.is_some_and(|known| known.changed == Some(changed)) {
            while let block @ Record::Block(..) = self.old().take()? {
                self.new.push(&block)?;
            }
        } else {
            let content = node.read().map_err(|error| at(path, &error.into()))?;
            self.send(&Change::Open {
                name,
                is_new: known.is_none(),
            })?;
            self.blocks(&content, properties.size, known.is_some())?;
            self.send(&Change::Close(properties))?;
        }
        self.new.push(&Record::End)
    }

    /// Sends the blocks of a file that differ. With `is_known`, those of the last pass are next in the
    /// manifest.
    fn blocks(&mut self, file: &File, size: u64, is_known: bool) -> io::Result<()> {
        let mut from = 0;
        while let Some(offset) = next_data(file, from)?.filter(|offset| *offset < size) {
            (self.progress)(self.sender.sent)?;
            from = offset + BLOCK as u64;
            let length = (size - offset).min(BLOCK as u64) as usize;
            let mut block = std::mem::take(&mut self.block);
            read_block(file, offset, &mut block[..length])?;
            if block[..length] != ZEROS[..length] {
                let tag = self.sender.tag(&block[..length])?;
                self.new.push(&Record::Block(offset, tag))?;
                if !is_known || self.clear_before(offset)? != Some(tag) {
                    self.send(&Change::Write {
                        offset,
                        length: length as u32,
                    })?;
                    self.out.write_all(&block[..length])?;
                    self.sender.sent += length as u64;
                }
            }
            self.block = block;
        }
        if is_known {
            self.clear_before(u64::MAX)?;
            self.old().take()?;
        }
        Ok(())
    }

    /// Clears the blocks of the last pass before an offset. Takes and returns the one at that offset.
    fn clear_before(&mut self, end: u64) -> io::Result<Option<Tag>> {
        while let Record::Block(offset, tag) = *self.old().peek()
            && offset <= end
        {
            self.old().take()?;
            if offset == end {
                return Ok(Some(tag));
            }
            self.send(&Change::Clear { offset })?;
        }
        Ok(None)
    }
}

/// Offset of the first block at or after `from` that is not a hole.
fn next_data(file: &File, from: u64) -> io::Result<Option<u64>> {
    match rustix::fs::seek(file, SeekFrom::Data(from as _)) {
        Ok(offset) => Ok(Some(offset - offset % BLOCK as u64)),
        Err(Errno::NXIO) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Reads a block. What a file has lost meanwhile reads as zeros: the next pass corrects it.
fn read_block(file: &File, offset: u64, block: &mut [u8]) -> io::Result<()> {
    match file.read_exact_at(block, offset) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            block.fill(0);
            Ok(())
        }
        read => read,
    }
}
