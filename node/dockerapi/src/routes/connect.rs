//! `POST /wsw/containers/{id}/connect?port=N`: the connection becomes one to a TCP port of the
//! container (`wsw port-forward`).

use super::containers::find;
use super::control::local_task;
use super::hijack;
use crate::call::Call;
use crate::error::{Answer, ApiError};
use std::num::NonZeroU16;
use tokio::sync::Semaphore;
use wsw_api::Error;

/// Forwarded connections to this node's containers; each holds two descriptors and some buffers.
const MAX_FORWARDS: usize = 512;
static PERMITS: Semaphore = Semaphore::const_new(MAX_FORWARDS);

pub async fn connect(mut call: Call) -> Answer {
    let text = call.query.get("port").unwrap_or_default();
    let port: NonZeroU16 = text.parse().map_err(|_| {
        ApiError::invalid(format!(
            "invalid value for \"port\": {text:?}: use a number from 1 to 65535"
        ))
    })?;
    let id = find(&call).await?;
    if !local_task(&call, id)?.is_running() {
        return Err(Error::conflict(format!("container {} is not running", call.name)).into());
    }
    let permit = PERMITS.try_acquire().map_err(|_| {
        Error::unavailable(format!(
            "{MAX_FORWARDS} connections are forwarded to this node; close one and try again"
        ))
    })?;
    let connected = call.backend.task_connect(id, port.get()).await;
    let mut task = connected.map_err(|error| Error {
        message: format!("port {port}: {error}"),
        ..error
    })?;
    hijack::take(
        &mut call,
        "application/octet-stream",
        |mut client| async move {
            // An error of either side closes both.
            let _ = tokio::io::copy_bidirectional(&mut client, &mut task).await;
            drop(permit);
        },
    )
}
