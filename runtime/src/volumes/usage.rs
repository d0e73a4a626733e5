//! A container's use of its volumes, from its preparation to its removal.
//!
//! Owns: the moments at which a volume's file system is mounted and unmounted, and the removal of
//! volumes that belong to one container.

use super::disk::Meta;
use super::{CLIENT_PATIENCE, Change, INHERITED, Kind, State, Volumes, own_name};
use crate::kernel;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::path::Path;
use std::time::Duration;
use wsw_api::TaskId;
use wsw_api::mount::volume_name;
use wsw_api::passwords::{self, Of, Secrets};
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::Settings;
use wsw_api::volume::{ANONYMOUS, NewVolume, OWNER, Volume};

/// Wait of a task for a server or device. After it the task shows why it waits, and tries again.
const TASK_PATIENCE: Duration = Duration::from_secs(2);

impl State {
    /// Returns the task for which alone the volume was created, unless a service has claimed it since.
    fn owner(&self, name: &str) -> Option<TaskId> {
        let meta = self
            .volumes
            .get(name)
            .filter(|meta| !self.claims.has_or_had(name, meta));
        let may_be_claimed =
            |meta: &&Meta| meta.labels.contains_key(INHERITED) && !self.claims.is_known();
        meta.filter(|it| !may_be_claimed(it))?
            .labels
            .get(OWNER)?
            .parse()
            .ok()
    }
}

impl Volumes {
    #[cfg(test)]
    pub(super) fn take(
        &self,
        task: TaskId,
        at: (&str, bool),
        new: NewVolume,
    ) -> Result<(Volume, Kind)> {
        self.take_with((task, task), at, new, &passwords::no_secrets)
    }

    /// Returns the volume for a mount of a task and registers the use. A missing volume is created.
    /// Without a name, the volume is the one that the task `origin` has at `target`.
    /// Only the result's [`Kind`] has the passwords from secrets. The volume keeps their names.
    pub(crate) fn take_with(
        &self,
        (task, origin): (TaskId, TaskId),
        (target, read_only): (&str, bool),
        mut new: NewVolume,
        secrets: Secrets<'_>,
    ) -> Result<(Volume, Kind)> {
        if new.name.is_empty() {
            new.name = own_name(origin, target);
            new.labels.insert(ANONYMOUS.into(), String::new());
            new.labels.insert(OWNER.into(), origin.to_string());
        }
        if volume_name(&new.name).is_ok() {
            let checked = self.checked_data(&new.name);
            checked.map_err(|why| Error::Invalid(format!("volume {}: {why}", new.name)))?;
        }
        let volume = self.make_with(new, Some((task, target, read_only)), secrets)?;
        let kind = Kind::of(&volume).and_then(|kind| match kind {
            Kind::External(_) => {
                Kind::read(&passwords::resolve(Of::Volume, &volume.options, secrets)?)
            }
            other => Ok(other),
        });
        let kind = kind.map_err(|why| Error::Invalid(format!("volume {}: {why}", volume.name)))?;
        Ok((volume, kind))
    }

    /// Mounts the file system of a volume that a task has taken, unless another task has done so.
    pub(crate) fn activate(&self, volume: &Volume, kind: &Kind, is_standalone: bool) -> Result<()> {
        let (flags, data) = match kind {
            Kind::Plain | Kind::Bind { .. } => return Ok(()),
            Kind::Tmpfs { flags, data } => (flags, data),
            Kind::External(_) | Kind::Plugin(_) => {
                let patience = if is_standalone {
                    CLIENT_PATIENCE
                } else {
                    TASK_PATIENCE
                };
                return self.mount_external(&volume.name, kind, patience);
            }
        };
        let _permit = self.lock();
        if is_mounted(&volume.mountpoint) {
            return Ok(());
        }
        let words: Vec<_> = data
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        let data = CString::new(words.join(",")).unwrap_or_default();
        rustix::mount::mount(
            "tmpfs",
            &volume.mountpoint,
            "tmpfs",
            *flags,
            data.as_c_str(),
        )
        .map_err(|e| Error::Invalid(format!("volume {}: cannot mount a tmpfs: {e}", volume.name)))
    }

    /// Registers the mounted volumes of a container that a previous daemon process prepared.
    pub(crate) fn adopt(&self, task: TaskId, names: &[String]) {
        let mut state = self.lock();
        for name in names {
            if state.volumes.contains_key(name) {
                state.users.adopt(task, name, true);
            }
        }
    }

    /// Registers the volumes of containers that exited under a previous daemon process, including
    /// those created for one of them alone.
    pub(crate) fn keep(&self, exited: &BTreeMap<TaskId, BTreeSet<String>>) {
        let mut state = self.lock();
        let State { volumes, users, .. } = &mut *state;
        for (task, names) in exited {
            names
                .iter()
                .filter(|name| volumes.contains_key(*name))
                .for_each(|name| users.adopt(*task, name, false));
        }
        for (name, meta) in volumes {
            let owner = meta
                .labels
                .get(OWNER)
                .and_then(|owner| owner.parse::<TaskId>().ok());
            if let Some(task) = owner.filter(|task| exited.contains_key(task)) {
                users.adopt(task, name, false);
            }
        }
    }

    /// True if the task uses a volume.
    pub(crate) fn has_any(&self, task: TaskId) -> bool {
        self.lock().users.has_any(task)
    }

    /// Names of the volumes that are mounted in a task.
    pub fn used_by(&self, task: TaskId) -> Vec<String> {
        self.lock().users.mounted_in(task)
    }

    /// Reports the mounts of a task that is about to start.
    pub(crate) fn begin(&self, task: TaskId) {
        let mut state = self.lock();
        for (name, target, read_only) in state.users.begin(task) {
            self.report(
                &state,
                &name,
                Change::Mounted {
                    task,
                    target: &target,
                    read_only,
                },
            );
        }
    }

    /// Reports the unmounts of an exited task. Its volumes stay in use until the task is removed.
    pub(crate) fn end(&self, task: TaskId) {
        self.kept.end(task);
        let mut state = self.lock();
        for (name, mounts) in state.users.end(task) {
            (0..mounts).for_each(|_| self.report(&state, &name, Change::Unmounted { task }));
        }
    }

    /// Unmounts the volumes of an exited task. They stay in use until [`Self::forget`], but a tmpfs
    /// that no running task uses is unmounted and its memory freed.
    pub(crate) fn release(&self, task: TaskId) -> Result<()> {
        self.end(task);
        let (removed, unmounted) = {
            let mut state = self.lock();
            let (volumes, removed) = state.users.unmount(task);
            state.forget_fence(task);
            self.signals.changed.notify_all();
            let mut unmounted = Ok(());
            for name in volumes {
                if !state.users.is_mounted(&name) {
                    unmounted = unmounted.and(self.deactivate(&mut state, &name));
                }
            }
            (removed, unmounted)
        };
        match removed {
            Some(with_own) => unmounted.and(self.forget(task, with_own)),
            None => unmounted,
        }
    }

    /// Releases the volumes of a removed container, as soon as it has exited. With `with_own`,
    /// those created for it alone are removed.
    pub(crate) fn forget(&self, task: TaskId, with_own: bool) -> Result<()> {
        let used = Vec::from_iter(self.lock().users.volumes_of(task).cloned());
        self.note_left_files(used);
        self.kept.set_volumes(task, Vec::new());

        let own = {
            let mut state = self.lock();
            let mut names = state.users.remove(task, with_own);
            // Another container may still use it (`--volumes-from`).
            names.retain(|name| {
                with_own && state.owner(name) == Some(task) && state.users.of(name).is_empty()
            });
            names
        };
        own.into_iter()
            .try_for_each(|name| self.remove_now(&name, true))
    }

    /// Removes the anonymous volumes that a removed container has taken from others, if it was their last
    /// user.
    pub async fn remove_inherited(&self, settings: &Settings) {
        for mount in &settings.spec.container.mounts {
            let options = settings.host.mount_options.get(&mount.target);
            if options.is_some_and(|it| it.is_anonymous)
                && self.lock().owner(&mount.source).is_some()
            {
                // Fails while another container uses it.
                let _ = self.remove(&mount.source, true).await;
            }
        }
    }

    /// Releases the volumes of a task whose preparation failed.
    pub(crate) fn abandon(&self, task: TaskId) -> Result<()> {
        self.release(task).and(self.forget(task, true))
    }

    pub(super) fn deactivate(&self, state: &mut State, name: &str) -> Result<()> {
        if state.is_external(name) {
            self.release_external(state, name);
            return Ok(());
        }
        let has_options = state
            .volumes
            .get(name)
            .is_some_and(|meta| !meta.options.is_empty());
        let data = self.data(name);
        if !has_options || !is_mounted(&data) {
            return Ok(());
        }
        kernel::detach(&data).map_err(|e| Error::io(format_args!("unmount volume {name}"), &e))
    }

    /// Unmounts every volume that no task uses. Called at the start, when all tasks are known.
    pub(crate) fn settle(&self) {
        let mut state = self.lock();
        let unused = state
            .volumes
            .keys()
            .filter(|name| !state.users.is_mounted(name));
        for name in unused.cloned().collect::<Vec<_>>() {
            if let Err(error) = self.deactivate(&mut state, &name) {
                tracing::warn!(volume = name, %error, "cannot unmount a volume's tmpfs");
            }
        }
    }
}

/// True if a file system is mounted on the directory.
fn is_mounted(data: &Path) -> bool {
    let device = |path: &Path| {
        std::fs::symlink_metadata(path)
            .map(|meta| std::os::unix::fs::MetadataExt::dev(&meta))
            .ok()
    };
    data.parent()
        .is_some_and(|parent| device(data) != device(parent))
}
