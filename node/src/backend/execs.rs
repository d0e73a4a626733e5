//! Commands in this node's tasks and standalone containers (`docker exec`), for the API.
//!
//! Owns: the conversion between the crates' types. The crate `worker` runs the commands.

use super::DaemonBackend;
use async_trait::async_trait;
use wsw_api::exec::{Command, Size, Status};
use wsw_api::{Error, Result, TaskId};
use wsw_dockerapi::backend::{ExecStore, ExecStreams};

/// Longest run of `ps`, which takes a fraction of a second.
const PS_LIMIT: std::time::Duration = std::time::Duration::from_secs(10);

#[async_trait]
impl ExecStore for DaemonBackend {
    async fn exec_create(&self, id: TaskId, command: Command) -> Result<String> {
        match self.standalone(id) {
            Some(containers) => containers.exec_create(id, command),
            None => self.worker()?.exec_create(id, command).await,
        }
    }

    async fn exec_start(&self, exec: &str, size: Option<Size>) -> Result<ExecStreams> {
        let streams = match self.standalone_with(exec) {
            Some(containers) => containers.exec_start(exec, size).await?,
            None => self.worker()?.exec_start(exec, size).await?,
        };
        Ok(ExecStreams {
            input: streams.input,
            output: streams.output,
        })
    }

    async fn exec_resize(&self, exec: &str, size: Size) -> Result<()> {
        match self.standalone_with(exec) {
            Some(containers) => containers.exec_resize(exec, size).await,
            None => self.worker()?.exec_resize(exec, size).await,
        }
    }

    fn exec_status(&self, exec: &str) -> Result<Status> {
        let status = self.node.standalones.exec_status(exec);
        match (status, self.node.worker()) {
            (Err(_), Some(worker)) => worker.exec_status(exec),
            (status, _) => status,
        }
    }

    async fn execs_adopted(&self) {
        self.node.standalones.execs_adopted().await;
        if let Some(worker) = self.node.worker() {
            worker.execs_adopted().await;
        }
    }

    async fn pids_of(&self, task: TaskId) -> Result<Option<Vec<u32>>> {
        match self.standalone(task) {
            Some(containers) => containers.pids(task).await,
            None => self.worker()?.pids(task).await,
        }
    }

    async fn ps(&self, words: &[String]) -> Result<String> {
        let mut command = tokio::process::Command::new("ps");
        command
            .args(words)
            .stdin(std::process::Stdio::null())
            .kill_on_drop(true);
        let failed = |why: String| Error::internal(format!("error running ps: {why}"));
        let output = tokio::time::timeout(PS_LIMIT, command.output()).await;
        let output = output
            .map_err(|_| failed(format!("no answer within {} s", PS_LIMIT.as_secs())))?
            .map_err(|error| failed(error.to_string()))?;
        if !output.status.success() {
            return Err(failed(
                String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            ));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn execs_of(&self, id: TaskId) -> Vec<String> {
        if let Some(containers) = self.standalone(id) {
            return containers.execs_of(id);
        }
        self.node
            .worker()
            .map(|worker| worker.execs_of(id))
            .unwrap_or_default()
    }

    async fn attach(&self, task: TaskId, input: bool) -> Result<Option<ExecStreams>> {
        let attached = match self.standalone(task) {
            Some(containers) => containers.attach(task, input).await?,
            None => self.worker()?.attach(task, input).await?,
        };
        Ok(attached.map(|attached| ExecStreams {
            input: attached.input,
            output: attached.output,
        }))
    }

    fn detached(&self, task: TaskId) {
        if let Some(containers) = self.standalone(task) {
            containers.detached(task);
        } else if let Some(worker) = self.node.worker() {
            worker.detached(task);
        }
    }

    async fn resize(&self, task: TaskId, size: Size) -> Result<()> {
        match self.standalone(task) {
            Some(containers) => containers.resize(task, size).await,
            None => self.worker()?.resize(task, size).await,
        }
    }

    fn exec_detached(&self, exec: &str) {
        if let Some(containers) = self.standalone_with(exec) {
            containers.exec_detached(exec);
        } else if let Some(worker) = self.node.worker() {
            worker.exec_detached(exec);
        }
    }
}
