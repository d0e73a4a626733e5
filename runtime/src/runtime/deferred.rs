//! Controller that passes each call on to that of a container or a Wasm task.

use super::Runtime;
use crate::executor::{Controller, Exit, Interactive, ProcessStart, TaskRequest};
use crate::task_image;
use crate::volumes::kept_paths;
use async_trait::async_trait;
use bytes::Bytes;
use std::path::PathBuf;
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
    is_guest: OnceLock<bool>,
    /// What a guest's writable paths were when it was prepared. It keeps those open, wherever they are moved.
    opened: OnceLock<Vec<Option<kept_paths::Identity>>>,
}

impl DeferredController {
    pub(super) fn new(runtime: Weak<Runtime>, request: TaskRequest) -> Self {
        Self {
            runtime,
            request,
            inner: OnceLock::new(),
            choosing: tokio::sync::Mutex::default(),
            is_guest: OnceLock::new(),
            opened: OnceLock::new(),
        }
    }

    fn inner(&self) -> Result<&Arc<dyn Controller>> {
        self.inner
            .get()
            .ok_or_else(|| Error::Refused("the task is not prepared".into()))
    }

    /// Returns the paths of the node in which the task keeps data.
    fn written_paths(&self) -> Result<Vec<PathBuf>> {
        if self.request.standalone.is_some() || self.request.spec.container.mounts.is_empty() {
            return Ok(Vec::new());
        }
        let request = crate::process_spec::expanded(&self.request)?;
        Ok(kept_paths::written(
            &request.spec.container,
            &request.service_labels,
        ))
    }

    async fn note_opened(&self) -> Result<()> {
        let paths = self.written_paths()?;
        if self.is_guest.get() == Some(&true) && !paths.is_empty() {
            let _ = self.opened.set(kept_paths::identities(paths).await?);
        }
        Ok(())
    }

    /// Holds the task back if its project has been replaced since it was prepared. A guest fails instead, so that
    /// its successor opens the new paths.
    async fn confirm_paths(&self) -> Result<()> {
        let paths = self.written_paths()?;
        let Some(runtime) = self.runtime.upgrade().filter(|_| !paths.is_empty()) else {
            return Ok(());
        };
        if let Some(opened) = self.opened.get()
            && *opened != kept_paths::identities(paths.clone()).await?
        {
            let why = "a mounted path was replaced while the task waited for its start";
            return Err(Error::Refused(why.into()));
        }
        (runtime
            .volumes
            .kept
            .clone()
            .confirm(self.request.service, paths))
        .await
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
        let chosen = runtime.choose(&request, image.clone())?;
        if let Some(shipper) = runtime.shipper.get() {
            let url_file = runtime.payloads.keep_log_url(&request).await?;
            shipper.add(&request, &image, url_file).await?;
        }
        self.is_guest.get_or_init(|| !image.is_linux());
        Ok(self.inner.get_or_init(|| chosen))
    }
}

#[async_trait]
impl Controller for DeferredController {
    async fn prepare(&self) -> Result<()> {
        self.choose().await?.prepare().await?;
        Box::pin(self.note_opened()).await
    }
    async fn start(&self) -> Result<ProcessStart> {
        let inner = self.inner()?;
        Box::pin(self.confirm_paths()).await?;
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
