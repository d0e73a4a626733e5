//! Commands that users run in this node's tasks (`docker exec`): their state and exit codes.
//!
//! Owns: one row per command, from its creation until its task is gone or newer commands need the
//! space.
//! Invariants: a command is started at most once. A started command is observed until it exits,
//! even if its client disconnects. The exit code is available before the output ends, so a client
//! that has read all output can request it.
//! Never: reads the command's streams.

use crate::board::Board;
use crate::controllers::container;
use crate::worker::ADOPTION_LIMIT;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::watch::Sender;
use wsw_api::event::{ExecStep, What};
use wsw_api::exec::{Command, NO_SHELL, Size, Status};
use wsw_api::{Error, Result, TaskId};
use wsw_runtime::{Controller, Error as Failure, Exec, Interactive, Streams};

/// Maximum number of commands kept. A row takes a few hundred bytes, and clients only request
/// recent ones. Commands that wait or run are never evicted.
const MAX_ROWS: usize = 4_096;
/// Bytes of an id, shown as 64 hexadecimal digits like Docker's.
const ID_BYTES: usize = 32;
/// Exit code of a command that could not be started for a reason outside the command.
const NOT_STARTED: u32 = 126;

/// Time to wait for a command to start before its terminal is resized; the same as moby's.
const START_LIMIT: Duration = Duration::from_secs(10);

enum State {
    Created,
    Starting,
    Running(Arc<dyn Exec>),
    Ended { pid: u32, code: u32 },
}

struct Row {
    /// Ascending number; the oldest row is evicted first.
    number: u64,
    task: TaskId,
    command: Command,
    state: State,
}

#[derive(Default)]
struct Inner {
    rows: BTreeMap<String, Row>,
    next: u64,
}

/// See the module's documentation.
#[derive(Default)]
pub struct Execs {
    inner: Mutex<Inner>,
    /// Notified when the state of a command changes.
    changed: Notify,
    /// Number of tasks whose commands are being adopted.
    adopting: Sender<usize>,
}

impl std::fmt::Debug for Execs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.lock().rows.keys()).finish()
    }
}

impl Inner {
    fn add(&mut self, id: String, task: TaskId, command: Command, state: State) -> Result<()> {
        if self.rows.len() >= MAX_ROWS {
            let ended = self
                .rows
                .iter()
                .filter(|(_, row)| matches!(row.state, State::Ended { .. }))
                .min_by_key(|(_, row)| row.number);
            let Some(oldest) = ended.map(|(id, _)| id.clone()) else {
                return Err(Error::unavailable(format!(
                    "{MAX_ROWS} commands wait or run on this node; end some of them and try again"
                )));
            };
            self.rows.remove(&oldest);
        }
        let number = self.next;
        self.next += 1;
        self.rows.insert(
            id,
            Row {
                number,
                task,
                command,
                state,
            },
        );
        Ok(())
    }
}

impl Execs {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, id: &str, state: State) {
        if let Some(row) = self.lock().rows.get_mut(id) {
            row.state = state;
        }
        self.changed.notify_waiters();
    }

    /// Returns the state of a command.
    pub fn status(&self, id: &str) -> Result<Status> {
        let inner = self.lock();
        let row = inner.rows.get(id).ok_or_else(|| unknown(id))?;
        let (running, pid, code) = match &row.state {
            State::Created => (false, 0, None),
            State::Starting => (true, 0, None),
            State::Running(exec) => (true, exec.pid(), None),
            State::Ended { pid, code } => (false, *pid, Some(*code)),
        };
        Ok(Status {
            task: row.task,
            command: row.command.clone(),
            running,
            pid,
            code,
        })
    }

    /// Waits for a limited time until the commands that a previous daemon process left running are
    /// known. The adoption of their tasks must have ended.
    pub async fn adopted(&self) {
        let mut adopting = self.adopting.subscribe();
        let known = adopting.wait_for(|tasks| *tasks == 0);
        // Later the caller finds what is known by then.
        let _ = tokio::time::timeout(ADOPTION_LIMIT, known).await;
    }

    /// Returns the running commands of a task, for `inspect`.
    pub fn of(&self, task: TaskId) -> Vec<String> {
        let inner = self.lock();
        let running = inner.rows.iter().filter(|(_, row)| {
            row.task == task && matches!(row.state, State::Starting | State::Running(_))
        });
        running.map(|(id, _)| id.clone()).collect()
    }

    /// Removes the commands of a task that is gone.
    pub fn forget(&self, task: TaskId) {
        self.lock().rows.retain(|_, row| row.task != task);
    }
}

/// Returns moby's error for an unknown id.
fn unknown(id: &str) -> Error {
    Error::not_found(format!("No such exec instance: {id}"))
}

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

/// Creates a command; [`start`] runs it.
pub fn create(board: &Board, task: TaskId, command: Command) -> Result<String> {
    let controller = board.controllers.of(task)?;
    container(&*controller, NO_SHELL)
        .and_then(Interactive::check_running)
        .map_err(refused)?;
    let id: String = rand::random::<[u8; ID_BYTES]>()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    emit(board, &id, task, &command, ExecStep::Created);
    board
        .execs
        .lock()
        .add(id.clone(), task, command, State::Created)?;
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
    let (task, command) = {
        let mut inner = board.execs.lock();
        let row = inner.rows.get_mut(id).ok_or_else(|| unknown(id))?;
        match row.state {
            State::Created => {}
            State::Ended { .. } => {
                return Err(Error::conflict(format!(
                    "Error: Exec command {id} has already run"
                )));
            }
            State::Starting | State::Running(_) => {
                return Err(Error::conflict(format!(
                    "Error: Exec command {id} is already running"
                )));
            }
        }
        row.state = State::Starting;
        (row.task, row.command.clone())
    };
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
            board.execs.set(id, State::Ended { pid: 0, code });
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
            State::Ended {
                pid: exec.pid(),
                code,
            },
        );
        emit(&board, &id, task, exec.command(), ExecStep::Ended { code });
        exec.finish().await;
    });
}

/// Adoption of a task's commands, which ends when this value is dropped.
struct Adoption(Arc<Board>);

impl Drop for Adoption {
    fn drop(&mut self) {
        self.0.execs.adopting.send_modify(|tasks| *tasks -= 1);
    }
}

/// Adopts the commands that a previous daemon process left running in a task, in the background:
/// [`Execs::adopted`] waits for it.
pub fn adopt(board: &Arc<Board>, task: TaskId) {
    board.execs.adopting.send_modify(|tasks| *tasks += 1);
    let adoption = Adoption(Arc::clone(board));
    tokio::spawn(async move {
        adopt_running(&adoption.0, task).await;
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
            .lock()
            .add(id.clone(), task, exec.command().clone(), State::Created)
            .is_ok()
        {
            watch(board, &id, task, exec);
        }
    }
}

/// Kills a command.
pub async fn kill(board: &Board, id: &str) {
    let exec = match board.execs.lock().rows.get(id) {
        Some(Row {
            state: State::Running(exec),
            ..
        }) => Arc::clone(exec),
        _ => return,
    };
    if let Err(error) = exec.kill().await {
        tracing::warn!(exec = id, %error, "cannot kill command");
    }
}

/// Sets the terminal size of a command.
pub async fn resize(board: &Board, id: &str, size: Size) -> Result<()> {
    // Clients send the size as soon as they are connected, before the command runs.
    let exec = tokio::time::timeout(START_LIMIT, started(board, id)).await;
    let exec = exec.map_err(|_| {
        Error::conflict(format!(
            "exec process {id} was not started within {} s",
            START_LIMIT.as_secs()
        ))
    })??;
    exec.resize(size).await.map_err(Error::from)
}

async fn started(board: &Board, id: &str) -> Result<Arc<dyn Exec>> {
    loop {
        let changed = board.execs.changed.notified();
        match &board
            .execs
            .lock()
            .rows
            .get(id)
            .ok_or_else(|| unknown(id))?
            .state
        {
            State::Running(exec) => return Ok(Arc::clone(exec)),
            State::Ended { .. } => {
                return Err(Error::conflict(format!("exec process {id} is not running")));
            }
            State::Created | State::Starting => {}
        }
        changed.await;
    }
}

/// Emits the event of a client that detached with the detach keys.
pub fn detached(board: &Board, id: &str) {
    if let Ok(status) = board.execs.status(id) {
        emit(board, id, status.task, &status.command, ExecStep::Detached);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fake::task_id;

    #[test]
    fn evicts_only_ended_commands() {
        let mut inner = Inner::default();
        for n in 0..MAX_ROWS {
            let state = if n == 7 || n == 9 {
                State::Ended { pid: 1, code: 0 }
            } else {
                State::Created
            };
            inner
                .add(n.to_string(), task_id(1), Command::default(), state)
                .unwrap();
        }
        inner
            .add("a".into(), task_id(1), Command::default(), State::Created)
            .unwrap();
        assert!(!inner.rows.contains_key("7") && inner.rows.contains_key("9"));
        inner
            .add("b".into(), task_id(2), Command::default(), State::Created)
            .unwrap();
        let full = inner
            .add("c".into(), task_id(1), Command::default(), State::Created)
            .unwrap_err();
        assert!(full.message.contains("4096 commands wait or run"), "{full}");
        let execs = Execs {
            inner: Mutex::new(inner),
            ..Execs::default()
        };
        assert_eq!(
            execs.status("c").unwrap_err().message,
            "No such exec instance: c"
        );
        execs.forget(task_id(1));
        assert_eq!(
            execs
                .status("b")
                .map(|status| (status.task, status.running)),
            Ok((task_id(2), false))
        );
    }
}
