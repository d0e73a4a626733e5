//! Decompression of untrusted archives, with a limit on the unpacked bytes of a layer.
//!
//! Owns: that limit. There is no limit on the compression ratio, because ordinary files of zeros
//! compress a thousandfold. Instead, the sizes that an archive announces are checked before its
//! bytes are read ([`crate::staging`], [`crate::snapshots`]).

use std::io::{self, BufRead, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio_util::io::SyncIoBridge;

/// Unpacked bytes of all layers of one image that are searched for a Wasm module. The largest such
/// images contain models of some GiB.
pub(crate) const MAX_UNPACKED: u64 = 16 << 30;

/// Bytes read from a decompressor at a time.
const BUFFER: usize = 256 << 10;

pub(crate) const GZIP: [u8; 2] = [0x1f, 0x8b];
pub(crate) const ZSTD: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
const BZIP2: &[u8] = b"BZh";
const XZ: &[u8] = b"\xfd7zXZ\0";
/// Memory for decompressing xz, in KiB: `xz -9` needs 64 MiB.
const MAX_XZ_MEMORY: u32 = 128 << 10;

/// Detects the compression by the first bytes and decompresses.
pub async fn decompressed(
    reader: impl AsyncRead + Send + Unpin + 'static,
) -> io::Result<Box<dyn AsyncRead + Send + Unpin>> {
    use async_compression::tokio::bufread::{GzipDecoder, ZstdDecoder};
    let mut reader = BufReader::new(reader);
    let mut head = [0_u8; 4];
    let known = {
        let start = reader.fill_buf().await?;
        let known = start.len().min(head.len());
        head.iter_mut()
            .zip(start)
            .for_each(|(to, from)| *to = *from);
        known
    };
    Ok(if known >= 2 && head.starts_with(&GZIP) {
        let mut decoder = GzipDecoder::new(reader);
        decoder.multiple_members(true);
        Box::new(decoder)
    } else if known == 4 && head == ZSTD {
        let mut decoder = ZstdDecoder::new(reader);
        decoder.multiple_members(true);
        Box::new(decoder)
    } else {
        Box::new(reader)
    })
}

/// Decompresses bzip2 and xz, in which archives of whole systems are published. What
/// [`decompressed`] can read is passed on. Blocking.
pub(crate) fn inflated(mut reader: impl BufRead + 'static) -> io::Result<Box<dyn Read>> {
    let start = reader.fill_buf()?;
    let (is_bzip2, is_xz) = (start.starts_with(BZIP2), start.starts_with(XZ));
    Ok(if is_bzip2 {
        Box::new(buffered(bzip2::bufread::MultiBzDecoder::new(reader)))
    } else if is_xz {
        let decoder = lzma_rust2::XzReader::new_mem_limit(reader, true, MAX_XZ_MEMORY);
        Box::new(buffered(decoder))
    } else {
        Box::new(reader)
    })
}

/// Decompresses a file, from blocking code. `left` is the number of bytes that this reader and
/// others that share the counter may still return.
pub(crate) fn decompressed_file(
    file: std::fs::File,
    left: Arc<AtomicU64>,
) -> io::Result<impl Read> {
    bounded_file(file, left, MAX_UNPACKED)
}

/// Decompresses a layer, from blocking code. At most `most` bytes may be returned.
pub(crate) fn decompressed_up_to(file: std::fs::File, most: u64) -> io::Result<impl Read> {
    bounded_file(file, Arc::new(most.into()), most)
}

fn bounded_file(file: std::fs::File, left: Arc<AtomicU64>, most: u64) -> io::Result<impl Read> {
    let handle = tokio::runtime::Handle::current();
    let reader = handle.block_on(decompressed(tokio::fs::File::from_std(file)))?;
    Ok(buffered(BoundedReader {
        reader: SyncIoBridge::new_with_handle(reader, handle),
        left,
        most,
    }))
}

/// Buffers reads. Tar headers are read in small pieces, and each read from an asynchronous source
/// is expensive.
pub(crate) fn buffered<R: Read>(reader: R) -> io::BufReader<R> {
    io::BufReader::with_capacity(BUFFER, reader)
}

/// Fails when more bytes are read than the counter allows.
struct BoundedReader<R> {
    reader: R,
    left: Arc<AtomicU64>,
    /// Initial value of the counter, for the error message.
    most: u64,
}

impl<R: Read> Read for BoundedReader<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.reader.read(buf)?;
        // No synchronization is needed: one thread reads at a time. The counter is shared because
        // it outlives a single reader.
        let left = self.left.load(Ordering::Relaxed).checked_sub(read as u64);
        let left = left.ok_or_else(|| {
            io::Error::other(format!("it unpacks to more than {} MiB", self.most >> 20))
        })?;
        self.left.store(left, Ordering::Relaxed);
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_share_one_limit() {
        let left = Arc::new(AtomicU64::new(10));
        let read = |bytes: &'static [u8]| {
            BoundedReader {
                reader: bytes,
                left: left.clone(),
                most: MAX_UNPACKED,
            }
            .read_to_end(&mut Vec::new())
        };
        assert_eq!((read(b"12345").unwrap(), read(b"12345").unwrap()), (5, 5));
        assert!(read(b"1").unwrap_err().to_string().contains("16384 MiB"));
    }
}
