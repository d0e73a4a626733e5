//! Registry logins of releases. They expire, so the newest one counts, whichever version a service gets.

use crate::Store;
use std::sync::Arc;
use wsw_api::entry::Change;
use wsw_api::registry::{MAX_REGISTRY_AUTH, RegistryAuth, ServiceAuth};
use wsw_api::release::{Part, Step};

/// Returns the change that gives an unchanged service the login of a release, if that is new. It is no write to the
/// service, which would run a job again.
pub fn renewed_login(view: &Store, stack: &str, part: &Part) -> Option<Change> {
    let given = part.auth.clone().filter(|_| part.step == Step::Unchanged)?;
    let service = view.service_in(stack, &part.name)?;
    let container = &service.spec.task.container;
    let is_usable = given.size() <= MAX_REGISTRY_AUTH && given.is_for(&container.image);
    let current = Some(view.bound_login(service, given, container));

    let stored = view.registry_auth(&service.id).unwrap_or_default();
    (is_usable && stored.current != current).then(|| Change::RegistryAuth {
        service: service.id,
        auth: Arc::new(ServiceAuth { current, ..stored }),
    })
}

/// Returns the login of an earlier release for a rollback to it, unless the service has a later one for that image.
pub fn restored_login(view: &Store, stack: &str, part: &Part) -> Option<RegistryAuth> {
    let image = &part.spec.as_ref()?.task.container.image;
    let service = view.service_in(stack, &part.name);
    let stored = service.and_then(|it| view.registry_auth(&it.id)?.current);
    match stored.is_some_and(|it| it.is_for(image)) {
        true => None,
        false => part.auth.clone(),
    }
}
