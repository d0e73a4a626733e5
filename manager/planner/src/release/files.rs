//! The files of writable paths in a rollback. A task that starts gives its volumes the files of its version, so the
//! services that share a volume with the failed version have to start again.

use crate::Store;
use crate::store::StoredRelease;
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::host_labels::project_files;
use wsw_api::release::{Part, Step};
use wsw_api::spec::ServiceSpec;

/// Returns the volumes of a service whose files differ between its two versions.
fn changed(part: &Part) -> impl Iterator<Item = &str> {
    let earlier = part.before.iter().flat_map(|it| of(it));
    let stays = |files: &(&str, &str)| (part.spec.iter()).any(|it| of(it).any(|it| it == *files));
    earlier
        .filter(move |it| !stays(it))
        .map(|(volume, _)| volume)
}

fn of(spec: &ServiceSpec) -> impl Iterator<Item = (&str, &str)> {
    project_files(&spec.task.container).map(|(volume, image, _)| (volume, image))
}

/// True if a service gets the files of a volume that it does not have now. Its node may remember them from an earlier
/// time, and brings them again only after a forced restart.
pub fn gains_files(current: &ServiceSpec, new: &ServiceSpec) -> bool {
    of(new).any(|(volume, _)| of(current).all(|(own, _)| own != volume))
}

/// Makes the earlier version of a service start again if it had other files.
pub(super) fn restart(part: &Part, earlier: &mut Arc<ServiceSpec>) {
    if changed(part).next().is_some() {
        let new = part.spec.as_ref().map_or(0, |it| it.task.force_update);
        Arc::make_mut(earlier).task.force_update =
            new.max(earlier.task.force_update).wrapping_add(1);
    }
}

/// Returns the services that a release has not written, but whose files it may have changed through others. Each has
/// its current version as the one to return to.
pub(super) fn bystanders(view: &Store, release: &StoredRelease) -> Vec<Arc<Part>> {
    let parts = || release.parts.values();
    let written = parts().filter(|it| matches!(it.step, Step::Applied(_) | Step::Reverted(_)));
    let specs = written.filter_map(|it| it.spec.as_deref());
    let volumes = BTreeSet::from_iter(specs.flat_map(of).map(|(volume, _)| volume));

    let affected = |part: &Arc<Part>| {
        let part = Part {
            before: Some(
                view.service_in(&release.head.stack, &part.name)?
                    .spec
                    .clone(),
            ),
            ..Part::clone(part)
        };
        let is_affected = changed(&part).any(|it| volumes.contains(it));
        is_affected.then(|| Arc::new(part))
    };
    let waiting = parts().filter(|it| it.step == Step::Waiting && !it.is_replaced);
    waiting.filter_map(affected).collect()
}
