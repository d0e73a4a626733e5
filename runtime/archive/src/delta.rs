//! A tar archive as its difference to an earlier one, which the receiver has kept.
//!
//! The sender cuts the archive into pieces: each header, and the content of files where its bytes
//! say so. A changed time then costs a header, and an inserted line about 10 KiB.
//!
//! ```text
//! signature   for each piece: 16 bytes of its SHA-256, its length (u32)
//! delta       LITERAL length bytes | COPY first count, … END and the SHA-256 of the new signature
//! ```
//! Numbers are big-endian. The last digest reveals a delta that was made for another archive.

use crate::BLOCK;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::io::{self, Read, Seek, SeekFrom, Write};

const DIGEST: usize = 16;
const RECORD: usize = DIGEST + 4;
/// Size of a signature: three million pieces.
pub const LONGEST_SIGNATURE: usize = 64 << 20;
/// Pieces of content end where the highest 13 bits of a rolling hash are zero, within these lengths.
const PIECE: std::ops::RangeInclusive<usize> = 2 << 10..=64 << 10;
const END: u8 = 0;
const LITERAL: u8 = 1;
const COPY: u8 = 2;

type Record = [u8; RECORD];

fn record(piece: &[u8]) -> Record {
    let mut record = [0; RECORD];
    let (digest, length) = record.split_at_mut(DIGEST);
    digest.copy_from_slice(&Sha256::digest(piece)[..DIGEST]);
    length.copy_from_slice(&(piece.len() as u32).to_be_bytes());
    record
}

fn length(record: &Record) -> u64 {
    record
        .last_chunk()
        .map_or(0, |bytes| u32::from_be_bytes(*bytes).into())
}

/// Turns the archive that is written to it into a delta.
pub struct Encoder<W> {
    out: W,
    base: Vec<Record>,
    numbers: HashMap<Record, u32>,
    signature: Sha256,
    piece: Vec<u8>,
    hash: u64,
    /// Bytes of content before the next header.
    content: u64,
    /// Copy that the next piece may continue.
    run: (u32, u32),
}

impl<W: Write> Encoder<W> {
    /// `signature` is that of the receiver's archive; empty if it has none.
    pub fn new(signature: &[u8], out: W) -> Self {
        let base = signature.as_chunks().0.to_vec();
        Self {
            out,
            numbers: base.iter().copied().zip(0..).collect(),
            base,
            signature: Sha256::new(),
            piece: Vec::new(),
            hash: 0,
            content: 0,
            run: (0, 0),
        }
    }

    pub fn finish(mut self) -> io::Result<W> {
        if !self.piece.is_empty() {
            self.cut()?;
        }
        self.end_run()?;
        self.out.write_all(&[END])?;
        self.out.write_all(&self.signature.finalize())?;
        Ok(self.out)
    }

    fn cut(&mut self) -> io::Result<()> {
        let record = record(&self.piece);
        self.signature.update(record);
        let (first, count) = self.run;
        if self.base.get((first + count) as usize) == Some(&record) {
            self.run.1 += 1;
        } else if let Some(number) = self.numbers.get(&record).copied() {
            self.end_run()?;
            self.run = (number, 1);
        } else {
            self.end_run()?;
            self.out.write_all(&[LITERAL])?;
            self.out.write_all(&record[DIGEST..])?;
            self.out.write_all(&self.piece)?;
        }
        self.piece.clear();
        Ok(())
    }

    fn end_run(&mut self) -> io::Result<()> {
        let (first, count) = self.run;
        self.run = (first + count, 0);
        if count == 0 {
            return Ok(());
        }
        self.out.write_all(&[COPY])?;
        self.out.write_all(&first.to_be_bytes())?;
        self.out.write_all(&count.to_be_bytes())
    }

    /// Returns how many of these bytes of content belong to the piece, and whether they end it.
    fn boundary(&mut self, bytes: &[u8]) -> (usize, bool) {
        for (length, byte) in (self.piece.len() + 1..).zip(bytes) {
            let mixed = (u64::from(*byte) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            self.hash = (self.hash << 1).wrapping_add(mixed);
            if length >= *PIECE.end() || (length >= *PIECE.start() && self.hash >> 51 == 0) {
                return (length - self.piece.len(), true);
            }
        }
        (bytes.len(), false)
    }
}

impl<W: Write> Write for Encoder<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.content == 0 {
            let taken = bytes.len().min(BLOCK - self.piece.len());
            self.piece.extend_from_slice(&bytes[..taken]);
            if self.piece.len() == BLOCK {
                let size = tar::Header::from_byte_slice(&self.piece).entry_size();
                self.content = size
                    .unwrap_or(0)
                    .div_ceil(BLOCK as u64)
                    .saturating_mul(BLOCK as u64);
                self.cut()?;
            }
            return Ok(taken);
        }
        let own = usize::try_from(self.content).map_or(bytes.len(), |left| left.min(bytes.len()));
        let (taken, ends) = self.boundary(&bytes[..own]);
        self.piece.extend_from_slice(&bytes[..taken]);
        self.content -= taken as u64;
        if ends || self.content == 0 {
            self.cut()?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

fn number(delta: &mut impl Read) -> io::Result<usize> {
    let mut bytes = [0; 4];
    delta.read_exact(&mut bytes)?;
    Ok(u32::from_be_bytes(bytes) as usize)
}

/// Writes the archive of a delta, at most `limit` bytes. Returns its signature; none if the delta was
/// made for another base.
pub fn decode(
    delta: &mut impl Read,
    (base, signature): (&mut (impl Read + Seek), &[u8]),
    out: &mut impl Write,
    limit: u64,
) -> io::Result<Option<Vec<u8>>> {
    let invalid = |why: &str| io::Error::new(io::ErrorKind::InvalidData, why.to_owned());
    let records: &[Record] = signature.as_chunks().0;
    let ends = records.iter().scan(0, |end, record| {
        *end += length(record);
        Some(*end)
    });
    let offsets: Vec<u64> = std::iter::once(0).chain(ends).collect();
    let (mut new, mut written, mut piece) = (Vec::new(), 0_u64, Vec::new());
    while written <= limit && new.len() <= LONGEST_SIGNATURE {
        let mut kind = [0];
        delta.read_exact(&mut kind)?;
        match kind {
            [END] => {
                let mut digest = [0; 32];
                delta.read_exact(&mut digest)?;
                return Ok((Sha256::digest(&new)[..] == digest).then_some(new));
            }
            [LITERAL] => {
                let length = Some(number(delta)?).filter(|it| it <= PIECE.end());
                piece.resize(length.ok_or_else(|| invalid("a piece is too long"))?, 0);
                delta.read_exact(&mut piece)?;
                out.write_all(&piece)?;
                new.extend(record(&piece));
                written += piece.len() as u64;
            }
            [COPY] => {
                let first = number(delta)?;
                let end = first.saturating_add(number(delta)?);
                let Some(copied) = records.get(first..end) else {
                    return Ok(None);
                };
                let bytes = offsets[end] - offsets[first];
                base.seek(SeekFrom::Start(offsets[first]))?;
                if io::copy(&mut base.by_ref().take(bytes), out)? != bytes {
                    return Ok(None);
                }
                new.extend(copied.as_flattened());
                written += bytes;
            }
            _ => return Err(invalid("it is no delta")),
        }
    }
    Err(invalid("it is too large"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn archive(files: &[Vec<u8>], time: u64) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (number, content) in files.iter().enumerate() {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mtime(time);
            builder
                .append_data(&mut header, number.to_string(), &content[..])
                .unwrap();
        }
        builder.into_inner().unwrap()
    }

    fn encode(signature: &[u8], archive: &[u8]) -> Vec<u8> {
        let mut encoder = Encoder::new(signature, Vec::new());
        archive
            .chunks(777)
            .for_each(|part| encoder.write_all(part).unwrap());
        encoder.finish().unwrap()
    }

    fn receive(
        delta: &[u8],
        base: &[u8],
        signature: &[u8],
    ) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
        let mut out = Vec::new();
        let base = (&mut io::Cursor::new(base), signature);
        let new = decode(&mut &*delta, base, &mut out, 1 << 24)?;
        Ok(new.map(|signature| (out, signature)))
    }

    fn signature(archive: &[u8]) -> Vec<u8> {
        receive(&encode(&[], archive), &[], &[]).unwrap().unwrap().1
    }

    #[test]
    fn an_inserted_line_and_new_times_cost_little() {
        let lines =
            (0..100_000).flat_map(|line| format!("let a{line} = {};\n", line * 7).into_bytes());
        let mut files = vec![lines.collect::<Vec<u8>>(), vec![1; 5_000]];
        let old = archive(&files, 1);
        let known = signature(&old);
        assert!(encode(&known, &old).len() < 64);
        files[0].splice(1_000..1_000, *b"a new line\n");
        let new = archive(&files, 2);
        let delta = encode(&known, &new);
        assert!(
            delta.len() < new.len() / 20,
            "{} of {}",
            delta.len(),
            new.len()
        );
        assert_eq!(receive(&delta, &old, &known).unwrap().unwrap().0, new);
        files[1].fill(2);
        let other = archive(&files, 3);
        assert!(
            receive(&delta, &other, &signature(&other))
                .unwrap()
                .is_none()
        );
    }

    proptest! {
        #[test]
        fn any_archive_arrives_whole(old in vec(vec(0..3_u8, 0..3_000), 0..5), new in vec(vec(0..3_u8, 0..3_000), 0..3)) {
            let (base, new) = (archive(&old, 1), archive(&[new, old].concat(), 1));
            let known = signature(&base);
            let received = receive(&encode(&known, &new), &base, &known).unwrap().unwrap();
            prop_assert_eq!(received, (new.clone(), signature(&new)));
        }

        #[test]
        fn a_damaged_delta_is_never_taken(at: prop::sample::Index, flip in 1..=255_u8) {
            let (base, new) = (archive(&[vec![1; 600]], 1), archive(&[vec![1; 600], vec![2; 9]], 1));
            let known = signature(&base);
            let mut delta = encode(&known, &new);
            let at = at.index(delta.len());
            delta[at] ^= flip;
            let received = receive(&delta, &base, &known).ok().flatten();
            prop_assert!(received.is_none_or(|(archive, _)| archive == new));
        }
    }
}
