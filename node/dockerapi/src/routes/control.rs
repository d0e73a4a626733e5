//! Operations on a single container: `start`, `stop`, `restart`, `kill`, `pause`, `unpause`.
//!
//! A task stopped this way counts as exited by itself: its service applies the restart policy, as in
//! Docker's swarm. A task that is paused or restarted remains its service's task.
//! Invariant: a response is sent only after the operation took effect, or after a time limit.

use super::containers::{self, find};
use crate::backend::WaitCondition;
use crate::call::Call;
use crate::convert::task::container_id;
use crate::error::{Answer, ApiError};
use crate::signals;
use axum::response::IntoResponse;
use http::{StatusCode, header};
use std::time::Duration;
use wsw_api::labels::{POST_START, PRE_STOP};
use wsw_api::time::SECOND;
use wsw_api::{Class, Error, LocalTask, TaskId};

/// Time limit for the exit after SIGKILL. A Wasm guest exits at its next interruption point; the
/// client gets an error if it takes longer.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);
/// Largest body that `start` ignores: old clients send an empty object.
const MAX_EMPTY: u64 = 7;

pub(super) fn local_task(call: &Call, id: TaskId) -> Result<LocalTask, ApiError> {
    call.backend
        .task(id)
        .ok_or_else(|| ApiError::not_found(format!("No such container: {}", call.name)))
}

fn no_content() -> Answer {
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `POST /containers/{id}/kill`.
pub async fn kill(call: Call) -> Answer {
    let wrap = |error: ApiError| ApiError {
        message: format!("cannot kill container: {}: {}", call.name, error.message),
        ..error
    };
    let signal = match call.query.get("signal").unwrap_or_default() {
        "" => signals::SIGKILL,
        text => signals::parse(text).map_err(wrap)?,
    };
    let id = find(&call).await.map_err(wrap)?;
    if !local_task(&call, id)?.is_running() {
        return Err(wrap(
            Error::conflict(format!("container {} is not running", container_id(id))).into(),
        ));
    }
    call.backend
        .task_kill(id, signal)
        .await
        .map_err(|error| wrap(error.into()))?;
    if signal == signals::SIGKILL {
        // As in moby, only SIGKILL waits: the process may continue after any other signal.
        wait_for_exit(&call, id, "kill").await?;
    }
    no_content()
}

/// Kills a task with SIGKILL.
pub(super) async fn kill_and_wait(
    call: &Call,
    id: TaskId,
    operation: &str,
) -> Result<(), ApiError> {
    send_signal(call, id, signals::SIGKILL).await?;
    wait_for_exit(call, id, operation).await
}

/// Waits for the exit of a container after SIGKILL.
async fn wait_for_exit(call: &Call, id: TaskId, operation: &str) -> Result<(), ApiError> {
    let is_task = call
        .backend
        .task(id)
        .is_none_or(|task| task.standalone.is_none());
    let exit = async {
        if is_task {
            call.backend.task_wait(id, WaitCondition::NotRunning).await;
        } else {
            // One that was removed meanwhile has exited, too.
            let _ = call.backend.container_wait(id, "not-running").await;
        }
    };
    let waited = tokio::time::timeout(KILL_TIMEOUT, exit).await;
    let late = |_| {
        Error::internal(format!(
            "cannot {operation} container: {}: it did not end within {} s of SIGKILL",
            call.name,
            KILL_TIMEOUT.as_secs()
        ))
    };
    waited.map_err(|error| late(error).into())
}

/// `POST /containers/{id}/pause`.
pub async fn pause(call: Call) -> Answer {
    set_paused(&call, true).await
}

/// `POST /containers/{id}/unpause`.
pub async fn unpause(call: Call) -> Answer {
    set_paused(&call, false).await
}

async fn set_paused(call: &Call, paused: bool) -> Answer {
    let id = find(call).await?;
    let refused = |why: &str| Error::conflict(format!("Container {} {why}", container_id(id)));
    if !local_task(call, id)?.is_running() {
        return Err(refused("is not running").into());
    }
    match call.backend.task_pause(id, paused).await {
        Err(error) if error.class == Class::Conflict => Err(refused(&error.message).into()),
        done => done.map_err(ApiError::from).and_then(|()| no_content()),
    }
}

/// Returns true when the request has a body that could contain settings.
fn has_body(call: &Call) -> bool {
    let length = call.headers.get(header::CONTENT_LENGTH);
    let length = length
        .and_then(|value| value.to_str().ok())
        .and_then(|text| text.parse::<u64>().ok());
    length.is_some_and(|length| length > MAX_EMPTY)
        || call.headers.contains_key(header::TRANSFER_ENCODING)
}

/// `POST /containers/{id}/start`: 304 for a running container. An exited task is replaced by its
/// service instead.
pub async fn start(call: Call) -> Answer {
    if has_body(&call) {
        return Err(ApiError::invalid(
            "starting container with non-empty request body was deprecated since API v1.22 and removed in v1.24",
        ));
    }
    let id = find(&call).await?;
    let task = local_task(&call, id)?;
    if task.standalone.is_some() || task.awaits_client() {
        let is_new = call.backend.container_start(id).await?;
        return if is_new {
            no_content()
        } else {
            Ok(StatusCode::NOT_MODIFIED.into_response())
        };
    }
    if !task.is_running() {
        return Err(ApiError::missing(
            "start of a container that has ended",
            "its service starts another in its place; docker restart is for one that runs",
        ));
    }
    Ok(StatusCode::NOT_MODIFIED.into_response())
}

/// Signal and grace period of a request; none for the container's own.
struct StopRequest {
    signal: Option<u32>,
    grace: Option<Duration>,
}

impl StopRequest {
    fn read(call: &Call) -> Result<Self, ApiError> {
        let grace = match call.query.get("t").unwrap_or_default() {
            "" => None,
            text => Some(text.parse::<i64>().map_err(|_| {
                ApiError::invalid(format!(
                    "invalid value for \"t\": {text:?}: use seconds, or -1 for no limit"
                ))
            })?),
        };
        let signal = call.query.get("signal").filter(|text| !text.is_empty());
        Ok(Self {
            signal: signal.map(signals::parse).transpose()?,
            grace: grace
                .map(|seconds| u64::try_from(seconds).map_or(Duration::MAX, Duration::from_secs)),
        })
    }

    /// Returns both for a container, with the defaults from its service or image. No grace period
    /// means no limit.
    async fn complete(&self, call: &Call, id: TaskId) -> (u32, Option<Duration>) {
        let (signal, grace) = default_stop_settings(call, id).await;
        let grace = self.grace.unwrap_or(grace);
        (
            self.signal.unwrap_or(signal),
            Some(grace).filter(|grace| *grace != Duration::MAX),
        )
    }
}

/// `POST /containers/{id}/restart`: starts a new process in the same container.
pub async fn restart(call: Call) -> Answer {
    let id = find(&call).await?;
    let request = StopRequest::read(&call)?;
    let (signal, grace) = request.complete(&call, id).await;
    let wrap = |error: Error| Error {
        message: format!("Cannot restart container {}: {}", call.name, error.message),
        ..error
    };
    let task = local_task(&call, id)?;
    // A standalone container that does not run is only started.
    if task.standalone.is_none() && !task.is_running() {
        return Err(wrap(Error::conflict(
            "it has ended, and its service starts another in its place",
        ))
        .into());
    }
    let labels = task.template.as_ref().map(|it| &it.spec.container.labels);
    let has_hooks =
        labels.is_some_and(|it| it.contains_key(POST_START) || it.contains_key(PRE_STOP));
    if task.standalone.is_none() && has_hooks {
        let why = "its hooks would not run; use `wsw service restart`";
        return Err(wrap(Error::conflict(why)).into());
    }
    call.backend
        .task_restart(id, signal, grace)
        .await
        .map_err(wrap)?;
    no_content()
}

/// `POST /containers/{id}/stop`: signal, grace period, SIGKILL; 304 for a container that does not
/// run.
pub async fn stop(call: Call) -> Answer {
    let id = find(&call).await?;
    let request = StopRequest::read(&call)?;
    let task = local_task(&call, id)?;
    if task.standalone.is_some() {
        let StopRequest { signal, grace } = request;
        let has_run = call.backend.container_stop(id, signal, grace).await?;
        return if has_run {
            no_content()
        } else {
            Ok(StatusCode::NOT_MODIFIED.into_response())
        };
    }
    if !task.is_running() {
        return Ok(StatusCode::NOT_MODIFIED.into_response());
    }
    let (signal, grace) = request.complete(&call, id).await;
    send_signal(&call, id, signal).await?;
    let end = call.backend.task_wait(id, WaitCondition::NotRunning);
    let in_time = match grace {
        Some(grace) => tokio::time::timeout(grace, end).await.is_ok(),
        None => {
            end.await;
            true
        }
    };
    if !in_time {
        kill_and_wait(&call, id, "stop").await?;
    }
    call.backend.task_stopped(id);
    no_content()
}

/// Sends a signal. A task that has just exited needs none, so a conflict is no error.
async fn send_signal(call: &Call, id: TaskId, signal: u32) -> Result<(), ApiError> {
    match call.backend.task_kill(id, signal).await {
        Err(error) if error.class == Class::Conflict => Ok(()),
        done => Ok(done?),
    }
}

/// Returns the stop signal and grace period from a container's settings or image.
async fn default_stop_settings(call: &Call, id: TaskId) -> (u32, Duration) {
    let task = call.backend.task(id);
    let own = task.and_then(|task| task.standalone);
    let spec = match own {
        Some(own) => own.settings.spec.container.clone(),
        None => {
            let store = call.known().await.ok();
            let template = store.as_ref().and_then(|store| {
                store
                    .task(&id)
                    .and_then(|task| store.template(&task.service, task.template))
            });
            template
                .map(|template| template.spec.container.clone())
                .unwrap_or_default()
        }
    };
    let signal = containers::stop_signal_of(call, id).await;
    (
        signals::parse(&signal).unwrap_or(signals::SIGTERM),
        Duration::from_nanos(spec.stop_grace().min(u64::from(u32::MAX) * SECOND)),
    )
}
