//! Headers of written archives, byte for byte as Go's `archive/tar` writes them: USTAR, with PAX
//! records for what does not fit.
//!
//! Pure. Clients that report a number of bytes report the same one as with Docker.

use std::io::{self, Write};
use tar::{EntryType, Header};

/// Archives consist of blocks of this size.
pub const BLOCK: usize = 512;
/// Bytes of a name, and of a link's target, in a header.
const MAX_NAME: usize = 100;
/// Position of a link's target in a header.
const LINK_NAME: usize = 157;
/// Largest values of the octal fields.
const MAX_SIZE: u64 = 0o77_777_777_777;
const MAX_ID: u32 = 0o7_777_777;

/// Metadata of one entry to be written.
#[derive(Debug, Clone)]
pub struct EntryHeader<'a> {
    pub name: &'a [u8],
    pub link: &'a [u8],
    pub kind: EntryType,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub size: u64,
    pub modified: i64,
    /// Major and minor number.
    pub device: (u32, u32),
    /// Extended attributes: name and value.
    pub attributes: Vec<(String, Vec<u8>)>,
}

impl EntryHeader<'_> {
    /// Writes the header; the entry's content and [`write_padding`] follow.
    pub fn write(&self, out: &mut impl Write) -> io::Result<()> {
        let records = self.pax_records();
        if !records.is_empty() {
            self.write_pax_header(&records, out)?;
        }
        let mut header = Header::new_ustar();
        let size = if self.size > MAX_SIZE { 0 } else { self.size };
        set_basics(&mut header, self.name, self.kind, size);
        set_name(header.as_mut_bytes(), LINK_NAME, self.link);
        header.set_mode(self.mode & 0o7777);
        header.set_uid(id_field(self.uid));
        header.set_gid(id_field(self.gid));
        header.set_mtime(self.modified_field().unwrap_or_default());
        if matches!(self.kind, EntryType::Char | EntryType::Block) {
            header.set_device_major(self.device.0)?;
            header.set_device_minor(self.device.1)?;
        }
        header.set_cksum();
        out.write_all(header.as_bytes())
    }

    fn write_pax_header(&self, records: &[u8], out: &mut impl Write) -> io::Result<()> {
        let path = self.name.strip_suffix(b"/").unwrap_or(self.name);
        let base = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        let name = [b"PaxHeaders.0/", base].concat();
        let size = records.len() as u64;
        let mut header = Header::new_ustar();
        set_basics(&mut header, &name, EntryType::XHeader, size);
        header.set_cksum();
        out.write_all(header.as_bytes())?;
        out.write_all(records)?;
        write_padding(out, size)
    }

    /// Modification time, if the header's field can hold it.
    fn modified_field(&self) -> Option<u64> {
        let seconds = u64::try_from(self.modified).ok();
        seconds.filter(|seconds| *seconds <= MAX_SIZE)
    }

    fn pax_records(&self) -> Vec<u8> {
        let mut records = Vec::new();
        let mut add = |key: &str, value: &[u8]| records.extend(pax_record(key, value));
        let fits = |name: &[u8]| name.len() <= MAX_NAME && name.is_ascii();
        if !fits(self.name) {
            add("path", self.name);
        }
        if !fits(self.link) {
            add("linkpath", self.link);
        }
        if self.size > MAX_SIZE {
            add("size", self.size.to_string().as_bytes());
        }
        for (key, id) in [("uid", self.uid), ("gid", self.gid)] {
            if id > MAX_ID {
                add(key, id.to_string().as_bytes());
            }
        }
        if self.modified_field().is_none() {
            add("mtime", self.modified.to_string().as_bytes());
        }
        for (name, value) in &self.attributes {
            add(&format!("SCHILY.xattr.{name}"), value);
        }
        records
    }
}

fn id_field(id: u32) -> u64 {
    if id > MAX_ID { 0 } else { id.into() }
}

/// Formats `27 path=…`. The length includes its own digits.
fn pax_record(key: &str, value: &[u8]) -> Vec<u8> {
    let rest = key.len() + value.len() + 3;
    let mut length = rest + rest.to_string().len();
    if rest + length.to_string().len() > length {
        length += 1;
    }
    [format!("{length} {key}=").as_bytes(), value, b"\n"].concat()
}

fn set_basics(header: &mut Header, name: &[u8], kind: EntryType, size: u64) {
    set_name(header.as_mut_bytes(), 0, name);
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(0);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
}

/// Fills a name's field. A longer name is cut off here and stored whole in a PAX record.
fn set_name(header: &mut [u8; BLOCK], position: usize, name: &[u8]) {
    let name = name.get(..MAX_NAME).unwrap_or(name);
    if let Some(field) = header.get_mut(position..position + name.len()) {
        field.copy_from_slice(name);
    }
}

/// Fills the last block after `size` bytes with zeros.
pub fn write_padding(out: &mut impl Write, size: u64) -> io::Result<()> {
    let used = (size % BLOCK as u64) as usize;
    if used == 0 {
        Ok(())
    } else {
        out.write_all(&[0; BLOCK][used..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reader::{EntryKind, TarReader};

    #[test]
    fn stores_oversized_fields_in_pax_records() {
        let name = [b"directory/".repeat(30), "ä".as_bytes().to_vec()].concat();
        let header = EntryHeader {
            name: &name,
            link: b"",
            kind: EntryType::Regular,
            mode: 0o100_640,
            uid: 3_000_000,
            gid: 5,
            size: 9 << 30,
            modified: -7,
            device: (0, 0),
            attributes: vec![("security.capability".to_owned(), vec![1, 0, 255])],
        };
        let mut bytes = Vec::new();
        header.write(&mut bytes).unwrap();
        assert_eq!(bytes.len(), 3 * BLOCK);
        let mut reader = TarReader::new(bytes.as_slice(), 9);
        let entry = reader.next_entry().unwrap().unwrap();
        assert_eq!(entry.name, name);
        assert_eq!(entry.kind, EntryKind::File);
        assert_eq!((entry.mode, entry.size), (0o640, 9 << 30));
        assert_eq!((entry.uid, entry.gid, entry.modified), (3_000_000, 5, -7));
        assert_eq!(
            entry.attributes,
            [("security.capability".to_owned(), vec![1, 0, 255])]
        );
        let error = reader.next_entry().err().expect("nine GiB are missing");
        assert!(error.to_string().contains("cut off"), "{error}");
    }

    #[test]
    fn pax_record_length_includes_itself() {
        for length in 1..200 {
            let record = pax_record("path", &vec![b'x'; length]);
            let text = String::from_utf8(record).unwrap();
            let stored: usize = text.split(' ').next().unwrap().parse().unwrap();
            assert_eq!(stored, text.len());
        }
    }
}
