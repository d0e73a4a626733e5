//! The digests of the images that the services of a release mount.
//!
//! Invariant: as for a service's own image, a tag that it has already is not looked up again unless the user asks.

use super::images::auth;
use crate::call::Call;
use crate::routes::ownership::look_up_image;
use crate::routes::service_images::{Admission, add_digest};
use std::collections::BTreeSet;
use wsw_api::access::Name;
use wsw_api::host_labels;
use wsw_api::reference::{is_digest, name_and_digest};
use wsw_engine_types::release::ReleaseRequest;
use wsw_planner::Store;

pub(super) async fn pin(call: &Call, view: &Store, request: &mut ReleaseRequest) {
    let admission = Admission::new(call, view, &call.name);
    // A dry run comes before the builds, and no registry is to be asked for their images.
    let unbuilt = request.services().iter().filter(|it| it.unbuilt());
    let unbuilt =
        BTreeSet::from_iter(unbuilt.map(|it| it.spec().task().container().image().to_owned()));
    let may_be_unbuilt = |tag: &str| {
        call.query.flag("dryRun")
            && (unbuilt.contains(tag) || Name::of_image(tag).has_prefix(&call.name))
    };

    for service in request.services.iter_mut().flatten() {
        let (name, pulls) = (service.spec().name(), service.pull());
        let current = view.service_by_name(name).map(|it| &it.spec);
        let running = current.map(|it| host_labels::images(&it.task.container));
        let (login, known) = match &admission {
            Some(user) => (
                user.login(name, auth(service)),
                current.map(|it| user.known(it)),
            ),
            None => (auth(service), None),
        };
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
                found = look_up_image(call, &tag, login.clone()).await.ok();
            }
            let digest = found.map(|it| it.digest).or(kept);
            add_digest(value, &tag, digest.filter(|it| !it.is_empty()));
        }
    }
}
