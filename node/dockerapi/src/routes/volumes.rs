//! `/volumes`: volumes of this node.

use crate::call::{self, Call};
use crate::convert::volume;
use crate::error::{Answer, ApiError};
use crate::rule::Object;
use crate::volume_store::{ANONYMOUS, Volume};
use axum::response::IntoResponse;
use http::StatusCode;
use wsw_api::access::{self, Grant, Name};
use wsw_api::event::Kind;
use wsw_api::mount::LOCAL_DRIVER;
use wsw_engine_types::volume::{Pruned, Volumes};

/// Minor version from which a prune only removes anonymous volumes by default.
const PRUNES_ANONYMOUS: u32 = 42;

/// `GET /volumes`.
pub async fn list(call: Call) -> Answer {
    let filters = call
        .query
        .filters(&["dangling", "driver", "label", "name"])?;
    let dangling = filters.bool("dangling")?;
    call.backend.ask_volume_plugins().await;
    let mut found = call.backend.volumes();
    if call.restricted().is_some() {
        let seen = call.view().await?;
        found.retain(|one| seen.owner(&name(&one.name)).is_some());
    }
    let shown = found
        .iter()
        .filter(|one| volume::matches(one, &filters, dangling))
        .map(|one| volume::write(one, None));
    call::ok(&Volumes {
        volumes: shown.collect(),
        warnings: None,
    })
}

fn name(volume: &str) -> Name {
    Name::new(access::Kind::Volume, volume)
}

fn find(call: &Call) -> Result<Volume, ApiError> {
    call.backend
        .volume(&call.name)
        .ok_or_else(|| ApiError::not_found(format!("get {}: no such volume", call.name)))
}

/// `GET /volumes/{name}`.
pub async fn inspect(call: Call) -> Answer {
    if find(&call).is_err() {
        call.backend.ask_volume_plugins().await;
    }
    call::ok(&volume::write(&find(&call)?, None))
}

/// `POST /volumes/create`.
pub async fn create(mut call: Call) -> Answer {
    let new = volume::read(call.optional_json().await?.unwrap_or_default())?;
    wsw_api::volume::settings::check_of_volume(&new.labels)?;
    let whole = call.backend.local_state().unwrap_or_default();
    let mut object = Object {
        name: new.name.clone(),
        stack: None,
    };
    if let Some(user) = call.restricted() {
        if new.name.is_empty() {
            return Err(ApiError::invalid("Name: a user's volume needs one"));
        }
        let stack = wsw_planner::access::stack_for(&whole, user, &name(&new.name))?;
        object.stack = Some(stack.to_owned());
        if !new.options.is_empty() || !["", LOCAL_DRIVER].contains(&new.driver.as_str()) {
            wsw_planner::access::require(
                &whole,
                stack,
                "volume driver or options",
                Grant::Privileged,
            )?;
        }
    }
    call.trail.set_object(object);
    super::ownership::check_meant(&call, &name(&new.name))?;
    // The volumes of a node's own clients need no leader.
    if call.restricted().is_some() {
        super::ownership::take(&call, &whole, name(&new.name)).await?;
    }
    call.trail.begin().await?;
    let made = call.backend.volume_create(new).await?;
    call::json(StatusCode::CREATED, &volume::write(&made, None))
}

/// `DELETE /volumes/{name}`.
pub async fn remove(call: Call) -> Answer {
    let force = call.query.flag("force");
    if call.name.starts_with('.') && call.backend.remove_own_copy(&call.name).await? {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    match find(&call) {
        Ok(found) if !found.users.is_empty() => return Err(volume::in_use(&found)),
        Err(error) if !force => return Err(error),
        Ok(_) | Err(_) => {}
    }
    call.backend.volume_remove(&call.name, force).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `PUT /volumes/{name}`: applies to cluster volumes only, as in Docker.
pub async fn update(call: Call) -> Answer {
    find(&call)?;
    Err(ApiError::invalid(format!(
        "volume {}: only cluster volumes can be updated, and this version of wsw has none",
        call.name
    )))
}

/// Returns all volumes and the node's own copies of them with their sizes, for `GET /system/df`.
pub async fn measured(call: &Call) -> Vec<wsw_engine_types::volume::Volume> {
    let mut shown = Vec::new();
    for one in call.backend.volumes() {
        let size = call
            .backend
            .volume_size(&one.name)
            .await
            .unwrap_or_default();
        shown.push(volume::write(&one, Some(size)));
    }
    let copies = call.backend.own_copies().await.unwrap_or_default();
    shown.extend(copies.iter().map(volume::write_own_copy));
    shown
}

/// `POST /volumes/prune`.
pub async fn prune(call: Call) -> Answer {
    let filters = call.query.filters(&["label", "label!", "all"])?;
    let all = filters
        .bool("all")?
        .unwrap_or(call.version.minor < PRUNES_ANONYMOUS);
    let wanted = |one: &Volume| {
        let excluded = filters.has("label!") && filters.labels("label!", &one.labels);
        one.is_prunable()
            && (all || one.labels.contains_key(ANONYMOUS))
            && filters.labels("label", &one.labels)
            && !excluded
    };
    let (mut deleted, mut reclaimed) = (Vec::new(), 0);
    for one in call.backend.volumes().into_iter().filter(wanted) {
        let size = call
            .backend
            .volume_size(&one.name)
            .await
            .unwrap_or_default();
        // A volume that was claimed meanwhile remains, and as in moby one that a task has started to use.
        if call
            .backend
            .volume(&one.name)
            .is_some_and(|now| wanted(&now))
            && call.backend.volume_remove(&one.name, false).await.is_ok()
        {
            reclaimed += size;
            deleted.push(one.name);
        }
    }
    call.backend.pruned(Kind::Volume, reclaimed);
    call::ok(&Pruned {
        deleted: Some(deleted),
        reclaimed,
    })
}
