//! Compressed archives: found by their first bytes, as Docker does.
//!
//! Owns: the formats. `xz` has a limit on its memory: a small file may ask for 4 GiB.

use bzip2::read::MultiBzDecoder;
use flate2::read::MultiGzDecoder;
use lzma_rust2::XzReader;
use std::io::{self, Cursor, Read};
use wsw_archive::TarReader;

/// Memory of one decoder in KiB: `xz -9` needs 65 MiB.
const XZ_MEMORY_KIB: u32 = 256 << 10;
const GZIP: &[u8] = &[0x1f, 0x8b];
const BZIP2: &[u8] = b"BZh";
const XZ: &[u8] = &[0xfd, b'7', b'z', b'X', b'Z', 0];
const ZSTD: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];

/// Returns the uncompressed content. What is in no known format stays as it is.
pub fn inflated(mut reader: impl Read + Send + 'static) -> io::Result<Box<dyn Read + Send>> {
    let mut head = Vec::new();
    reader
        .by_ref()
        .take(XZ.len() as u64)
        .read_to_end(&mut head)?;
    let begins_with = |magic: &[u8]| head.starts_with(magic);
    let (is_gzip, is_bzip2) = (begins_with(GZIP), begins_with(BZIP2));
    let (is_xz, is_zstd) = (begins_with(XZ), begins_with(ZSTD));
    let whole = Cursor::new(head).chain(reader);
    Ok(if is_gzip {
        Box::new(MultiGzDecoder::new(whole))
    } else if is_bzip2 {
        Box::new(MultiBzDecoder::new(whole))
    } else if is_xz {
        Box::new(XzReader::new_mem_limit(whole, true, XZ_MEMORY_KIB))
    } else if is_zstd {
        Box::new(zstd::Decoder::new(whole)?)
    } else {
        Box::new(whole)
    })
}

/// Returns true for a file that `ADD` unpacks: a tar, compressed or not.
pub(crate) fn is_archive(file: impl Read + Send + 'static) -> bool {
    let Ok(reader) = inflated(io::BufReader::new(file)) else {
        return false;
    };
    matches!(TarReader::new(reader, 16).next_entry(), Ok(Some(_)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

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
            assert!(is_archive(Cursor::new(archive.clone())));
            let mut content = Vec::new();
            let mut reader = inflated(Cursor::new(archive)).unwrap();
            reader.read_to_end(&mut content).unwrap();
            assert_eq!(content, plain);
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
        let mut reader = inflated(Cursor::new(bytes)).unwrap();
        reader.read_to_string(&mut content).unwrap();
        assert_eq!(content, "x");
    }

    #[test]
    fn other_files_are_no_archives() {
        for content in [&b""[..], b"#!/bin/sh\n", &[0; 2048], &[0x1f, 0x8b, 1]] {
            assert!(!is_archive(Cursor::new(content.to_vec())));
        }
    }
}
