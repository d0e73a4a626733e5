//! Images of a release: their digests, platforms and volumes.
//!
//! Invariant: as with Compose, a name that a service has already is not looked up at its registry
//! again unless the user asks for it.

use crate::call::Call;
use crate::error::ApiError;
use crate::routes::service_images::Admission;
use crate::routes::{ownership, services};
use futures_util::{StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::feature::{Feature, announced};
use wsw_api::host_labels;
use wsw_api::image::ImageDescriptor;
use wsw_api::object::Node;
use wsw_api::reference::name_and_digest;
use wsw_api::registry::RegistryAuth;
use wsw_api::release::Part;
use wsw_api::spec::{Platform, TaskSpec};
use wsw_api::volume::settings::is_per_node;
use wsw_api::{Class, Error};
use wsw_engine_types::release::{ReleaseRequest, ReleasedService};
use wsw_planner::Store;
use wsw_planner::release::data::Hints;

/// Images that are looked up at a time.
const LOOKUPS: usize = 8;

pub(super) fn auth(service: &ReleasedService) -> Option<RegistryAuth> {
    service
        .auth
        .as_deref()
        .filter(|it| !it.is_empty())
        .map(|text| RegistryAuth::new(text).or_for_image(image(service)))
}

/// Returns the login with which the tasks of a service would pull: that of the request, or else the stored one.
pub(super) fn login(call: &Call, view: &Store, service: &ReleasedService) -> Option<RegistryAuth> {
    auth(service).or_else(|| {
        let current = view.service_in(&call.name, service.spec().name())?;
        view.registry_auth(&current.id)?.current
    })
}

fn image(service: &ReleasedService) -> &str {
    service.spec().task().container().image()
}

/// Returns the running spec if its image is the one that is meant.
async fn unchanged<'a>(
    call: &Call,
    view: &'a Store,
    service: &ReleasedService,
) -> Option<&'a TaskSpec> {
    let current = &view.service_by_name(service.spec().name())?.spec.task;
    let (running, image) = (&current.container.image, image(service));
    if running == image && image.contains('@') {
        return Some(current);
    }
    let is_same = name_and_digest(running).0 == image;
    let is_kept = is_same
        && (service.unbuilt()
            || !(service.pull() || call.backend.image_own(image).await.is_some()));
    is_kept.then_some(current)
}

/// Adds digests and platforms to the services. Returns warnings.
pub(super) async fn pin(
    call: &Call,
    view: &Store,
    request: &mut ReleaseRequest,
    doubts: &mut Vec<String>,
) -> Result<Vec<String>, ApiError> {
    let (mut wanted, mut looked_up) = (BTreeMap::new(), Vec::new());
    let stack = view.guarded(Some(&call.name));
    let rules = stack.map(|stack| wsw_planner::access::image_rules(view, stack));
    // With its digest, a part of another image's ID would pass the check of grants.
    let is_refused = |image: &str| rules.as_ref().is_some_and(|it| it.missing(image).is_some());
    let checks = request
        .services()
        .iter()
        .map(|it| unchanged(call, view, it));
    let kept: Vec<_> = stream::iter(Vec::from_iter(checks))
        .buffered(LOOKUPS)
        .collect()
        .await;
    for (service, current) in request.services.iter_mut().flatten().zip(kept) {
        match current {
            Some(current) => set(
                service,
                current.container.image.clone(),
                &current.placement.platforms,
            ),
            None if service.unbuilt() || is_refused(image(service)) => {}
            None => {
                let known = wanted.entry(image(service).to_owned()).or_insert(None);
                *known = login(call, view, service).or(known.take());
                looked_up.push(service);
            }
        }
    }
    let looks = wanted.into_iter().map(|(image, auth)| async move {
        let found = ownership::look_up_image(call, &image, auth).await;
        (image, found)
    });
    let found: BTreeMap<String, wsw_api::Result<ImageDescriptor>> =
        stream::iter(looks.collect::<Vec<_>>())
            .buffer_unordered(LOOKUPS)
            .collect()
            .await;
    let mut warnings = BTreeSet::new();
    for service in looked_up {
        let image = image(service).to_owned();
        let current = view
            .service_by_name(service.spec().name())
            .map(|it| &it.spec.task);
        let pinned = current.filter(|it| it.container.image.starts_with(&format!("{image}@")));
        match (found.get(&image), pinned) {
            (Some(Ok(found)), _) => {
                let name = name_and_digest(&image).0;
                set(
                    service,
                    format!("{name}@{}", found.digest),
                    &found.platforms,
                );
            }
            (Some(Err(error)), Some(current)) => {
                warnings.insert(format!(
                    "service {} keeps its image: {error}",
                    service.spec().name()
                ));
                set(
                    service,
                    current.container.image.clone(),
                    &current.placement.platforms,
                );
            }
            (Some(Err(error)), None) => {
                // No node will get an image that its registry denies, but one that fails may answer them.
                if error.class == Class::Unavailable {
                    doubts.extend(unknown_volumes(service, error));
                }
                warnings.insert(format!(
                    "each node has to find an image by its name: {error}"
                ));
            }
            (None, _) => {}
        }
    }
    let missing = || found.values().filter_map(|found| found.as_ref().err());
    // A source tries again later. Its release would wait for the registry, and fail.
    let is_source = call.user.as_ref().is_some_and(|user| user.is_source());
    if let Some(error) = missing().find(|it| is_source && it.class == Class::Unavailable) {
        return Err(error.clone().into());
    }
    Ok(Vec::from_iter(warnings))
}

/// Gives the services the labels by which their volumes follow the project, if all nodes know them. Returns warnings.
pub(super) fn add_project_files(view: &Store, request: &mut ReleaseRequest) -> Vec<String> {
    let knows = |node: &Arc<Node>| announced(&node.description) >= Feature::ProjectFiles.level();
    let is_known = view.knows(Feature::ProjectFiles) && view.nodes().all(knows);
    let mut warnings = Vec::new();
    for service in request.services.iter_mut().flatten() {
        let Some(labels) = service.project_files.take().filter(|it| !it.is_empty()) else {
            continue;
        };
        if !is_known {
            let name = service.spec().name();
            warnings.push(format!(
                "service {name}: changed files of its writable paths arrive only when all nodes are upgraded"
            ));
            continue;
        }
        let task = service
            .spec
            .get_or_insert_default()
            .task
            .get_or_insert_default();
        task.container
            .get_or_insert_default()
            .labels
            .get_or_insert_default()
            .extend(labels);
    }
    warnings
}

/// Returns the doubt about a service whose image cannot be read, unless its volumes are a cache.
fn unknown_volumes(service: &ReleasedService, error: &Error) -> Option<String> {
    let spec = service.spec();
    (!is_per_node(&spec.labels)).then(|| {
        format!(
            "service {}: volumes that its image declares may not be kept, because it cannot be read: {error}",
            spec.name()
        )
    })
}

/// Returns what the images and the request say about the data of each service, by its name.
pub(super) async fn hints(
    call: &Call,
    view: &Store,
    request: &ReleaseRequest,
    doubts: &mut Vec<String>,
) -> BTreeMap<String, Hints> {
    let running = |service: &ReleasedService| {
        let current = view.service_by_name(service.spec().name())?;
        Some(current.spec.task.container.image.clone())
    };
    let mut wanted = BTreeMap::new();
    for service in request.services() {
        let images = running(service)
            .into_iter()
            .chain([image(service).to_owned()]);
        for image in images {
            let known = wanted.entry(image).or_insert(None);
            *known = login(call, view, service).or(known.take());
        }
    }
    let looks = wanted.into_iter().map(|(image, auth)| async move {
        let found = ownership::look_up_volumes(call, &image, auth).await;
        (image, found)
    });
    let looks = stream::iter(looks.collect::<Vec<_>>());
    let found: BTreeMap<_, _> = looks.buffer_unordered(LOOKUPS).collect().await;
    let volumes = |image: &str| found.get(image)?.as_ref().ok().cloned();
    let hint = |service: &ReleasedService| {
        let (name, image, running) = (service.spec().name(), image(service), running(service));
        let is_new = image.contains('@') && running.as_deref() != Some(image);
        if let Some(Err(error)) = found.get(image).filter(|_| is_new) {
            doubts.extend(unknown_volumes(service, error));
        }
        let hints = Hints {
            image_volumes: volumes(image),
            running_volumes: running.and_then(|image| volumes(&image)),
            overlaps: (service.update_overlaps(), service.rollback_overlaps()),
        };
        (name.to_owned(), hints)
    };
    request.services().iter().map(hint).collect()
}

/// Sets the image, and the platforms unless the service names its own.
fn set(service: &mut ReleasedService, image: String, platforms: &[Platform]) {
    let task = service
        .spec
        .get_or_insert_default()
        .task
        .get_or_insert_default();
    task.container.get_or_insert_default().image = Some(image);
    let known = platforms.iter().filter(|it| it.os != "unknown");
    let known = known.map(|it| wsw_engine_types::Platform {
        os: Some(it.os.clone()),
        // Nodes do not tell variants apart.
        architecture: it.architecture.split('/').next().map(str::to_owned),
    });
    let placement = task.placement.get_or_insert_default();
    placement.platforms.get_or_insert_with(|| known.collect());
}

fn is_unbuilt(request: &ReleaseRequest, part: &Part) -> bool {
    let mut services = request.services().iter();
    services.any(|it| it.unbuilt() && it.spec().name() == part.name)
}

/// Refuses the images that the stack of a user may not use. Those of a dry run may not be built yet.
pub(super) async fn check_use(
    call: &Call,
    view: &Store,
    request: &ReleaseRequest,
    parts: &[Arc<Part>],
) -> Result<(), ApiError> {
    let parts = parts.iter().filter(|it| !is_unbuilt(request, it));
    let mut specs =
        Vec::from_iter(parts.filter_map(|it| Some((it.spec.as_deref()?, it.auth.clone()))));
    // The images that hold a project's files are built, too, and then mounted by their digests.
    if call.query.flag("dryRun") {
        let is_pinned = |image: &String| image.contains('@');
        specs.retain(|(spec, _)| {
            host_labels::images(&spec.task.container)
                .iter()
                .skip(1)
                .all(is_pinned)
        });
    }
    match Admission::new(call, view, &call.name) {
        Some(admission) => Ok(admission.check(specs).await?),
        None => Ok(()),
    }
}

/// Checks new WebAssembly images as `service create` does. Returns warnings.
pub(super) async fn review(
    call: &Call,
    view: &Store,
    request: &ReleaseRequest,
    parts: &[Arc<Part>],
) -> Result<Vec<String>, ApiError> {
    let mut warnings = Vec::new();
    for part in parts {
        let current = view
            .service_by_name(&part.name)
            .map(|it| &it.spec.task.container);
        let Some(spec) = part
            .spec
            .as_ref()
            .filter(|it| Some(&it.task.container) != current)
        else {
            continue;
        };
        let named = |error| super::trial::of("service", &part.name, error);
        let is_new = current.is_none_or(|it| it.image != spec.task.container.image);
        if is_new && !is_unbuilt(request, part) {
            services::check_image(call, &spec.task, part.auth.as_ref())
                .await
                .map_err(named)?;
        }
        let advice = services::review_image(call, &spec.task).await;
        warnings.extend(advice.map_err(|error| named(error.into()))?);
    }
    Ok(warnings)
}

/// Refuses new restrictions that their tasks would not obey. A rollback has no new ones. Returns warnings.
pub(super) async fn check_restrictions(
    call: &Call,
    view: &Store,
    request: &ReleaseRequest,
    parts: &[Arc<Part>],
) -> Result<Vec<String>, ApiError> {
    let built = request.services().iter().filter(|it| !it.unbuilt());
    let names = BTreeSet::from_iter(built.map(|it| it.spec().name()));
    let mut warnings = Vec::new();
    for part in parts {
        let (name, auth) = (part.name.as_str(), part.auth.as_ref());
        if let Some(spec) = part.spec.as_deref().filter(|_| names.contains(name)) {
            let current = view.service_by_name(name).map(|it| &**it);
            let ignored = crate::routes::restrictions::check(call, spec, current, auth).await;
            let ignored =
                ignored.map_err(|error| super::trial::of("service", name, error.into()))?;
            warnings.extend(ignored.iter().map(|why| format!("service {name}: {why}")));
        }
    }
    Ok(warnings)
}
