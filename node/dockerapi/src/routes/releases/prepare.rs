//! `POST /wsw/stacks/{name}/releases/prepare`: stages a release that only fetches its images.
//!
//! Never: checks networks, ports or data, which the project's containers under Compose may still have.

use super::{images, mounts, read_request, trial};
use crate::call::{self, Call};
use crate::convert::service;
use crate::error::{Answer, ApiError};
use std::sync::Arc;
use wsw_api::automation::STACK;
use wsw_api::control::Write;
use wsw_api::feature::Feature;
use wsw_api::host_labels;
use wsw_api::labels::UPDATE_FETCH;
use wsw_api::release::{Part, Release, Step};
use wsw_api::spec::ServiceSpec;
use wsw_engine_types::release::{ReleasePlan, ReleasedService};
use wsw_planner::{access, release};

/// Returns what says which images a service needs, and on which nodes.
fn part(stack: &str, given: &ReleasedService) -> Result<Arc<Part>, ApiError> {
    let mut body = given.spec().clone();
    let task = body.task.get_or_insert_default();
    let container = task.container.take().unwrap_or_default();
    let mut labels = container.labels().clone();
    labels.retain(|name, value| host_labels::mounted_image(name, value).is_some());
    task.networks = None;
    let mut mounts = container.mounts().to_vec();
    mounts.retain(|it| it.kind() == "volume");
    let needed = task.container.get_or_insert_default();
    (needed.image, needed.mounts) = (container.image, Some(mounts));

    let whole = service::read(body)?;
    let mut spec = ServiceSpec {
        mode: whole.mode,
        annotations: Default::default(),
        task: Default::default(),
        update: None,
        rollback: None,
        endpoint: Default::default(),
        sent: None,
    };
    spec.annotations.name = whole.annotations.name;
    spec.annotations.labels = whole.annotations.labels;
    spec.annotations
        .labels
        .retain(|name, _| name == UPDATE_FETCH);
    spec.annotations.labels.insert(STACK.into(), stack.into());
    spec.task.container.mounts = whole.task.container.mounts;
    spec.task.placement = whole.task.placement;
    spec.task.container.image = whole.task.container.image;
    spec.task.container.labels = labels;
    Ok(Arc::new(Part {
        name: spec.annotations.name.clone(),
        spec: Some(Arc::new(spec)),
        auth: images::auth(given),
        step: Step::Waiting,
        before: None,
        is_replaced: false,
    }))
}

pub async fn prepare(mut call: Call) -> Answer {
    let mut request = read_request(&mut call).await?;
    let view = call.backend.view().await?;
    view.require(Feature::FetchAhead)?;
    let number = release::next_number(&view, &call.name)?;
    let mut warnings = images::add_project_files(&view, &mut request);
    warnings.extend(images::pin(&call, &view, &mut request, &mut Vec::new()).await?);
    warnings.extend(mounts::pin(&call, &view, &mut request).await);

    let parts = request.services().iter().map(|it| {
        part(&call.name, it).map_err(|error| trial::of("service", it.spec().name(), error))
    });
    let parts = parts.collect::<Result<Vec<_>, _>>()?;
    if let Some(stack) = view.guarded(Some(&call.name)) {
        let rules = access::image_rules(&view, stack);
        for spec in parts.iter().filter_map(|it| it.spec.as_deref()) {
            let known = access::images_of(&view, stack, spec);
            let images = host_labels::images(&spec.task.container);
            let new = images.iter().filter(|it| !known.contains(*it));
            for grant in new.filter_map(|it| rules.missing(it)) {
                let field = format!("service {}: image", spec.annotations.name);
                access::require(&view, stack, &field, grant)?;
            }
        }
    }
    images::check_use(&call, &view, &request, &parts).await?;
    let head = Release {
        stack: call.name.clone(),
        number,
        id: rand::random(),
        is_preparing: true,
        ..Release::default()
    };
    for write in release::begin(&view, &head, &parts) {
        if matches!(write, Write::StageRelease { .. }) {
            call.write(write).await?;
        }
    }
    call::ok(&ReleasePlan {
        number,
        warnings,
        ..ReleasePlan::default()
    })
}
