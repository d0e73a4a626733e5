//! Choice of the executor for a task, which is made once, as soon as its image is on the node.

use super::Runtime;
use crate::executor::{Controller, TaskRequest};
use crate::standalone::check_wasm;
use std::sync::Arc;
use wsw_api::image::Image;
use wsw_api::labels;
use wsw_api::restrictions::{self, Program};
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::{RUNTIME_NAME, canonical_runtime};
use wsw_images::runnable;

impl Runtime {
    pub(super) fn choose(
        &self,
        request: &TaskRequest,
        image: Image,
    ) -> Result<Arc<dyn Controller>> {
        // The API refuses new ones, but earlier versions have stored such settings.
        let (spec, program) = (&*request.spec, Program::of_image(&image));
        let ignored = restrictions::check(spec, program, &[(spec, program)]);
        for why in ignored.unwrap_or_default() {
            tracing::warn!(task = %request.task, why, "a restriction has no effect");
        }
        if image.is_linux() {
            let controller = self.container(request, image.clone())?;
            check_platform(&image).map(|()| controller)
        } else {
            self.wasm_task(request, image)
        }
    }

    pub(super) fn wasm_task(
        &self,
        request: &TaskRequest,
        image: Image,
    ) -> Result<Arc<dyn Controller>> {
        if let Some(standalone) = &request.standalone {
            check_wasm(&standalone.settings)?;
        }
        if image.module_digest.is_empty() {
            return Err(Error::Unsupported(format!(
                "{}; it does not run on this node",
                image.describe()
            )));
        }
        Ok(self.wasm.controller_of(request.clone(), image))
    }

    pub(super) fn container(
        &self,
        request: &TaskRequest,
        image: Image,
    ) -> Result<Arc<dyn Controller>> {
        let refused = |why: &str| Error::Unsupported(format!("{}; {why}", image.describe()));
        let runtime = labels::parse(&request.spec.container.labels)
            .map_err(|error| Error::Invalid(error.message))?
            .runtime;
        if let Some(name) = runtime.filter(|name| canonical_runtime(name) == RUNTIME_NAME) {
            let setting = request.runtime_setting();
            return Err(refused(&format!("{setting}: {name} runs Wasm images only")));
        }
        let containers = self
            .containers
            .as_ref()
            .map_err(|why| refused(&format!("this node has no containers: {why}")))?;
        crate::process_spec::check_linux(&request.spec.container)?;
        Ok(containers.controller(request.clone(), image))
    }
}

fn check_platform(image: &Image) -> Result<()> {
    let own = runnable();
    if own.iter().any(|own| wsw_images::fits(&image.platform, own)) {
        return Ok(());
    }
    let names: Vec<_> = own
        .iter()
        .map(|own| format!("{}/{}", own.os, own.architecture))
        .collect();
    Err(Error::Unsupported(format!(
        "{}; this node is {}",
        image.describe(),
        names.join(" and ")
    )))
}
