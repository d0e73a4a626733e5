//! Files of this node's tasks and standalone containers (`docker cp`), for the API.
//!
//! Owns: the conversion between the crates' types. The runtime opens the files.

use super::DaemonBackend;
use async_trait::async_trait;
use futures_util::StreamExt;
use std::sync::Arc;
use wsw_api::event::{CopyStep, What};
use wsw_api::files::{Extract, PathStat};
use wsw_api::{Result, TaskId};
use wsw_dockerapi::backend::{ArchiveStream, FileStore};
use wsw_runtime::ContainerFiles;

impl DaemonBackend {
    async fn files(&self, task: TaskId) -> Result<Arc<ContainerFiles>> {
        self.node.container(task)?.files().await
    }
}

#[async_trait]
impl FileStore for DaemonBackend {
    async fn path_stat(&self, task: TaskId, path: &str) -> Result<PathStat> {
        self.files(task).await?.stat(path).await
    }

    async fn path_archive(&self, task: TaskId, path: &str) -> Result<(PathStat, ArchiveStream)> {
        let (stat, mut pieces) = self.files(task).await?.archive(path).await?;
        self.emit(task, What::Copied(CopyStep::Out));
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
        self.files(task)
            .await?
            .extract(path, how, tokio_util::io::StreamReader::new(body))
            .await?;
        self.emit(task, What::Copied(CopyStep::In));
        Ok(())
    }
}
