//! The containers that use each volume.
//!
//! Owns: that relation. A container uses its volumes from its preparation until it is removed from
//! the node's history. They are mounted until it has exited. Pure.

use std::collections::{BTreeMap, BTreeSet};
use wsw_api::TaskId;

#[derive(Debug, Default)]
pub(super) struct Users {
    by_volume: BTreeMap<String, BTreeSet<TaskId>>,
    by_task: BTreeMap<TaskId, TaskVolumes>,
}

#[derive(Debug, Default)]
struct TaskVolumes {
    /// Mount points of each volume, with a flag for read-only mounts. Unknown (empty) for volumes
    /// that a previous daemon process mounted.
    volumes: BTreeMap<String, BTreeMap<String, bool>>,
    /// True while the container may run.
    mounted: bool,
    /// True between the reports of its mounts and of their end.
    reported: bool,
    /// True from the container's exit until its next mount.
    has_exited: bool,
    /// Set if the container was removed while it was mounted. `true` also removes the volumes
    /// created for it alone.
    removed: Option<bool>,
}

impl Users {
    /// Containers that use the volume, including exited ones.
    pub(super) fn of(&self, volume: &str) -> Vec<TaskId> {
        self.by_volume
            .get(volume)
            .into_iter()
            .flatten()
            .copied()
            .collect()
    }

    /// True if a container that may run uses the volume.
    pub(super) fn is_mounted(&self, volume: &str) -> bool {
        let mut tasks = self.by_volume.get(volume).into_iter().flatten();
        tasks.any(|task| self.by_task.get(task).is_some_and(|entry| entry.mounted))
    }

    /// Containers that may run and use the volume.
    pub(super) fn mounted_by(&self, volume: &str) -> Vec<TaskId> {
        let mut tasks = self.of(volume);
        tasks.retain(|task| self.by_task.get(task).is_some_and(|entry| entry.mounted));
        tasks
    }

    /// True if the volume is mounted, but only in containers that have exited.
    pub(super) fn is_unmounting(&self, volume: &str) -> bool {
        let tasks = self.mounted_by(volume);
        let has_exited = |task| self.by_task.get(task).is_some_and(|entry| entry.has_exited);
        !tasks.is_empty() && tasks.iter().all(has_exited)
    }

    pub(super) fn has_any(&self, task: TaskId) -> bool {
        self.by_task.contains_key(&task)
    }

    /// Volumes of a container, also of an exited one.
    pub(super) fn volumes_of(&self, task: TaskId) -> impl Iterator<Item = &String> {
        let entry = self.by_task.get(&task);
        entry.into_iter().flat_map(|entry| entry.volumes.keys())
    }

    /// Volumes that are mounted in the container.
    pub(super) fn mounted_in(&self, task: TaskId) -> Vec<String> {
        let entry = self.by_task.get(&task).filter(|entry| entry.mounted);
        entry
            .into_iter()
            .flat_map(|entry| entry.volumes.keys())
            .cloned()
            .collect()
    }

    /// Registers a mount.
    pub(super) fn mount(&mut self, task: TaskId, volume: &str, target: &str, read_only: bool) {
        self.hold(task, volume, true)
            .insert(target.to_owned(), read_only);
    }

    /// Registers the start of the container. Returns its mounts unless they were already reported.
    pub(super) fn begin(&mut self, task: TaskId) -> Vec<(String, String, bool)> {
        let Some(entry) = self.by_task.get_mut(&task).filter(|entry| !entry.reported) else {
            return Vec::new();
        };
        entry.reported = true;
        let mounts = entry.volumes.iter().flat_map(|(name, targets)| {
            targets
                .iter()
                .map(move |(target, read_only)| (name, target, read_only))
        });
        mounts
            .map(|(name, target, read_only)| (name.clone(), target.clone(), *read_only))
            .collect()
    }

    /// Registers the exit of the container. Returns its volumes with their number of mounts, unless
    /// that was already reported.
    pub(super) fn end(&mut self, task: TaskId) -> Vec<(String, usize)> {
        let Some(entry) = self.by_task.get_mut(&task).filter(|entry| entry.reported) else {
            return Vec::new();
        };
        entry.reported = false;
        entry.has_exited = true;
        // A volume mounted by a previous daemon process counts as one mount.
        entry
            .volumes
            .iter()
            .map(|(name, targets)| (name.clone(), targets.len().max(1)))
            .collect()
    }

    /// Registers a volume of a container that a previous daemon process prepared. `mounted` is true
    /// if the container may still run.
    pub(super) fn adopt(&mut self, task: TaskId, volume: &str, mounted: bool) {
        self.hold(task, volume, mounted);
        if let Some(entry) = self.by_task.get_mut(&task) {
            entry.reported |= mounted;
        }
    }

    fn hold(&mut self, task: TaskId, volume: &str, mounted: bool) -> &mut BTreeMap<String, bool> {
        self.by_volume
            .entry(volume.to_owned())
            .or_default()
            .insert(task);
        let entry = self.by_task.entry(task).or_default();
        entry.mounted |= mounted;
        entry.has_exited &= !mounted;
        entry.volumes.entry(volume.to_owned()).or_default()
    }

    /// Registers that nothing is mounted in the container any more. Returns its volumes, and the
    /// argument of a pending [`Self::remove`].
    pub(super) fn unmount(&mut self, task: TaskId) -> (Vec<String>, Option<bool>) {
        let Some(entry) = self.by_task.get_mut(&task).filter(|entry| entry.mounted) else {
            return (Vec::new(), None);
        };
        entry.mounted = false;
        (entry.volumes.keys().cloned().collect(), entry.removed)
    }

    /// Registers the removal of the container, which is postponed while its volumes are mounted.
    /// Returns the released volumes.
    pub(super) fn remove(&mut self, task: TaskId, with_own: bool) -> Vec<String> {
        if let Some(entry) = self.by_task.get_mut(&task).filter(|entry| entry.mounted) {
            entry.removed = Some(entry.removed.unwrap_or_default() || with_own);
            return Vec::new();
        }
        let volumes = self.by_task.remove(&task).unwrap_or_default().volumes;
        for name in volumes.keys() {
            let users = self.by_volume.entry(name.clone()).or_default();
            users.remove(&task);
            if users.is_empty() {
                self.by_volume.remove(name);
            }
        }
        volumes.into_keys().collect()
    }
}
