//! The anonymous volumes of a service that is stopped. They would be deleted with its tasks.

use super::ownership;
use crate::call::Call;
use crate::error::ApiError;
use wsw_api::Error;
use wsw_api::access::{Kind, Name, stack_of};
use wsw_api::control::Write;
use wsw_api::object::Service;
use wsw_api::reference::is_hex;
use wsw_api::service_labels::is_stopped;
use wsw_api::spec::{Platform, ServiceSpec};
use wsw_planner::release::data::keep_stopped;

/// Names and claims them, if this update stops the service.
pub(super) async fn keep_volumes(
    call: &Call,
    current: &Service,
    spec: &mut ServiceSpec,
) -> Result<(), ApiError> {
    if !is_stopped(&spec.annotations.labels) || is_stopped(&current.spec.annotations.labels) {
        return Ok(());
    }
    let (view, task) = (call.backend.view().await?, &current.spec.task);
    let is_wasm = task.placement.platforms.iter().any(Platform::is_wasm);
    let declared = match is_wasm || view.running_tasks(&current.id) == 0 {
        true => call
            .backend
            .image(&task.container.image)
            .await
            .map(|it| it.volumes)
            .unwrap_or_default(),
        false => {
            let login = view.registry_auth(&current.id).and_then(|it| it.current);
            let found = ownership::look_up_volumes(call, &task.container.image, login).await;
            found.map_err(|error| {
                Error::unavailable(format!(
                    "the volumes of its image are not known, and would be deleted; to stop it all the same, scale it to 0: {error}"
                ))
            })?
        }
    };

    let own_volume = |task, target: &str| call.backend.own_volume(task, target);
    let claims = keep_stopped(&view, (current, spec), declared, &own_volume)?;
    if let Some(stack) = view.guarded(stack_of(&current.spec.annotations.labels)) {
        let anonymous = claims.keys().filter(|it| it.len() == 64 && is_hex(it));
        let mut names = Vec::from_iter(anonymous.map(|it| Name::new(Kind::Volume, it.as_str())));
        names.retain(|name| !view.may_use(stack, name));
        if !names.is_empty() {
            let stack = stack.to_owned();
            call.write(Write::TakeNames { stack, names }).await?;
        }
    }
    for (name, node) in claims {
        call.write(Write::ClaimVolume { name, node }).await?;
    }
    Ok(())
}
