//! The volume of a task's mount, with the passwords that its options take from the task's secrets.

use crate::executor::TaskRequest;
use crate::volumes::{Kind, NewVolume, Volume, Volumes};
use wsw_api::passwords;
use wsw_api::runtime::Result;
use wsw_api::spec::Mount;

/// Returns the volume, and registers its use.
pub(crate) fn take(
    volumes: &Volumes,
    request: &TaskRequest,
    mount: &Mount,
) -> Result<(Volume, Kind)> {
    let options = mount.volume.clone().unwrap_or_default();
    let driver = options.driver.unwrap_or_default();
    let new = NewVolume {
        name: mount.source.clone(),
        driver: driver.name,
        labels: options.labels,
        options: driver.options,
    };
    let secrets = |name: &str| match request.standalone {
        Some(_) => passwords::no_secrets(name),
        None => crate::payloads::password(request, name),
    };
    volumes.take_with(
        request.task,
        (&mount.target, mount.read_only),
        new,
        &secrets,
    )
}
