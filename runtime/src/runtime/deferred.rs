//! Controller that passes each call on to that of a container or a Wasm task.

use super::Runtime;
use super::task_paths::TaskPaths;
use crate::executor::{Controller, Exit, Interactive, ProcessStart, TaskRequest};
use crate::task_image;
use async_trait::async_trait;
use bytes::Bytes;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::mpsc;
use wsw_api::health::Check;
use wsw_api::log::Stream;
use wsw_api::runtime::{Error, Result};
use wsw_api::usage::Usage;

/// Controller of a task whose kind is unknown until its image is on the node.
pub(super) struct DeferredController {
    runtime: Weak<Runtime>,
    request: TaskRequest,
    inner: OnceLock<Arc<dyn Controller>>,
    choosing: tokio::sync::Mutex<()>,
    paths: OnceLock<Box<TaskPaths>>,
}

impl DeferredController {
    pub(super) fn new(runtime: Weak<Runtime>, request: TaskRequest) -> Self {
        Self {
            runtime,
            request,
            inner: OnceLock::new(),
            choosing: tokio::sync::Mutex::default(),
            paths: OnceLock::new(),
        }
    }

    fn inner(&self) -> Result<&Arc<dyn Controller>> {
        self.inner
            .get()
            .ok_or_else(|| Error::Refused("the task is not prepared".into()))
    }

    async fn choose(&self) -> Result<&Arc<dyn Controller>> {
        let _permit = self.choosing.lock().await;
        if let Some(inner) = self.inner.get() {
            return Ok(inner);
        }
        let runtime = self
            .runtime
            .upgrade()
            .ok_or_else(|| Error::Temporary("the runtime is closed".into()))?;
        let image =
            task_image::find_or_pull(&runtime.images, &self.request, runtime.is_confined).await?;
        let mut request = crate::process_spec::expanded(&self.request)?;
        Box::pin(runtime.add_labelled(&mut request, &image)).await?;
        Box::pin(runtime.project_files(&request)).await?;
        let chosen = runtime.choose(&request, image.clone())?;
        if let Some(shipper) = runtime.shipper.get() {
            let url_file = runtime.payloads.keep_log_url(&request).await?;
            shipper.add(&request, &image, url_file).await?;
        }
        if let Some(paths) = TaskPaths::of(&runtime.volumes.kept, &request, !image.is_linux()) {
            self.paths.get_or_init(|| paths);
        }
        Ok(self.inner.get_or_init(|| chosen))
    }
}

#[async_trait]
impl Controller for DeferredController {
    async fn prepare(&self) -> Result<()> {
        let inner = self.choose().await?;
        if let Some(paths) = self.paths.get() {
            Box::pin(paths.begin_preparation()).await?;
        }
        inner.prepare().await
    }
    async fn start(&self) -> Result<ProcessStart> {
        let inner = self.inner()?;
        if let Some(paths) = self.paths.get() {
            Box::pin(paths.confirm()).await?;
        }
        if let Some(runtime) = self.runtime.upgrade() {
            Box::pin(runtime.follow_project(&self.request)).await?;
        }
        inner.start().await
    }
    fn serve(&self) {
        if let Some(inner) = self.inner.get() {
            inner.serve();
        }
    }
    async fn wait(&self) -> Result<Exit> {
        self.inner()?.wait().await
    }
    async fn drain(&self, grace: Duration) {
        if let Some(inner) = self.inner.get() {
            inner.drain(grace).await;
        }
    }
    async fn shutdown(&self) -> Result<()> {
        self.inner()?.shutdown().await
    }
    async fn terminate(&self) -> Result<()> {
        self.inner()?.terminate().await
    }
    async fn kill(&self, signal: u32) -> Result<()> {
        self.inner()?.kill(signal).await
    }
    async fn usage(&self) -> Result<Usage> {
        self.inner()?.usage().await
    }
    async fn remove(&self, keep_files: bool) -> Result<()> {
        match self.inner.get() {
            Some(inner) => inner.remove(keep_files).await,
            None => Ok(()),
        }
    }
    fn pid(&self) -> Option<u32> {
        self.inner.get().and_then(|inner| inner.pid())
    }
    fn image_origin(&self) -> Option<String> {
        let image = &self.request.spec.container.image;
        self.runtime.upgrade()?.images.copied_from(image)
    }
    fn stop_signal(&self) -> u32 {
        self.inner.get().map_or(0, |inner| inner.stop_signal())
    }
    fn health_check(&self) -> Option<Check> {
        self.inner.get().and_then(|inner| inner.health_check())
    }
    fn handles_signals(&self) -> bool {
        self.inner.get().is_none_or(|inner| inner.handles_signals())
    }
    async fn probe(&self) -> Option<Result<String, String>> {
        self.inner.get()?.probe().await
    }
    fn guest_input(&self, ends: bool) -> Option<mpsc::Sender<Bytes>> {
        self.inner.get()?.guest_input(ends)
    }
    fn guest_output(&self) -> Option<mpsc::Receiver<(Stream, Bytes)>> {
        self.inner.get()?.guest_output()
    }
    fn interactive(&self) -> Result<Option<&dyn Interactive>> {
        self.inner()?.interactive()
    }
}
