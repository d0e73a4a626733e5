//! Anonymous volumes: their names, and those that the next task of a slot takes over.

use super::Volumes;
use sha2::{Digest, Sha256};
use wsw_api::TaskId;
use wsw_api::mount::{LOCAL_DRIVER, Mount};
use wsw_api::volume::{AnonymousVolume, OWNER, VolumeClaim, settings};

/// Label of an anonymous volume that goes from task to task, with the name of its service. It keeps `volume prune` away while the claims are unknown.
pub(crate) const INHERITED: &str = "wsw.inherited";
/// Targets at which no program expects its files to last, by the Filesystem Hierarchy Standard, and that of logs.
const SCRATCH: [&str; 6] = [
    "/run",
    "/tmp",
    "/var/cache",
    "/var/log",
    "/var/run",
    "/var/tmp",
];

/// Name of the anonymous volume that a task has created at `target`.
pub fn own_name(task: TaskId, target: &str) -> String {
    hex::encode(Sha256::digest(format!("{task}:{target}")))
}

/// True if the anonymous volume of this mount can go from task to task.
pub(crate) fn is_inheritable(mount: &Mount) -> bool {
    let driver = mount.volume.as_ref().and_then(|it| it.driver.as_ref());
    mount.driver() == LOCAL_DRIVER
        && driver.is_none_or(|it| it.options.is_empty())
        && !settings::is_per_node(mount.labels())
        && !SCRATCH.contains(&mount.target.as_str())
}

impl Volumes {
    /// Returns the inheritable volumes of a task that no claim gives to a slot yet.
    pub fn unclaimed_of(&self, task: TaskId, origin: TaskId) -> Vec<AnonymousVolume> {
        let state = self.lock();
        let is_unclaimed = |name: &&String| {
            let is_scratch = |target| own_name(origin, target) == **name;
            state.volumes.get(*name).is_some_and(|meta| {
                meta.labels.get(OWNER) == Some(&origin.to_string())
                    && meta.options.is_empty()
                    && !settings::is_per_node([&meta.labels])
                    && (state.claims.any(name)).is_none_or(|claim| claim.anonymous.is_none())
                    && !SCRATCH.into_iter().any(is_scratch)
            })
        };

        let names = state.users.volumes_of(task).filter(is_unclaimed).cloned();
        names
            .map(|name| AnonymousVolume { name, task, origin })
            .collect()
    }

    /// Deletes an empty volume whose service is removed. The next survey tries again while a container has it. Blocking.
    pub(super) fn remove_empty_orphan(&self, claim: &VolumeClaim) {
        let name = &claim.name;
        let is_orphan = claim.anonymous.as_ref().is_some_and(|it| it.is_orphan);
        if !is_orphan || self.lock().claims.get(name).is_none() {
            return;
        }

        // One that cannot be read may be on a disk that is not mounted.
        let entries = std::fs::read_dir(self.data(name));
        if entries.is_ok_and(|mut all| all.next().is_none())
            && let Err(error) = self.remove_now(name, true)
        {
            tracing::debug!(volume = name, %error, "cannot remove it yet");
        }
    }
}
