//! Files of this node's tasks and standalone containers (`docker cp`), for the API.
//!
//! Owns: the conversion between the crates' types. The runtime opens the files.

use super::DaemonBackend;
use async_trait::async_trait;
use futures_util::StreamExt;
use std::sync::Arc;
use wsw_api::event::CopyStep;
use wsw_api::files::{Extract, PathStat};
use wsw_api::{Result, TaskId};
use wsw_dockerapi::backend::{ArchiveStream, FileStore};
use wsw_runtime::ContainerFiles;

impl DaemonBackend {
    async fn inside(&self, task: TaskId) -> Result<Arc<ContainerFiles>> {
        match self.standalone(task) {
            Some(containers) => containers.files(task).await,
            None => self.worker()?.inside(task).await,
        }
    }

    fn copied(&self, task: TaskId, step: CopyStep) {
        if let Some(containers) = self.standalone(task) {
            containers.copied(task, step);
        } else if let Some(worker) = self.node.worker() {
            worker.copied(task, step);
        }
    }
}

#[async_trait]
impl FileStore for DaemonBackend {
    async fn path_stat(&self, task: TaskId, path: &str) -> Result<PathStat> {
        self.inside(task).await?.stat(path).await
    }

    async fn path_archive(&self, task: TaskId, path: &str) -> Result<(PathStat, ArchiveStream)> {
        let (stat, mut pieces) = self.inside(task).await?.archive(path).await?;
        self.copied(task, CopyStep::Out);
        Ok((
            stat,
            futures_util::stream::poll_fn(move |context| pieces.poll_recv(context)).boxed(),
        ))
    }

    async fn path_extract(
        &self,
        task: TaskId,
        path: &str,
        how: Extract,
        body: ArchiveStream,
    ) -> Result<()> {
        self.inside(task)
            .await?
            .extract(path, how, tokio_util::io::StreamReader::new(body))
            .await?;
        self.copied(task, CopyStep::In);
        Ok(())
    }
}
