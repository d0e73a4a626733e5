//! Creation of a Wasm task in a shim: its slot, its bundle and its mounts.

use super::{HttpCheck, TaskController, streams};
use crate::executor::TaskRequest;
use crate::mounts::Mounts;
use crate::task_api::Refusal;
use crate::wasm::bundle::Record;
use crate::wasm::shim::Lease;
use crate::wasm::{Wasm, requirements, spec, stores};
use ttrpc::Code;
use wsw_api::image::Image;
use wsw_api::mount::is_root;
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::Kind;
use wsw_images::CodeUse;

/// Number of shims that are tried before a task fails for lack of room: a full one, one that dies
/// meanwhile, and one more.
const ATTEMPTS: usize = 3;

impl TaskController {
    /// Finds a shim and creates the task in it.
    pub(super) async fn create(
        &self,
        wasm: &Wasm,
        request: &TaskRequest,
        image: &Image,
    ) -> Result<(Lease, Vec<CodeUse>)> {
        let labels = spec::labels(request)?;
        let request = &stores::with_mounts(request, image.wasm_kind);
        let record = self.record(wasm, request, image)?;
        let (mut artifacts, mut code) = (Vec::new(), Vec::new());
        for module in image.modules() {
            let (artifact, held) = wasm.images.artifact(module).await?;
            wasm.images.optimize(module);
            artifacts.push(text(&artifact)?);
            code.push(held);
        }
        // A mount on `/` hides the image.
        let files = if request
            .spec
            .container
            .mounts
            .iter()
            .any(|mount| is_root(&mount.target))
        {
            None
        } else {
            Box::pin(wasm.images.guest_files(image)).await?
        };
        let mut found = Some(wasm.mounts.find(request, files.clone()).await?);
        let id = self.task.to_string();
        let mut last = Error::Temporary("no room in any Wasm shim".into());
        for _ in 0..ATTEMPTS {
            let found = match found.take() {
                Some(found) => found,
                None => wasm.mounts.find(request, files.clone()).await?,
            };
            let opened = Mounts::opened(&found);
            let requirements =
                requirements::for_task(request, &labels, image.wasm_kind, !opened.is_empty());
            let lease = wasm.pool.take_with(requirements, opened).await?;
            let number = lease.shim.number;
            let path = wasm.bundles.path(number, self.task);
            let config = spec::runtime_spec(
                request,
                image,
                &labels,
                artifacts.clone(),
                &Mounts::plan(&found, &path)?,
            )?;
            let bundle = text(&path)?;
            let log = text(&wasm.log_path(number, self.task))?;
            let record = Record {
                shim: number,
                volumes: wasm.mounts.volumes_of(self.task),
                ..record.clone()
            };
            let lease = wasm.serve_guests(lease, &record);
            // Leftovers of an interrupted attempt.
            Mounts::clear(&path)?;
            self.lock().shim = Some(number);
            match wasm.bundles.write(record, config).await {
                Ok(()) => {}
                // The shim died meanwhile, and its directory was removed.
                Err(error) if lease.shim.life().is_over() => {
                    last = Error::Temporary(error.to_string());
                    continue;
                }
                Err(error) => return Err(error),
            }
            let complete = async {
                // The instances of a server could not share an input.
                if request.spec.container.open_stdin && image.wasm_kind != Some(Kind::Http) {
                    streams::make(&path, wasm.bundles.user)?;
                }
                Mounts::put(found, path, files.clone()).await
            };
            if let Err(error) = complete.await {
                self.remove_bundle(wasm).await?;
                return Err(error);
            }
            match lease.shim.create(&id, &bundle, &log).await {
                Ok(()) => return Ok((lease, code)),
                // The answer of a previous attempt was lost; its bundle was the same.
                Err(refusal) if refusal.is(Code::ALREADY_EXISTS) => return Ok((lease, code)),
                Err(refusal) if refusal.is(Code::RESOURCE_EXHAUSTED) => {
                    lease.refused();
                    last = Error::Temporary(Error::from(refusal).to_string());
                }
                Err(refusal @ Refusal::Died(_)) => last = refusal.into(),
                Err(refusal) => {
                    self.remove_bundle(wasm).await?;
                    return Err(refusal.into());
                }
            }
            self.remove_bundle(wasm).await?;
        }
        Err(last)
    }

    /// Checks the task's settings, and returns its record without what depends on the shim.
    fn record(&self, wasm: &Wasm, request: &TaskRequest, image: &Image) -> Result<Record> {
        if let Some(application) = &image.application {
            (application.check_variables(&request.spec.container)).map_err(Error::Invalid)?;
        }
        let record = Record {
            task: self.task,
            service: self.service,
            slot: request.slot,
            template: request.template,
            image: image.digest.clone(),
            memory: requirements::memory(request),
            shim: 0,
            api: containerd_shim_protos::TASK_API_VERSION as u32,
            boot: wasm.boot.clone(),
            volumes: Vec::new(),
            in_networks: !request.networks.is_empty(),
            reaches_out: requirements::reaches_out(request),
            swarm_store: stores::of_swarm(request)?,
            health: HttpCheck::of(request)?.map(Box::new),
        };
        let mut state = self.lock();
        (state.in_networks, state.health) = (record.in_networks, record.health.clone());
        Ok(record)
    }

    /// Removes the bundle, if there is one.
    pub(super) async fn remove_bundle(&self, wasm: &Wasm) -> Result<()> {
        let number = self.lock().shim;
        let Some(number) = number else {
            return wasm.mounts.abandon(self.task);
        };
        wasm.mounts
            .release(self.task, wasm.bundles.path(number, self.task))
            .await?;
        wasm.bundles.remove(number, self.task).await?;
        wasm.pool.sweep_one(number);
        self.lock().shim = None;
        Ok(())
    }
}

fn text(path: &std::path::Path) -> Result<String> {
    path.to_str()
        .map(str::to_owned)
        .ok_or_else(|| Error::Invalid(format!("{}: the path is not UTF-8", path.display())))
}
