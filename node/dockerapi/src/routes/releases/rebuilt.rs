//! Keeps the images that a source has built again from the same inputs, as a new leader does with its own cache.

use crate::call::Call;
use wsw_api::host_labels::mounted_image;
use wsw_api::reference::name_and_digest;
use wsw_engine_types::release::ReleaseRequest;
use wsw_planner::Store;

/// Returns the digests of two images, if they differ in nothing else.
fn versions<'a>(new: &'a str, running: &'a str) -> Option<(&'a str, &'a str)> {
    let ((name, new), (running_name, running)) = (name_and_digest(new), name_and_digest(running));
    let are_versions = name == running_name && new != running;
    (are_versions && !new.is_empty() && !running.is_empty()).then_some((new, running))
}

/// Gives a text that names a new image the digest of the running one, if both are alike.
async fn keep(call: &Call, text: &mut String, new: &str, running: &str) {
    if let Some((new, running)) = versions(new, running)
        && call.backend.images_are_alike(new, running).await
    {
        *text = text.replacen(new, running, 1);
    }
}

pub(super) async fn keep_running(call: &Call, view: &Store, request: &mut ReleaseRequest) {
    if !call.user.as_ref().is_some_and(|it| it.is_source()) {
        return;
    }
    for service in request.services.iter_mut().flatten() {
        let current = view.service_by_name(service.spec().name());
        let task = service.spec.as_mut().and_then(|it| it.task.as_mut());
        let Some((current, container)) = current.zip(task.and_then(|it| it.container.as_mut()))
        else {
            continue;
        };
        let running = &current.spec.task.container;
        if let Some(image) = &mut container.image {
            let new = image.clone();
            keep(call, image, &new, &running.image).await;
        }
        for (name, value) in container.labels.iter_mut().flatten() {
            let earlier = (running.labels.get(name)).and_then(|it| mounted_image(name, it));
            if let Some((new, earlier)) = mounted_image(name, value).zip(earlier) {
                keep(call, value, &new, &earlier).await;
            }
        }
    }
}
