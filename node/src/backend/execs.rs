//! Commands in this node's tasks and standalone containers (`docker exec`), for the API.
//!
//! Owns: the conversion between the crates' types. The crate `worker` runs the commands.

use super::DaemonBackend;
use async_trait::async_trait;
use wsw_api::event::What;
use wsw_api::exec::{Command, Size, Status};
use wsw_api::{Error, Result, TaskId};
use wsw_dockerapi::backend::{ExecStore, ExecStreams};

/// Longest run of `ps`, which takes a fraction of a second.
const PS_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

#[async_trait]
impl ExecStore for DaemonBackend {
    async fn exec_create(&self, id: TaskId, command: Command) -> Result<String> {
        self.node.container(id)?.exec_create(command).await
    }

    async fn exec_start(&self, exec: &str, size: Option<Size>) -> Result<ExecStreams> {
        let streams = self.node.containers().exec_start(exec, size).await?;
        Ok(ExecStreams {
            input: streams.input,
            output: streams.output,
        })
    }

    async fn exec_resize(&self, exec: &str, size: Size) -> Result<()> {
        self.node.containers().exec_resize(exec, size).await
    }

    async fn exec_kill(&self, exec: &str) {
        self.node.containers().exec_kill(exec).await;
    }

    fn exec_status(&self, exec: &str) -> Result<Status> {
        self.node.containers().exec_status(exec)
    }

    async fn execs_adopted(&self) {
        self.node.containers().execs_adopted().await;
    }

    async fn pids_of(&self, task: TaskId) -> Result<Option<Vec<u32>>> {
        self.node.container(task)?.pids().await
    }

    async fn ps(&self, words: &[String]) -> Result<String> {
        let mut command = tokio::process::Command::new("ps");
        command
            .args(words)
            .stdin(std::process::Stdio::null())
            .kill_on_drop(true);
        let failed = |why: String| Error::internal(format!("error running ps: {why}"));
        let output = tokio::time::timeout(PS_TIMEOUT, command.output()).await;
        let output = output
            .map_err(|_| failed(format!("no answer within {} s", PS_TIMEOUT.as_secs())))?
            .map_err(|error| failed(error.to_string()))?;
        if !output.status.success() {
            return Err(failed(
                String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            ));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn execs_of(&self, id: TaskId) -> Vec<String> {
        let execs = self.node.container(id).map(|container| container.execs());
        execs.unwrap_or_default()
    }

    async fn attach(&self, task: TaskId, input: bool) -> Result<Option<ExecStreams>> {
        let attached = self.node.container(task)?.attach(input).await?;
        Ok(attached.map(|attached| ExecStreams {
            input: attached.input,
            output: attached.output,
        }))
    }

    fn detached(&self, task: TaskId) {
        self.emit(task, What::Detached);
    }

    async fn resize(&self, task: TaskId, size: Size) -> Result<()> {
        self.node.container(task)?.resize(size).await
    }

    fn exec_detached(&self, exec: &str) {
        self.node.containers().exec_detached(exec);
    }
}
