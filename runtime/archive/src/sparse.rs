//! Files with holes in the four forms that GNU tar writes: its old GNU form, and PAX 0.0, 0.1 and
//! 1.0.
//!
//! Owns: the map of a file, which lists the pieces that the archive stores.
//! Invariants: pieces are in order, do not overlap and lie within the file; there are at most
//! [`MAX_PIECES`]; a file is no larger than [`MAX_SIZE`]. Holes are never read or stored.
//! Never: writes a file.

use crate::error::{Error, Result};
use std::io::Read;
use tar::{GnuExtSparseHeader, GnuHeader, GnuSparseHeader};

/// GNU tar writes one piece for each run of blocks; a database of 100 GiB has some thousands.
const MAX_PIECES: usize = 100_000;
/// Largest file of ext4. `lastlog` has terabytes on a machine with large user ids, but its holes
/// take no space.
const MAX_SIZE: u64 = 16 << 40;
const BLOCK: usize = 512;

/// Positions of the stored bytes in the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SparseMap {
    /// Size of the file, holes included.
    pub size: u64,
    /// Offset and length of each stored piece.
    pub pieces: Vec<(u64, u64)>,
}

fn invalid(reason: &str) -> Error {
    Error::new(format!("the map of a sparse file {reason}"))
}

impl SparseMap {
    fn checked(size: u64, pieces: Vec<(u64, u64)>, stored: u64) -> Result<Self> {
        let mut end = 0_u64;
        let mut sum = 0_u64;
        for (offset, length) in &pieces {
            if *offset < end {
                return Err(invalid("is not in order"));
            }
            end = offset
                .checked_add(*length)
                .filter(|end| *end <= size)
                .ok_or_else(|| invalid("leads out of the file"))?;
            sum += length;
        }
        if size > MAX_SIZE {
            return Err(Error::new(format!(
                "a file with holes is larger than {} TiB",
                MAX_SIZE >> 40
            )));
        }
        if sum == stored {
            Ok(Self { size, pieces })
        } else {
            Err(invalid(&format!("has {sum} bytes, the archive {stored}")))
        }
    }

    /// Reads the old GNU form: pieces in the header and in extension blocks behind it.
    pub(crate) fn read_gnu(header: &GnuHeader, reader: &mut dyn Read, stored: u64) -> Result<Self> {
        let mut pieces = Vec::new();
        add_gnu_pieces(&header.sparse, &mut pieces)?;
        let mut is_continued = header.is_extended();
        while is_continued {
            let mut more = GnuExtSparseHeader::new();
            reader.read_exact(more.as_mut_bytes())?;
            add_gnu_pieces(more.sparse(), &mut pieces)?;
            is_continued = more.is_extended();
        }
        Self::checked(header.real_size()?, pieces, stored)
    }
}

fn add_gnu_pieces(found: &[GnuSparseHeader], pieces: &mut Vec<(u64, u64)>) -> Result<()> {
    for piece in found.iter().filter(|piece| !piece.is_empty()) {
        add_piece(pieces, piece.offset()?, piece.length()?)?;
    }
    Ok(())
}

fn add_piece(pieces: &mut Vec<(u64, u64)>, offset: u64, length: u64) -> Result<()> {
    if pieces.len() == MAX_PIECES {
        return Err(invalid(&format!("has more than {MAX_PIECES} pieces")));
    }
    pieces.push((offset, length));
    Ok(())
}

fn number(text: &[u8]) -> Result<u64> {
    std::str::from_utf8(text)
        .ok()
        .and_then(|text| text.parse().ok())
        .ok_or_else(|| {
            invalid(&format!(
                "has {:?} for a number",
                String::from_utf8_lossy(text)
            ))
        })
}

/// Values of a file's `GNU.sparse.*` extension records.
#[derive(Debug, Default)]
pub(crate) struct SparseRecords {
    /// Version of the form. In version 1, the map precedes the content.
    major: u64,
    size: Option<u64>,
    /// Real name of the file; the header has a placeholder.
    pub name: Option<Vec<u8>>,
    pieces: Vec<(u64, u64)>,
    /// Offset of a piece whose length is in the next record.
    offset: Option<u64>,
}

impl SparseRecords {
    /// Applies the record `GNU.sparse.<key>`.
    pub(crate) fn apply(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        match key {
            b"major" => self.major = number(value)?,
            b"minor" | b"numblocks" => drop(number(value)?),
            b"size" | b"realsize" => self.size = Some(number(value)?),
            b"name" => self.name = Some(value.to_vec()),
            b"offset" => self.offset = Some(number(value)?),
            b"numbytes" => {
                let offset = self
                    .offset
                    .take()
                    .ok_or_else(|| invalid("has a length without an offset"))?;
                add_piece(&mut self.pieces, offset, number(value)?)?;
            }
            b"map" if value.is_empty() => {}
            b"map" => {
                let numbers = value
                    .split(|byte| *byte == b',')
                    .map(number)
                    .collect::<Result<Vec<_>>>()?;
                for pair in numbers.chunks(2) {
                    let [offset, length] = pair else {
                        return Err(invalid("has an offset without a length"));
                    };
                    add_piece(&mut self.pieces, *offset, *length)?;
                }
            }
            _ => {
                return Err(invalid(&format!(
                    "has an unknown word {:?}",
                    String::from_utf8_lossy(key)
                )));
            }
        }
        Ok(())
    }

    /// Returns the map of a sparse file. That of version 1.0 is read from the content.
    pub(crate) fn into_map(self, content: &mut dyn Read, stored: u64) -> Result<Option<SparseMap>> {
        let Some(size) = self.size else {
            return Ok(None);
        };
        match self.major {
            0 => SparseMap::checked(size, self.pieces, stored).map(Some),
            1 => {
                let (pieces, read) = read_leading_map(content)?;
                SparseMap::checked(
                    size,
                    pieces,
                    stored.checked_sub(read).ok_or_else(Error::truncated)?,
                )
                .map(Some)
            }
            other => Err(invalid(&format!("is of version {other}"))),
        }
    }
}

/// Reads the map before the content: the number of pieces, then offset and length of each, one
/// number a line, padded to whole blocks. Also returns how many bytes it takes.
fn read_leading_map(content: &mut dyn Read) -> Result<(Vec<(u64, u64)>, u64)> {
    let (mut block, mut at, mut read) = ([0_u8; BLOCK], BLOCK, 0);
    let mut next = || -> Result<u64> {
        let mut digits = Vec::new();
        loop {
            if at == BLOCK {
                content.read_exact(&mut block)?;
                (at, read) = (0, read + BLOCK as u64);
            }
            let byte = block.get(at).copied().unwrap_or_default();
            at += 1;
            match byte {
                b'\n' => return number(&digits),
                _ if digits.len() > 20 => return Err(invalid("has a number that is too long")),
                byte => digits.push(byte),
            }
        }
    };
    let count = next()?;
    let mut pieces = Vec::new();
    for _ in 0..count {
        let (offset, length) = (next()?, next()?);
        add_piece(&mut pieces, offset, length)?;
    }
    Ok((pieces, read))
}
