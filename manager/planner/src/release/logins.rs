//! Registry logins of releases. They expire, so the newest one counts, whichever version a service gets.

use super::{Action, Due};
use crate::Store;
use crate::store::StoredRelease;
use std::sync::Arc;
use wsw_api::entry::Change;
use wsw_api::registry::{MAX_REGISTRY_AUTH, RegistryAuth, ServiceAuth};
use wsw_api::release::{Part, Step};

/// Returns the change that gives the login of a release to a service that is unchanged or has gone back, if the login
/// is new. It is no write to the service, which would run a job again.
pub fn renewed_login(view: &Store, stack: &str, part: &Part) -> Option<Change> {
    let has_old_version = matches!(part.step, Step::Unchanged | Step::Reverted(_));
    let given = part.auth.clone().filter(|_| has_old_version)?;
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

/// Returns the login that a service has stored for the image of a part, or else the part's own.
pub fn latest_login(view: &Store, stack: &str, part: &Part) -> Option<RegistryAuth> {
    let image = &part.spec.as_ref()?.task.container.image;
    let service = view.service_in(stack, &part.name);
    let stored = service.and_then(|it| view.registry_auth(&it.id)?.current);
    (stored.filter(|it| it.is_for(image))).or_else(|| part.auth.clone())
}

pub(super) fn renew(view: &Store, StoredRelease { head, parts }: &StoredRelease, due: &mut Due) {
    let logins = (parts.values()).filter_map(|part| renewed_login(view, &head.stack, part));
    (due.actions).extend(logins.map(|login| Action::Commit(vec![login])));
}
