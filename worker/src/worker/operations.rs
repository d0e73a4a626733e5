//! Operations on single tasks: signals, commands, streams and files.
//!
//! Invariant: no signal or command reaches a task before the tasks of an earlier daemon process are
//! adopted.

use super::Worker;
use crate::call_limits::ADOPTION_LIMIT;
use crate::controllers;
use crate::execs;
use std::sync::Arc;
use tokio::time::timeout;
use wsw_api::event::{CopyStep, What};
use wsw_api::exec;
use wsw_api::sandbox::Sandbox;
use wsw_api::usage::Usage;
use wsw_api::{LocalTask, TaskId, TaskStatus};
use wsw_runtime::{AttachStreams, ContainerFiles, Stop, Streams};

impl Worker {
    /// Waits until the tasks that a previous daemon process left running are adopted. Before that,
    /// they run, but nothing controls them.
    async fn ready(&self) -> wsw_api::Result<()> {
        let mut adopted = self.adopted.clone();
        let adoption = adopted.wait_for(|adopted| *adopted);
        if timeout(ADOPTION_LIMIT, adoption).await.is_err() {
            return Err(wsw_api::Error::unavailable(
                "the daemon was restarted and has not found all of its tasks again; try again",
            ));
        }
        Ok(())
    }

    /// Sends a signal to a task. If the task exits, its service treats that as an exit of its own.
    pub async fn signal(&self, task: TaskId, signal: u32) -> wsw_api::Result<()> {
        self.ready().await?;
        controllers::signal(&self.board, task, signal).await
    }

    /// Freezes or resumes the processes of a task. Its service still counts it as running.
    pub async fn pause(&self, task: TaskId, paused: bool) -> wsw_api::Result<()> {
        self.ready().await?;
        controllers::pause(&self.board, task, paused).await
    }

    /// Stops a task's process and starts it again as the same task.
    pub async fn restart(&self, task: TaskId, stop: Stop) -> wsw_api::Result<()> {
        self.ready().await?;
        controllers::restart(&self.board, task, stop).await
    }

    /// Emits the event of a task that ended because a user stopped it.
    pub fn stopped(&self, task: TaskId) {
        self.board.emit(task, What::Stopped);
    }

    /// Creates a command in a task and returns its id.
    pub async fn exec_create(
        &self,
        task: TaskId,
        command: exec::Command,
    ) -> wsw_api::Result<String> {
        self.ready().await?;
        execs::create(&self.board, task, command)
    }

    /// Starts a command.
    pub async fn exec_start(&self, id: &str, size: Option<exec::Size>) -> wsw_api::Result<Streams> {
        execs::start(&self.board, id, size).await
    }

    /// Sets the terminal size of a command.
    pub async fn exec_resize(&self, id: &str, size: exec::Size) -> wsw_api::Result<()> {
        execs::resize(&self.board, id, size).await
    }

    /// Returns the state of a command.
    pub fn exec_status(&self, id: &str) -> wsw_api::Result<exec::Status> {
        self.board.execs.status(id)
    }

    /// Waits until the commands that a previous daemon process left running are known.
    pub async fn execs_adopted(&self) {
        // Commands of tasks that are still unknown are unknown as well.
        if self.ready().await.is_ok() {
            self.board.execs.adopted().await;
        }
    }

    /// Returns the running commands of a task.
    pub fn execs_of(&self, task: TaskId) -> Vec<String> {
        self.board.execs.of(task)
    }

    /// Emits the event of a client that detached from a command.
    pub fn exec_detached(&self, id: &str) {
        execs::detached(&self.board, id);
    }

    /// Returns the process ids of a task; none for a Wasm task.
    pub async fn pids(&self, task: TaskId) -> wsw_api::Result<Option<Vec<u32>>> {
        self.ready().await?;
        controllers::pids(&self.board, task).await
    }

    /// Returns a task's addresses in the node's network; none when it does not run or has no
    /// address.
    pub fn sandbox(&self, task: TaskId) -> Option<Sandbox> {
        controllers::sandbox(&self.board, task)
    }

    /// Connects to the streams of a running task; none for a Wasm task without input.
    pub async fn attach(
        &self,
        task: TaskId,
        input: bool,
    ) -> wsw_api::Result<Option<AttachStreams>> {
        self.ready().await?;
        controllers::attach(&self.readers, task, input, false).await
    }

    /// Emits the event of a client that detached from a task.
    pub fn detached(&self, task: TaskId) {
        self.board.emit(task, What::Detached);
    }

    /// Sets the terminal size of a task.
    pub async fn resize(&self, task: TaskId, size: exec::Size) -> wsw_api::Result<()> {
        self.ready().await?;
        controllers::resize(&self.board, task, size).await
    }

    /// Returns the file system of a task that runs, or that has ended and was not removed.
    pub async fn inside(&self, task: TaskId) -> wsw_api::Result<Arc<ContainerFiles>> {
        self.ready().await?;
        controllers::files(&self.board, &*self.executor, task).await
    }

    /// Emits the event of files copied from or to a task.
    pub fn copied(&self, task: TaskId, step: CopyStep) {
        self.board.emit(task, What::Copied(step));
    }

    /// Returns the current resource usage of a task.
    pub async fn usage(&self, task: TaskId) -> wsw_api::Result<Usage> {
        self.ready().await?;
        controllers::usage(&self.board, task).await
    }

    /// Waits until `done` accepts the task's status or this node has forgotten the task. Returns
    /// the last known state; none when the task was not known at all.
    pub async fn wait(
        &self,
        task: TaskId,
        done: impl Fn(&TaskStatus) -> bool,
    ) -> Option<LocalTask> {
        let record = controllers::wait(&self.board, task, |record| done(&record.status)).await?;
        Some(self.local_task(record))
    }
}
