//! Stores of a task's interfaces: volumes that the shim opens and the guest does not see, and the way to
//! a key-value store of the swarm.
//!
//! Such a volume is mounted like those of the service's spec, so it is listed, kept while a task uses
//! it, and removed like any other.

use crate::executor::TaskRequest;
use std::borrow::Cow;
use std::sync::Arc;
use wsw_api::labels::{self, KEYVALUE};
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::{Kind, store_target};
use wsw_api::spec::{Mount, MountKind};

/// Adds the mounts of the stores that the service asks for. Modules have no such interfaces.
pub(super) fn with_mounts(request: &TaskRequest, kind: Option<Kind>) -> Cow<'_, TaskRequest> {
    let mut mounted = Cow::Borrowed(request);
    let volumes = labels::volumes(&request.spec.container.labels);
    for (label, volume) in volumes.filter(|_| kind != Some(Kind::Module)) {
        let spec = Arc::make_mut(&mut mounted.to_mut().spec);
        spec.container.mounts.push(Mount {
            kind: MountKind::Volume,
            source: volume.to_owned(),
            target: store_target(label),
            ..Mount::default()
        });
    }
    mounted
}

/// Name of the task's store of the swarm.
pub(super) fn of_swarm(request: &TaskRequest) -> Result<Option<String>> {
    let store = labels::swarm_store(&request.spec.container.labels);
    if store.is_some() && request.standalone.is_some() {
        return Err(Error::Unsupported(format!(
            "label {KEYVALUE}: only services use the stores of the swarm; name a volume"
        )));
    }
    Ok(store.map(str::to_owned))
}
