//! Commands that users run in this node's tasks (`docker exec`): their start, exit and events.
//!
//! Invariants: a command is started at most once. A started command is observed until it exits,
//! even if its client disconnects. The exit code is available before the output ends, so a client
//! that has read all output can request it.
//! Never: reads the command's streams.

use crate::board::Board;
use crate::board::execs::State;
use crate::controllers::container;
use std::sync::Arc;
use std::time::Duration;
use wsw_api::event::{ExecStep, What};
use wsw_api::exec::{Command, NO_SHELL, Size};
use wsw_api::{Error, Result, TaskId};
use wsw_runtime::{Controller, Error as Failure, Exec, Interactive, Streams};

/// Exit code of a command that could not be started for a reason outside the command.
const NOT_STARTED: u32 = 126;

/// Time to wait for a command to start before its terminal is resized; the same as moby's.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Joins the arguments the way Docker shows a command.
fn line(command: &Command) -> String {
    command.args.join(" ")
}

fn emit(board: &Board, id: &str, task: TaskId, command: &Command, step: ExecStep) {
    board.emit(
        task,
        What::Exec {
            id: id.to_owned(),
            line: line(command),
            step,
        },
    );
}

fn refused(failure: Failure) -> Error {
    match failure {
        Failure::NotStarted { why, .. } => Error::invalid(why),
        Failure::Refused(why) => Error::conflict(why),
        other => other.into(),
    }
}

/// Returns the id of a command that runs once in a task's life. It stays in the container after its exit, so
/// that a later daemon process knows its result.
pub fn once(task: TaskId, number: u32) -> String {
    wsw_api::exec::id(number.into(), task)
}

/// A random id does not begin with this many zeros.
fn is_once(id: &str) -> bool {
    id.bytes().take(24).all(|digit| digit == b'0')
}

/// Creates a command; [`start`] runs it.
pub fn create(board: &Board, task: TaskId, command: Command) -> Result<String> {
    let id = wsw_api::exec::id(rand::random(), task);
    create_as(board, id, task, command)
}

/// Creates a command with this id.
pub fn create_as(board: &Board, id: String, task: TaskId, command: Command) -> Result<String> {
    let controller = board.controllers.of(task)?;
    container(&*controller, NO_SHELL)
        .and_then(Interactive::check_running)
        .map_err(refused)?;
    emit(board, &id, task, &command, ExecStep::Created);
    board.execs.add(id.clone(), task, command)?;
    Ok(id)
}

/// Starts a command. The start is completed even if the caller disconnects.
pub async fn start(board: &Arc<Board>, id: &str, size: Option<Size>) -> Result<Streams> {
    let (board, id) = (Arc::clone(board), id.to_owned());
    let started = tokio::spawn(async move { run(&board, &id, size).await });
    started.await.map_err(|error| {
        Error::internal(format!("the command's start ended with a fault: {error}"))
    })?
}

async fn run(board: &Arc<Board>, id: &str, size: Option<Size>) -> Result<Streams> {
    let (task, command) = board.execs.begin(id)?;
    emit(board, id, task, &command, ExecStep::Started);
    let begun = match board.controllers.of(task) {
        Ok(controller) => exec(&*controller, id, &command, size)
            .await
            .map_err(|failure| (code_of(&failure), refused(failure))),
        Err(error) => Err((NOT_STARTED, error)),
    };
    match begun {
        Ok((exec, streams)) => {
            watch(board, id, task, exec);
            Ok(streams)
        }
        Err((code, error)) => {
            board.execs.set(id, State::Exited { pid: 0, code });
            Err(error)
        }
    }
}

async fn exec(
    controller: &dyn Controller,
    id: &str,
    command: &Command,
    size: Option<Size>,
) -> wsw_runtime::Result<(Arc<dyn Exec>, Streams)> {
    let container = container(controller, NO_SHELL)?;
    container.exec(id, command, size).await
}

fn code_of(failure: &Failure) -> u32 {
    if let Failure::NotStarted { code, .. } = failure {
        *code
    } else {
        NOT_STARTED
    }
}

/// Waits in the background for a command to exit, and records its code.
fn watch(board: &Arc<Board>, id: &str, task: TaskId, exec: Arc<dyn Exec>) {
    board.execs.set(id, State::Running(Arc::clone(&exec)));
    let (board, id) = (Arc::clone(board), id.to_owned());
    tokio::spawn(async move {
        let mut waiting = std::pin::pin!(exec.wait());
        let code = tokio::select! {
            code = &mut waiting => code,
            () = exec.input_over() => {
                exec.close_stdin().await;
                waiting.await
            }
        };
        board.execs.set(
            &id,
            State::Exited {
                pid: exec.pid(),
                code,
            },
        );
        emit(&board, &id, task, exec.command(), ExecStep::Exited { code });
        exec.finish().await;
        if !is_once(&id) {
            exec.remove().await;
        }
    });
}

/// Adopts the commands that a previous daemon process left running in a task, in the background:
/// `Execs::adopted` waits for it.
pub fn adopt(board: &Arc<Board>, task: TaskId) {
    let (adoption, board) = (board.execs.begin_adoption(), Arc::clone(board));
    tokio::spawn(async move {
        adopt_running(&board, task).await;
        drop(adoption);
    });
}

async fn adopt_running(board: &Arc<Board>, task: TaskId) {
    let Ok(controller) = board.controllers.of(task) else {
        return;
    };
    let Ok(Some(container)) = controller.interactive() else {
        return;
    };
    for (id, exec) in container.execs().await {
        if board
            .execs
            .add(id.clone(), task, exec.command().clone())
            .is_ok()
        {
            watch(board, &id, task, exec);
        }
    }
}

/// Kills a command.
pub async fn kill(board: &Board, id: &str) {
    let Some(exec) = board.execs.running(id) else {
        return;
    };
    if let Err(error) = exec.kill().await {
        tracing::warn!(exec = id, %error, "cannot kill command");
    }
}

/// Sets the terminal size of a command.
pub async fn resize(board: &Board, id: &str, size: Size) -> Result<()> {
    // Clients send the size as soon as they are connected, before the command runs.
    let exec = tokio::time::timeout(START_TIMEOUT, board.execs.started(id)).await;
    let exec = exec.map_err(|_| {
        Error::conflict(format!(
            "exec process {id} was not started within {} s",
            START_TIMEOUT.as_secs()
        ))
    })??;
    exec.resize(size).await.map_err(Error::from)
}

/// Emits the event of a client that detached with the detach keys.
pub fn detached(board: &Board, id: &str) {
    if let Ok(status) = board.execs.status(id) {
        emit(board, id, status.task, &status.command, ExecStep::Detached);
    }
}
