//! The sender: walks the source, and writes what differs from its last pass.
//!
//! Owns: the decision which files are read again.
//! Invariant: a file is passed over only if a write since its last reading would have changed its
//! ctime. A write through `mmap` to a dirty page does not, so a pass beside running tasks first syncs
//! the file system, and trusts only the files that were older than that.

use super::manifest::{Reader, Record, Stamp, Tag, Writer};
use super::{
    BLOCK, Change, DIRECTORY, Entry, MAX_DEPTH, Properties, REGULAR, SOCKET, Source, TYPE,
};
use super::{TreeDigest, ZEROS, at, join, random, write_message};
use ring::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use std::collections::HashMap;
use std::ffi::{CString, OsString};
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

#[cfg(target_os = "linux")]
type Native = crate::Node;
#[cfg(not(target_os = "linux"))]
type Native = super::portable::Found;

/// Passes after the first one in which a source that nothing stops has to come to rest.
const MAX_REPEATS: usize = 3;

/// Kind of a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pass {
    /// Files may change meanwhile.
    Live,
    /// Nothing writes now. The receiver verifies its tree afterwards.
    Last,
    /// The last one if it finds the source as the previous one did, and otherwise a live one.
    LastIfUnchanged,
}

/// Returns the sorted ranges in which a file is as the last pass has read it. It gets the file's path, its
/// device and inode, and its content.
pub(super) type Unchanged<'a> = &'a dyn Fn(&[u8], (u64, u64), &File) -> Vec<Range<u64>>;

/// See the module's documentation.
pub struct Sender {
    pub(super) source: PathBuf,
    /// Name of a source that is a regular file.
    name: OsString,
    /// Directory for the manifests.
    scratch: PathBuf,
    manifest: Reader,
    secret: [u8; 16],
    key: LessSafeKey,
    /// Files whose ctime is before this second have been clean since.
    settled: Option<i64>,
    /// Its value in the last pass.
    pub(super) trusted: Option<i64>,
    /// False if the next pass has to read every file.
    trusts_times: bool,
    /// Bytes of files that all passes have sent.
    sent: u64,
    /// Digest of the tree in the last pass.
    digest: Vec<u8>,
}

impl Sender {
    /// A source that is a regular file is sent as a directory with only this file.
    pub fn new(source: &Path, scratch: &Path) -> io::Result<Self> {
        let mut empty = Writer::new(scratch)?;
        empty.push(&Record::End)?;
        Self::with(source, scratch, random()?, empty.into_reader()?)
    }

    /// Sends a source that is a regular file under this name.
    pub fn name_file(&mut self, name: &str) {
        self.name = name.into();
    }

    /// Continues after the pass that [`Self::save`] has recorded.
    pub fn load(source: &Path, scratch: &Path, mut saved: File) -> io::Result<Self> {
        let mut secret = [0; 16];
        saved.read_exact(&mut secret)?;
        Self::with(source, scratch, secret, Reader::new(saved)?)
    }

    /// Makes the next pass read every file. After a power cut a file can have its new content and its old ctime,
    /// because `fdatasync` writes no times.
    pub fn distrust_times(&mut self) {
        self.trusts_times = false;
    }

    /// Writes what it knows of the last pass. Tasks must not read that.
    pub fn save(&mut self, out: &mut impl Write) -> io::Result<()> {
        out.write_all(&self.secret)?;
        self.manifest.copy(out)
    }

    fn with(source: &Path, scratch: &Path, secret: [u8; 16], manifest: Reader) -> io::Result<Self> {
        let key = UnboundKey::new(&AES_128_GCM, &secret).map_err(io::Error::other)?;
        Ok(Self {
            source: source.to_owned(),
            name: source.file_name().unwrap_or_default().to_owned(),
            scratch: scratch.to_owned(),
            manifest,
            secret,
            settled: None,
            trusted: None,
            trusts_times: true,
            key: LessSafeKey::new(key),
            sent: 0,
            digest: Vec::new(),
        })
    }

    /// Sends passes until two of them have found the same files. `answered` waits for the receiver's answer
    /// to each pass but the last.
    pub fn until_unchanged(
        &mut self,
        out: &mut impl Write,
        answered: &mut dyn FnMut() -> io::Result<()>,
        progress: &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> io::Result<()> {
        self.pass(Pass::Live, out, progress)?;
        for _ in 0..MAX_REPEATS {
            answered()?;
            if self.pass_over::<Native>(Pass::LastIfUnchanged, out, progress)? {
                return Ok(());
            }
        }
        answered()?;
        Err(io::Error::other(
            "its files keep changing; stop what writes to them",
        ))
    }

    /// Sends the changes since the last pass. `progress` is called often, with the bytes sent so far;
    /// its error ends the pass.
    pub fn pass(
        &mut self,
        pass: Pass,
        out: &mut impl Write,
        progress: &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> io::Result<()> {
        self.pass_over::<Native>(pass, out, progress).map(drop)
    }

    /// Syncs the source, as a live pass does. The passes after the next one then pass over the files that have
    /// not changed since.
    pub fn clean(&mut self) -> io::Result<()> {
        self.clean_at(&Native::top(&self.source)?)
    }

    fn clean_at(&mut self, top: &impl Source) -> io::Result<()> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        // A second earlier, because the kernel's clock for files is coarse.
        let settled = now.as_secs().saturating_sub(1) as i64;
        self.settled = top.clean()?.then_some(settled);
        Ok(())
    }

    /// Returns true if the pass was the last one.
    pub(super) fn pass_over<E: Source>(
        &mut self,
        pass: Pass,
        out: &mut impl Write,
        progress: &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> io::Result<bool> {
        let top = E::top(&self.source)?;
        if pass != Pass::Last {
            self.clean_at(&top)?;
        }
        self.walk((&top, &|_, _, _| Vec::new()), pass, out, progress)
    }

    pub(super) fn walk(
        &mut self,
        (top, unchanged): (&impl Entry, Unchanged<'_>),
        pass: Pass,
        out: &mut impl Write,
        progress: &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> io::Result<bool> {
        let name = CString::new(self.name.as_encoded_bytes())?;
        self.trusted = self.settled;
        let mut walk = Walk {
            new: Writer::new(&self.scratch)?,
            sender: self,
            out,
            progress,
            unchanged,
            links: HashMap::new(),
            digest: TreeDigest::new(),
            has_new_content: false,
            block: vec![0; BLOCK],
        };
        let properties = top.properties()?;
        match properties.mode & TYPE {
            DIRECTORY => walk.directory(top, properties, b"", 0, true)?,
            REGULAR => walk.single_file(top, properties, name)?,
            _ => return Err(io::Error::other("it is no directory and no regular file")),
        }
        let (new, digest, has_new_content) = (walk.new, walk.digest.finish(), walk.has_new_content);
        let is_unchanged = digest == self.digest && !has_new_content;
        (self.manifest, self.digest) = (new.into_reader()?, digest);
        self.trusts_times = true;
        progress(self.sent)?;
        let is_last = pass == Pass::Last || (pass == Pass::LastIfUnchanged && is_unchanged);
        let end = match is_last {
            true => Change::Verify(self.digest.clone()),
            false => Change::Pause,
        };
        write_message(out, &end)?;
        out.flush().map(|()| is_last)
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
    unchanged: Unchanged<'w>,
    /// First path of each file with several names.
    links: HashMap<(u64, u64), Vec<u8>>,
    digest: TreeDigest,
    has_new_content: bool,
    block: Vec<u8>,
}

impl<W: Write> Walk<'_, W> {
    fn send(&mut self, change: &Change) -> io::Result<()> {
        self.has_new_content |= matches!(change, Change::Write { .. } | Change::Clear { .. });
        write_message(self.out, change)
    }

    fn old(&mut self) -> &mut Reader {
        &mut self.sender.manifest
    }

    /// Sends the entries of a directory. With `is_known`, those of the last pass are next in the manifest.
    fn directory(
        &mut self,
        node: &impl Entry,
        properties: Properties,
        path: &[u8],
        depth: usize,
        is_known: bool,
    ) -> io::Result<()> {
        if depth > MAX_DEPTH {
            return Err(io::Error::other(format!(
                "more than {MAX_DEPTH} directories within each other"
            )));
        }
        self.digest.add(path, &properties)?;
        let names = match node.list() {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            names => names.map_err(|error| at(path, &error))?,
        };
        for name in names {
            (self.progress)(self.sender.sent)?;
            let path = join(path, &name);
            let found = node.child(&name);
            let (own, entry) = match found.and_then(|it| Ok((it.properties()?, it))) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                found => found.map_err(|error| at(&path, &error))?,
            };
            // A socket is useless without its process.
            if own.mode & TYPE == SOCKET {
                continue;
            }
            let old = if is_known {
                self.remove_before(Some(&name))?
            } else {
                None
            };
            self.entry((&entry, own), name, &path, depth, old)?;
        }
        self.leave(properties, is_known)
    }

    /// Sends a directory of root with one file.
    fn single_file(&mut self, file: &impl Entry, own: Properties, name: CString) -> io::Result<()> {
        let properties = Properties {
            mode: DIRECTORY | 0o755,
            modified: own.modified,
            ..Properties::default()
        };
        self.digest.add(b"", &properties)?;
        let (path, old) = (join(b"", &name), self.remove_before(Some(&name))?);
        self.entry((file, own), name, &path, 0, old)?;
        self.leave(properties, true)
    }

    fn leave(&mut self, properties: Properties, is_known: bool) -> io::Result<()> {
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

    fn entry<E: Entry>(
        &mut self,
        (node, properties): (&E, Properties),
        name: CString,
        path: &[u8],
        depth: usize,
        old: Option<Record>,
    ) -> io::Result<()> {
        if properties.mode & TYPE == DIRECTORY {
            let is_known = matches!(old, Some(Record::Directory(_)));
            self.take_old(old.as_ref(), is_known)?;
            self.new.push(&Record::Directory(name.clone()))?;
            self.send(&Change::Enter(name))?;
            return self.directory(node, properties, path, depth + 1, is_known);
        }
        self.digest.add(path, &properties)?;
        let identity = node.identity();
        let (file, changed) = (identity.file, identity.changed);
        let first = self.links.get(&file).filter(|_| identity.has_other_names);
        let first = first.cloned();
        if first.is_none() && identity.has_other_names {
            self.links.insert(file, path.to_vec());
        }
        if first.is_some() || properties.mode & TYPE != REGULAR {
            self.take_old(old.as_ref(), false)?;
            self.new.push(&Record::Other(name.clone()))?;
            return self.send(&match first {
                Some(path) => Change::Link { name, path },
                None => Change::Special(name, properties),
            });
        }
        let is_settled = self
            .sender
            .settled
            .is_some_and(|settled| changed.0 < settled);
        let stamp = Stamp {
            file,
            changed: is_settled.then_some(changed),
        };
        let known = match &old {
            // The device is another one in each snapshot, and may be after a reboot.
            Some(Record::File(_, known)) if known.file.1 == file.1 => Some(*known),
            _ => None,
        };
        self.take_old(old.as_ref(), known.is_some())?;
        self.new.push(&Record::File(name.clone(), stamp))?;
        if self.sender.trusts_times && known.is_some_and(|known| known.changed == Some(changed)) {
            while let block @ Record::Block(..) = self.old().take()? {
                self.new.push(&block)?;
            }
        } else {
            let content = node.content().map_err(|error| at(path, &error))?;
            self.send(&Change::Open {
                name,
                is_new: known.is_none(),
            })?;
            let same = known.map(|_| (self.unchanged)(path, file, &content));
            self.blocks::<E>(&content, properties.size, same)?;
            self.send(&Change::Close(properties))?;
        }
        self.new.push(&Record::End)
    }

    /// Sends the blocks of a file that differ. With `same`, those of the last pass are next in the
    /// manifest, and nothing within these ranges is sent. Whole blocks there are not read.
    fn blocks<E: Entry>(
        &mut self,
        file: &File,
        size: u64,
        same: Option<Vec<Range<u64>>>,
    ) -> io::Result<()> {
        let (is_known, same, mut from) = (same.is_some(), same.unwrap_or_default(), 0);
        let is_same = |offset: u64| {
            let end = offset + BLOCK as u64;
            let range = same.get(same.partition_point(|range| range.end < end));
            end <= size && range.is_some_and(|range| range.start <= offset)
        };
        let next = |from| match is_same(from) {
            true => Ok(Some(from)),
            false => E::next_data(file, from),
        };
        while let Some(offset) = next(from)?.filter(|offset| *offset < size) {
            (self.progress)(self.sender.sent)?;
            from = offset + BLOCK as u64;
            if is_same(offset) {
                if let Some(tag) = self.clear_before(offset)? {
                    self.new.push(&Record::Block(offset, tag))?;
                }
                continue;
            }
            let length = (size - offset).min(BLOCK as u64) as usize;
            let mut block = std::mem::take(&mut self.block);
            read_block(file, offset, &mut block[..length])?;
            if block[..length] != ZEROS[..length] {
                let tag = self.sender.tag(&block[..length])?;
                self.new.push(&Record::Block(offset, tag))?;
                if !is_known || self.clear_before(offset)? != Some(tag) {
                    for part in outside(&same, offset..offset + length as u64) {
                        let bytes =
                            &block[(part.start - offset) as usize..(part.end - offset) as usize];
                        let (offset, length) = (part.start, bytes.len() as u32);
                        self.send(&Change::Write { offset, length })?;
                        self.out.write_all(bytes)?;
                        self.sender.sent += u64::from(length);
                    }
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

/// Returns the parts of a block that lie in none of some sorted ranges.
fn outside(ranges: &[Range<u64>], mut block: Range<u64>) -> Vec<Range<u64>> {
    let mut parts = Vec::new();
    let later = &ranges[ranges.partition_point(|range| range.end <= block.start)..];
    for range in later.iter().take_while(|range| range.start < block.end) {
        parts.push(block.start..range.start);
        block.start = range.end;
    }
    parts.push(block);
    parts.retain(|part| !part.is_empty());
    parts
}

/// Reads a block. What a file has lost meanwhile reads as zeros: the next pass corrects it.
fn read_block(mut file: &File, offset: u64, block: &mut [u8]) -> io::Result<()> {
    file.seek(SeekFrom::Start(offset))?;
    match file.read_exact(block) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
            block.fill(0);
            Ok(())
        }
        read => read,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_pass_reads_all_files_when_times_are_distrusted() {
        let (source, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::write(source.path().join("counter"), "7").unwrap();
        let mut sender = Sender::new(source.path(), scratch.path()).unwrap();
        sender.settled = Some(i64::MAX);
        let opens_file = |sender: &mut Sender| {
            let mut changes = Vec::new();
            sender
                .pass(Pass::Last, &mut changes, &mut |_| Ok(()))
                .unwrap();
            changes.windows(7).any(|it| it == b"counter")
        };

        assert!(opens_file(&mut sender) && !opens_file(&mut sender));
        sender.distrust_times();
        assert!(opens_file(&mut sender) && !opens_file(&mut sender));
    }
}
