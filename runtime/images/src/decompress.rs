//! Reads stored layers, with a limit on their unpacked bytes.
//!
//! Owns: that limit. There is no limit on the compression ratio, because ordinary files of zeros
//! compress a thousandfold. Instead, the sizes that an archive announces are checked before its
//! bytes are read ([`crate::staging`], [`crate::snapshots`]).

use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio_util::io::SyncIoBridge;
use wsw_archive::Decompressor;

/// Unpacked bytes of all layers of one image that are searched for a Wasm module. The largest such
/// images contain models of some GiB.
pub(crate) const MAX_UNPACKED: u64 = 16 << 30;

/// Bytes read from a decompressor at a time.
const BUFFER: usize = 256 << 10;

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
    // Reads through tokio fail when the daemon shuts down, so it does not wait for a large layer.
    let file = SyncIoBridge::new(tokio::fs::File::from_std(file));
    Ok(buffered(BoundedReader {
        reader: Decompressor::Oci.open(file)?,
        left,
        most,
    }))
}

/// Buffers reads. Tar headers are read in small pieces, and each call of a decoder is expensive.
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
