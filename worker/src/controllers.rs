//! Operations on single tasks of this node that users request, past the cluster's state.
//!
//! Owns: signals, restarts, streams, usage, and waiting for a task to exit.
//! Invariants: a task that is signalled here counts as exited by itself, and the planner decides on a
//! replacement; one that is restarted stays the same task and keeps running for its
//! service; a signal is reported before the exit that it causes.
//! Never: changes a desired state.

use crate::board::Board;
use crate::clock;
use crate::logs::Readers;
use crate::row::TaskRecord;
use std::sync::Arc;
use tokio::sync::broadcast::error::RecvError;
use wsw_api::event::What;
use wsw_api::exec::NO_RESTART;
use wsw_api::usage::Usage;
use wsw_api::{Error, Result, TaskId};
use wsw_runtime::{AttachStreams, Controller, Error as Failure, Interactive, RestartStep, Stop};

/// Operations of a container; fails with `refusal` for a Wasm task.
pub fn container<'a>(
    controller: &'a dyn Controller,
    refusal: &str,
) -> wsw_runtime::Result<&'a dyn Interactive> {
    controller
        .interactive()?
        .ok_or_else(|| Failure::Unsupported(refusal.into()))
}

/// Converts the runtime's refusal of an operation.
pub fn refused(error: &Failure) -> Error {
    if let Failure::Conflict(text) = error {
        return Error::conflict(text.clone());
    }
    if error.is_temporary() {
        Error::unavailable(error.to_string())
    } else {
        Error::invalid(error.to_string())
    }
}

/// Sends a signal to a task.
pub async fn signal(board: &Board, task: TaskId, signal: u32) -> Result<()> {
    let controller = board.controllers.of(task)?;
    let _signalling = board.controllers.quiet(task).await;
    let was_paused = board.controllers.is_paused(task);
    controller
        .kill(signal)
        .await
        .map_err(|error| refused(&error))?;
    board.emit(task, What::Signalled(signal));
    if was_paused && !board.controllers.is_paused(task) {
        board.emit(task, What::Unpaused);
    }
    Ok(())
}

/// Stops a task's process and starts it again in place, even if the caller goes away.
pub async fn restart(board: &Arc<Board>, task: TaskId, stop: Stop) -> Result<()> {
    let (board, controller) = (Arc::clone(board), board.controllers.of(task)?);
    let restarting = tokio::spawn(async move {
        let report = |step| match step {
            RestartStep::Signalled(signal) => board.emit(task, What::Signalled(signal)),
            RestartStep::Ended { code } => {
                let started = board.get(task).and_then(|row| row.started);
                board.emit(
                    task,
                    What::Exited {
                        code,
                        ran_for: started.map_or(0, |started| clock::now().since(started)),
                    },
                );
                board.emit(task, What::Stopped);
            }
        };
        let started = container(&*controller, NO_RESTART)?
            .restart(stop, &report)
            .await?;
        board.restarted(task, started);
        Ok(())
    });
    restarting
        .await
        .map_err(|error| Error::internal(format!("the restart ended with a fault: {error}")))?
}

/// Current resource usage of a task.
pub async fn usage(board: &Board, task: TaskId) -> Result<Usage> {
    board
        .controllers
        .of(task)?
        .usage()
        .await
        .map_err(|error| refused(&error))
}

/// Starts a one-off task that waits for its client.
pub async fn start(board: &Board, task: TaskId) -> Result<()> {
    if let Some(signal) = board.controllers.start_signal(task) {
        signal.cancel();
    }
    let has_begun = |row: &TaskRecord| row.started.is_some() || !row.status.state.is_live();
    match wait(board, task, has_begun).await {
        Some(row) if row.started.is_some() => Ok(()),
        row => Err(Error::invalid(
            row.map(|it| it.status.err.to_string()).unwrap_or_default(),
        )),
    }
}

/// Streams of a running task; none for a Wasm task without input. With `is_one_off` the task is still to
/// start, and its input ends with that of this client.
pub async fn attach(
    readers: &Arc<Readers>,
    task: TaskId,
    input: bool,
    is_one_off: bool,
) -> Result<Option<AttachStreams>> {
    let board = &readers.board;
    let controller = board.controllers.of(task)?;
    let streams = if let Some(container) = controller.interactive()? {
        container.attach(input).await?
    } else {
        let input = input.then(|| controller.guest_input(is_one_off)).flatten();
        if input.is_none() && !is_one_off {
            return Ok(None);
        }
        let exact = is_one_off.then(|| controller.guest_output()).flatten();
        let output = exact.unwrap_or_else(|| {
            let (client, output) = tokio::sync::mpsc::channel(1);
            readers.follow(task, clock::wall(), client);
            output
        });
        AttachStreams { input, output }
    };
    board.emit(task, What::Attached);
    Ok(Some(streams))
}

/// Waits until `done` holds for the task or the task is removed; returns its last known state.
pub async fn wait(
    board: &Board,
    task: TaskId,
    done: impl Fn(&TaskRecord) -> bool,
) -> Option<TaskRecord> {
    let mut events = board.events.follow();
    let mut last = None;
    loop {
        match board.get(task) {
            Some(row) if done(&row) => return Some(row),
            Some(row) => last = Some(row),
            None => return last,
        }
        loop {
            match events.recv().await {
                Ok(event) if event.task != task => {}
                // Behind: look again.
                Ok(_) | Err(RecvError::Lagged(_)) => break,
                Err(RecvError::Closed) => return last,
            }
        }
    }
}
