//! File streams: wasmtime-wasi's streams, which also hold the permit of their file and use call
//! permits.
//!
//! Invariant: a call permit is held during a read or write, but not until the guest fetches the
//! result. A guest with many streams therefore cannot block itself.

use crate::{files::TaskFiles, quota::Permit};
use async_trait::async_trait;
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;
use wasmtime_wasi::p2::{
    DynInputStream, DynOutputStream, InputStream, OutputStream, Pollable, StreamResult,
};

/// Input stream of a file.
pub struct FileInput {
    inner: DynInputStream,
    files: Arc<TaskFiles>,
    _permit: Option<Arc<Permit>>,
    call: Option<OwnedSemaphorePermit>,
}

impl FileInput {
    pub fn new(inner: DynInputStream, files: Arc<TaskFiles>, permit: Option<Arc<Permit>>) -> Self {
        Self {
            inner,
            files,
            _permit: permit,
            call: None,
        }
    }
}

#[async_trait]
impl Pollable for FileInput {
    async fn ready(&mut self) {
        // No operation is running without a call permit, so only the permit has to be awaited.
        if self.call.is_none() {
            self.call = self.files.call_permit().await;
        }
        self.inner.ready().await;
        self.call = None;
    }
}

#[async_trait]
impl InputStream for FileInput {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        if self.call.is_none() {
            self.call = self.files.try_call_permit();
        }
        if self.call.is_none() {
            return Ok(Bytes::new());
        }
        let read = self.inner.read(size);
        if !matches!(&read, Ok(bytes) if bytes.is_empty()) {
            self.call = None;
        }
        read
    }

    async fn blocking_read(&mut self, size: usize) -> StreamResult<Bytes> {
        let _call = match self.call.take() {
            Some(call) => Some(call),
            None => self.files.call_permit().await,
        };
        self.inner.blocking_read(size).await
    }

    async fn cancel(&mut self) {
        self.inner.cancel().await;
        self.call = None;
    }
}

/// Output stream of a file.
pub struct FileOutput {
    inner: DynOutputStream,
    files: Arc<TaskFiles>,
    _permit: Option<Arc<Permit>>,
    call: Option<OwnedSemaphorePermit>,
}

impl FileOutput {
    pub fn new(inner: DynOutputStream, files: Arc<TaskFiles>, permit: Option<Arc<Permit>>) -> Self {
        Self {
            inner,
            files,
            _permit: permit,
            call: None,
        }
    }
}

#[async_trait]
impl Pollable for FileOutput {
    async fn ready(&mut self) {
        self.inner.ready().await;
        self.call = None;
        // A write may be possible now; it takes its own permit when it starts.
        drop(self.files.call_permit().await);
    }
}

#[async_trait]
impl OutputStream for FileOutput {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.call = self.files.try_call_permit();
        self.inner.write(bytes)
    }

    fn flush(&mut self) -> StreamResult<()> {
        self.inner.flush()
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        let allowed = self.inner.check_write()?;
        if allowed > 0 {
            self.call = None;
        }
        Ok(if self.files.is_busy() { 0 } else { allowed })
    }

    async fn blocking_write_and_flush(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.inner.ready().await;
        self.call = None;
        let _call = self.files.call_permit().await;
        self.inner.blocking_write_and_flush(bytes).await
    }

    async fn cancel(&mut self) {
        self.inner.cancel().await;
        self.call = None;
    }
}
