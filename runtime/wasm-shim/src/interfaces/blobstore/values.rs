//! Contents of objects on their way from and to a guest.
//!
//! Invariants: each has one chunk in memory, which counts as the task's, and counts as an open file. A
//! value whose writing has failed never becomes an object.

use super::{Volume, files::NewObject};
use crate::{limits::Limiter, quota::Permit};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    fs::File,
    io::{self, Write},
    os::unix::fs::FileExt,
    sync::Arc,
};
use wasmtime_wasi::p2::{InputStream, OutputStream, Pollable, StreamError, StreamResult};

const CHUNK: usize = 256 << 10;
/// Size of a value that a guest reads in one call. A stream has no limit.
const MAX_WHOLE_BLOB: u64 = 64 << 20;

/// The task's share for one value.
pub(super) struct Reservation {
    _file: Arc<Permit>,
    _memory: Limiter,
}

impl Reservation {
    pub(super) fn take(volume: &Volume) -> io::Result<Self> {
        let mut memory = Limiter::new(volume.task.memory.clone());
        memory.host(CHUNK).map_err(io::Error::other)?;
        let file = volume.task.files.open();
        Ok(Self {
            _file: file.map_err(|full| io::Error::other(full.to_string()))?,
            _memory: memory,
        })
    }
}

fn failed(error: io::Error) -> StreamError {
    StreamError::LastOperationFailed(error.into())
}

/// Part of an object that a guest reads.
pub(super) struct Incoming {
    volume: Volume,
    file: Arc<File>,
    /// What is not in `chunk` yet.
    pub rest: std::ops::Range<u64>,
    chunk: io::Result<Bytes>,
    _reserved: Reservation,
}

impl Incoming {
    pub(super) fn new(volume: Volume, file: File, rest: std::ops::Range<u64>) -> io::Result<Self> {
        Ok(Self {
            _reserved: Reservation::take(&volume)?,
            volume,
            file: Arc::new(file),
            rest,
            chunk: Ok(Bytes::new()),
        })
    }

    pub(super) fn size(&self) -> u64 {
        self.rest.end.saturating_sub(self.rest.start)
    }

    async fn next(&mut self, size: u64) -> io::Result<Vec<u8>> {
        let (file, offset) = (self.file.clone(), self.rest.start);
        let mut bytes = vec![0; usize::try_from(size).map_err(io::Error::other)?];
        let read = move || file.read_exact_at(&mut bytes, offset).map(|()| bytes);
        let bytes = self.volume.task.files.run(read).await??;
        self.rest.start += size;
        Ok(bytes)
    }

    pub(super) async fn whole(mut self) -> io::Result<Vec<u8>> {
        if self.size() > MAX_WHOLE_BLOB {
            return Err(io::Error::other(format!(
                "the value is larger than {MAX_WHOLE_BLOB} bytes: read it as a stream"
            )));
        }
        self.next(self.size()).await
    }
}

#[async_trait::async_trait]
impl Pollable for Incoming {
    async fn ready(&mut self) {
        if self.chunk.as_ref().is_ok_and(Bytes::is_empty) && self.size() > 0 {
            self.chunk = self
                .next(self.size().min(CHUNK as u64))
                .await
                .map(Bytes::from);
        }
    }
}

impl InputStream for Incoming {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        let is_read = self.size() == 0;
        match &mut self.chunk {
            Ok(chunk) if chunk.is_empty() && is_read => Err(StreamError::Closed),
            Ok(chunk) => Ok(chunk.split_to(size.min(chunk.len()))),
            Err(error) => Err(failed(error.kind().into())),
        }
    }
}

/// Content that a guest writes: its resource, and its stream.
#[derive(Clone)]
pub(super) struct Outgoing(Arc<Upload>);

struct Upload {
    volume: Volume,
    state: Mutex<State>,
    /// Locked by blocking calls only. The file is created with the first chunk.
    file: Mutex<Option<NewObject>>,
}

#[derive(Default)]
struct State {
    chunk: Vec<u8>,
    reserved: Option<Reservation>,
    /// Container and object.
    target: Option<(String, String)>,
    has_body: bool,
    is_published: bool,
    error: Option<String>,
}

impl Outgoing {
    pub(super) fn new(volume: Volume) -> Self {
        let (state, file) = Default::default();
        Self(Arc::new(Upload {
            volume,
            state,
            file,
        }))
    }

    /// Returns the stream; none after the first call, or without room for it.
    pub(super) fn body(&self) -> Option<Self> {
        let mut state = self.0.state.lock();
        if std::mem::replace(&mut state.has_body, true) {
            return None;
        }
        let reserved = Reservation::take(&self.0.volume);
        state.reserved = reserved
            .map_err(|error| state.error = Some(error.to_string()))
            .ok();
        state.error.is_none().then(|| self.clone())
    }

    /// Names the object. Guests do that before they write, and finish later, or after they have written
    /// and dropped the stream; some of the latter never finish.
    pub(super) fn write_to(
        &self,
        container: String,
        name: String,
    ) -> impl Future<Output = io::Result<()>> + use<> {
        let mut state = self.0.state.lock();
        let is_first = state.target.is_none();
        state.target.get_or_insert((container, name));
        let complete = (state.has_body && Arc::strong_count(&self.0) == 1).then(|| self.clone());
        async move {
            match complete {
                _ if !is_first => Err(io::Error::other("the value is written to another object")),
                Some(complete) => complete.finish().await,
                None => Ok(()),
            }
        }
    }

    pub(super) async fn finish(self) -> io::Result<()> {
        let target = {
            let mut state = self.0.state.lock();
            let was_published = std::mem::replace(&mut state.is_published, true);
            state.target.clone().filter(|_| !was_published)
        };
        match target {
            Some(target) => self.drain(Some(target)).await,
            None => self.check(),
        }
    }

    fn check(&self) -> io::Result<()> {
        let error = self.0.state.lock().error.clone();
        error.map_or(Ok(()), |error| Err(io::Error::other(error)))
    }

    /// Writes the chunk, and with a target publishes the file. Goes on if the future is dropped.
    async fn drain(&self, target: Option<(String, String)>) -> io::Result<()> {
        let volume = self.0.volume.clone();
        let own = self.clone();
        let drained = volume.call(move |blobs| {
            let mut file = own.0.file.lock();
            let chunk = std::mem::take(&mut own.0.state.lock().chunk);
            let written = own.check().and_then(|()| {
                let mut new = file.take().map_or_else(|| blobs.begin(), Ok)?;
                new.file.write_all(&chunk)?;
                match target {
                    Some((container, name)) => new.publish(blobs, &container, &name)?,
                    None => *file = Some(new),
                }
                Ok(())
            });
            written.inspect_err(|error| own.0.state.lock().error = Some(error.to_string()))
        });
        (drained.await).inspect_err(|error| self.0.state.lock().error = Some(error.to_string()))
    }
}

#[async_trait::async_trait]
impl Pollable for Outgoing {
    async fn ready(&mut self) {
        if self.0.state.lock().chunk.len() >= CHUNK {
            // The next call reports an error.
            let _ = self.drain(None).await;
        }
    }
}

impl OutputStream for Outgoing {
    fn check_write(&mut self) -> StreamResult<usize> {
        self.check().map_err(failed)?;
        let state = self.0.state.lock();
        match state.is_published {
            true => Err(StreamError::Closed),
            false => Ok(CHUNK.saturating_sub(state.chunk.len())),
        }
    }

    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        if bytes.len() > self.check_write()? {
            return Err(StreamError::trap(
                "the guest wrote more than check-write permitted",
            ));
        }
        self.0.state.lock().chunk.extend_from_slice(&bytes);
        Ok(())
    }

    /// Nobody can read the value before it is finished.
    fn flush(&mut self) -> StreamResult<()> {
        self.check().map_err(failed)
    }
}
