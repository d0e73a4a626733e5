//! Registry logins of releases. They expire, so the newest one counts, whichever version a service gets.

use super::{Action, Due};
use crate::Store;
use crate::store::StoredRelease;
use std::sync::Arc;
use wsw_api::entry::Change;
use wsw_api::host_labels::images;
use wsw_api::object::Service;
use wsw_api::registry::{MAX_REGISTRY_AUTH, RegistryAuth, ServiceAuth};
use wsw_api::release::{Part, Step};
use wsw_api::spec::ContainerSpec;

/// Returns the change that stores the new login of a release for a service that is unchanged or was rolled back.
/// The service itself is not updated, because an update would run a job again.
pub fn renewed_login(view: &Store, stack: &str, part: &Part) -> Option<Change> {
    let has_old_version = matches!(part.step, Step::Unchanged | Step::Reverted(_));
    let given = part.auth.clone().filter(|_| has_old_version)?;
    let service = view.service_in(stack, &part.name)?;
    let container = &service.spec.task.container;
    let is_usable = given.size() <= MAX_REGISTRY_AUTH && fits(&given, container);
    let current = Some(view.bound_login(service, given, container));

    let stored = view.registry_auth(&service.id).unwrap_or_default();
    (is_usable && stored.current != current).then(|| Change::RegistryAuth {
        service: service.id,
        auth: Arc::new(ServiceAuth { current, ..stored }),
    })
}

/// Returns the newest known login for the images of a part. That is the service's stored login, or for a removed
/// service the stored login of another service in its stack. The part's own login comes last, since it may have expired.
pub fn latest_login(view: &Store, stack: &str, part: &Part) -> Option<RegistryAuth> {
    let container = &part.spec.as_ref()?.task.container;
    let stored = |service: &Arc<Service>| {
        let login = view.registry_auth(&service.id)?.current;
        login.filter(|it| fits(it, container))
    };
    let latest = match view.service_in(stack, &part.name) {
        Some(service) => stored(service),
        None if part.auth.is_some() => view.services_of(stack).find_map(stored),
        None => None,
    };
    latest.or_else(|| part.auth.clone())
}

fn fits(login: &RegistryAuth, container: &ContainerSpec) -> bool {
    images(container).iter().any(|image| login.is_for(image))
}

pub(super) fn renew(view: &Store, StoredRelease { head, parts }: &StoredRelease, due: &mut Due) {
    let logins = (parts.values()).filter_map(|part| renewed_login(view, &head.stack, part));
    (due.actions).extend(logins.map(|login| Action::Commit(vec![login])));
}
