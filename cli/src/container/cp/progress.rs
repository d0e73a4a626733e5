//! Number of copied bytes: updated on a terminal during the copy and shown at its end, as in
//! docker.

use std::{
    io::{self, Read, Write},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio_util::task::AbortOnDropHandle;

use crate::{format::units, output};

/// Interval between updates.
const UPDATE_INTERVAL: Duration = Duration::from_millis(75);
/// docker shows three significant digits.
const DIGITS: usize = 3;

/// Number of bytes copied so far.
pub type Counter = Arc<AtomicU64>;

pub struct Progress {
    quiet: bool,
    bytes: Counter,
    shown: Option<AbortOnDropHandle<()>>,
}

fn size(bytes: u64) -> String {
    units::human_size_digits(bytes as f64, DIGITS)
}

/// Writes to the terminal. Errors are ignored: they must not stop the copy.
fn show(text: &str) {
    let mut err = io::stderr().lock();
    let _ = err.write_all(text.as_bytes()).and_then(|()| err.flush());
}

impl Progress {
    pub fn start(quiet: bool, header: &'static str) -> Progress {
        let bytes = Counter::default();
        let shown = (!quiet && super::shows()).then(|| {
            // Saves the cursor's position and hides the cursor.
            show(&format!("\x1b[s\x1b[?25l\x1b[2K{header}{}", size(0)));
            let (bytes, mut last) = (Arc::clone(&bytes), 0);
            let column = header.len() + 1;
            AbortOnDropHandle::new(tokio::spawn(async move {
                let mut clock = tokio::time::interval(UPDATE_INTERVAL);
                loop {
                    clock.tick().await;
                    let now = bytes.load(Ordering::Relaxed);
                    if now != last {
                        show(&format!("\x1b[{column}G\x1b[0K{}", size(now)));
                        last = now;
                    }
                }
            }))
        });
        Progress {
            quiet,
            bytes,
            shown,
        }
    }

    pub fn counter(&self) -> Counter {
        Arc::clone(&self.bytes)
    }

    /// Ends the progress line, with the destination if the copy succeeded.
    pub fn end(self, to: Option<&str>) {
        if self.shown.is_some() {
            drop(self.shown);
            show("\x1b[?25h\x1b[u\x1b[2K");
        }
        if let (false, Some(to)) = (self.quiet, to) {
            output::warn(&format!(
                "Successfully copied {} to {to}",
                size(self.bytes.load(Ordering::Relaxed))
            ));
        }
    }
}

/// Counts the bytes that are read or written through it.
pub struct CountedStream<T> {
    pub inner: T,
    pub bytes: Counter,
}

impl<T: Read> Read for CountedStream<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.bytes.fetch_add(read as u64, Ordering::Relaxed);
        Ok(read)
    }
}

impl<T: Write> Write for CountedStream<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.bytes.fetch_add(written as u64, Ordering::Relaxed);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
