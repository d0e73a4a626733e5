//! Mounts of a container: those of its settings, and the volumes of its image.

use super::Container;
use wsw_api::TaskId;
use wsw_api::mount::clean;
use wsw_api::spec::{Mount, MountKind};
use wsw_api::volume::OWNER;
use wsw_engine_types::container as api;

impl Container<'_> {
    /// Returns the mounts of the settings, and the image's volumes that they do not replace.
    pub(in crate::convert) fn mounts(&self) -> Vec<api::MountPoint> {
        if let Some(own) = self.standalone() {
            return self.standalone_mounts(own);
        }
        let asked: Vec<_> = self
            .spec()
            .into_iter()
            .flat_map(|spec| &spec.mounts)
            .map(|mount| self.mount(self.task.id, mount))
            .collect();
        let is_free = |path: &&String| asked.iter().all(|mount| mount.target != Some(clean(path)));
        let volumes = self
            .image
            .filter(|image| image.platform.os == "linux")
            .into_iter()
            .flat_map(|image| &image.volumes)
            .filter(is_free);
        let own = |path: &String| {
            let mount = Mount {
                kind: MountKind::Volume,
                target: path.clone(),
                ..Mount::default()
            };
            api::MountPoint {
                mode: Some(String::new()),
                ..self.mount(self.task.id, &mount)
            }
        };
        let own: Vec<_> = volumes.map(own).collect();
        asked.into_iter().chain(own).collect()
    }

    /// Returns the name of a task's anonymous volume, which an earlier task of its slot may have created.
    fn anonymous_volume(&self, task: TaskId, target: &str) -> String {
        let used = self.volumes.iter().filter(|it| it.users.contains(&task));
        let mut inherited = used.filter_map(|volume| {
            let origin = volume.labels.get(OWNER)?.parse().ok()?;
            Some(self.backend.own_volume(origin, target)).filter(|name| *name == volume.name)
        });
        (inherited.next()).unwrap_or_else(|| self.backend.own_volume(task, target))
    }

    /// Converts a mount of this container or, for volumes that it shares, of another one.
    pub(super) fn mount(&self, task: TaskId, mount: &Mount) -> api::MountPoint {
        let volume = (mount.kind == MountKind::Volume).then(|| match mount.source.as_str() {
            "" => self.anonymous_volume(task, &mount.target),
            name => self.expanded(name),
        });
        let source = match (&volume, mount.kind) {
            (Some(name), _) => {
                let found = self
                    .volumes
                    .binary_search_by(|one| one.name.as_str().cmp(name))
                    .ok();
                found
                    .and_then(|at| self.volumes.get(at))
                    .map(|one| one.mountpoint.display().to_string())
                    .unwrap_or_default()
            }
            (None, MountKind::Tmpfs) => String::new(),
            (None, _) => clean(&self.expanded(&mount.source)),
        };
        api::MountPoint {
            kind: Some(mount.kind.as_str().into()),
            driver: volume.as_ref().map(|name| {
                let found = self.volumes.binary_search_by(|one| one.name.cmp(name)).ok();
                let found = found.and_then(|at| self.volumes.get(at));
                found.map_or(mount.driver(), |one| &one.driver).to_owned()
            }),
            name: volume,
            source: Some(source),
            target: Some(clean(&self.expanded(&mount.target))),
            // As in moby: a volume's label is shared, a bind mount has none.
            mode: Some(if mount.kind == MountKind::Volume {
                "z".into()
            } else {
                String::new()
            }),
            writable: Some(!mount.read_only),
            propagation: Some(if mount.kind == MountKind::Bind {
                mount.propagation().as_str().into()
            } else {
                String::new()
            }),
        }
    }
}
