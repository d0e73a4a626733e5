//! Commands in this node's tasks (`docker exec`, `docker attach`): part of
//! [`crate::backend::Backend`].
//!
//! Owns: the trait. Its default methods describe a node that runs only Wasm tasks.

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::mpsc;
use wsw_api::exec::{Command, NO_SHELL, NO_TERMINAL, Size, Status};
use wsw_api::{Error, Result, TaskId, log};

/// Streams of a running command.
pub struct ExecStreams {
    /// Standard input; dropping it signals the end of input.
    pub input: Option<mpsc::Sender<Bytes>>,
    /// Output; it ends after the exit code is known. Dropping it discards further output.
    pub output: mpsc::Receiver<(log::Stream, Bytes)>,
}

/// Commands by their ids.
#[async_trait]
pub trait ExecStore: Send + Sync + 'static {
    /// Creates a command in a running task and returns its id.
    async fn exec_create(&self, _task: TaskId, _command: Command) -> Result<String> {
        Err(Error::unimplemented(NO_SHELL))
    }
    /// Starts a command.
    async fn exec_start(&self, exec: &str, _size: Option<Size>) -> Result<ExecStreams> {
        Err(no_such(exec))
    }
    async fn exec_resize(&self, exec: &str, _size: Size) -> Result<()> {
        Err(no_such(exec))
    }
    /// Kills a command, if it runs.
    async fn exec_kill(&self, _exec: &str) {}
    fn exec_status(&self, exec: &str) -> Result<Status> {
        Err(no_such(exec))
    }
    /// Waits until the commands are known that a previous daemon process left running.
    async fn execs_adopted(&self) {}
    /// Returns the running commands of a task.
    fn execs_of(&self, _task: TaskId) -> Vec<String> {
        Vec::new()
    }
    /// Returns the process ids of a running task; none for a Wasm task.
    async fn pids_of(&self, _task: TaskId) -> Result<Option<Vec<u32>>> {
        Ok(None)
    }
    /// Returns the output of this node's `ps` with these arguments.
    async fn ps(&self, _words: &[String]) -> Result<String> {
        Err(Error::unimplemented(
            "top with the processes of a container: this node has none",
        ))
    }
    /// Connects to the streams of a running task, with `input` also to its standard input if it has
    /// one. None for a Wasm task, which only has a log.
    async fn attach(&self, _task: TaskId, _input: bool) -> Result<Option<ExecStreams>> {
        Ok(None)
    }
    /// Emits the event of a client that detached from a task with the detach keys.
    fn detached(&self, _task: TaskId) {}
    /// Sets the terminal size of a task.
    async fn resize(&self, _task: TaskId, _size: Size) -> Result<()> {
        Err(Error::unimplemented(NO_TERMINAL))
    }
    /// Emits the event of a client that detached from a command with the detach keys.
    fn exec_detached(&self, _exec: &str) {}
}

/// Returns moby's error for an unknown id.
fn no_such(exec: &str) -> Error {
    Error::not_found(format!("No such exec instance: {exec}"))
}
