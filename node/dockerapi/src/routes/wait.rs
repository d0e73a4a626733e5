//! `POST /containers/{id}/wait`: the exit code of a container.
//!
//! Invariant: the response's headers are sent at once, and the wait has begun by then. docker's
//! client starts a container only after it has received them.

use super::containers::find;
use super::control::local_task;
use crate::backend::WaitCondition;
use crate::call::Call;
use crate::convert::task::container_id;
use crate::error::{Answer, ApiError};
use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, stream};
use http::header;
use std::convert::Infallible;
use wsw_api::{LocalTask, TaskId, TaskState};
use wsw_engine_types::container::WaitResponse;

const NOT_RUNNING: &str = "not-running";
const NEXT_EXIT: &str = "next-exit";
const REMOVED: &str = "removed";

/// `POST /containers/{id}/wait`.
pub async fn wait(call: Call) -> Answer {
    let condition = match call.query.get("condition").unwrap_or_default() {
        "" => NOT_RUNNING,
        known @ (NOT_RUNNING | NEXT_EXIT | REMOVED) => known,
        other => return Err(ApiError::invalid(format!("invalid condition: {other:?}"))),
    };
    let id = find(&call).await?;
    let task = local_task(&call, id)?;
    let mut exit = if task.standalone.is_some() {
        exit_of_standalone(&call, id, condition.to_owned())
    } else {
        exit_of_task(&call, &task, condition)
    };
    // The first poll registers the wait.
    let early = (&mut exit).now_or_never();
    let answer = async move {
        let waited = match early {
            Some(waited) => waited,
            None => exit.await,
        };
        let mut line = serde_json::to_vec(&waited).unwrap_or_default();
        line.push(b'\n');
        Ok::<_, Infallible>(Bytes::from(line))
    };
    Ok((
        [(header::CONTENT_TYPE, "application/json")],
        Body::from_stream(stream::once(answer)),
    )
        .into_response())
}

fn exit_of_standalone(
    call: &Call,
    id: TaskId,
    condition: String,
) -> BoxFuture<'static, WaitResponse> {
    let backend = call.backend.clone();
    Box::pin(async move {
        match backend.container_wait(id, &condition).await {
            Ok(exit) => WaitResponse::new(exit.code, exit.error),
            Err(error) => WaitResponse::new(0, error.message),
        }
    })
}

fn exit_of_task(
    call: &Call,
    task: &LocalTask,
    condition: &str,
) -> BoxFuture<'static, WaitResponse> {
    let id = task.id;
    // A task is started only once, so after its exit the next event is its removal.
    let is_over = condition == NEXT_EXIT && !task.status.state.is_live();
    let condition = if is_over || condition == REMOVED {
        WaitCondition::Removed
    } else {
        WaitCondition::NotRunning
    };
    let backend = call.backend.clone();
    Box::pin(async move {
        match backend.task_wait(id, condition).await {
            Some(task) => WaitResponse::new(exit_code(&task), String::new()),
            None => WaitResponse::new(0, format!("No such container: {}", container_id(id))),
        }
    })
}

fn exit_code(task: &LocalTask) -> u32 {
    let failed = matches!(
        task.status.state,
        TaskState::Failed | TaskState::Rejected | TaskState::Orphaned
    );
    task.status.exit_code.unwrap_or(u32::from(failed))
}
