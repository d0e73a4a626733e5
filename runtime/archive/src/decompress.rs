//! Decompression of untrusted archives. Everything here blocks.
//!
//! Invariant: the memory of a decoder is limited. Its output is not, because ordinary files of zeros
//! compress a thousandfold: callers limit the bytes that they accept.

use crate::compression::Compression;
use crate::reader::TarReader;
use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::MultiGzDecoder;
use lzma_rust2::XzReader;
use std::io::{self, BufReader, Cursor, Read};

/// Compressed bytes that are read at a time.
const BUFFER: usize = 64 << 10;
/// Headers within which an archive has its first entry; the others are extension records.
const MAX_FIRST_HEADERS: u64 = 16;

/// Formats that are decompressed. Anything else is read as it is.
#[derive(Debug, Clone, Copy)]
pub enum Decompressor {
    /// Those of OCI layers: gzip and zstd.
    Oci,
    /// Also bzip2 and xz. `xz -9` needs 65 MiB, but a small file may ask for 4 GiB.
    All { xz_memory_kib: u32 },
}

impl Decompressor {
    /// Returns the uncompressed content.
    pub fn open<'a>(self, mut reader: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
        let mut start = Vec::new();
        let mut magic = reader.by_ref().take(Compression::MAGIC_BYTES);
        magic.read_to_end(&mut start)?;
        let format = Compression::detect(&start);
        self.decoder(format, Box::new(Cursor::new(start).chain(reader)))
    }

    /// Not generic, so that the binary has each decoder once.
    fn decoder<'a>(
        self,
        format: Option<Compression>,
        input: Box<dyn Read + 'a>,
    ) -> io::Result<Box<dyn Read + 'a>> {
        let input = BufReader::with_capacity(BUFFER, input);
        Ok(match (format, self) {
            (Some(Compression::Gzip), _) => Box::new(MultiGzDecoder::new(input)),
            (Some(Compression::Zstd), _) => Box::new(zstd::Decoder::with_buffer(input)?),
            (Some(Compression::Bzip2), Self::All { .. }) => Box::new(MultiBzDecoder::new(input)),
            (Some(Compression::Xz), Self::All { xz_memory_kib }) => {
                Box::new(XzReader::new_mem_limit(input, true, xz_memory_kib))
            }
            _ => Box::new(input),
        })
    }

    /// Returns true for a tar, compressed or not.
    pub fn is_archive(self, file: impl Read) -> bool {
        self.open(file).is_ok_and(|content| {
            let mut entries = TarReader::new(content, MAX_FIRST_HEADERS);
            matches!(entries.next_entry(), Ok(Some(_)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    const ALL: Decompressor = Decompressor::All {
        xz_memory_kib: 16 << 10,
    };

    fn tar() -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(1);
        header.set_mode(0o644);
        archive.append_data(&mut header, "f", &b"x"[..]).unwrap();
        archive.into_inner().unwrap()
    }

    #[test]
    fn recognizes_archives_in_all_formats() {
        let plain = tar();
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&plain).unwrap();
        let mut bzip2 = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
        bzip2.write_all(&plain).unwrap();
        let zstd = zstd::encode_all(&plain[..], 1).unwrap();
        for archive in [
            plain.clone(),
            gzip.finish().unwrap(),
            bzip2.finish().unwrap(),
            zstd,
        ] {
            assert!(ALL.is_archive(Cursor::new(archive.clone())));
            let mut content = Vec::new();
            let mut reader = ALL.open(&archive[..]).unwrap();
            reader.read_to_end(&mut content).unwrap();
            assert_eq!(content, plain);
            if archive != plain {
                let mut half = ALL.open(&archive[..archive.len() / 2]).unwrap();
                let error = half.read_to_end(&mut content).unwrap_err();
                assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof, "{error}");
            }
        }
    }

    #[test]
    fn unpacks_xz() {
        // `printf x | xz -C none`
        let bytes = [
            0xfd, 0x37, 0x7a, 0x58, 0x5a, 0x00, 0x00, 0x00, 0xff, 0x12, 0xd9, 0x41, 0x02, 0x00,
            0x21, 0x01, 0x16, 0x00, 0x00, 0x00, 0x74, 0x2f, 0xe5, 0xa3, 0x01, 0x00, 0x00, 0x78,
            0x00, 0x00, 0x00, 0x00, 0x00, 0x01, 0x11, 0x01, 0xad, 0xa6, 0x58, 0x04, 0x06, 0x72,
            0x9e, 0x7a, 0x01, 0x00, 0x00, 0x00, 0x00, 0x00, 0x59, 0x5a,
        ];
        let mut content = String::new();
        let mut reader = ALL.open(Cursor::new(bytes)).unwrap();
        reader.read_to_string(&mut content).unwrap();
        assert_eq!(content, "x");
        let read = |formats: Decompressor| formats.open(&bytes[..])?.read_to_end(&mut Vec::new());
        assert!(read(Decompressor::All { xz_memory_kib: 64 }).is_err());
        assert_eq!(read(Decompressor::Oci).unwrap(), bytes.len());
    }

    #[test]
    fn other_files_are_no_archives() {
        for content in [&b""[..], b"#!/bin/sh\n", &[0; 2048], &[0x1f, 0x8b, 1]] {
            assert!(!ALL.is_archive(Cursor::new(content.to_vec())));
        }
    }
}
