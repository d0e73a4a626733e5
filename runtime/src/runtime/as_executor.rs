//! The runtime as the worker sees it: one executor for both kinds of tasks.

use super::Runtime;
use super::deferred::DeferredController;
use crate::executor::{AdoptedState, AdoptedTask, Capabilities, Controller, Executor, TaskRequest};
use crate::volumes::Volumes;
use crate::volumes::kept_paths::{self, Writer};
use crate::{ContainerFiles, Overlay, task_image};
use async_trait::async_trait;
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::TaskId;
use wsw_api::ability::Ability;
use wsw_api::fetch::{Fetch, FetchProgress};
use wsw_api::runtime::Result;
use wsw_api::spec::MountKind;
use wsw_api::standalone::Owner;
use wsw_archive::files;
use wsw_images::runnable;
use wsw_shim_common::search_path;

/// Names of the volumes that a task's spec mounts.
fn named_volumes(request: &TaskRequest) -> BTreeSet<String> {
    let mounts = crate::process_spec::expanded(request)
        .map(|request| request.spec.container.mounts.clone())
        .unwrap_or_default();
    mounts
        .into_iter()
        .filter(|mount| mount.kind == MountKind::Volume && !mount.source.is_empty())
        .map(|mount| mount.source)
        .collect()
}

#[async_trait]
impl Executor for Runtime {
    fn describe(&self) -> Capabilities {
        let mut all = self.wasm.describe();
        match &self.containers {
            Ok(containers) => {
                all.platforms.extend(runnable());
                let runtimes = containers.runtimes().into_iter();
                all.plugins
                    .extend(runtimes.map(|name| ("Runtime".to_owned(), name)));
                all.containers = containers.description();
                all.routes = containers.routes();
                all.lacks = containers.lacks();
                if containers.overlay().missing().is_none() {
                    all.plugins
                        .push(("Network".to_owned(), "overlay".to_owned()));
                }
            }
            Err(why) => all.containers = format!("none: {why}"),
        }
        if search_path::find(&search_path::current(), "restic").is_none() {
            all.lacks
                .push(Ability::Backups.lacking("restic is not installed"));
        }
        let plugins = self.volumes().plugins().into_iter();
        all.plugins
            .extend(plugins.map(|name| ("Volume".to_owned(), name)));
        all
    }

    fn host_binding(
        &self,
        container: &wsw_api::standalone::Standalone,
    ) -> Option<std::net::IpAddr> {
        self.gateway_network(&container.settings)?
            .options()
            .host_binding
    }

    fn volume_store(&self) -> Option<Volumes> {
        Some(self.volumes.clone())
    }

    fn overlay(&self) -> Option<Arc<dyn Overlay>> {
        let router = self.containers.as_ref().ok()?.overlay();
        Some(router)
    }

    fn controller(&self, mut task: TaskRequest) -> Arc<dyn Controller> {
        // A standalone container has got the default when it was created.
        let driver = self.defaults.log_driver(task.spec.log_driver.clone());
        if task.standalone.is_none() && driver != task.spec.log_driver {
            Arc::make_mut(&mut task.spec).log_driver = driver;
        }
        Arc::new(DeferredController::new(self.me.clone(), task))
    }

    async fn fetch(&self, fetch: &Fetch, report: &(dyn Fn(FetchProgress) + Sync)) -> Result<()> {
        self.fetch_ahead(fetch, report).await
    }

    fn keep(&self, exited: Vec<TaskRequest>) {
        let volumes = |request: &TaskRequest| {
            let mut names = named_volumes(request);
            if let (Some(_), Ok(containers)) = (&request.standalone, &self.containers) {
                names.extend(containers.volumes_of(request.task));
            }
            (request.task, names)
        };
        self.volumes.keep(&exited.iter().map(volumes).collect());
    }

    fn note_grants(&self, request: TaskRequest) {
        let task = request.task;
        if request.spec.container.mounts.is_empty() || !self.paths.note_grants(task) {
            return;
        }
        // A task whose placeholders are wrong has never run.
        let Ok(request) = crate::process_spec::expanded(&request) else {
            return;
        };
        let (paths, volumes) = (self.paths.clone(), self.volumes.clone());
        // The file system of a path may not answer.
        tokio::task::spawn_blocking(move || {
            if let Err(error) = paths.expose_mounts(&request.spec.container.mounts, &volumes) {
                tracing::error!(%task, %error, "other tasks may follow the links that this one makes");
            }
        });
    }

    fn expose_paths(&self, granted: &[String]) {
        self.paths.announce(granted);
        let paths = self.paths.clone();
        tokio::task::spawn_blocking(move || {
            if let Err(error) = paths.save_announced() {
                tracing::error!(%error, "the paths of grants stay exposed only until the daemon stops");
            }
        });
    }

    async fn forget(&self, task: TaskId, with_own: bool) {
        self.paths.forget(task);
        self.volumes.kept.end(task);
        let volumes = self.volumes.clone();
        // Most tasks have none.
        if !volumes.has_any(task) {
            return;
        }
        let done = files::blocking(move || volumes.forget(task, with_own)).await;
        if let Err(error) = done.and_then(|done| done) {
            tracing::warn!(%task, %error, "cannot release the volumes of a removed task");
        }
    }

    async fn adopt(&self, exited: &BTreeSet<TaskId>) -> Vec<AdoptedTask> {
        let mut all = match &self.containers {
            Ok(containers) => containers.adopt(exited).await,
            Err(_) => Vec::new(),
        };
        for guest in self.wasm.adopt(exited).await {
            // It is prepared again, since the paths that it has opened may have been replaced.
            let waits = guest.state == AdoptedState::Created && guest.owner != Owner::Standalone;
            if !waits || guest.controller.remove(false).await.is_err() {
                all.push(guest);
            }
        }
        for (service, digest) in self.images_of_services(&all) {
            self.images.pin_running(service, &digest).await;
        }
        // Only now all users of volumes are known.
        self.volumes.settle();
        self.volumes.kept.note_adoption();
        let known = all.iter().map(|adopted| adopted.task).collect();
        self.payloads.sweep(known).await;
        all
    }

    fn note_adopted(&self, task: TaskRequest) {
        let own = kept_paths::written(&task.spec.container, &task.service_labels);
        (own.iter()).for_each(|path| self.volumes.kept.begin(task.task, path));
        let writer = Writer::new(task.service, &task.service_labels);
        let all = Vec::from_iter(own.into_iter().map(|path| (writer.clone(), path)));
        let recorded = self.volumes.kept.clone().expect(all);
        tokio::spawn(async move {
            if let Err(error) = recorded.await {
                tracing::warn!(%error, "cannot record the paths of a task");
            }
        });
    }

    async fn create_files(&self, container: TaskRequest) -> Result<()> {
        let image = task_image::find_or_pull(&self.images, &container, self.is_confined).await?;
        // Refuses what no start would accept, but not another architecture: its files can be copied.
        self.add_labelled(&mut container.clone(), &image).await?;
        match image.is_linux() {
            true => self.container(&container, image.clone())?,
            false => self.wasm_task(&container, image.clone())?,
        };
        match &self.containers {
            Ok(containers) if image.is_linux() => containers.create_files(&container, &image).await,
            // A WebAssembly program has no files of its own.
            _ => Ok(()),
        }
    }

    fn set_dialer(&self, dialer: Arc<dyn crate::ServiceDialer>) {
        self.wasm.set_dialer(Some(dialer));
    }

    async fn ended_files(&self, task: TaskId) -> Result<Arc<ContainerFiles>> {
        self.with_files()?.ended_files(task).await
    }

    async fn discard(&self, task: TaskId) -> Result<()> {
        match &self.containers {
            Ok(containers) => containers.discard(task).await,
            Err(_) => Ok(()),
        }
    }
}
