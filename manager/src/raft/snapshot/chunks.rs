//! Content of a snapshot file: the state in encrypted chunks.
//!
//! Invariant: a reader returns no byte of a damaged chunk, and no state without its last chunk.

use crate::raft::crypto::FileKey;
use crate::raft::disk::{Directory, Handle};
use crate::raft::file_header::{self, FILE_HEADER_BYTES};
use crate::raft::record::{self, HEADER_BYTES, Header, Kind};
use crate::raft::stored::{self, Members, StoredId};
use crate::raft::types::SnapshotMeta;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use wsw_planner::encoding;

/// Unencrypted length of a chunk, which a reader holds in memory.
pub(super) const CHUNK_BYTES: usize = 1024 * 1024;
const MAGIC: [u8; 8] = *b"wswSNAP\x01";
const PURPOSE: &[u8] = b"wsw raft snapshot";

/// Metadata of a snapshot, in stored form.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Meta {
    last: Option<StoredId>,
    members: Members,
    members_at: Option<StoredId>,
}

impl Meta {
    /// Converts openraft's metadata.
    pub fn of(meta: &SnapshotMeta) -> Self {
        let members_at = meta.last_membership.log_id().as_ref().map(StoredId::of);
        Self {
            last: meta.last_log_id.as_ref().map(StoredId::of),
            members: Members::of(meta.last_membership.membership()),
            members_at,
        }
    }

    /// Converts to openraft's metadata.
    pub fn meta(self) -> io::Result<SnapshotMeta> {
        Ok(SnapshotMeta {
            last_log_id: self.last.map(StoredId::log_id),
            last_membership: self.members.stored(self.members_at)?,
        })
    }
}

/// Snapshot that is being written.
pub(super) struct Chunks {
    file: Box<dyn Handle>,
    length: u64,
    key: FileKey,
    key_id: u32,
    plain: Vec<u8>,
    number: u64,
    sealed: Vec<u8>,
}

impl Chunks {
    pub(super) fn begin(
        directory: &Directory,
        path: &Path,
        meta: &SnapshotMeta,
    ) -> io::Result<Self> {
        let file = directory.disk.create(path)?;
        let (header, file_key) = file_header::make(MAGIC, 0, &directory.key, PURPOSE)?;
        file.write_at(&header, 0)?;
        let mut chunks = Self {
            file,
            length: header.len() as u64,
            key: file_key,
            key_id: directory.key.id,
            plain: Vec::new(),
            number: 0,
            sealed: Vec::new(),
        };
        stored::write(&mut chunks.plain, &Meta::of(meta))?;
        chunks.seal(Kind::Meta)?;
        Ok(chunks)
    }

    /// Writes the last chunk and syncs the file. Returns its length.
    pub(super) fn end(mut self) -> io::Result<u64> {
        self.seal(Kind::LastChunk)?;
        self.file.sync()?;
        Ok(self.length)
    }

    fn seal(&mut self, kind: Kind) -> io::Result<()> {
        self.sealed.clear();
        record::write(
            &mut self.sealed,
            &self.key,
            (self.key_id, kind, self.number, 0),
            |out| {
                out.extend_from_slice(&self.plain);
                Ok(())
            },
        )?;
        self.number += 1;
        self.plain.clear();
        self.file.write_at(&self.sealed, self.length)?;
        self.length += self.sealed.len() as u64;
        Ok(())
    }
}

impl Write for Chunks {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.plain.len() >= CHUNK_BYTES {
            self.seal(Kind::Chunk)?;
        }
        let taken = bytes.len().min(CHUNK_BYTES - self.plain.len());
        self.plain.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Open snapshot with a read position.
pub struct Reader {
    path: PathBuf,
    file: Box<dyn Handle>,
    at: u64,
    key: FileKey,
    number: u64,
    chunk: Vec<u8>,
    /// Range of decrypted bytes in `chunk` that were not read yet.
    ready: std::ops::Range<usize>,
    last: bool,
    pub meta: SnapshotMeta,
}

impl Reader {
    /// Opens a snapshot and reads its metadata.
    pub fn open(directory: &Directory, path: &Path) -> io::Result<Self> {
        let file = directory.disk.open(path)?;
        let mut header = [0; FILE_HEADER_BYTES];
        file.read_at(&mut header, 0)?;
        let (_, key) =
            file_header::check(&header, MAGIC, &directory.key, PURPOSE).map_err(|what| {
                io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("snapshot {}: {what}", path.display()),
                )
            })?;
        let mut reader = Self {
            path: path.to_owned(),
            file,
            at: header.len() as u64,
            key,
            number: 0,
            chunk: Vec::new(),
            ready: 0..0,
            last: false,
            meta: SnapshotMeta::default(),
        };
        reader.next(&[Kind::Meta])?;
        let meta: Meta = stored::read(&reader.chunk[reader.ready.clone()])?;
        reader.ready = 0..0;
        reader.meta = meta.meta()?;
        Ok(reader)
    }

    /// Decodes the state.
    pub fn state<T: DeserializeOwned>(mut self) -> io::Result<T> {
        let state = encoding::from_reader(&mut self).map_err(|err| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("snapshot {}: {err}", self.path.display()),
            )
        })?;
        if !self.last || !self.ready.is_empty() {
            return Err(self.damaged());
        }
        Ok(state)
    }

    fn next(&mut self, kinds: &[Kind]) -> io::Result<()> {
        let mut head = [0; HEADER_BYTES];
        self.file
            .read_at(&mut head, self.at)
            .map_err(|_| self.damaged())?;
        let header = Header::read(&head)
            .filter(|header| kinds.contains(&header.kind) && header.index == self.number)
            .ok_or_else(|| self.damaged())?;
        self.chunk.clear();
        self.chunk.extend_from_slice(&head);
        self.chunk.resize(header.record(), 0);
        self.file
            .read_at(
                &mut self.chunk[HEADER_BYTES..],
                self.at + HEADER_BYTES as u64,
            )
            .map_err(|_| self.damaged())?;
        self.at += self.chunk.len() as u64;
        let plain = record::open(&mut self.chunk, &self.key)
            .map(|(_, plain)| plain.len())
            .ok_or_else(|| self.damaged())?;
        self.ready = HEADER_BYTES..HEADER_BYTES + plain;
        self.number += 1;
        self.last = header.kind == Kind::LastChunk;
        Ok(())
    }

    fn damaged(&self) -> io::Error {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!(
                "snapshot {} is damaged in chunk {}; restore it, or remove this manager and join it again",
                self.path.display(),
                self.number
            ),
        )
    }
}

impl Read for Reader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.ready.is_empty() {
            if self.last {
                return Ok(0);
            }
            self.next(&[Kind::Chunk, Kind::LastChunk])?;
        }
        let taken = out.len().min(self.ready.len());
        out[..taken].copy_from_slice(&self.chunk[self.ready.start..self.ready.start + taken]);
        self.ready.start += taken;
        Ok(taken)
    }
}
