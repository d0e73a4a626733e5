//! The rule that a swarm runs what a release says. A release completes by it, and a source finds its drift by it.

use super::difference;
use crate::Store;
use crate::store::StoredRelease;
use wsw_api::follow::Follow;
use wsw_api::reference::name_and_digest;
use wsw_api::spec::{ServiceMode, ServiceSpec};

/// The way in which a service of a stack is not as a release says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// The release does not know it.
    Added,
    Removed,
    /// Only its number of replicas differs.
    Scaled,
    Changed,
}

/// Returns the services that depart from a release. A spec has the versions of its images, files, secrets and routes,
/// so these are compared too. A restart is no change, and neither is a new image of a followed tag.
pub fn departures(view: &Store, release: &StoredRelease) -> Vec<(String, Departure)> {
    let stack = &release.head.stack;
    let wanted = |name: &str| release.parts.get(name)?.spec.as_deref();
    let present = view.services_of(stack).filter_map(|service| {
        let departure = match wanted(service.name()) {
            Some(wanted) => compare(wanted, &service.spec)?,
            None => Departure::Added,
        };
        Some((service.name().to_owned(), departure))
    });
    let is_missing =
        |name: &&String| wanted(name).is_some() && view.service_in(stack, name).is_none();
    let missing = release.parts.keys().filter(is_missing);
    present
        .chain(missing.map(|name| (name.clone(), Departure::Removed)))
        .collect()
}

/// True if a release has the same services and variables as an earlier one, like that of a reverted commit.
pub fn is_repeated(earlier: &StoredRelease, later: &StoredRelease) -> bool {
    fn specs(release: &StoredRelease) -> impl Iterator<Item = &ServiceSpec> {
        release.parts.values().filter_map(|it| it.spec.as_deref())
    }
    let is_same = |(old, new): (&ServiceSpec, &ServiceSpec)| {
        if old == new {
            return true;
        }
        let mut old = old.clone();
        old.task.force_update = new.task.force_update;
        old.annotations.name == new.annotations.name && difference(&old, new).is_empty()
    };
    earlier.head.variables == later.head.variables
        && specs(earlier).count() == specs(later).count()
        && specs(earlier).zip(specs(later)).all(is_same)
}

fn compare(wanted: &ServiceSpec, current: &ServiceSpec) -> Option<Departure> {
    if wanted == current {
        return None;
    }
    let mut wanted = wanted.clone();
    wanted.task.force_update = current.task.force_update;
    let (image, running) = (
        &mut wanted.task.container.image,
        &current.task.container.image,
    );
    if Follow::of_stored(&current.annotations.labels).is_some()
        && name_and_digest(image).0 == name_and_digest(running).0
    {
        image.clone_from(running);
    }

    let is_replicated = |it: &ServiceSpec| matches!(it.mode, ServiceMode::Replicated { .. });
    let is_scaled = is_replicated(&wanted) && is_replicated(current) && wanted.mode != current.mode;
    if is_scaled {
        wanted.mode = current.mode;
    }
    match difference(&wanted, current).is_empty() {
        true => is_scaled.then_some(Departure::Scaled),
        false => Some(Departure::Changed),
    }
}
