//! The digests of the images that the services of a release mount.
//!
//! Invariant: a tag that a service mounts already is looked up again only with `--pull`, like its own image.

use super::images;
use crate::call::Call;
use crate::routes::ownership::look_up_image;
use crate::routes::service_images::{Admission, add_digest};
use std::collections::BTreeSet;
use wsw_api::access::Name;
use wsw_api::host_labels;
use wsw_api::reference::{familiar, is_digest, name_and_digest, with_tag};
use wsw_engine_types::release::ReleaseRequest;
use wsw_planner::Store;

/// Adds a digest to each mounted tag. Returns a warning for each tag that cannot be looked up.
pub(super) async fn pin(call: &Call, view: &Store, request: &mut ReleaseRequest) -> Vec<String> {
    let mut warnings = Vec::new();
    let admission = Admission::new(call, view, &call.name);
    // A dry run comes before the builds, and no registry is to be asked for their images.
    let unbuilt = request.services().iter().filter(|it| it.unbuilt());
    let unbuilt = BTreeSet::from_iter(
        unbuilt.map(|it| with_tag(familiar(it.spec().task().container().image()))),
    );
    let may_be_unbuilt = |tag: &str| {
        call.query.flag("dryRun")
            && (unbuilt.contains(&with_tag(familiar(tag)))
                || Name::of_image(tag).has_prefix(&call.name))
    };

    for service in request.services.iter_mut().flatten() {
        let (name, pulls) = (service.spec().name().to_owned(), service.pull());
        let current = view.service_by_name(&name).map(|it| &it.spec);
        let running = current.map(|it| host_labels::images(&it.task.container));
        let login = images::login(call, view, service);
        let known = (admission.as_ref().zip(current)).map(|(user, spec)| user.known(spec));
        let known = known.unwrap_or_default();
        let lacks_digest = |tag: &String| {
            !tag.contains('@')
                && !is_digest(tag)
                && admission.as_ref().is_none_or(|it| it.is_new(tag, &known))
        };

        let task = service.spec.as_mut().and_then(|it| it.task.as_mut());
        let labels = task.and_then(|it| it.container.as_mut()?.labels.as_mut());
        for (label, value) in labels.into_iter().flatten() {
            let Some(tag) = host_labels::mounted_image(label, value).filter(lacks_digest) else {
                continue;
            };
            let mut mounted = running
                .iter()
                .flatten()
                .skip(1)
                .map(|it| name_and_digest(it));
            let kept = mounted
                .find(|(name, _)| *name == tag)
                .map(|(_, digest)| digest.to_owned());

            let mut found = call.backend.image_own(&tag).await;
            if found.is_none() && (pulls || kept.is_none()) && !may_be_unbuilt(&tag) {
                match look_up_image(call, &tag, login.clone()).await {
                    Ok(image) => found = Some(image),
                    Err(error) if kept.is_some() => warnings.push(format!(
                        "service {name} keeps the image that it mounts: {error}"
                    )),
                    Err(error) => warnings.push(format!(
                        "service {name}: each node has to find {tag} by its name: {error}"
                    )),
                }
            }
            let digest = found.map(|it| it.digest).or(kept);
            add_digest(value, &tag, digest.filter(|it| !it.is_empty()));
        }
    }
    warnings
}
