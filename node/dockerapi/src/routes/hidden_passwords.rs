//! Gives a spec back the passwords that were hidden when its client read it.
//!
//! Owns: the objects that a password may come from. The client can see each of them.

use crate::call::Call;
use crate::error::ApiError;
use std::sync::Arc;
use wsw_api::labels::ONE_OFF;
use wsw_api::passwords::{self, Known, Of};
use wsw_api::spec::TaskSpec;
use wsw_api::{Error, Result, Service};

/// Takes them from a service's current spec, or else from its previous one.
pub(super) fn of_service(task: &mut TaskSpec, service: Option<&Arc<Service>>) -> Result<()> {
    let mut known = Known::default();
    let specs = service.map(|it| [Some(&it.spec), it.previous_spec.as_ref()]);
    for spec in specs.into_iter().flatten().flatten() {
        known.add_task(&spec.task);
    }
    known.restore(task)
}

/// Takes them from the service that `service run` has copied.
pub(super) async fn of_new_service(call: &Call, task: &mut TaskSpec) -> Result<(), ApiError> {
    if task.has_hidden_passwords() {
        let store = call.view().await?;
        let original = task.container.labels.get(ONE_OFF);
        let original = original.and_then(|name| store.service_by_name(name));
        of_service(task, original)?;
    }
    Ok(())
}

/// Takes them from this node's standalone containers, volumes and defaults, for tools that make a container
/// again from what `inspect` has shown.
pub(super) fn of_container(call: &Call, task: &mut TaskSpec) -> Result<()> {
    if let Some(driver) = &task.log_driver {
        passwords::resolve(Of::Log, &driver.options, &passwords::no_secrets)
            .map_err(Error::invalid)?;
    }
    if !task.has_hidden_passwords() {
        return Ok(());
    }

    let mut known = Known::default();
    for volume in call.backend.volumes() {
        known.add_volume(volume.name, volume.options);
    }
    let mut containers = call.backend.tasks();
    containers.sort_by_key(|it| std::cmp::Reverse(it.created));
    for container in containers.iter().filter_map(|it| it.standalone.as_ref()) {
        known.add_task(&container.settings.spec);
    }
    known.add_log(call.backend.local().defaults.log.options);
    known.restore(task)
}
