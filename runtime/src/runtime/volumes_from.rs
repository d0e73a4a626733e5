//! Mounts that a new container takes from others (`--volumes-from`).
//!
//! Invariant: they are copied into its settings, so that they outlive the other containers.

use super::Runtime;
use crate::volumes::own_name;
use wsw_api::mount::clean;
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::{Mount, MountKind};
use wsw_api::standalone::{Settings, container};
use wsw_archive::files;

impl Runtime {
    /// Replaces the references to other containers in the settings by their mounts.
    pub async fn inherit_volumes(&self, settings: &mut Settings) -> Result<()> {
        // Of two containers with the same target the later one counts.
        for (id, read_only) in std::mem::take(&mut settings.volumes_from).into_iter().rev() {
            let mounts = match (container(&id), self.containers().ok().cloned()) {
                (Some(task), Some(oci)) => files::blocking(move || oci.mounts_of(task)).await?,
                _ => None,
            };
            let mounts = mounts.ok_or_else(|| {
                Error::Invalid(format!(
                    "HostConfig.VolumesFrom: {id} has no recorded mounts, for example because it is a WebAssembly program; name its volumes instead"
                ))
            })?;
            for mount in mounts {
                let is_anonymous = container(&id)
                    .is_some_and(|task| mount.source == own_name(task, &mount.target));
                inherit(settings, mount, read_only, is_anonymous);
            }
        }
        Ok(())
    }
}

/// Adds a mount unless its target is taken. A target alone (`-v /data`) gives way.
fn inherit(settings: &mut Settings, mut mount: Mount, read_only: bool, is_anonymous: bool) {
    let is_same = |target: &str| clean(target) == clean(&mount.target);
    let own = &mut settings.spec.container.mounts;
    own.retain(|own| {
        let is_bare =
            own.kind == MountKind::Volume && own.source.is_empty() && own.volume.is_none();
        !(is_bare && is_same(&own.target))
    });
    let images = &settings.host.image_mounts;
    if own.iter().any(|own| is_same(&own.target)) || images.iter().any(|own| is_same(&own.target)) {
        return;
    }
    mount.read_only |= read_only;
    if mount.kind == MountKind::Volume {
        mount.volume.get_or_insert_default().no_copy = true;
    }
    if is_anonymous {
        settings
            .host
            .mount_options
            .entry(mount.target.clone())
            .or_default()
            .is_anonymous = true;
    }
    own.push(mount);
}
