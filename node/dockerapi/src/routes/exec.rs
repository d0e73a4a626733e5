//! `/containers/{id}/exec` and `/exec/{id}`: commands in containers of this node.
//!
//! Owns: the requests.
//! Invariants: as in moby, the connection is upgraded before the command starts, so a start error
//! is written to the stream. A client that closes its sending direction only closes the command's
//! input, and one that disconnects does not stop the command. The command is killed if the manager
//! between the two disappears: its client cannot end it any more.
//! Never: stores commands.

use super::containers::find;
use super::control::local_task;
use super::hijack;
use super::stdio::{End, Stdio, output};
use crate::access::Client;
use crate::call::{self, Call};
use crate::convert::task::container_id;
use crate::error::{Answer, ApiError};
use base64::Engine;
use http::StatusCode;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use wsw_api::Error;
use wsw_api::exec::{Command, Escape, Size, Status, detach_keys};
use wsw_engine_types::exec::{ExecConfig, ExecCreated, ExecInspect, ExecProcess, ExecStart};

/// Maximum number of clients connected to commands; each holds a connection and some buffers.
const MAX_CLIENTS: usize = 512;
static PERMITS: Semaphore = Semaphore::const_new(MAX_CLIENTS);
/// Time after a client has left in which the end of its manager's connection counts as the cause.
const GONE_TIMEOUT: Duration = Duration::from_secs(1);

/// `POST /containers/{id}/exec`.
pub async fn create(mut call: Call) -> Answer {
    let config: ExecConfig = call.json().await?;
    let args = config.cmd.unwrap_or_default();
    if args.is_empty() {
        return Err(ApiError::invalid("No exec command specified"));
    }
    crate::convert::check_env("Env", &config.env)?;
    let keys = keys(config.detach_keys.as_deref())?;
    let id = find(&call).await?;
    let task = local_task(&call, id)?;
    if !task.is_running() {
        return Err(
            Error::conflict(format!("container {} is not running", container_id(id))).into(),
        );
    }
    if task.paused {
        return Err(Error::conflict(format!(
            "Container {} is paused, unpause the container before exec",
            container_id(id)
        ))
        .into());
    }
    let command = Command {
        args,
        env: config.env.unwrap_or_default(),
        user: config.user.unwrap_or_default(),
        dir: config.dir.unwrap_or_default(),
        tty: config.tty.unwrap_or_default(),
        privileged: config.privileged.unwrap_or_default(),
        stdin: config.stdin.unwrap_or_default(),
        stdout: config.stdout.unwrap_or_default(),
        stderr: config.stderr.unwrap_or_default(),
        detach_keys: keys,
        size: size(config.console.as_deref())?,
    };
    let id = call.backend.exec_create(id, command).await?;
    call::json(StatusCode::CREATED, &ExecCreated { id: Some(id) })
}

/// Parses the detach keys; empty for Docker's default.
pub(super) fn keys(text: Option<&str>) -> Result<Vec<u8>, ApiError> {
    match text.unwrap_or_default() {
        "" => Ok(Vec::new()),
        keys => detach_keys(keys)
            .map_err(|_| ApiError::invalid(format!("Invalid escape keys ({keys}) provided"))),
    }
}

/// Parses `[height, width]`; none when either is 0.
fn size(console: Option<&[u32]>) -> Result<Option<Size>, ApiError> {
    let side = |value: u32| {
        u16::try_from(value).map_err(|_| {
            ApiError::invalid(format!(
                "ConsoleSize: {value} is too large: use numbers up to {}",
                u16::MAX
            ))
        })
    };
    match console {
        None | Some([]) => Ok(None),
        Some([height, width]) => Ok(Some(Size {
            height: side(*height)?,
            width: side(*width)?,
        })
        .filter(|size| size.height > 0 && size.width > 0)),
        Some(_) => Err(ApiError::invalid(
            "ConsoleSize: use two numbers, height and width",
        )),
    }
}

/// Returns the state of a command. An unknown one may have been started before the daemon.
async fn status(call: &Call) -> Result<Status, ApiError> {
    if let Ok(status) = call.backend.exec_status(&call.name) {
        return Ok(status);
    }
    call.backend.execs_adopted().await;
    Ok(call.backend.exec_status(&call.name)?)
}

/// `POST /exec/{id}/start`.
pub async fn start(mut call: Call) -> Answer {
    let config: ExecStart = call.optional_json().await?.unwrap_or_default();
    let size = size(config.console.as_deref())?;
    let status = status(&call).await?;
    let size = size.or(status.command.size);
    let id = call.name.clone();
    if config.detach.unwrap_or_default() {
        call.backend.exec_start(&id, size).await?;
        return call::empty();
    }
    let permit = PERMITS.try_acquire().map_err(|_| {
        Error::unavailable(format!(
            "{MAX_CLIENTS} clients talk to commands; end one and try again"
        ))
    })?;
    let command = status.command;
    // The client reads what this request asks for, whether or not the command has a terminal.
    let is_raw = config.tty.unwrap_or_default();
    let kind = super::logs::content_type(&call, is_raw);
    let backend = call.backend.clone();
    let manager_is_gone = match &call.client {
        Client::Peer(_, gone) => gone.clone(),
        Client::Operator | Client::Tool | Client::User(_) | Client::Guest(_) => {
            CancellationToken::new()
        }
    };
    hijack::take(&mut call, kind, move |client| async move {
        let _permit = permit;
        let stdio = Stdio {
            framed: !is_raw,
            stdout: command.stdout,
            stderr: command.stderr,
            escape: command.tty.then(|| Escape::new(&command.detach_keys)),
            ends_with_input: false,
        };
        let streams = match backend.exec_start(&id, size).await {
            Ok(streams) => streams,
            Err(error) => return stdio.refuse(client, &error.message).await,
        };
        let copying = stdio.run(client, streams.input, output(streams.output));
        let end = manager_is_gone.run_until_cancelled(copying).await;
        if end == Some(End::Detached) {
            backend.exec_detached(&id);
        } else if backend.exec_status(&id).is_ok_and(|status| status.running) {
            // A failed write may be noticed a moment before the end of the connection.
            let gone = tokio::time::timeout(GONE_TIMEOUT, manager_is_gone.cancelled());
            if gone.await.is_ok() {
                backend.exec_kill(&id).await;
            }
        }
    })
}

/// `POST /exec/{id}/resize`.
pub async fn resize(call: Call) -> Answer {
    let size = window(&call)?;
    call.backend.exec_resize(&call.name, size).await?;
    call::empty()
}

/// Parses the parameters `h` and `w`.
pub(super) fn window(call: &Call) -> Result<Size, ApiError> {
    let side = |name: &str| {
        let text = call.query.get(name).unwrap_or_default();
        text.parse::<u16>().map_err(|_| {
            ApiError::invalid(format!(
                "invalid value for \"{name}\": {text:?}: use a number up to {}",
                u16::MAX
            ))
        })
    };
    Ok(Size {
        height: side("h")?,
        width: side("w")?,
    })
}

/// `GET /exec/{id}/json`.
pub async fn inspect(call: Call) -> Answer {
    let status = status(&call).await?;
    let command = status.command;
    let mut words = command.args.into_iter();
    let process = ExecProcess {
        tty: Some(command.tty),
        entrypoint: words.next(),
        arguments: Some(words.collect()),
        privileged: Some(command.privileged),
        user: (!command.user.is_empty()).then_some(command.user),
    };
    call::ok(&ExecInspect {
        id: Some(call.name),
        running: Some(status.running),
        code: Some(status.code),
        process: Some(process),
        stdin: Some(command.stdin),
        stderr: Some(command.stderr),
        stdout: Some(command.stdout),
        can_remove: Some(false),
        container: Some(container_id(status.task)),
        detach_keys: Some(base64::engine::general_purpose::STANDARD.encode(&command.detach_keys)),
        pid: Some(status.pid),
    })
}
