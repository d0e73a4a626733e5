//! Streams of a Wasm command whose input is open: the daemon's ends of the FIFOs in its bundle.

use super::TaskController;
use crate::fifo::{self, PIECES};
use bytes::Bytes;
use futures_util::StreamExt;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use tokio::net::unix::pipe::OpenOptions;
use tokio::sync::mpsc;
use tokio_util::io::ReaderStream;
use wsw_api::log::Stream;
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::{STDERR, STDIN, STDOUT};
use wsw_shim_common::users::User;

/// Bytes of output that are read at a time: what a pipe holds.
const CHUNK: usize = 64 << 10;

/// Creates the FIFOs for the shims' user.
pub(super) fn make(bundle: &Path, shim: Option<User>) -> Result<()> {
    for path in [STDIN, STDOUT, STDERR].map(|name| bundle.join(name)) {
        fifo::make(&path)
            .and_then(|()| chown(&path, shim.map(|user| user.uid), None))
            .map_err(|e| Error::io(format_args!("make {}", path.display()), &e))?;
    }
    Ok(())
}

impl TaskController {
    fn fifo(&self, name: &str) -> Option<PathBuf> {
        let bundle = self
            .wasm()
            .ok()?
            .bundles
            .path(self.shim()?.number, self.task);
        Some(bundle.join(name)).filter(|path| path.exists())
    }

    pub(super) fn open_input(&self, ends: bool) -> Option<mpsc::Sender<Bytes>> {
        let (path, shim, id) = (self.fifo(STDIN)?, self.shim()?, self.task.to_string());
        let (send, pieces) = mpsc::channel(PIECES);
        tokio::spawn(async move {
            fifo::write(path, pieces, ends).await;
            if ends && let Err(refusal) = shim.close_io(&id).await {
                tracing::debug!(task = %id, error = %Error::from(refusal), "cannot close the input of a guest");
            }
        });
        Some(send)
    }

    pub(super) fn open_output(&self) -> Option<mpsc::Receiver<(Stream, Bytes)>> {
        if !self.lock().outputs.is_empty() {
            return None;
        }
        let (send, output) = mpsc::channel(PIECES);
        for (stream, name) in [(Stream::Stdout, STDOUT), (Stream::Stderr, STDERR)] {
            let (path, send) = (self.fifo(name)?, send.clone());
            let pipe = OpenOptions::new().open_receiver(&path).ok()?;
            let keep_open = OpenOptions::new().open_sender(&path).ok()?;
            self.lock().outputs.push(keep_open);
            tokio::spawn(async move {
                let mut chunks = ReaderStream::with_capacity(pipe, CHUNK);
                while let Some(Ok(chunk)) = chunks.next().await {
                    if send.send((stream, chunk)).await.is_err() {
                        return;
                    }
                }
            });
        }
        Some(output)
    }
}
