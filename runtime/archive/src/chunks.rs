//! Bytes of an archive on their way from the thread that packs it to a stream.

use std::io::{self, Write};

const CHUNK: usize = 64 << 10;

/// Collects written bytes and passes them on in chunks of at least 64 KiB (the last one may be
/// shorter).
///
/// `send` may block: a slow receiver then slows the packer down. Its error aborts the packing.
#[derive(Debug)]
pub struct ChunkWriter<F> {
    buffer: Vec<u8>,
    send: F,
}

impl<F: FnMut(Vec<u8>) -> io::Result<()>> ChunkWriter<F> {
    pub fn new(send: F) -> Self {
        Self {
            buffer: Vec::new(),
            send,
        }
    }
}

impl<F: FnMut(Vec<u8>) -> io::Result<()>> Write for ChunkWriter<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= CHUNK {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let chunk = std::mem::take(&mut self.buffer);
        (self.send)(chunk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sends_full_chunks_and_the_rest_on_flush() {
        let mut sizes = Vec::new();
        let mut writer = ChunkWriter::new(|chunk| {
            sizes.push(chunk.len());
            Ok(())
        });
        for _ in 0..3 {
            writer.write_all(&[0; CHUNK / 2]).unwrap();
        }
        writer.flush().unwrap();
        writer.flush().unwrap();
        assert_eq!(sizes, [CHUNK, CHUNK / 2]);
    }
}
