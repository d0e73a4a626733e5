//! The anonymous volumes of a service that is stopped, or was. They would be deleted with its tasks.

use super::ownership;
use crate::call::Call;
use crate::error::ApiError;
use wsw_api::Error;
use wsw_api::access::{Kind, Name, stack_of};
use wsw_api::control::Write;
use wsw_api::labels::SCOPE;
use wsw_api::object::Service;
use wsw_api::reference::is_hex;
use wsw_api::service_labels::is_stopped;
use wsw_api::spec::{Platform, ServiceSpec};
use wsw_planner::Store;
use wsw_planner::release::data::{keep_named, keep_stopped, may_have_files};

/// Returns the volumes that the image of a service declares. Fails if tasks may have files in unknown ones.
pub(super) async fn declared_volumes(
    call: &Call,
    view: &Store,
    service: &Service,
) -> Result<Vec<String>, Error> {
    let task = &service.spec.task;
    let is_wasm = task.placement.platforms.iter().any(Platform::is_wasm);
    if is_wasm || !may_have_files(view, service) {
        let image = call.backend.image(&task.container.image).await;
        return Ok(image.map(|it| it.volumes).unwrap_or_default());
    }
    let login = view.registry_auth(&service.id).and_then(|it| it.current);
    ownership::look_up_volumes(call, &task.container.image, login).await
}

/// Keeps them in an update, and names and claims them if it stops the service. Returns warnings.
pub(super) async fn keep_volumes(
    call: &Call,
    current: &Service,
    spec: &mut ServiceSpec,
) -> Result<Vec<String>, ApiError> {
    let warn = |target: String| {
        format!("the volume at {target} stays mounted; to give it up, set the label {SCOPE}=node")
    };
    let warnings = keep_named(&current.spec, spec).into_iter().map(warn);
    let warnings = warnings.collect();
    if !is_stopped(&spec.annotations.labels) || is_stopped(&current.spec.annotations.labels) {
        return Ok(warnings);
    }

    let view = call.backend.view().await?;
    let declared = declared_volumes(call, &view, current).await.map_err(|error| {
        Error::unavailable(format!(
            "the volumes of its image are not known, and would be deleted; to stop it all the same, scale it to 0: {error}"
        ))
    })?;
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
    Ok(warnings)
}
