//! `DELETE /containers/{id}` and `POST /containers/prune`.
//!
//! A removed task remains in its service's history, with its logs. Of a standalone container nothing
//! is left.

use super::containers::{self, find, find_named, name_of};
use super::control::{kill_and_wait, local_task};
use crate::call::{self, Call};
use crate::convert::task::container_id;
use crate::error::{Answer, ApiError};
use axum::response::IntoResponse;
use http::StatusCode;
use std::time::Duration;
use wsw_api::event::Kind;
use wsw_api::{Error, TaskId};
use wsw_engine_types::container::PruneResponse;

/// Time limit for releasing the resources of an exited container, which are a few unmounts. The
/// client gets an error if a disk hangs.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Supported keys of `docker container prune --filter`.
const PRUNE_FILTERS: &[&str] = &["label", "label!", "until"];

/// `DELETE /containers/{id}`: a running container only with `force`. The service of a task then
/// starts another one.
pub async fn remove(call: Call) -> Answer {
    if call.query.flag("link") {
        return remove_link(call).await;
    }
    let id = find(&call).await?;
    let task = local_task(&call, id)?;
    let (force, volumes) = (call.query.flag("force"), call.query.flag("v"));
    if task.standalone.is_some() {
        call.backend.container_remove(id, force, volumes).await?;
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    if task.is_running() {
        if !force {
            let name = name_of(&call, id);
            let why = "container is running: stop the container before removing or force remove";
            return Err(
                Error::conflict(format!("cannot remove container \"/{name}\": {why}")).into(),
            );
        }
        kill_and_wait(&call, id, "remove").await?;
    }
    remove_task(&call, id, volumes).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `DELETE /containers/{id}/{alias}` with `link` (`docker rm --link`): removes a container's link to
/// another one.
pub async fn remove_link(call: Call) -> Answer {
    let name = call.name.trim_matches('/');
    let unknown = || Error::not_found(format!("No such container: {name}"));
    if !call.query.flag("link") {
        return Err(unknown().into());
    }
    let Some((container, alias)) = name.split_once('/') else {
        // Error text of moby.
        let why = "Conflict, cannot remove the default link name of the container";
        return Err(Error::conflict(why).into());
    };
    let id = find_named(&call, container)?;
    if local_task(&call, id)?.standalone.is_none() {
        return Err(unknown().into());
    }
    call.backend.container_unlink(id, alias).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Removes what is left of an exited task. Afterwards its volumes are free.
async fn remove_task(call: &Call, id: TaskId, volumes: bool) -> Result<(), ApiError> {
    let done = tokio::time::timeout(REMOVE_TIMEOUT, call.backend.task_remove(id, volumes)).await;
    let late = || {
        Error::unavailable(format!(
            "cannot remove container {}: what it holds was not free within {} s",
            container_id(id),
            REMOVE_TIMEOUT.as_secs()
        ))
    };
    Ok(done.map_err(|_| late())??)
}

/// `POST /containers/prune`: removes all containers that do not run.
pub async fn prune(call: Call) -> Answer {
    let filters = call.query.filters(PRUNE_FILTERS)?;
    let until = filters.until(call.backend.now())?;
    let mut deleted = Vec::new();
    // The logs of tasks remain part of their services' history, so removing these frees nothing.
    let mut reclaimed: u64 = 0;
    for task in containers::unused(&call, &filters, until).await {
        if task.standalone.is_some() {
            let size = call.backend.container_size(task.id).await;
            let removed = call.backend.container_remove(task.id, false, false);
            if let Err(error) = removed.await {
                // It was started or removed meanwhile.
                tracing::debug!(%error, container = %task.id, "container was not pruned");
                continue;
            }
            reclaimed = reclaimed.saturating_add(size.unwrap_or_default());
        } else {
            remove_task(&call, task.id, false).await?;
        }
        deleted.push(container_id(task.id));
    }
    call.backend.pruned(Kind::Container, reclaimed);
    call::ok(&PruneResponse {
        deleted: Some(deleted).filter(|deleted| !deleted.is_empty()),
        reclaimed,
    })
}
