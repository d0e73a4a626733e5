//! Reads the entries of a tar archive with all metadata that a file system needs.
//!
//! Owns: headers, extension records (PAX, GNU long names) and their limits. The `tar` crate parses
//! the fields.
//! Invariant: reads no more entries than its caller allows, and at most [`MAX_RECORD`] bytes for
//! one extension record.
//! Never: opens or writes a file.

use crate::error::{Error, Result};
use crate::sparse::{SparseMap, SparseRecords};
use std::io::{self, Read};
use tar::{EntryType, Header, PaxExtensions};

/// Entries of an image layer: a whole distribution with its documentation has some 300,000.
pub const MAX_LAYER_ENTRIES: u64 = 1_000_000;
/// Size of one extension record, which holds a name or attributes of at most 64 KiB each.
const MAX_RECORD: u64 = 256 << 10;
/// Extended attributes that an archive may set. `trusted.overlay.*` would redirect an overlay to
/// other directories.
const ALLOWED_ATTRIBUTES: [&str; 2] = ["user.", "security.capability"];
const PAX_ATTRIBUTE: &[u8] = b"SCHILY.xattr.";
const PAX_SPARSE: &[u8] = b"GNU.sparse.";
const BLOCK: usize = 512;
/// Position of the checksum in a header. The checksum is calculated with blanks there.
const CHECKSUM: std::ops::Range<usize> = 148..156;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryKind {
    File,
    Directory,
    /// Symbolic link with its target, unchanged and in any encoding.
    Symlink(Vec<u8>),
    /// Hard link with the name of an earlier entry.
    HardLink(Vec<u8>),
    Device {
        block: bool,
        major: u32,
        minor: u32,
    },
    Fifo,
}

/// One entry with its metadata.
pub struct Entry<'a> {
    /// Bytes in any encoding, as file names are.
    pub name: Vec<u8>,
    pub kind: EntryKind,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// Seconds since 1970.
    pub modified: i64,
    /// Size of the file, holes included.
    pub size: u64,
    /// Positions of the stored bytes in a file with holes.
    pub sparse: Option<SparseMap>,
    pub attributes: Vec<(String, Vec<u8>)>,
    /// Stored bytes. Unread ones are skipped.
    pub content: &'a mut dyn Read,
}

/// Metadata from the extension records before an entry. It overrides the entry's header.
#[derive(Default)]
struct Extensions {
    name: Option<Vec<u8>>,
    link: Option<Vec<u8>>,
    uid: Option<u32>,
    gid: Option<u32>,
    modified: Option<i64>,
    size: Option<u64>,
    sparse: SparseRecords,
    attributes: Vec<(String, Vec<u8>)>,
}

fn is_extension(kind: EntryType) -> bool {
    matches!(
        kind,
        EntryType::GNULongName
            | EntryType::GNULongLink
            | EntryType::XHeader
            | EntryType::XGlobalHeader
    )
}

impl Extensions {
    fn read(&mut self, kind: EntryType, content: &mut impl Read, size: u64) -> Result<()> {
        if size > MAX_RECORD {
            return Err(Error::new(format!(
                "an extension record is larger than {} KiB",
                MAX_RECORD >> 10
            )));
        }
        let mut bytes = Vec::new();
        content.read_to_end(&mut bytes)?;
        if bytes.len() as u64 != size {
            return Err(Error::truncated());
        }
        match kind {
            EntryType::GNULongName => self.name = Some(without_terminator(&bytes)),
            EntryType::GNULongLink => self.link = Some(without_terminator(&bytes)),
            EntryType::XHeader => {
                for record in PaxExtensions::new(&bytes) {
                    let record = record?;
                    self.apply_pax(record.key_bytes(), record.value_bytes())?;
                }
            }
            // Global records describe the whole archive, for example the commit it was made of.
            _ => {}
        }
        Ok(())
    }

    fn apply_pax(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        match key {
            b"path" => self.name = Some(value.to_vec()),
            b"linkpath" => self.link = Some(value.to_vec()),
            b"uid" => self.uid = Some(pax_number("uid", value)?),
            b"gid" => self.gid = Some(pax_number("gid", value)?),
            b"size" => self.size = Some(pax_number("size", value)?),
            b"mtime" => {
                let seconds = text(value).split('.').next().unwrap_or_default();
                self.modified = seconds.parse().ok();
            }
            _ => {
                if let Some(key) = key.strip_prefix(PAX_SPARSE) {
                    return self.sparse.apply(key, value);
                }
                let name = key
                    .strip_prefix(PAX_ATTRIBUTE)
                    .and_then(|name| std::str::from_utf8(name).ok());
                let is_allowed = |name: &&str| {
                    let mut allowed = ALLOWED_ATTRIBUTES.iter();
                    allowed.any(|prefix| name.starts_with(prefix))
                };
                if let Some(name) = name.filter(is_allowed) {
                    self.attributes.push((name.to_owned(), value.to_vec()));
                }
            }
        }
        Ok(())
    }
}

fn text(value: &[u8]) -> &str {
    std::str::from_utf8(value).unwrap_or_default()
}

fn pax_number<T: std::str::FromStr>(field: &str, value: &[u8]) -> Result<T> {
    let value = text(value);
    value.parse().map_err(|_| {
        Error::new(format!(
            "extension record: {field} {value:?} is not a number"
        ))
    })
}

fn without_terminator(bytes: &[u8]) -> Vec<u8> {
    bytes.strip_suffix(&[0]).unwrap_or(bytes).to_vec()
}

/// Reads an archive entry by entry.
pub struct TarReader<R> {
    /// Limited to the unread content of the current entry.
    content: io::Take<R>,
    /// Bytes that fill the last block of the current entry.
    padding: u64,
    entries: u64,
    max_entries: u64,
    allows_unpadded_end: bool,
}

impl<R: Read> TarReader<R> {
    pub fn new(reader: R, max_entries: u64) -> Self {
        Self {
            content: reader.take(0),
            padding: 0,
            entries: 0,
            max_entries,
            allows_unpadded_end: false,
        }
    }

    /// Lets the stream end after a file's content, as Go does: Docker's client and some image tools
    /// do not fill the last block.
    pub fn allow_unpadded_end(mut self) -> Self {
        self.allows_unpadded_end = true;
        self
    }

    /// Skips what is left of the current entry and reads the next one. Returns `None` at the end of
    /// the archive: a block of zeros, or the end of the stream. Bytes after that block stay unread.
    pub fn next_entry(&mut self) -> Result<Option<Entry<'_>>> {
        self.skip_rest()?;
        let mut extensions = Extensions::default();
        let mut is_announced = false;
        loop {
            let Some(header) = read_header(self.content.get_mut())? else {
                if is_announced {
                    return Err(Error::truncated());
                }
                return Ok(None);
            };
            self.entries += 1;
            if self.entries > self.max_entries {
                return Err(Error::new(format!(
                    "more than {} entries",
                    self.max_entries
                )));
            }
            let kind = header.entry_type();
            let stored = header.entry_size()?;
            if !is_extension(kind) {
                return self.entry(&header, extensions, stored).map(Some);
            }
            is_announced |= kind != EntryType::XGlobalHeader;
            self.begin_content(stored);
            extensions.read(kind, &mut self.content, stored)?;
            self.skip_rest()?;
        }
    }

    fn begin_content(&mut self, size: u64) {
        self.content.set_limit(size);
        self.padding = padding(size);
    }

    fn skip_rest(&mut self) -> Result<()> {
        let unread = self.content.limit();
        let rest = unread
            .checked_add(self.padding)
            .ok_or_else(Error::truncated)?;
        self.content.set_limit(rest);
        self.padding = 0;
        let skipped = io::copy(&mut self.content, &mut io::sink())?;
        if skipped == rest || (self.allows_unpadded_end && skipped >= unread) {
            Ok(())
        } else {
            Err(Error::truncated())
        }
    }

    fn entry(
        &mut self,
        header: &Header,
        mut extensions: Extensions,
        stored: u64,
    ) -> Result<Entry<'_>> {
        let stored = extensions.size.unwrap_or(stored);
        let records = std::mem::take(&mut extensions.sparse);
        if let Some(name) = &records.name {
            extensions.name = Some(name.clone());
        }
        let kind = header.entry_type();
        let mut sparse = None;
        if let Some(gnu) = header.as_gnu()
            && kind == EntryType::GNUSparse
        {
            // The map continues in blocks that the entry's size does not count.
            let reader = self.content.get_mut();
            sparse = Some(SparseMap::read_gnu(gnu, reader, stored)?);
        }
        self.begin_content(stored);
        if kind == EntryType::Regular {
            sparse = records.into_map(&mut self.content, stored)?;
        }
        describe(header, extensions, stored, sparse, &mut self.content)
    }
}

/// Reads the next header; `None` at the end of the archive.
fn read_header(reader: &mut impl Read) -> Result<Option<Header>> {
    let mut header = Header::new_old();
    let mut filled = 0;
    while filled < BLOCK {
        let rest = header.as_mut_bytes().get_mut(filled..).unwrap_or_default();
        match reader.read(rest) {
            Ok(0) if filled == 0 => return Ok(None),
            Ok(0) => return Err(Error::truncated()),
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error.into()),
        }
    }
    let bytes = header.as_bytes();
    if bytes.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    let summand = |(position, byte): (usize, &u8)| {
        if CHECKSUM.contains(&position) {
            u32::from(b' ')
        } else {
            u32::from(*byte)
        }
    };
    let checksum: u32 = bytes.iter().enumerate().map(summand).sum();
    if header.cksum().is_ok_and(|stored| stored == checksum) {
        Ok(Some(header))
    } else {
        Err(io::Error::other("archive header checksum mismatch").into())
    }
}

fn padding(size: u64) -> u64 {
    let used = size % BLOCK as u64;
    if used == 0 { 0 } else { BLOCK as u64 - used }
}

/// Owner or group of a header. A blank field is zero, as everywhere in this format; the highest
/// number means "no change" to the kernel and is refused.
fn owner(parsed: io::Result<u64>, field: &[u8]) -> Option<u32> {
    let is_blank = field.iter().all(|byte| matches!(byte, 0 | b' '));
    let number = if is_blank { Some(0) } else { parsed.ok() };
    number
        .and_then(|id| u32::try_from(id).ok())
        .filter(|id| *id != u32::MAX)
}

fn entry_kind(header: &Header, link: Vec<u8>) -> Option<EntryKind> {
    let number = |parsed: io::Result<Option<u32>>| parsed.ok().flatten().unwrap_or_default();
    let device = |block| EntryKind::Device {
        block,
        major: number(header.device_major()),
        minor: number(header.device_minor()),
    };
    Some(match header.entry_type() {
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => EntryKind::File,
        EntryType::Directory => EntryKind::Directory,
        EntryType::Symlink => EntryKind::Symlink(link),
        EntryType::Link => EntryKind::HardLink(link),
        EntryType::Char => device(false),
        EntryType::Block => device(true),
        EntryType::Fifo => EntryKind::Fifo,
        _ => return None,
    })
}

/// Combines the header with its extension records.
fn describe<'a>(
    header: &Header,
    extensions: Extensions,
    stored: u64,
    sparse: Option<SparseMap>,
    content: &'a mut dyn Read,
) -> Result<Entry<'a>> {
    let name = extensions
        .name
        .unwrap_or_else(|| header.path_bytes().into_owned());
    let link = extensions
        .link
        .or_else(|| header.link_name_bytes().map(|name| name.into_owned()))
        .unwrap_or_default();
    let unreadable = |field: &str| {
        let name = String::from_utf8_lossy(&name);
        Error::new(format!("entry {name:?}: its {field} cannot be read"))
    };
    let uid = extensions
        .uid
        .or_else(|| owner(header.uid(), &header.as_old().uid))
        .ok_or_else(|| unreadable("owner"))?;
    let gid = extensions
        .gid
        .or_else(|| owner(header.gid(), &header.as_old().gid))
        .ok_or_else(|| unreadable("group"))?;
    let mode = header.mode().map_err(|_| unreadable("mode"))?;
    let modified = extensions
        .modified
        .or_else(|| header.mtime().ok().and_then(|at| i64::try_from(at).ok()))
        .unwrap_or_default();
    let Some(kind) = entry_kind(header, link) else {
        let name = String::from_utf8_lossy(&name);
        let kind = char::from(header.entry_type().as_byte());
        return Err(Error::new(format!(
            "entry {name:?} is of a type ({kind:?}) that is not supported"
        )));
    };
    let size = match &sparse {
        _ if kind != EntryKind::File => 0,
        Some(map) => map.size,
        None => stored,
    };
    Ok(Entry {
        name,
        kind,
        mode,
        uid,
        gid,
        modified,
        size,
        sparse,
        attributes: extensions.attributes,
        content,
    })
}
