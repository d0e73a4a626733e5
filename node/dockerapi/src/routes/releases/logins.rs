//! The check of the registry logins that a release would store in place of others.

use super::images::auth;
use crate::call::Call;
use std::collections::BTreeMap;
use wsw_api::host_labels;
use wsw_api::reference::name_and_digest;
use wsw_engine_types::release::ReleaseRequest;
use wsw_planner::Store;

/// Drops each login of a request that would replace a stored login, unless its registry accepts it. Otherwise the
/// release would complete on cached images, and a later pull would fail. Returns warnings.
pub(super) async fn drop_refused(
    call: &Call,
    view: &Store,
    request: &mut ReleaseRequest,
) -> Vec<String> {
    let (mut answers, mut warnings) = (BTreeMap::new(), Vec::new());
    for service in request.services.iter_mut().flatten() {
        let name = service.spec().name();
        let Some((given, current)) = auth(service).zip(view.service_in(&call.name, name)) else {
            continue;
        };
        let container = &current.spec.task.container;
        let stored = view.registry_auth(&current.id).and_then(|it| it.current);
        let Some(stored) =
            stored.filter(|it| *it != view.bound_login(current, given.clone(), container))
        else {
            continue;
        };
        let mut images = host_labels::images(container).into_iter();
        let Some(image) = images.find(|image| stored.is_for(image) && given.is_for(image)) else {
            continue;
        };
        // No registry is asked for an image that was built or loaded here, and that nobody could push.
        let tag = name_and_digest(&image).0;
        let is_only_here = !tag.contains('/') && call.backend.image_own(tag).await.is_some();
        if is_only_here || call.lookup(tag, None).await.is_err() {
            continue;
        }

        let key = given.fingerprint();
        let answer = match answers.remove(&key) {
            Some(known) => known,
            None => call.backend.registry_login(given).await,
        };
        if let Err(error) = &answer {
            warnings.push(format!(
                "service {name} keeps its registry login, because yours does not work: {error}"
            ));
            service.auth = None;
        }
        answers.insert(key, answer);
    }
    warnings
}
