//! Streams between a command and attached clients: the FIFOs in its bundle.
//!
//! Owns: the shim's ends of them.
//! Invariants: the input ends by `CloseIO` only, not because a client or the daemon exits. Output
//! reaches its client unchanged, and a slow client slows the guest down; one that has left does not.

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use std::{
    io::{self, ErrorKind},
    path::Path,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::net::unix::pipe::{OpenOptions, Sender};
use wasmtime_wasi::cli::AsyncStdinStream;
use wsw_api::shim::STDIN;

/// Unsent output of one stream. Only a guest that writes more than it was permitted reaches it.
const MAX_UNSENT: usize = 1 << 20;

/// Standard input of a task.
pub struct Input {
    pub stream: Arc<AsyncStdinStream>,
    keep_open: Mutex<Option<Sender>>,
}

impl Input {
    /// Opens the input, if the bundle has one.
    pub fn open(bundle: &Path) -> io::Result<Option<Self>> {
        let path = bundle.join(STDIN);
        let receiver = match OpenOptions::new().open_receiver(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        Ok(Some(Self {
            keep_open: Mutex::new(Some(OpenOptions::new().open_sender(&path)?)),
            stream: Arc::new(AsyncStdinStream::new(receiver)),
        }))
    }

    /// Lets the guest read the end of its input, after what was written.
    pub fn close(&self) {
        self.keep_open.lock().take();
    }
}

/// One output stream to a client.
pub struct Output {
    pipe: Sender,
    unsent: Mutex<BytesMut>,
}

impl Output {
    /// Opens a FIFO, if a client reads it.
    pub fn open(path: &Path) -> Option<Self> {
        Some(Self {
            pipe: OpenOptions::new().open_sender(path).ok()?,
            unsent: Mutex::default(),
        })
    }

    /// Writes what fits at once and returns its length. Without a client everything fits.
    fn write(&self, bytes: &[u8]) -> usize {
        match self.pipe.try_write(bytes) {
            Ok(written) => written,
            Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
            Err(_) => bytes.len(),
        }
    }

    /// Waits until some of the bytes are written, and returns their number.
    pub fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.pipe.poll_write_ready(cx))?;
            let written = self.write(bytes);
            if written > 0 || bytes.is_empty() {
                return Poll::Ready(Ok(written));
            }
        }
    }

    /// Takes bytes without waiting. Returns false if too many are unsent.
    pub fn push(&self, bytes: &[u8]) -> bool {
        let mut unsent = self.unsent.lock();
        if unsent.len() + bytes.len() > MAX_UNSENT {
            return false;
        }
        unsent.extend_from_slice(bytes);
        drop(unsent);
        self.try_flush();
        true
    }

    /// Returns true when nothing is left to send.
    pub fn try_flush(&self) -> bool {
        let mut unsent = self.unsent.lock();
        if !unsent.is_empty() {
            let written = self.write(&unsent);
            unsent.advance(written);
        }
        unsent.is_empty()
    }

    /// Waits until nothing is left to send.
    pub async fn flush(&self) {
        while !self.try_flush() && self.pipe.writable().await.is_ok() {}
    }
}
