//! The volume of a task's mount, with the passwords that its options take from the task's secrets.

use crate::executor::TaskRequest;
use crate::volumes::{INHERITED, Kind, NewVolume, Volume, Volumes, is_inheritable};
use wsw_api::TaskId;
use wsw_api::passwords;
use wsw_api::runtime::Result;
use wsw_api::spec::Mount;

/// Returns the task after which the anonymous volume of a mount is named.
pub(crate) fn origin(request: &TaskRequest, mount: &Mount) -> TaskId {
    let inherited = request.origin.filter(|_| is_inheritable(mount));
    inherited.unwrap_or(request.task)
}

/// Returns the volume, and registers its use.
pub(crate) fn take(
    volumes: &Volumes,
    request: &TaskRequest,
    mount: &Mount,
) -> Result<(Volume, Kind)> {
    let options = mount.volume.clone().unwrap_or_default();
    let driver = options.driver.unwrap_or_default();
    let mut new = NewVolume {
        name: mount.source.clone(),
        driver: driver.name,
        labels: options.labels,
        options: driver.options,
    };
    if mount.source.is_empty() && request.origin.is_some() && is_inheritable(mount) {
        new.labels
            .insert(INHERITED.into(), request.service_name.clone());
    }
    let secrets = |name: &str| match request.standalone {
        Some(_) => passwords::no_secrets(name),
        None => crate::payloads::password(request, name),
    };
    let taken = volumes.take_with(
        (request.task, origin(request, mount)),
        (&mount.target, mount.read_only),
        new,
        &secrets,
    )?;
    request.note_homeless(volumes);
    Ok(taken)
}
